//! Suppresses repeated log messages about failed connections, because peers are redialed indefinitely.

use std::collections::BTreeMap;

use quorra_core::time::{Duration, Instant};

/// How long the same error for the same target is suppressed.
const SILENCE: Duration = Duration::from_secs(30);
/// The map is cleared at this size, so that entries for former members do not accumulate.
const TARGETS_MAX: usize = 64;

/// The last logged error for each target, and when it was logged.
#[derive(Debug, Default)]
pub(super) struct LogThrottle(BTreeMap<String, (String, Instant)>);

impl LogThrottle {
    /// Whether this error should be logged now. If so, records it as logged.
    pub(super) fn is_news(&mut self, target: &str, reason: &str, now: Instant) -> bool {
        let told = self.0.get(target);
        if told.is_some_and(|(last, at)| last == reason && now < *at + SILENCE) {
            return false;
        }
        if self.0.len() >= TARGETS_MAX {
            self.0.clear();
        }
        self.0.insert(target.to_string(), (reason.to_string(), now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_told_once_until_it_changes_or_time_has_passed() {
        let mut log_throttle = LogThrottle::default();
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        assert!(log_throttle.is_news("a", "refused", at(0)));
        assert!(!log_throttle.is_news("a", "refused", at(29)));
        assert!(log_throttle.is_news("b", "refused", at(29)));
        assert!(log_throttle.is_news("a", "refused", at(30)));
        assert!(log_throttle.is_news("a", "expired", at(31)));
    }
}
