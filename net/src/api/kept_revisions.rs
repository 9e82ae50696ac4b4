//! The large v3 revisions that watches are receiving.
//!
//! A message that has begun can only be completed or fail its stream, so its revision has to outlive a
//! compaction. All watches share one [`KeptRevision`]. Once the store no longer has its records, they
//! count against a limit, so that stalled clients cannot keep deleted data in memory without bound.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use bytes::Bytes;
use quorra_core::store::v3::{Filter, Interval, KeptRevision, Record, Store};
use quorra_core::time::{Duration, Instant};

/// How long a revision of any size is kept after it has left the store.
const GRACE: Duration = Duration::from_secs(60);
/// What all revisions may take after that time.
const BYTES_MAX: usize = if cfg!(test) { 1_500_000 } else { 128 << 20 };
/// An estimate of what a record takes beside its key and value.
const RECORD_BYTES: usize = 64;
/// How many changes are measured or freed in one turn, and for how many a visit to a revision counts.
const CHANGES_PER_TURN: usize = if cfg!(test) { 200 } else { 16_384 };
const VISIT_CHANGES: usize = 128;

/// A watch's handle to a revision. It is empty once the revision was dropped at the limit.
pub(super) type Shared = Rc<RefCell<Option<KeptRevision>>>;

/// The revision, and a number that tells apart its copies from before and after a compaction.
type Key = (i64, u64);

#[derive(Debug, Default)]
pub(crate) struct KeptRevisions {
    entries: BTreeMap<Key, Entry>,
    /// The sum over the entries.
    bytes: usize,
    visited: Key,
    /// Freed in slices.
    garbage: Vec<KeptRevision>,
}

#[derive(Debug)]
struct Entry {
    shared: Shared,
    /// When it was first seen to have left the store.
    detached: Option<Instant>,
    /// The changes that were measured since the end of the grace time, and their size.
    changes: usize,
    bytes: usize,
}

impl KeptRevisions {
    pub(super) fn share(&mut self, revision: i64, store: &Store) -> Shared {
        let newest = self.entries.range((revision, 0)..=(revision, u64::MAX)).next_back();
        if let Some((_, entry)) = newest.filter(|(_, entry)| entry.is_in(store)) {
            return entry.shared.clone();
        }
        let key = (revision, newest.map_or(0, |((_, number), _)| number + 1));
        let shared = Rc::new(RefCell::new(Some(store.keep_revision(revision))));
        self.entries
            .insert(key, Entry { shared: shared.clone(), detached: None, changes: 0, bytes: 0 });
        shared
    }

    /// Does one turn's work. Returns a revision that it has dropped although watches still read it.
    pub(crate) fn maintain(&mut self, now: Instant, store: &Store) -> Option<i64> {
        let mut budget = CHANGES_PER_TURN;
        while self.garbage.pop_if(|kept| kept.dismantle(&mut budget)).is_some() {}
        for _ in 0..self.entries.len() {
            budget = budget.checked_sub(VISIT_CHANGES)?;
            let later = self.entries.range((Bound::Excluded(self.visited), Bound::Unbounded));
            self.visited = *later.chain(&self.entries).next()?.0;
            let entry = self.entries.get_mut(&self.visited)?;
            let (is_read, is_stored) = (Rc::strong_count(&entry.shared) > 1, entry.is_in(store));
            if is_read && !is_stored && *entry.detached.get_or_insert(now) + GRACE <= now {
                self.bytes += entry.measure(&mut budget);
            }
            if is_read && self.bytes <= BYTES_MAX {
                continue;
            }
            self.bytes -= entry.bytes;
            // Dropping it is quick while the store shares its records.
            self.garbage.extend(entry.shared.take().filter(|_| !is_stored));
            self.entries.remove(&self.visited);
            if is_read {
                return Some(self.visited.0);
            }
        }
        None
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.entries.len() + self.garbage.len()
    }
}

impl Entry {
    fn is_in(&self, store: &Store) -> bool {
        self.shared.borrow().as_ref().is_some_and(|kept| kept.is_in(store))
    }

    /// Returns the size of the next changes.
    fn measure(&mut self, budget: &mut usize) -> usize {
        let (all, before) = (Interval::From(Bytes::new()), self.bytes);
        let size = |record: &Record| RECORD_BYTES + record.key().len() + record.value().len();
        let Some(kept) = &*self.shared.borrow() else { return 0 };
        for change in kept.changes(&all, Filter::default(), self.changes).take(*budget) {
            let replaced = kept.previous(change).filter(|_| !change.is_removal);
            self.bytes += size(change.record) + replaced.as_ref().map_or(0, size);
            self.changes += 1;
            *budget -= 1;
        }
        self.bytes - before
    }
}
