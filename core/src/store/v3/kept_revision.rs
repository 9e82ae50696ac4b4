//! The changes of one revision, readable after the store has compacted it or has been replaced.

use alloc::vec::Vec;

use super::changes::{changes_in, previous_of};
use super::history::Slot;
use super::{Change, Filter, Interval, Record, Revision, Store};

/// Handles to the records of a revision. A large deletion shares its list of them with the store.
#[derive(Debug)]
pub struct KeptRevision {
    revision: i64,
    slots: Vec<Slot>,
    /// The versions before the revision of the keys that it has put, sorted by key. None if they were
    /// compacted already.
    previous: Option<Vec<Record>>,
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
        KeptRevision { revision, slots, previous }
    }
}

impl KeptRevision {
    /// Whether it was taken from this store, which still has the same changes and previous versions.
    #[must_use]
    pub fn is_in(&self, store: &Store) -> bool {
        // This handle keeps its address from being reused, so an equal address is the same record.
        let address = |slot: &Slot| match slot {
            Slot::Put(record) => (!record.is_forgotten()).then(|| record.key().as_ptr()),
            Slot::Removal(removed) => removed.ended.first().map(|record| record.key().as_ptr()),
        };
        store.is_whole_from(self.revision)
            && self.previous.is_some() == (self.revision > store.compact_revision())
            && self.slots.iter().find_map(address).is_some_and(|own| {
                store.content.history.slots_of(self.revision).find_map(address) == Some(own)
            })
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

    /// Drops as many changes as `budget` allows, and reduces it. Returns whether none is left.
    pub fn dismantle(&mut self, budget: &mut usize) -> bool {
        while *budget > 0
            && let Some(slot) = self.slots.last_mut()
        {
            *budget -= 1;
            let was_part = match slot {
                Slot::Removal(removed) => removed.ended.pop(),
                Slot::Put(_) => false,
            };
            if !was_part {
                self.slots.pop();
            }
        }
        self.slots.is_empty()
    }
}
