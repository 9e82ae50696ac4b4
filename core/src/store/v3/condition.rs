//! One condition of a transaction, evaluated in slices.
//!
//! A hundred conditions may cover the same million keys, while all other writes wait. The first one therefore
//! builds a *zone map*: for each run of keys, the minimum and maximum of the compared field. A later
//! condition skips a zone if those bounds prove that it holds for the whole zone.

use alloc::collections::BTreeMap;
use core::cmp::Ordering;

use super::content::Content;
use super::key_index::contains;
use super::walk::{Progress, Walk};
use super::{Compare, CompareResult, CompareTarget, Record, Revision};

/// The number of live keys in a zone. It is small in tests, whose stores are small.
const ZONE_KEYS: usize = if cfg!(test) { 2 } else { 2_048 };
/// Longer values are left out of zones, because comparing them with each other would take too long.
const VALUE_BYTES_MAX: usize = 4 << 10;
/// Skipping a zone takes a new seek in the key index, so it counts as visiting this many keys.
const SKIP_KEYS: usize = 8;

/// The zone map that the conditions of one transaction share, since they all read the same state. It is keyed
/// by the compared field and the revision of each zone's first version.
#[derive(Debug, Default)]
pub(super) struct Zones(BTreeMap<(Field, Revision), Zone>);

/// A run of consecutive live keys.
#[derive(Debug)]
struct Zone {
    least: Record,
    greatest: Record,
    last: Record,
    keys: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Field {
    Version,
    Create,
    Mod,
    Lease,
    Value,
}

/// A condition whose evaluation is in progress.
#[derive(Debug)]
pub(super) struct Condition {
    compare: Compare,
    walk: Walk,
    is_absent: bool,
    /// The zone that is not full yet, and where it begins.
    open: Option<(Revision, Zone)>,
}

impl Condition {
    pub(super) fn new(compare: Compare) -> Self {
        let walk = Walk::new(compare.interval.clone());
        Self { compare, walk, is_absent: true, open: None }
    }

    /// Visits at most `keys` more keys. Returns whether the condition holds at `at`, or `None` if the budget
    /// ran out.
    pub(super) fn advance(
        &mut self,
        content: &Content,
        at: Revision,
        zones: &mut Zones,
        keys: &mut usize,
    ) -> Option<bool> {
        let Self { compare, walk, is_absent, open } = self;
        let field = Field::of(&compare.target);
        loop {
            let mut skipped = None;
            let progress = walk.advance(content, at, keys, |place| {
                let record = content.history.record(place);
                if let Some(zone) = zones.0.get(&(field, place)) {
                    *open = None;
                    skipped = zone.satisfies(compare).then(|| zone.last.clone());
                } else if !*is_absent {
                    // Zones start at the second key, because nearly all conditions cover only one.
                    zones.add(open, field, place, record);
                }
                *is_absent = false;
                skipped.is_none() && holds_for(compare, Some(record))
            });
            match (progress, skipped) {
                (_, Some(last)) => walk.skip_to(last),
                (Progress::Paused, None) => return None,
                (Progress::Stopped, None) => return Some(false),
                (Progress::Finished, None) => return Some(!*is_absent || holds_for(compare, None)),
            }
            *keys = keys.saturating_sub(SKIP_KEYS);
        }
    }
}

impl Zones {
    /// Adds the next live version to the open zone, and keeps that when it is full.
    fn add(
        &mut self,
        open: &mut Option<(Revision, Zone)>,
        field: Field,
        place: Revision,
        record: &Record,
    ) {
        if field == Field::Value && record.value().len() > VALUE_BYTES_MAX {
            *open = None;
            return;
        }
        let (_, zone) = open.get_or_insert_with(|| {
            let [least, greatest, last] = [record; 3].map(Record::clone);
            (place, Zone { least, greatest, last, keys: 0 })
        });
        if field.order(record, &zone.least).is_lt() {
            zone.least = record.clone();
        } else if field.order(record, &zone.greatest).is_gt() {
            zone.greatest = record.clone();
        }
        zone.keys += 1;
        if let Some((first, zone)) = open.take_if(|(_, zone)| zone.keys == ZONE_KEYS) {
            self.0.insert((field, first), Zone { last: record.clone(), ..zone });
        }
    }
}

impl Zone {
    /// Whether a comparison that has reached the zone's first key is known to hold for the whole zone.
    fn satisfies(&self, compare: &Compare) -> bool {
        let [least, greatest] = [&self.least, &self.greatest].map(Some);
        contains(&compare.interval, self.last.key())
            && order(&compare.target, least) == order(&compare.target, greatest)
            && holds_for(compare, least)
    }
}

impl Field {
    fn of(target: &CompareTarget) -> Self {
        match target {
            CompareTarget::Version(_) => Self::Version,
            CompareTarget::Create(_) => Self::Create,
            CompareTarget::Mod(_) => Self::Mod,
            CompareTarget::Lease(_) => Self::Lease,
            CompareTarget::Value(_) => Self::Value,
        }
    }

