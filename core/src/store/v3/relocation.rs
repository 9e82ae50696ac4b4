//! Large records share blocks of memory. After a compaction, this module moves the surviving records out of
//! sparsely used blocks, a few at a time, so that those blocks can be freed.
//!
//! A version has up to four handles in the store: in its slot of the history, in the tombstone that
//! deleted it, in the key index, and in its lease. All are replaced at once. Readers keep the old copy,
//! and with it the old block, until they are done.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;

use super::content::Content;
use super::history::Slot;
use super::record::Usage;
use super::{Record, Revision, Store};
use crate::plant::Bug;
use crate::store::fragmentation::BYTES_PER_KEY;

/// The cost of finding the handles of a version. Work is budgeted in units of one visited key.
const SEARCH_KEYS: usize = 3;

/// The memory that a store holds in shared blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Footprint {
    /// The bytes written to all blocks that the store refers to.
    pub held_bytes: usize,
    /// The part of `held_bytes` that belongs to versions still in the history.
    pub live_bytes: usize,
    /// The size of a new block.
    pub block_bytes: usize,
}

impl Store {
    /// Measures the blocks by a visit to every version; for the simulator and benchmarks.
    #[must_use]
    pub fn footprint(&self) -> Footprint {
        let blocks = self.content.handles().filter_map(block_of);
        let held: BTreeMap<_, _> = blocks.map(|it| (Rc::as_ptr(it), it.filled.get())).collect();
        Footprint {
            held_bytes: held.values().sum(),
            live_bytes: self.content.live_bytes().values().sum(),
            block_bytes: self.content.arena.block_bytes(),
        }
    }
}

impl Content {
    /// Whether records can be moved now. Unfinished deletions go first, because their handles cannot be
    /// replaced.
    pub(super) fn can_relocate(&self) -> bool {
        self.arena.can_evict() && self.removals.is_empty()
    }

    /// Moves survivors, within the budget `keys`.
    pub(super) fn relocate(&mut self, keys: &mut usize) {
        while *keys > 0 && self.can_relocate() {
            *keys -= 1;
            if let Some((old, new)) = self.arena.evict() {
                *keys = keys.saturating_sub(SEARCH_KEYS + old.encoded_bytes() / BYTES_PER_KEY);
                self.replace(&old, &new);
            }
        }
    }

    /// Replaces every handle to a large version in the history.
    pub(super) fn replace(&mut self, old: &Record, new: &Record) {
        let (key, versions) = self.index.entry_mut(old.key()).expect("a live record is indexed");
        let mut places = versions.behind(Some(Revision::end_of(old.mod_revision() - 1)));
        let is_old = |slot: &Slot| matches!(slot, Slot::Put(record) if record.is_same_copy(old));
        let put = places.find(|place| is_old(self.history.slot(*place)));
        let removal = places.next().filter(|next| self.history.is_removal(*next));
        self.history.replace(put.expect("a live record is in the history"), removal, new);
        if key.is_same_copy(old) && !Bug::HalfMovedRecord.is_planted() {
            *key = new.clone();
        }
        self.leases.replace(old, new);
    }

    fn handles(&self) -> impl Iterator<Item = &Record> {
        let deleted = self.history.slots().filter_map(|slot| match slot {
            Slot::Put(_) => None,
            Slot::Removal(removed) => Some(removed.ended.versions()),
        });
        let attached = self.leases.iter().flat_map(|(id, _)| self.leases.keys(id, None));
        let keys = self.index.iter().map(|(key, _)| key);
        self.puts().chain(deleted.flatten()).chain(attached).chain(keys)
    }

    fn puts(&self) -> impl Iterator<Item = &Record> {
        self.history.slots().filter_map(|slot| match slot {
            Slot::Put(record) => Some(record),
            Slot::Removal(_) => None,
        })
    }

    /// The bytes that the history has in each block. Addresses are not deterministic, so callers must not
    /// depend on the map's order.
    fn live_bytes(&self) -> BTreeMap<*const Usage, usize> {
        let mut live = BTreeMap::new();
        for record in self.puts() {
            if let Some(block) = block_of(record) {
                *live.entry(Rc::as_ptr(block)).or_default() += record.encoded_bytes();
            }
        }
        live
    }

    /// Panics if the blocks' counts are wrong, or a handle keeps a block that should be free. No compaction
    /// or deletion may be in progress.
    pub(super) fn check_blocks(&self) {
        let live = self.live_bytes();
        for usage in self.arena.usages() {
            let found = live.get(&Rc::as_ptr(usage)).copied().unwrap_or(0);
            assert!(usage.live.get() == found, "a block counts the versions in the history");
        }
        let is_stale = self.handles().filter_map(Record::large).any(|large| large.is_released());
        assert!(!is_stale, "the store has no handle to a record that was moved or compacted");
    }
}

fn block_of(record: &Record) -> Option<&Rc<Usage>> {
    record.large()?.block()
}
