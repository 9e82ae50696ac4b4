//! Decides which instances of a service are rendered although their records are gone.
//!
//! A *record* is the key with which an instance is registered in the service catalog.
//!
//! After an outage or a restore, a missing record usually means that its instance has not registered again
//! yet. And a service without instances keeps its last ones, so that it cannot block updates of the others.
//!
//! A kept instance is only a guess, so it is dropped once it is drained, or another service has a record
//! with its address.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use crate::v3::catalog::record::{Address, Instances};

/// How long instances without a record are still rendered after an outage.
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

/// What is rendered for a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct List {
    pub(super) instances: Instances,
    /// The instances that have no record, each with the time at which that was noticed.
    pub(super) kept_since: BTreeMap<Address, Timestamp>,
}

#[derive(Debug, Default)]
struct Remembered {
    /// Empty if all its addresses were drained, or taken by other services.
    list: List,
    /// Since when the service has had no record.
    absent_since: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct Retention {
    allows_empty: bool,
    services: BTreeMap<String, Remembered>,
    /// The addresses that belonged to several services before the outage. Those services register again one
    /// by one, so the first one's record must not make the others drop the address.
    shared: BTreeSet<Address>,
    now: Duration,
    wall_time: Timestamp,
    gap: Gap,
    hold_until: Duration,
}

impl Retention {
    pub(super) fn new(allows_empty: bool) -> Self {
        Self { allows_empty, ..Self::default() }
    }

    /// Continues with a list of an earlier run.
    pub(super) fn restore(&mut self, name: String, list: List) {
        self.services.insert(name, Remembered { list, absent_since: None });
    }

