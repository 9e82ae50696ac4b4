//! Reduces the deletions of the compacted revision to their keys.
//!
//! A watch may start at the compacted revision, so its tombstones must stay until the next compaction. In the
//! index and the history, each would take about 200 bytes. So compaction *packs* them: it takes the tombstone
//! and the deleted version out of both, and keeps only the key.
//!
//! A *removal* is one operation that deletes keys. The *place* of a change is its `Revision`: the main
//! revision and the operation within it. A *placeholder* is a record without a value, which stands in for a
//! deleted version.
//!
//! Packing is local to a member. It changes no response, size or hash. A checkpoint holds a placeholder and a
//! tombstone for each packed key, so that older releases can load it. This release recognizes them by the
//! placeholder's place, and packs them as it reads, so that loading takes no more memory than running.

use alloc::boxed::Box;
use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::iter;

use super::{History, PackedKeys, Placed, Removed, Slot, Tombstones};
use crate::store::v3::{Authorship, Revision};

/// The fewest keys of a removal that is packed. With fewer, packing saves no memory.
const PACKED_KEYS_MIN: usize = 2;
/// No revision has this many changes, so sub-revisions from this one on are free for the placeholders in a
/// checkpoint.
const FIRST_UNUSED_SUB: u32 = 1 << 31;
/// A checkpoint spreads its placeholders over the compacted revisions, so that older releases can load them
/// in small steps.
///
/// Each revision gets at least this many, because verifying a checkpoint tracks the places of a revision in
/// groups of 32, with one map entry per group.
const PLACEHOLDERS_PER_REVISION_MIN: i64 = 32;

/// Whether a checkpoint uses this place for the placeholder of a packed key.
pub(in crate::store::v3) fn is_of_packed_key(place: Revision) -> bool {
    place.sub >= FIRST_UNUSED_SUB
}

/// What a checkpoint stores about a packed key.
#[derive(Clone, Copy)]
pub(in crate::store::v3) struct PackedTombstone<'a> {
    pub(in crate::store::v3) key: &'a [u8],
    pub(in crate::store::v3) removal: Revision,
    /// An unused place below the compacted revision, for the deleted version.
    pub(in crate::store::v3) placeholder: Revision,
}

impl History {
    /// The removals of revision `main` that are worth packing, and have deleted only older versions.
    pub(in crate::store::v3) fn packable(&self, main: i64) -> impl Iterator<Item = Revision> {
        let removals = self.removals_of(main).filter(move |(removal, Removed { ended, .. })| {
            let mut earlier = self.changes_of(main).take_while(|(place, ..)| place < removal);
            !ended.is_packed()
                && ended.len() >= PACKED_KEYS_MIN
                && !earlier
                    .any(|(.., slot)| matches!(slot, Slot::Put(it) if ended.contains(it.key())))
        });
        removals.map(|(place, _)| place)
    }

    /// Frees the deleted version at `put`, and adds its key to the list.
    pub(in crate::store::v3) fn pack(&mut self, put: Revision, keys: &mut PackedKeys) {
        let key = self.record(put).key();
        keys.push(key);
        self.bytes += key.len() as u64;
        self.forget(put);
    }

    /// Replaces the tombstones of a removal, once all its keys are packed.
    pub(in crate::store::v3) fn finish_packing(&mut self, removal: Revision, mut keys: PackedKeys) {
        keys.shrink_last_block();
        let ended = self.tombstones_mut(removal);
        assert!(ended.len() == keys.len(), "a sweep visits every key");
        let versions = core::mem::replace(ended, Tombstones::Packed(Box::new(keys)));
        self.litter.push(versions);
    }

    pub(in crate::store::v3) fn packed_len(&self) -> usize {
        let removals = self.removals_of(self.settled).map(|(_, removed)| &removed.ended);
        removals.filter(|it| it.is_packed()).map(Tombstones::len).sum()
    }

    /// Frees the placeholders that reading packed keys of revision `main` has created.
    pub(in crate::store::v3) fn clear_packed_cache(&mut self, main: i64) {
        for removal in Vec::from_iter(self.removals_of(main).map(|(place, _)| place)) {
            if let Tombstones::Packed(keys) = self.tombstones_mut(removal) {
                keys.clear_cache();
            }
        }
    }

    /// The first deletion of a key in revision `main`, found without the index.
    pub(in crate::store::v3) fn deletion_of(&self, key: &[u8], main: i64) -> Option<Revision> {
        self.removals_of(main).find(|(_, it)| it.ended.contains(key)).map(|(place, _)| place)
    }

    /// The packed keys after `last`, in key order.
    pub(in crate::store::v3) fn packed_after<'a>(
        &'a self,
        last: Option<&[u8]>,
    ) -> impl Iterator<Item = PackedTombstone<'a>> + use<'a> {
        let cursor = move |removal: Revision, at: usize| match self.slot(removal) {
            Slot::Removal(it) if at < it.ended.len() => {
                Some(Reverse((it.ended.key(at), removal, at)))
            }
            _ => None,
        };
        let packed = self.removals_of(self.settled).filter(|(_, it)| it.ended.is_packed());
        let mut cursors = BinaryHeap::from_iter(packed.filter_map(|(place, removed)| {
            cursor(place, removed.ended.partition_point(|key| Some(key) <= last))
        }));
        let per_revision =
            PLACEHOLDERS_PER_REVISION_MIN + self.packed_len() as i64 / self.settled.max(1);
        iter::from_fn(move || {
            let Reverse((key, removal, at)) = cursors.pop()?;
            cursors.extend(cursor(removal, at + 1));
            let at = u32::try_from(at).expect("a revision has less than 2^31 changes");
            let number = self.changes_before(removal) + at;
            // Revision 1 is the empty store.
            let main = (removal.main - 1 - i64::from(number) / per_revision).max(2);
            let placeholder = Revision { main, sub: FIRST_UNUSED_SUB + number };
            Some(PackedTombstone { key, removal, placeholder })
        })
    }

    fn removals_of(&self, main: i64) -> impl Iterator<Item = (Revision, &Removed)> {
        self.changes_of(main).filter_map(|(place, _, slot)| match slot {
            Slot::Put(_) => None,
            Slot::Removal(removed) => Some((place, &**removed)),
        })
    }
}

impl Placed {
    /// Adds the tombstone of a packed key.
    pub(in crate::store::v3) fn pack(
        &mut self,
        place: Revision,
        key: &[u8],
        authorship: Authorship,
    ) -> Result<(), &'static str> {
        let removed = self.removals.entry(place).or_insert_with(|| {
            Box::new(Removed {
                ended: Tombstones::Packed(Box::new(PackedKeys::new(place.main))),
                authorship,
            })
        });
        match &mut removed.ended {
            Tombstones::Packed(keys) if keys.accepts(key) => keys.push(key),
            _ => return Err("a packed key does not fit its removal"),
        }
        Ok(())
    }
}
