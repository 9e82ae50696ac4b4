//! Decides which instances of a service are rendered although their records are gone.
//!
//! After an outage or a restore, a missing record usually means that its instance has not registered again
//! yet. And a service without instances keeps its last ones, so that it cannot block updates of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::v3::catalog::record::Instances;

/// How long removals wait after an outage.
const HOLD: Duration = Duration::from_secs(30);
/// How many services without records are remembered.
const ABSENT_MAX: usize = 1000;

/// What has happened since the previous read, from harmless to severe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Gap {
    #[default]
    None,
    /// The watch broke. If records are missing now, the cause may have been a quick restore.
    Interruption,
    /// A read failed, the cluster ID changed, or the revision went back.
    Outage,
}

/// Why instances without a record are rendered.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Kept {
    AfterOutage,
    LastOnes,
}

#[derive(Debug, Default)]
struct Remembered {
    instances: Instances,
    /// Since when the service has had no record.
    absent_since: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct Retention {
    allows_empty: bool,
    services: BTreeMap<String, Remembered>,
    now: Duration,
    gap: Gap,
    hold_until: Duration,
}

impl Retention {
    pub(super) fn new(allows_empty: bool) -> Self {
        Self { allows_empty, ..Self::default() }
    }

    /// Begins the decisions about one revision.
    pub(super) fn advance(&mut self, now: Duration, gap: Gap) {
        (self.now, self.gap) = (now, gap);
        if gap == Gap::Outage {
            self.hold_until = now + HOLD;
        }
    }

    /// When removals resume, if they are delayed.
    pub(super) fn hold_end(&self) -> Option<Duration> {
        (self.now < self.hold_until).then_some(self.hold_until)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.services.keys()
    }

    /// The instances that were last rendered for each service.
    pub(super) fn lists(&self) -> impl Iterator<Item = (&String, &Instances)> {
        self.services.iter().map(|(name, it)| (name, &it.instances))
    }

    /// The instances to render for a service whose records are `live`.
    pub(super) fn resolve(&mut self, name: &str, mut live: Instances) -> (Instances, Option<Kept>) {
        let mut old = self.services.remove(name).unwrap_or_default();
        let absent_since = live.is_empty().then(|| old.absent_since.unwrap_or(self.now));
        old.instances.retain(|address, _| !live.contains_key(address));
        let has_losses = !old.instances.is_empty();
        let is_new_loss = has_losses && old.absent_since.is_none() && self.hold_end().is_none();
        if is_new_loss && self.gap == Gap::Interruption {
            self.hold_until = self.now + HOLD;
        }
        let kept = match has_losses {
            true if self.hold_end().is_some() => Some(Kept::AfterOutage),
            true if live.is_empty() && !self.allows_empty => Some(Kept::LastOnes),
            _ => None,
        };
        if kept.is_some() {
            live.append(&mut old.instances);
        }
        if !live.is_empty() {
            self.services.insert(name.into(), Remembered { instances: live.clone(), absent_since });
        }
        (live, kept)
    }

    /// Forgets the services that are not `used`, and beyond the limit those that have been absent longest.
    pub(super) fn retain(&mut self, used: impl Fn(&str) -> bool) {
        self.services.retain(|name, _| used(name));
        let absent =
            self.services.iter().filter_map(|(name, it)| Some((it.absent_since?, name.clone())));
        for (_, name) in BTreeSet::from_iter(absent).iter().rev().skip(ABSENT_MAX) {
            self.services.remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::v3::catalog::record::Metadata;

    fn instances(ports: impl IntoIterator<Item = u16>) -> Instances {
        let address = |port| format!("127.0.0.1:{port}").parse().expect("an address");
        ports.into_iter().map(|port| (address(port), Metadata::new())).collect()
    }

    #[test]
    fn a_broken_watch_delays_removals_only_if_records_went_with_it() {
        let mut retention = Retention::new(false);
        let mut count = |seconds, gap, live| {
            retention.advance(Duration::from_secs(seconds), gap);
            retention.resolve("web", instances(1..=live)).0.len()
        };
        assert_eq!([count(0, Gap::None, 3), count(1, Gap::Interruption, 3)], [3, 3]);
        assert_eq!([count(2, Gap::None, 2), count(3, Gap::Interruption, 1)], [2, 2]);
        assert_eq!([count(32, Gap::Interruption, 1), count(33, Gap::None, 1)], [2, 1]);
    }

    #[test]
    fn the_service_that_has_been_absent_longest_is_forgotten_first() {
        let mut retention = Retention::new(false);
        for number in 0..=ABSENT_MAX as u64 {
            retention.advance(Duration::from_secs(number), Gap::None);
            retention.resolve(&number.to_string(), instances([1]));
            retention.resolve(&number.to_string(), instances([]));
        }
        retention.retain(|_| true);
        assert_eq!(retention.names().count(), ABSENT_MAX);
        assert!(retention.names().all(|name| name != "0"));
    }

    proptest! {
        #[test]
        fn instances_are_kept_only_after_an_outage_or_as_the_last_ones(
            allows_empty: bool,
            reads in prop::collection::vec(
                (0..20_u64, prop::bool::weighted(0.15), prop::collection::btree_set(1..6_u16, 0..3)),
                0..30,
            ),
        ) {
            let mut retention = Retention::new(allows_empty);
            let (mut now, mut outage, mut expected) = (0, None, BTreeSet::new());
            for (seconds, is_outage, live) in reads {
                now += seconds;
                outage = is_outage.then_some(now).or(outage);
                if outage.is_none_or(|at| now >= at + 30) && (allows_empty || !live.is_empty()) {
                    expected.clear();
                }
                expected.extend(live.iter().copied());
                let gap = if is_outage { Gap::Outage } else { Gap::None };
                retention.advance(Duration::from_secs(now), gap);
                let (rendered, kept) = retention.resolve("web", instances(live.clone()));
                prop_assert_eq!(rendered, instances(expected.clone()));
                prop_assert_eq!(kept.is_some(), expected != live);
            }
        }
    }
}
