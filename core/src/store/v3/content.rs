//! The store's data: the history and the key index, which are updated together.
//!
//! The *place* of a change is its `Revision`: the main revision and the operation within it. A *removal* is
//! one operation that deletes keys. It is *pending* if it has taken effect, but has not written all its
//! tombstones yet. A *sweep* frees compacted versions, and may *pack* tombstones, which takes them out of the
//! index. A parameter `keys` is the number of keys that the call may still visit.

use alloc::vec::Vec;

use super::arena::Arena;
use super::compaction::Compaction;
use super::defragmentation::Defragmentation;
use super::hashed::Remembered;
use super::history::{History, Slot};
use super::key_index::{Changes, KeyIndex, Lookup, Versions};
use super::lease::Leases;
use super::record::Fields;
use super::removal::{Ended, Removal, Removals, Victims};
use super::statistics::Statistics;
use super::watch_index::WatchIndex;
use super::{Authorship, Interval, LeaseId, Put, Record, Revision};
use crate::store::hash;

/// Reading the key counts of this many index pages takes no longer than visiting one key. A count is stored
/// in the page, whereas a key's version is a cache miss.
const PAGES_PER_KEY: usize = 64;

/// The data of the store.
///
/// # Invariants
/// - Every place in the index has its slot in the history and vice versa, except for tombstones that a
///   pending removal has yet to write, or that a sweep has packed.
/// - `live_hash` is the sum of the hashes of all versions that are not followed by a written tombstone or a
///   newer version. Without pending removals, these are the live versions.
#[derive(Debug)]
pub(super) struct Content {
    pub(super) index: KeyIndex,
    pub(super) history: History,
    pub(super) arena: Arena,
    pub(super) defragmentation: Defragmentation,
    pub(super) removals: Removals,
    pub(super) leases: Leases,
    pub(super) live_hash: u64,
    /// Reads below it fail; -1 if the store was never compacted.
    pub(super) compact_revision: i64,
    pub(super) compaction: Compaction,
    pub(super) remembered: Remembered,
    /// The time and author that the current write is stamped with.
    pub(super) authorship: Authorship,
    /// Local operation counters. The fields above do not depend on them.
    pub(super) statistics: Statistics,
    /// The local watchers. The fields above do not depend on them.
    pub(super) watches: WatchIndex,
}

impl Content {
    /// A fresh store: its first transaction will have revision 2.
    pub(super) fn new(slice_keys: usize) -> Self {
        Self {
            index: KeyIndex::default(),
            history: History::starting_at(1),
            arena: Arena::new(slice_keys),
            defragmentation: Defragmentation::default(),
            removals: Removals::default(),
            leases: Leases::default(),
            live_hash: 0,
            compact_revision: -1,
            compaction: Compaction::new(-1),
            remembered: Remembered::default(),
            authorship: Authorship::default(),
            statistics: Statistics::default(),
            watches: WatchIndex::default(),
        }
    }

    /// Frees compacted versions, within the budget `keys`.
    pub(super) fn sweep(&mut self, keys: &mut usize) {
        let Self { index, history, compaction, compact_revision, statistics, .. } = self;
        let before = history.bytes();
        compaction.sweep(index, history, statistics, *compact_revision, keys);
        self.defragmentation.passes.resized(before, history.bytes());
        if !compaction.is_under_way() {
            self.arena.plan();
        }
    }

    /// The place of a key's version that is alive at `at`.
    pub(super) fn alive(&self, key: &[u8], versions: &Versions, at: Revision) -> Option<Revision> {
        self.alive_lazily(|| key, versions, at)
    }

