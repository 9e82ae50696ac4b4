//! Drops the values that were deleted at the compacted revision.
//!
//! The tombstones of that revision stay, because a watch can start there. Each refers to the version that it
//! deleted, which holds its key. No read can reach that version, so a *placeholder* replaces it: a record
//! with the key but no value. If one operation deleted several keys, module `packing` usually handles them
//! instead.

use super::{History, Slot, Tombstones};
use crate::store::v3::{Record, Revision};

impl History {
    /// Whether a value from before revision `main` is kept only because `main` deleted it.
    pub(in crate::store::v3) fn has_deleted_values(&self, main: i64) -> bool {
        self.slots_of(main).any(|slot| match slot {
            Slot::Put(_) => false,
            Slot::Removal(removed) => {
                removed.ended.versions().any(|ended| ended.is_real() && ended.mod_revision() < main)
            }
        })
    }

    /// Replaces the version at `put`, which `removal` has deleted, by a placeholder, and returns that.
    pub(in crate::store::v3) fn drop_value(&mut self, put: Revision, removal: Revision) -> Record {
        let record = self.record(put);
        let placeholder = Record::placeholder(put.main, record.key()).by(record.authorship());
        record.release();
        self.replace(put, Some(removal), &placeholder);
        placeholder
    }

    /// Replaces the version at `put`, and the handle to it in the delete operation that has deleted it.
    pub(in crate::store::v3) fn replace(
        &mut self,
        put: Revision,
        removal: Option<Revision>,
        new: &Record,
    ) {
        let slot = Slot::Put(new.clone());
        self.uncount(put);
        self.count(&slot);
        *self.slot_mut(put) = slot;
        let Some(removal) = removal else { return };
        let ended =
            self.tombstones_mut(removal).versions_mut().expect("an indexed key is not packed");
        let at = ended.partition_point(|ended| ended.key() < new.key());
        assert!(ended[at].key() == new.key(), "a removal lists what it deleted");
        ended.set(at, new.clone());
    }

    pub(super) fn tombstones_mut(&mut self, removal: Revision) -> &mut Tombstones {
        match self.slot_mut(removal) {
            Slot::Removal(removed) => &mut removed.ended,
            Slot::Put(_) => panic!("a tombstone belongs to a removal: {removal:?}"),
        }
    }

    fn slot_mut(&mut self, place: Revision) -> &mut Slot {
        if place.main <= self.settled {
            return self.remains.slot_mut(place);
        }
        let at = self.at(place);
        &mut self.chunk_mut(place.main).slots[at]
    }
}
