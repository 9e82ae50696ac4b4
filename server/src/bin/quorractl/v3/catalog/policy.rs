//! Decides when an instance is listed, when its keys are written, and how long a retry waits.
//!
//! An instance of a service is *listed* while it has a *record*, the key that sends traffic to it. While it
//! runs without one, its *status key* reports its health.

use std::time::Duration;

use quorra_net::catalog::State;
use quorra_net::proto::KeyValue;

const PASSES_TO_ENTER: u8 = 2;
const FAILURES_TO_LEAVE: u8 = 3;
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// What the checks have decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Health {
    pub(super) state: State,
    /// Why the last failed check has failed. Empty while the instance is passing.
    pub(super) reason: String,
    /// The last result, and how often it has come in a row.
    streak: (bool, u8),
}

impl Health {
    pub(super) fn new(state: State) -> Self {
        Self { state, reason: String::new(), streak: (false, 0) }
    }

    pub(super) fn is_passing(&self) -> bool {
        self.state == State::Passing
    }

    /// Records the result of a check: the reason for its failure, or `None` if it passed. Returns whether
    /// `state` or `reason` has changed.
    pub(super) fn observe(&mut self, failure: Option<String>) -> bool {
        let (before, has_passed) = ((self.state, self.reason.clone()), failure.is_none());
        let count = if self.streak.0 == has_passed { self.streak.1.saturating_add(1) } else { 1 };
        self.streak = (has_passed, count);
        match self.streak {
            (true, PASSES_TO_ENTER) => (self.state, self.reason) = (State::Passing, String::new()),
            (false, FAILURES_TO_LEAVE) => self.state = State::Failing,
            _ => {}
        }
        if let Some(reason) = failure.filter(|_| !self.is_passing()) {
            self.reason = reason;
        }
        (self.state, &self.reason) != (before.0, &before.1)
    }
}

/// Whether a passing instance has its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    Pending,
    Listed,
    Drained,
}

/// What the status key should say, or `None` for no key. After the checks pass, it stays `current` until the
/// record exists, so that the instance always has one of the two keys.
pub(super) fn status(health: &Health, listing: Listing, current: Option<Health>) -> Option<Health> {
    match listing {
        Listing::Listed if health.is_passing() => None,
        Listing::Pending if health.is_passing() => current,
        _ => Some(Health { reason: health.reason.clone(), ..Health::new(health.state) }),
    }
}

/// The words in braces that look like a placeholder of `--also`.
pub(super) fn placeholders(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    let is_letter = |it: char| it.is_ascii_alphabetic() || it == '_';
    words.filter(move |word| !word.trim().is_empty() && word.trim().chars().all(is_letter))
}

/// Whether a key that was once written with `value` and `lease` must be written again.
///
/// A key on another lease belongs to a successor at the same address. Taking it back would make the two
/// overwrite each other forever.
pub(super) fn needs_repair(found: Option<&KeyValue>, value: &str, lease: i64) -> bool {
    found.is_none_or(|found| found.lease == 0 || (found.lease == lease && found.value != value))
}

/// The pause before a retry, after `failures` failures in a row. `random` adds jitter, so that the instances
/// do not all retry at once after an outage.
pub(super) fn pause(failures: u32, random: u16) -> Duration {
    let half = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(failures)).min(PAUSE_MAX) / 2;
    half + half * u32::from(random) / u32::from(u16::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn json_and_regular_expressions_are_no_placeholders() {
        let text = r#"{"a":"{adress}","b":{},"c":"x{2} {sub:[a-z]+} { port }"}"#;
        assert_eq!(Vec::from_iter(placeholders(text)), ["adress", " port "]);
    }

    proptest! {
        #[test]
        fn health_follows_the_last_two_passes_or_three_failures(results in "[pf]{0,40}") {
            let mut health = Health::new(State::Starting);
            for (at, result) in results.char_indices() {
                let (seen, before) = (&results[..=at], (health.state, health.reason.clone()));
                let has_changed = health.observe((result == 'f').then(|| "refused".into()));
                let state = match (seen.rfind("pp"), seen.rfind("fff")) {
                    (None, None) => State::Starting,
                    (passed, failed) if passed > failed => State::Passing,
                    _ => State::Failing,
                };
                let reason = if state != State::Passing && seen.contains('f') { "refused" } else { "" };
                prop_assert_eq!((health.state, &*health.reason), (state, reason));
                prop_assert_eq!(has_changed, before != (state, reason.into()));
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
