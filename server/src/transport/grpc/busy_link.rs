//! Timeouts for responses that may wait behind other data on a slow link.
//!
//! A server can hang in one call and still send data for others. So other streams extend a wait only for a
//! limited time. Unary responses, and the rest of a stream's own message, extend it as long as they keep the
//! link busy.

use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

use super::activity::Received;
use super::connection::CONNECTION_WINDOW_BYTES;

/// How much must arrive in each [`BUSY_PERIOD`] for the link to count as busy.
const BUSY_BYTES: u64 = 16 << 10;
const BUSY_PERIOD: Duration = Duration::from_secs(5);
/// The longest that a response waits behind the data of other streams, such as a watch or a download.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Waits for a unary call. None if it times out.
///
/// The timeout restarts while the link is busy, until `has_failed`. `received` returns the counters of the call's
/// connection.
pub(super) async fn within<T>(
    limit: Duration,
    received: impl Fn() -> Received,
    has_failed: impl Fn() -> bool,
    call: impl Future<Output = T>,
) -> Option<T> {
    let (mut call, mut wait) = (pin!(call), CallWait::new(received()));
    loop {
        match timeout(limit, &mut call).await {
            Ok(response) => return Some(response),
            Err(_) if !has_failed() && wait.continues(limit, received()) => {}
            Err(_) => return None,
        }
    }
}

struct CallWait {
    /// The time since the call began, or since unary responses last kept the link busy.
    waited: Duration,
    /// What has arrived in that time. No more than the connection's window can be ahead of a response.
    passed_bytes: u64,
    seen: Received,
}

impl CallWait {
    fn new(seen: Received) -> Self {
        Self { waited: Duration::ZERO, passed_bytes: 0, seen }
    }

    /// Whether to wait again after a timeout of `limit`.
    fn continues(&mut self, limit: Duration, received: Received) -> bool {
        let before = std::mem::replace(&mut self.seen, received);
        let busy_bytes = BUSY_BYTES * (limit.as_secs() / BUSY_PERIOD.as_secs()).max(1);
        if received.unary_bytes >= before.unary_bytes + busy_bytes {
            *self = Self::new(received);
            return true;
        }
        let bytes = received.all_bytes.saturating_sub(before.all_bytes);
        self.waited += limit;
        self.passed_bytes += bytes;
        bytes >= busy_bytes
            && self.waited < WAIT_MAX
            && self.passed_bytes < CONNECTION_WINDOW_BYTES.into()
    }
}

/// Distinguishes a stream whose next message is delayed by the link from one that is silent.
#[derive(Default)]
pub(crate) struct StreamWait {
    stream_bytes: u64,
    connection_bytes: u64,
}

impl StreamWait {
    /// Whether the link has been busy since this last returned true, and that can explain the delay: either
    /// some of that data was the stream's own, or the stream is so new that its first messages may be queued.
    pub(crate) fn is_delayed(&mut self, age: Duration, stream_bytes: u64, link: Received) -> bool {
        let is_delayed = link.all_bytes >= self.connection_bytes + BUSY_BYTES
            && (stream_bytes > self.stream_bytes || age < WAIT_MAX);
        if is_delayed {
            *self = Self { stream_bytes, connection_bytes: link.all_bytes };
        }
        is_delayed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds until a call times out, if these bytes arrive in each `limit`. None if it waits an hour.
    fn seconds_until_timeout(limit: u64, streamed: u64, unary: u64) -> Option<u64> {
        let mut wait = CallWait::new(Received::default());
        let received = |n| Received { all_bytes: n * (streamed + unary), unary_bytes: n * unary };
        (1..3_600 / limit)
            .find(|n| !wait.continues(Duration::from_secs(limit), received(*n)))
            .map(|n| n * limit)
    }

    #[test]
    fn only_a_busy_link_extends_a_timeout_and_only_unary_responses_do_so_without_limit() {
        assert_eq!(seconds_until_timeout(5, 0, 0), Some(5));
        assert_eq!(seconds_until_timeout(5, 1_000, 1_000), Some(5));
        assert_eq!(seconds_until_timeout(5, 50_000, 1_000), Some(120));
        assert_eq!(seconds_until_timeout(5, 500_000, 0), Some(45));
        assert_eq!(seconds_until_timeout(5, 5_000_000, 0), Some(5));
        assert_eq!(seconds_until_timeout(5, 0, 50_000), None);
        assert_eq!(seconds_until_timeout(300, 6_000_000, 50_000), Some(300));
        assert_eq!(seconds_until_timeout(300, 0, 6_000_000), None);
    }

    #[test]
    fn a_call_that_the_server_has_refused_does_not_wait_for_a_busy_link() {
        let looks = std::cell::Cell::new(0);
        let received = || {
            looks.set(looks.get() + 1);
            assert!(looks.get() <= 3, "it still waits");
            Received { all_bytes: looks.get() << 20, unary_bytes: looks.get() << 20 }
        };
        let (limit, call) = (Duration::from_millis(1), std::future::pending::<()>());
        assert_eq!(super::super::wait(within(limit, received, || looks.get() == 3, call)), None);
        assert_eq!(looks.get(), 3);
    }

    #[test]
    fn a_stream_waits_for_its_own_data_and_at_first_for_that_of_others() {
        let mut wait = StreamWait::default();
        let mut is_delayed = |age, stream_bytes, all_bytes| {
            let link = Received { all_bytes, unary_bytes: 0 };
            wait.is_delayed(Duration::from_secs(age), stream_bytes, link)
        };
        assert!(!is_delayed(1, 0, 10_000));
        assert!(is_delayed(2, 0, 20_000));
        assert!(!is_delayed(3, 100, 20_100), "a trickle does not count");
        assert!(is_delayed(200, 50_000, 70_000));
        assert!(!is_delayed(201, 50_000, 900_000));
    }
}