    fn order(self, one: &Record, other: &Record) -> Ordering {
        match self {
            Self::Version => one.version().cmp(&other.version()),
            Self::Create => one.create_revision().cmp(&other.create_revision()),
            Self::Mod => one.mod_revision().cmp(&other.mod_revision()),
            Self::Lease => one.lease().cmp(&other.lease()),
            Self::Value => one.value().cmp(other.value()),
        }
    }
}

/// Whether a comparison holds for a version.
fn holds_for(compare: &Compare, record: Option<&Record>) -> bool {
    order(&compare.target, record).is_some_and(match compare.result {
        CompareResult::Equal => Ordering::is_eq,
        CompareResult::Greater => Ordering::is_gt,
        CompareResult::Less => Ordering::is_lt,
        CompareResult::NotEqual => Ordering::is_ne,
    })
}

/// Compares a version's field with the target. As in etcd, the numeric fields of an absent key are zero, and
/// every comparison of its value fails.
fn order(target: &CompareTarget, record: Option<&Record>) -> Option<Ordering> {
    let number = |read: fn(&Record) -> i64, given: &i64| record.map_or(0, read).cmp(given);
    Some(match target {
        CompareTarget::Version(given) => number(Record::version, given),
        CompareTarget::Create(given) => number(Record::create_revision, given),
        CompareTarget::Mod(given) => number(Record::mod_revision, given),
        CompareTarget::Lease(given) => number(Record::lease, given),
        CompareTarget::Value(given) => record?.value().cmp(given),
    })
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use bytes::Bytes;

    use super::*;
    use crate::store::WorkId;
    use crate::store::v3::{Interval, Put, Store, Write};

    #[test]
    fn zones_change_no_verdict() {
        use CompareResult::{Equal, Greater, Less, NotEqual};
        let byte = |byte: u8| Bytes::from(vec![byte]);
        let mut store = Store::new(10);
        for (key, value) in (1..).zip([2, 2, 2, 2, 3, 3, 1, 1, 1, 3, 2, 2]) {
            let (key, value) = (byte(key), Some(byte(value)));
            store.apply(
                Write::Put(Put { key, value, lease: Some(None), previous: false }),
                WorkId(0),
            );
        }
        let (content, at) = (&store.content, Revision::end_of(store.revision()));
        let mut shared = Zones::default();
        for (start, end) in (1..14).flat_map(|start| (start..14).map(move |end| (start, end))) {
            let values = (0..5).map(|value| CompareTarget::Value(byte(value)));
            for target in values.chain((1..15).map(CompareTarget::Mod)) {
                for result in [Equal, Greater, Less, NotEqual] {
                    let interval = Interval::Between(byte(start), byte(end));
                    let compare = Compare { interval, target: target.clone(), result };
                    let [with, without] = [&mut shared, &mut Zones::default()].map(|zones| {
                        Condition::new(compare.clone()).advance(content, at, zones, &mut 1_000)
                    });
                    assert_eq!(with, without, "{compare:?}");
                }
            }
        }
        assert!(shared.0.len() >= 10, "there were zones to skip");
    }
}