    /// Like `alive`, but reads the key only if it is needed. In a walk, each such read is a cache miss.
    pub(super) fn alive_lazily<'a>(
        &self,
        key: impl FnOnce() -> &'a [u8],
        versions: &Versions,
        at: Revision,
    ) -> Option<Revision> {
        let newest = versions.newest_at(at)?;
        let is_ended = match newest == versions.newest() {
            true => versions.is_ended(),
            false => self.history.is_removal(newest),
        };
        if is_ended {
            return None;
        }
        (self.removals.is_empty() || self.removals.ending(key(), newest, at).is_none())
            .then_some(newest)
    }

    /// A key's version that is alive at `at`.
    pub(super) fn find(&self, key: &[u8], at: Revision) -> Option<&Record> {
        let versions = self.index.versions(key)?;
        self.alive(key, versions, at).map(|place| self.history.record(place))
    }

    /// Counts the live keys of an interval from the page summaries, and charges that to `keys`. Returns
    /// `None` if there are changes after `at`, a removal is pending, or the budget runs out.
    pub(super) fn count(
        &self,
        interval: &Interval,
        at: Revision,
        keys: &mut usize,
    ) -> Option<usize> {
        if at < self.history.newest() || !self.removals.is_empty() {
            return None;
        }
        let pages_max = keys.saturating_mul(PAGES_PER_KEY);
        let counted = self.index.count(interval, pages_max);
        *keys -= counted.map_or(pages_max, |(_, pages)| pages).div_ceil(PAGES_PER_KEY).min(*keys);
        counted.map(|(count, _)| count)
    }

    /// Writes a key at the open main revision. Returns the previous version.
    pub(super) fn put(&mut self, put: &Put) -> Option<Record> {
        let main = self.history.revision();
        self.watches.hit(&put.key, self.removals.first().map_or(main, |place| place.main));
        let mut changes = match self.index.lookup(&put.key) {
            Lookup::Found(changes) => changes,
            Lookup::Absent(vacancy) => {
                let record = self.arena.store(&version_of(put, main, None).by(self.authorship));
                self.live_hash = self.live_hash.wrapping_add(record.hash());
                self.leases.attach(&record);
                let place = self.history.push(Slot::Put(record.clone()));
                match vacancy {
                    Some(vacancy) => vacancy.fill(record, Versions::one(place)),
                    None => self.index.insert(record, Versions::one(place)),
                }
                return None;
            }
        };
        let newest = changes.newest();
        let mut before = match self.history.slot(newest) {
            Slot::Put(record) => Some(record.clone()),
            Slot::Removal(_) => None,
        };
        if let Some(ended) = &before {
            self.live_hash = self.live_hash.wrapping_sub(ended.hash());
            self.leases.detach(ended);
            let end = Revision::end_of(main);
            if let Some(removal) = self.removals.ending(&put.key, newest, end) {
                changes.end(removal);
                before = None;
            }
        }
        let record = self.arena.store(&version_of(put, main, before.as_ref()).by(self.authorship));
        self.live_hash = self.live_hash.wrapping_add(record.hash());
        self.leases.attach(&record);
        changes.put(self.history.push(Slot::Put(record)));
        before
    }

    /// Continues a removal for at most `keys` keys, and returns whether it is complete. It must not be in
    /// `removals` during the call.
    pub(super) fn remove(
        &mut self,
        place: Revision,
        removal: &mut Removal,
        keys: &mut usize,
    ) -> bool {
        let Self { index, history, removals, leases, live_hash, watches, .. } = self;
        let Removal { victims, ended } = removal;
        let mut ending = Ending { place, history, removals, leases, live_hash, watches, ended };
        match victims {
            Victims::Within(interval, last) => {
                let start = last.take();
                let mut seen: Option<&Record> = None;
                for (key, changes) in index.range_mut(interval, start.as_ref(), place) {
                    if *keys == 0 {
                        *last = seen.cloned().or_else(|| start.clone());
                        return false;
                    }
                    *keys -= 1;
                    seen = Some(key);
                    ending.end(key, changes);
                }
            }
            Victims::Attached(attached) => {
                while attached.len() > 0 {
                    if *keys == 0 {
                        return false;
                    }
                    *keys -= 1;
                    let Some(record) = attached.pop_first() else { break };
                    if let Some(changes) = index.changes(record.key()) {
                        ending.end(&record, changes);
                    }
                }
            }
        }
        true
    }

    /// The hash of the live keys, the leases and the revisions. `None` while a removal is pending, because
    /// not all of its keys are known yet.
    pub(super) fn hash(&self) -> Option<u64> {
        let revisions = hash_of_revisions(self.history.revision(), self.compact_revision);
        let hash = self.live_hash.wrapping_add(revisions).wrapping_add(self.leases.hash());
        self.removals.is_empty().then_some(hash)
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        self.index.check();
        self.watches.check();
        let now = Revision::end_of(self.history.revision());
        let mut live_hash = 0_u64;
        let mut places = 0;
        for (key, versions) in self.index.iter() {
            places += versions.iter().count();
            let is_ended = self.history.is_removal(versions.newest());
            assert!(
                versions.is_ended() == is_ended,
                "a key knows whether its newest is a tombstone"
            );
            for place in versions.iter() {
                if let Slot::Put(record) = self.history.slot(place) {
                    assert!(record.key() == key.key(), "the index leads to the key's versions");
                    assert!(record.mod_revision() == place.main, "a version knows its revision");
                }
            }
            if let Some(place) = self.alive(key.key(), versions, now) {
                live_hash = live_hash.wrapping_add(self.history.record(place).hash());
            }
        }
        if !self.removals.is_empty() {
            return;
        }
        assert!(live_hash == self.live_hash, "the hash is the sum of what is alive");
        if !self.compaction.is_under_way() {
            let changes = self.history.slots().map(|slot| match slot {
                Slot::Put(record) => usize::from(!record.is_forgotten()),
                Slot::Removal(removed) => removed.ended.versions().count(),
            });
            assert!(changes.sum::<usize>() == places, "index and history hold the same changes");
            self.check_blocks();
        }
    }

    /// Panics if an invariant of the leases is broken. They hold only between two writes.
    pub(super) fn check_leases(&self) {
        let now = Revision::end_of(self.history.revision());
        let alive = self.index.iter().filter_map(|(key, versions)| {
            let place = self.alive(key.key(), versions, now)?;
            Some(self.history.record(place)).filter(|record| record.lease() != 0)
        });
        let (alive, attached): (Vec<&Record>, _) = (alive.collect(), self.leases.keys_len());
        self.leases.check(&alive);
        let is_exact = !self.removals.is_empty() || alive.len() == attached;
        assert!(is_exact, "only keys that are alive have a lease");
    }
}

