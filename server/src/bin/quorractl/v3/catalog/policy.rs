//! Decides when an instance is listed, when its keys are written, and how long a retry waits.

use std::time::Duration;

use quorra_net::proto::KeyValue;

const PASSES_TO_ENTER: u8 = 2;
const FAILURES_TO_LEAVE: u8 = 3;
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// An instance begins as unhealthy.
#[derive(Debug, Default)]
pub(super) struct Health {
    is_healthy: bool,
    /// How many checks in a row have contradicted that.
    streak: u8,
}

impl Health {
    /// Takes the result of a check, and returns whether the instance is healthy now.
    pub(super) fn observe(&mut self, has_passed: bool) -> bool {
        self.streak = if has_passed == self.is_healthy { 0 } else { self.streak + 1 };
        if self.streak == if has_passed { PASSES_TO_ENTER } else { FAILURES_TO_LEAVE } {
            *self = Self { is_healthy: has_passed, streak: 0 };
        }
        self.is_healthy
    }
}

/// Whether a key that was once written with `value` and `lease` must be written again.
///
/// A key on another lease belongs to a successor at the same address. Taking it back would make the two
/// overwrite each other forever.
pub(super) fn needs_repair(found: Option<&KeyValue>, value: &str, lease: i64) -> bool {
    found.is_none_or(|found| found.lease == 0 || (found.lease == lease && found.value != value))
}

/// The pause after so many failures in a row. `random` spreads the instances that an outage has hit together.
pub(super) fn pause(failures: u32, random: u16) -> Duration {
    let half = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(failures)).min(PAUSE_MAX) / 2;
    half + half * u32::from(random) / u32::from(u16::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn health_follows_the_last_two_passes_or_three_failures(results in "[pf]{0,40}") {
            let mut health = Health::default();
            for (at, result) in results.char_indices() {
                let seen = &results[..=at];
                prop_assert_eq!(health.observe(result == 'p'), seen.rfind("pp") > seen.rfind("fff"));
            }
        }

        #[test]
        fn rivals_repair_a_key_once_and_do_not_fight(
            start in prop::option::of((0..3_i64, "[12x]")),
            turns in prop::collection::vec(1..3_i64, 0..10),
        ) {
            let pair = |(lease, value): (i64, String)| KeyValue { lease, value: value.into(), ..Default::default() };
            let (mut stored, mut writes) = (start.map(pair), 0);
            for lease in turns.into_iter().chain([1, 2]) {
                if needs_repair(stored.as_ref(), &lease.to_string(), lease) {
                    (stored, writes) = (Some(pair((lease, lease.to_string()))), writes + 1);
                }
            }
            prop_assert!(writes <= 1);
            prop_assert!(stored.is_some_and(|it| it.value == it.lease.to_string()));
        }

        #[test]
        fn pauses_are_limited_and_spread(failures in prop_oneof![0..8_u32, any::<u32>()], random: u16) {
            prop_assert!((PAUSE_MIN / 2..=PAUSE_MAX).contains(&pause(failures, random)));
            prop_assert_eq!(pause(failures, 0) * 2, pause(failures, u16::MAX));
        }
    }
}
