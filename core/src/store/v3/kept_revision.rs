//! The changes of one revision, readable after the store has compacted it or has been replaced.
//!
//! Large records share blocks of memory, and a handle to one record keeps its whole block alive. To let
//! blocks be freed, the holder calls [`KeptRevision::refresh`] while the store has the revision, and
//! [`KeptRevision::copy_out`] afterwards.

use alloc::rc::Rc;
use alloc::vec::Vec;

use super::changes::{changes_in, previous_of};
use super::history::Slot;
use super::{Blocks, Change, Filter, Interval, Record, Revision, Store};

/// An estimate of what a record takes beside its encoding.
const RECORD_BYTES: usize = 32;
/// Copying this many bytes counts as one more change in a budget.
const BYTES_PER_CHANGE: usize = 128;

/// Handles to the records of a revision. A large deletion shares its list of them with the store.
#[derive(Debug)]
pub struct KeptRevision {
    revision: i64,
    slots: Vec<Slot>,
    /// The previous version of each key that the revision has put, sorted by key. None if those versions were
    /// already compacted.
    previous: Option<Vec<Record>>,
    /// Identifies the store that the handles came from. `moves` is how many records that store had moved
    /// between blocks at the time.
    store: Rc<()>,
    moves: u64,
    measured: Cursor,
    bytes: usize,
    copied: Cursor,
    freed_bytes: usize,
}

/// A position among the records of a revision. The previous versions count as a last slot.
#[derive(Debug, Default)]
struct Cursor {
    slot: usize,
    record: usize,
}

impl Cursor {
    fn next<'a>(
        &mut self,
        slots: &'a mut [Slot],
        previous: &'a mut Option<Vec<Record>>,
    ) -> Option<&'a mut Record> {
        for slot in &mut slots[self.slot..] {
            let next = match slot {
                Slot::Put(record) => (self.record == 0).then_some(record),
                Slot::Removal(removed) => {
                    removed.ended.versions_mut().and_then(|it| it.make_mut(self.record))
                }
            };
            if next.is_some() {
                self.record += 1;
                return next;
            }
            *self = Self { slot: self.slot + 1, record: 0 };
        }
        previous.as_mut()?.get_mut(self.record).inspect(|_| self.record += 1)
    }
}

impl Store {
    /// Keeps a revision that watchers may read.
    #[must_use]
    pub fn keep_revision(&self, revision: i64) -> KeptRevision {
        let slots = Vec::from_iter(self.content.history.slots_of(revision).cloned());
        let previous = (revision > self.compact_revision()).then(|| {
            let before = Revision::end_of(revision - 1);
            let mut records = Vec::from_iter(slots.iter().filter_map(|slot| match slot {
                Slot::Put(record) => self.content.find(record.key(), before).cloned(),
                Slot::Removal(_) => None,
            }));
            records.sort_by(|one, other| one.key().cmp(other.key()));
            records
        });
        let (store, moves) = (self.identity.clone(), self.content.arena.moves);
        let (measured, copied) = Default::default();
        // Compaction may have reduced a deletion to a *packed* list of keys, which has no records to measure.
        // Reading it creates a valueless record (*placeholder*) for each key, so estimate those.
        let packed = slots.iter().map(|slot| match slot {
            Slot::Removal(removed) if removed.ended.is_packed() => 2 * removed.ended.bytes(),
            _ => 0,
        });
        let bytes: usize = packed.sum();
        KeptRevision {
            revision,
            slots,
            previous,
            store,
            moves,
            measured,
            bytes,
            copied,
            freed_bytes: bytes / 2,
        }
    }

    /// Reports [`KeptRevision::freed_bytes`] to the store, which defragments its memory once enough was
    /// freed.
    pub fn note_freed(&mut self, bytes: usize) {
        self.content.defragmentation.passes.released(bytes as u64, self.content.history.bytes());
    }
}

impl KeptRevision {
    /// Whether this revision was taken from `store`, and `store` still has the same changes and previous
    /// versions.
    #[must_use]
    pub fn is_in(&self, store: &Store) -> bool {
        Rc::ptr_eq(&self.store, &store.identity)
            && store.is_whole_from(self.revision)
            && self.previous.is_some() == (self.revision > store.compact_revision())
    }

    /// Whether the store was replaced, or compacted at this revision or later.
    #[must_use]
    pub fn is_detached(&self, store: &Store) -> bool {
        self.previous.is_none() || !self.is_in(store)
    }

    /// Takes new handles after the store has moved records, and returns the old ones. The changes
    /// stay the same.
    pub fn refresh(&mut self, store: &Store) -> Option<Self> {
        let has_moved = self.moves != store.content.arena.moves && !store.content.can_relocate();
        (has_moved && !self.is_detached(store))
            .then(|| core::mem::replace(self, store.keep_revision(self.revision)))
    }

    /// Measures more records, and deducts them from `budget`. After the last one, returns the memory that all
    /// of them take once they are copied out.
    pub fn measure(&mut self, budget: &mut usize) -> Option<usize> {
        while *budget > 0 {
            let Some(record) = self.measured.next(&mut self.slots, &mut self.previous) else {
                return Some(self.bytes);
            };
            self.bytes += RECORD_BYTES + record.encoded_bytes();
            *budget -= 1;
        }
        None
    }

    /// Copies more records out of shared blocks, and deducts the work from `budget`.
    pub fn copy_out(&mut self, budget: &mut usize) {
        while *budget > 0
            && let Some(record) = self.copied.next(&mut self.slots, &mut self.previous)
        {
            *budget -= 1;
            if let Some(large) = record.large().filter(|large| large.block().is_some()) {
                *record = Record::of_large(Rc::new(large.moved_to(large.fields().encoded())));
                *budget = budget.saturating_sub(record.encoded_bytes() / BYTES_PER_CHANGE);
            }
        }
    }

    /// See [`Store::filtered_changes`].
    pub fn changes<'a>(
        &'a self,
        interval: &'a Interval,
        filter: Filter,
        skipped: usize,
    ) -> impl Iterator<Item = Change<'a>> {
        changes_in(self.slots.iter(), interval, filter, self.revision, skipped)
    }

    /// What [`Store::previous`] returned when the revision was kept.
    #[must_use]
    pub fn previous(&self, change: Change<'_>) -> Option<Record> {
        let records = self.previous.as_ref()?;
        previous_of(change, |key| {
            records.binary_search_by(|record| record.key().cmp(key)).ok().map(|at| &records[at])
        })
    }

    /// Drops up to `budget` changes, and deducts them from it. Returns whether none is left.
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        while *budget > 0
            && let Some(slot) = self.slots.last_mut()
        {
            *budget -= 1;
            let last = match slot {
                Slot::Removal(removed) => removed.ended.versions_mut().and_then(Blocks::last_mut),
                Slot::Put(record) => Some(record),
            };
            self.freed_bytes += last.map_or(0, |record| record.exclusive_bytes());
            let was_part = match slot {
                Slot::Removal(removed) => removed.ended.dismantle(),
                Slot::Put(_) => false,
            };
            if !was_part {
                self.slots.pop();
            }
        }
        self.slots.is_empty()
    }

    /// The size of the small records whose last handle [`Self::dismantle`] has dropped. The placeholders of
    /// packed keys are estimated.
    #[must_use]
    pub fn freed_bytes(&self) -> usize {
        self.freed_bytes
    }
}