    /// Call this before the services of a newly read revision are resolved. `wall_time` is only used for
    /// `kept_since`, and affects no decision.
    pub(super) fn advance(&mut self, now: Duration, wall_time: Timestamp, gap: Gap) {
        if self.hold_end().is_none() {
            let mut seen = BTreeSet::new();
            let addresses = self.lists().flat_map(|(_, list)| list.instances.keys());
            self.shared = addresses.filter(|it| !seen.insert(*it)).cloned().collect();
        }
        (self.now, self.wall_time, self.gap) = (now, wall_time, gap);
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
    pub(super) fn lists(&self) -> impl Iterator<Item = (&String, &List)> {
        self.services.iter().map(|(name, it)| (name, &it.list))
    }

    /// From now on, this instance is rendered only if it has a record.
    pub(super) fn forget(&mut self, name: &str, address: &Address) {
        if let Some(service) = self.services.get_mut(name) {
            service.list.instances.remove(address);
            service.list.kept_since.remove(address);
        }
    }

    /// Whether [`Self::resolve`] may keep instances, and therefore needs the addresses of other services.
    pub(super) fn may_keep(&self, name: &str, live: &Instances) -> bool {
        let has_losses =
            |old: &Remembered| old.list.instances.keys().any(|it| !live.contains_key(it));
        self.services.get(name).is_some_and(has_losses)
            && (live.is_empty() || self.gap != Gap::None || self.hold_end().is_some())
    }

    /// What to render for a service whose current records are `live`. `taken` has the addresses that have a
    /// record in any service. `None` if nothing is known of the service.
    pub(super) fn resolve(
        &mut self,
        name: &str,
        mut live: Instances,
        taken: &BTreeSet<Address>,
    ) -> Option<(List, Option<Kept>)> {
        let old =
            self.services.remove(name).or_else(|| (!live.is_empty()).then(Remembered::default))?;
        let absent_since = live.is_empty().then(|| old.absent_since.unwrap_or(self.now));
        let mut lost = old.list.instances;
        lost.retain(|address, _| !live.contains_key(address));
        let is_new_loss =
            !lost.is_empty() && old.absent_since.is_none() && self.hold_end().is_none();
        if is_new_loss && self.gap == Gap::Interruption {
            self.hold_until = self.now + HOLD;
        }
        let kept = match self.hold_end() {
            Some(_) => Some(Kept::AfterOutage),
            None => (live.is_empty() && !self.allows_empty).then_some(Kept::LastOnes),
        };
        lost.retain(|address, _| match kept {
            Some(Kept::AfterOutage) => !taken.contains(address) || self.shared.contains(address),
            Some(Kept::LastOnes) => !taken.contains(address),
            None => false,
        });
        let kept = kept.filter(|_| !lost.is_empty());
        let since = |it| old.list.kept_since.get(it).copied().unwrap_or(self.wall_time);
        let kept_since = lost.keys().map(|it| (it.clone(), since(it))).collect();
        live.append(&mut lost);
        if live.is_empty() && self.allows_empty {
            return None;
        }
        let list = List { instances: live, kept_since };
        self.services.insert(name.into(), Remembered { list: list.clone(), absent_since });
        Some((list, kept))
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

    fn time(seconds: u64) -> Timestamp {
        Timestamp::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn services_that_share_an_address_both_outlast_an_outage() {
        let mut retention = Retention::new(false);
        let taken = instances([1]).into_keys().collect();
        let mut count = |seconds, gap, live| {
            retention.advance(Duration::from_secs(seconds), time(seconds), gap);
            retention.resolve("api", instances([1]), &taken);
            retention.resolve("web", instances(1..=live), &taken).expect("known").0.instances.len()
        };
        assert_eq!([count(0, Gap::None, 1), count(1, Gap::Outage, 0)], [1, 1]);
        assert_eq!([count(30, Gap::None, 0), count(31, Gap::None, 0)], [1, 0]);
    }

    #[test]
    fn a_broken_watch_delays_removals_only_if_records_went_with_it() {
        let mut retention = Retention::new(false);
        let mut count = |seconds, gap, live| {
            retention.advance(Duration::from_secs(seconds), time(seconds), gap);
            let resolved = retention.resolve("web", instances(1..=live), &BTreeSet::new());
            resolved.expect("known").0.instances.len()
        };
        assert_eq!([count(0, Gap::None, 3), count(1, Gap::Interruption, 3)], [3, 3]);
        assert_eq!([count(2, Gap::None, 2), count(3, Gap::Interruption, 1)], [2, 2]);
        assert_eq!([count(32, Gap::Interruption, 1), count(33, Gap::None, 1)], [2, 1]);
    }

    #[test]
    fn the_service_that_has_been_absent_longest_is_forgotten_first() {
        let mut retention = Retention::new(false);
        for number in 0..=ABSENT_MAX as u64 {
            retention.advance(Duration::from_secs(number), time(number), Gap::None);
            retention.resolve(&number.to_string(), instances([1]), &BTreeSet::new());
            retention.resolve(&number.to_string(), instances([]), &BTreeSet::new());
        }
        retention.retain(|_| true);
        assert_eq!(retention.names().count(), ABSENT_MAX);
        assert!(retention.names().all(|name| name != "0"));
    }

    proptest! {
        #[test]
        fn instances_are_kept_only_after_an_outage_or_as_the_last_ones_until_they_are_taken(
            allows_empty: bool,
            reads in prop::collection::vec(
                (0..20_u64, prop::bool::weighted(0.15), prop::collection::btree_set(1..6_u16, 0..3), 1..12_u16),
                0..30,
            ),
        ) {
            let mut retention = Retention::new(allows_empty);
            let (mut now, mut outage, mut expected) = (0, None, BTreeSet::new());
            let mut missing = BTreeMap::new();
            for (seconds, is_outage, live, taken) in reads {
                now += seconds;
                outage = is_outage.then_some(now).or(outage);
                if outage.is_none_or(|at| now >= at + 30) && (allows_empty || !live.is_empty()) {
                    expected.clear();
                }
                expected.remove(&taken);
                expected.extend(live.iter().copied());
                let gap = if is_outage { Gap::Outage } else { Gap::None };
                retention.advance(Duration::from_secs(now), time(now), gap);
                let asks = retention.may_keep("web", &instances(live.clone()));
                let taken = instances(asks.then_some(taken)).into_keys().collect();
                let (list, kept) = retention.resolve("web", instances(live.clone()), &taken).unwrap_or_default();
                prop_assert_eq!(list.instances, instances(expected.clone()));
                missing = expected.difference(&live).map(|it| (*it, *missing.get(it).unwrap_or(&now))).collect();
                prop_assert!(list.kept_since.into_values().eq(missing.values().copied().map(time)));
                prop_assert_eq!(kept.is_some(), expected != live);
            }
        }
    }
}
