//! Copies small records and the key index to new allocations, so that the allocator can release sparsely used
//! pages: see [`crate::store::fragmentation`].
//!
//! A *pass* visits all keys, in short *slices*. A parameter `keys` is the number of keys that the call may
//! still visit.

use alloc::vec::Vec;

use super::content::Content;
use super::history::{History, Slot};
use super::key_index::Versions;
use super::lease::Leases;
use super::{Record, Revision};
use crate::store::fragmentation::{BYTES_PER_KEY, CacheBypass, Passes};

/// The progress of the passes over a store.
#[derive(Debug, Default)]
pub(super) struct Defragmentation {
    pub(super) passes: Passes,
    /// The last version that was visited, if a slice has ended within the history of a key.
    within: Option<Revision>,
}

impl Content {
    /// Whether a pass has work to do now. It waits for unfinished deletions, whose references to records
    /// cannot be replaced, and for a running compaction, which is about to free more.
    pub(super) fn can_defragment(&self) -> bool {
        self.defragmentation.passes.has_work()
            && self.removals.is_empty()
            && !self.compaction.is_under_way()
    }

    /// Continues the pass, within the budget `keys`.
    pub(super) fn defragment(&mut self, keys: &mut usize) {
        let Self { index, history, leases, defragmentation, .. } = self;
        let Defragmentation { passes, within } = defragmentation;
        let mut mover = Mover { history, leases, cache: CacheBypass::default(), old: Vec::new() };
        let (mut next, mut old_pages) = (passes.resume(), Vec::new());
        while *keys > 0
            && let Some(from) = next.take()
            && let Some((page, next_page)) = index.page_and_next(&from)
        {
            let unfinished = page.entries_from(&from).find_map(|(key, versions)| {
                (!mover.move_key(key, versions, within, keys)).then(|| key.key().into())
            });
            if unfinished.is_none() {
                old_pages.push(page.reallocate(&mut mover.cache));
            }
            next = unfinished.or(next_page);
        }
        passes.pause(next);
    }
}

/// One slice of a pass.
struct Mover<'a> {
    history: &'a mut History,
    leases: &'a mut Leases,
    cache: CacheBypass,
    old: Vec<Record>,
}

impl Mover<'_> {
    /// Moves the versions of a key after `within`. Returns whether `keys` were enough for all.
    fn move_key(
        &mut self,
        key: &mut Record,
        versions: &Versions,
        within: &mut Option<Revision>,
        keys: &mut usize,
    ) -> bool {
        let mut places = versions.behind(*within).peekable();
        while let Some(place) = places.next() {
            if *keys == 0 {
                return false;
            }
            let bytes = self.move_version(key, place, places.peek().copied()).unwrap_or(0);
            *keys = keys.saturating_sub(1 + bytes / BYTES_PER_KEY);
            *within = Some(place);
        }
        *within = None;
        true
    }

    /// Returns the size of the copy, if one was made. `next` is the key's next change.
    fn move_version(
        &mut self,
        key: &mut Record,
        place: Revision,
        next: Option<Revision>,
    ) -> Option<usize> {
        let Slot::Put(old) = self.history.slot(place) else { return None };
        let removal = next.filter(|next| self.history.is_removal(*next));
        let is_key = key.is_same_copy(old);
        let holders = [true, is_key, removal.is_some(), self.leases.holds(old)];
        let new = old.reallocated(holders.into_iter().map(usize::from).sum(), &mut self.cache)?;
        self.leases.replace(old, &new);
        self.old.push(old.clone());
        self.history.replace(place, removal, &new);
        if is_key {
            *key = new.clone();
        }
        Some(new.encoded_bytes())
    }
}
