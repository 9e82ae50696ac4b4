//! Rate-limits log messages about rejected connections, so that unauthenticated clients cannot flood the log.

use std::time::{Duration, Instant};

use quorra_net::host::Listener;

use crate::transport::tls::{REASON_BYTES_MAX, shortened};

/// The most rejections that are logged per period. The rest are only counted.
const LINES_MAX: u32 = 20;
const PERIOD: Duration = Duration::from_secs(10);

/// The numbers of logged and suppressed rejections in the current period.
#[derive(Debug)]
pub(super) struct Rejections {
    since: Instant,
    told: u32,
    untold: u32,
}

impl Rejections {
    /// Starts a period at `now`.
    pub(super) fn new(now: Instant) -> Self {
        Self { since: now, told: 0, untold: 0 }
    }

    /// Logs a rejection with etcd's message, unless the period's limit is reached.
    pub(super) fn tell(&mut self, now: Instant, at: Listener, remote: &str, reason: &str) {
        let (tells, untold) = self.count(now);
        if untold > 0 {
            log::warn!(
                connections = untold;
                "suppressed log messages about further rejected connections"
            );
        }
        if tells {
            let endpoint = if at == Listener::Peer { "peer" } else { "client" };
            log::warn!(
                "remote-addr" = remote, error:% = shortened(reason, REASON_BYTES_MAX);
                "rejected connection on {endpoint} endpoint"
            );
        }
    }

    /// Counts a rejection. Returns whether to log it and, if it starts a new period, how many were suppressed
    /// in the previous one.
    fn count(&mut self, now: Instant) -> (bool, u32) {
        let mut untold = 0;
        if now.duration_since(self.since) >= PERIOD {
            untold = self.untold;
            *self = Self::new(now);
        }
        if self.told < LINES_MAX {
            self.told += 1;
            return (true, untold);
        }
        self.untold += 1;
        (false, untold)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_too_much_for_a_period_is_counted() {
        let start = Instant::now();
        let mut rejections = Rejections::new(start);
        let told = (0..LINES_MAX + 7).filter(|_| rejections.count(start).0).count();
        assert_eq!(told, LINES_MAX as usize);
        assert_eq!(rejections.count(start + PERIOD), (true, 7));
        assert_eq!(rejections.count(start + PERIOD * 2), (true, 0), "they are told once");
    }
}
