//! Measures how long each step of the event loop takes, and logs stalls.

use quorra_core::time::{Duration, Instant};
use quorra_net::host::{Step, Steps};

/// The minimum interval between stall warnings, because an overloaded machine stalls often.
const TOLD_INTERVAL: Duration = Duration::from_secs(10);

/// A step that takes this long is logged, as a slow apply is in etcd. The stall metric has a lower threshold
/// of 5 ms.
const WARNING_DURATION: Duration = Duration::from_millis(100);

/// Times the steps of the event loop.
#[derive(Debug, Default)]
pub(super) struct Meter {
    pub(super) steps: Steps,
    /// When the last step has ended.
    ended: Instant,
    /// When the last stall warning was logged.
    told: Option<Instant>,
}

impl Meter {
    /// Restarts timing after a poll, so that the wait does not count towards the next step.
    pub(super) fn begin(&mut self, now: Instant) {
        self.ended = now;
    }

    /// When the last step has ended.
    pub(super) fn ended(&self) -> Instant {
        self.ended
    }

    /// Attributes the time since the previous step to `step`.
    pub(super) fn end(&mut self, step: Step, now: Instant) {
        let took = now.since(self.ended);
        self.ended = now;
        self.steps.count(step, took);
        if took >= WARNING_DURATION && self.told.is_none_or(|told| told + TOLD_INTERVAL <= now) {
            self.told = Some(now);
            log::warn!(
                step = step.name(), took:? = took;
                "the event loop stalled, which delayed all requests. Check for CPU throttling, \
                 swapping and very large requests"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_is_no_step() {
        let at = |milliseconds: u64| Instant(milliseconds * 1_000_000);
        let mut meter = Meter::default();
        meter.begin(at(1_000));
        meter.end(Step::Client, at(1_002));
        meter.end(Step::Flush, at(1_009));
        meter.begin(at(5_000));
        meter.end(Step::Flush, at(5_001));
        assert_eq!(meter.steps.seen(Step::Client).longest, Duration::from_millis(2));
        let flush = meter.steps.seen(Step::Flush);
        assert_eq!((flush.slow, flush.longest), (1, Duration::from_millis(7)));
        assert_eq!(meter.told, None, "7 ms are counted, and not logged");
        meter.end(Step::Flush, at(5_101));
        assert_eq!(meter.told, Some(at(5_101)));
    }
}
