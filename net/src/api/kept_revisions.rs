//! The large v3 revisions that watches are receiving.
//!
//! A large revision is sent as one message, a part at a time. Abandoning a partly sent message would fail the
//! whole stream, so the revision has to outlive a compaction or a snapshot installation. All watches of a
//! revision share one [`KeptRevision`]. Once the store no longer has its records, they count against a limit,
//! so that stalled clients cannot keep them without bound.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use quorra_core::store::v3::{KeptRevision, Store};
use quorra_core::time::{Duration, Instant};

/// How long a revision of any size is kept after it has left the store.
const GRACE: Duration = Duration::from_secs(60);
/// The limit on the total size of the revisions that are kept beyond `GRACE`.
const BYTES_MAX: usize = if cfg!(test) { 1_500_000 } else { 128 << 20 };
/// The grace period while the member rejects writes at its memory limit. It applies even to small revisions,
/// because a few scattered records can keep many pages resident.
const SHORT_GRACE: Duration = Duration::from_secs(10);
/// How many changes one turn (event-loop iteration) measures, copies or frees. Checking a revision uses up
/// `VISIT_CHANGES` of them.
const CHANGES_PER_TURN: usize = if cfg!(test) { 200 } else { 16_384 };
const VISIT_CHANGES: usize = 128;

/// A watch's handle to a revision. It is empty once the revision was dropped at the limit.
pub(crate) type Shared = Rc<RefCell<Option<KeptRevision>>>;

/// The revision, and a number that tells apart its copies from before and after a compaction.
type Key = (i64, u64);

#[derive(Debug, Default)]
pub(crate) struct KeptRevisions {
    entries: BTreeMap<Key, Entry>,
    /// The sum of `Entry::bytes` over `entries`.
    bytes: usize,
    visited: Key,
    /// The entry whose records the last turn did not finish copying out of the store's shared memory blocks.
    /// The next turn continues with it.
    copying: Option<Key>,
    /// Dropped revisions, which are freed a part per turn.
    garbage: Vec<KeptRevision>,
    freed_bytes: usize,
    deadline: Option<Instant>,
}

#[derive(Debug)]
struct Entry {
    shared: Shared,
    /// When it was first seen to have left the store.
    detached: Option<Instant>,
    /// The revision's size. Zero until its grace period is over and it is completely measured.
    bytes: usize,
}

impl KeptRevisions {
    pub(crate) fn share(&mut self, revision: i64, store: &Store) -> Shared {
        let newest = self.entries.range((revision, 0)..=(revision, u64::MAX)).next_back();
        if let Some((_, entry)) = newest.filter(|(_, entry)| entry.is_in(store)) {
            return entry.shared.clone();
        }
        let key = (revision, newest.map_or(0, |((_, number), _)| number + 1));
        let shared = Rc::new(RefCell::new(Some(store.keep_revision(revision))));
        self.entries.insert(key, Entry { shared: shared.clone(), detached: None, bytes: 0 });
        shared
    }

    /// Does one turn's work. Returns a revision that it has dropped although watches still read it.
    pub(crate) fn maintain(
        &mut self,
        now: Instant,
        store: &Store,
        is_short_of_memory: bool,
    ) -> Option<i64> {
        let limits = if is_short_of_memory { (SHORT_GRACE, 0) } else { (GRACE, BYTES_MAX) };
        let dropped = self.visit_entries(now, store, limits);
        self.deadline = (self.copying.is_some() || !self.garbage.is_empty()).then_some(now);
        dropped
    }

    /// When [`Self::maintain`] has more to do, even if the member is otherwise idle.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// The sum of [`KeptRevision::freed_bytes`] since the last call.
    pub(crate) fn take_freed_bytes(&mut self) -> usize {
        std::mem::take(&mut self.freed_bytes)
    }

    fn visit_entries(
        &mut self,
        now: Instant,
        store: &Store,
        (grace, bytes_max): (Duration, usize),
    ) -> Option<i64> {
        let mut budget = CHANGES_PER_TURN;
        self.free(&mut budget);
        for _ in 0..self.entries.len() {
            budget = budget.checked_sub(VISIT_CHANGES).filter(|left| *left > 0)?;
            let later = self.entries.range((Bound::Excluded(self.visited), Bound::Unbounded));
            self.visited = self.copying.take().unwrap_or(*later.chain(&self.entries).next()?.0);
            let entry = self.entries.get_mut(&self.visited)?;
            if Rc::strong_count(&entry.shared) == 1 {
                self.remove(self.visited);
            } else if let Some(kept) = &mut *entry.shared.borrow_mut() {
                self.garbage.extend(kept.refresh(store));
                if kept.is_detached(store) && *entry.detached.get_or_insert(now) + grace <= now {
                    if let Some(bytes) = kept.measure(&mut budget) {
                        self.bytes += bytes - std::mem::replace(&mut entry.bytes, bytes);
                        kept.copy_out(&mut budget);
                    }
                    self.copying = (budget == 0).then_some(self.visited);
                }
            }
            if self.bytes > bytes_max {
                let (&largest, _) = self.entries.iter().max_by_key(|(_, entry)| entry.bytes)?;
                self.remove(largest);
                return Some(largest.0);
            }
            self.free(&mut budget);
        }
        None
    }

    fn remove(&mut self, key: Key) {
        self.copying.take_if(|copying| *copying == key);
        if let Some(entry) = self.entries.remove(&key) {
            self.bytes -= entry.bytes;
            self.garbage.extend(entry.shared.take());
        }
    }

    fn free(&mut self, budget: &mut usize) {
        while let Some(kept) = self.garbage.pop_if(|kept| kept.dismantle(budget)) {
            self.freed_bytes += kept.freed_bytes();
        }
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
}