/// The parts of `Content` that a removal borrows to delete its keys one by one. Meanwhile that removal is not
/// in `removals`.
struct Ending<'a> {
    place: Revision,
    history: &'a History,
    removals: &'a Removals,
    leases: &'a mut Leases,
    live_hash: &'a mut u64,
    watches: &'a mut WatchIndex,
    ended: &'a mut Ended,
}

impl Ending<'_> {
    /// The oldest revision that is still incomplete.
    fn since(&self) -> i64 {
        let main = self.place.main;
        self.removals.first().map_or(main, |place| place.main.min(main))
    }

    /// Writes a key's tombstone, if the key is alive at the removal's place. `key` may be any version of that
    /// key.
    fn end(&mut self, key: &Record, mut changes: Changes<'_>) {
        let place = self.place;
        let Some(newest) = changes.newest_at(place) else { return };
        if newest == place {
            let before = changes.before(place).expect("a tombstone ends a version");
            self.watches.hit_record(key, self.since());
            return self.ended.push(self.history.record(before));
        }
        let Slot::Put(record) = self.history.slot(newest) else { return };
        assert!(changes.newest() == newest, "a newer put has made the tombstone already");
        *self.live_hash = self.live_hash.wrapping_sub(record.hash());
        self.leases.detach(record);
        // An earlier pending removal has already deleted this key. Write the tombstone on its behalf, as
        // `put` does, so that later removals can skip the key.
        if let Some(earlier) = self.removals.ending(key.key(), newest, place) {
            return changes.end(earlier);
        }
        self.watches.hit_record(key, self.since());
        self.ended.push(record);
        changes.end(place);
    }
}

/// What the revisions add to the hash of a store.
pub(super) fn hash_of_revisions(revision: i64, compact_revision: i64) -> u64 {
    hash::of_pair(revision.cast_unsigned(), compact_revision.cast_unsigned())
}

/// Builds the new version from a put and the key's previous version.
fn version_of<'a>(put: &'a Put, main: i64, before: Option<&'a Record>) -> Fields<'a> {
    let lease = match put.lease {
        Some(lease) => lease.map_or(0, |LeaseId(id)| id),
        None => before.map_or(0, Record::lease),
    };
    let value = match &put.value {
        Some(value) => value.as_ref(),
        None => before.inspect(|it| it.assert_intact()).map_or(&[][..], Record::value),
    };
    let create = before.map_or(main, Record::create_revision);
    let version = before.map_or(1, |before| before.version() + 1);
    Fields::new([create, main, version, lease], &put.key, value)
}
