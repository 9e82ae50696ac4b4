//! A page of adjacent keys, which is searched with few accesses to the keys themselves.
//!
//! Keys are scattered in memory, so the cache miss of reading one costs far more than the comparison. Each
//! entry therefore stores its *head*, the eight bytes after the page's common prefix, and a search reads only
//! those:
//!
//! ```text
//! common   /registry/pods/          skip = 15
//! heads    "default/"  "default/"  "kube-sys"  "monitori"
//! ```
//!
//! Full keys are compared only among entries with the same head.

use alloc::vec::Vec;
use core::cell::Cell;
use core::ops::Range;

use super::{Changes, Versions};
use crate::store::fragmentation::CacheBypass;
use crate::store::v3::cleanup_cost::KeyCount;
use crate::store::v3::{Record, Revision};

/// Entries in a full page.
pub(super) const PAGE_ENTRIES: usize = if cfg!(test) { 4 } else { 64 };
/// A search finds a group of this many entries first, and then the place within it.
const GROUP: usize = PAGE_ENTRIES.isqrt();

/// One key.
#[derive(Debug)]
pub(super) struct Entry {
    /// The eight bytes after the common prefix, big-endian, so that the number sorts like the bytes.
    head: u64,
    /// Any version of the key: it has the key's bytes.
    pub(super) version: Record,
    /// Its changes.
    pub(super) versions: Versions,
}

/// Aggregates that let counts and scans skip a page's keys.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Summary {
    /// The number of keys whose newest change is a put.
    pub(super) alive: usize,
    /// No key was deleted later than this.
    pub(super) last_deletion: Option<Revision>,
}

/// A sorted run of adjacent keys.
///
/// # Invariants
/// - Keys ascend, and so do heads.
/// - The first `skip` bytes of all keys are the same.
#[derive(Debug, Default)]
pub(in crate::store::v3) struct Page {
    skip: usize,
    entries: Vec<Entry>,
    summary: Summary,
}

impl Summary {
    fn with(self, versions: &Versions) -> Self {
        let deletion = versions.is_ended().then(|| versions.newest());
        let alive = self.alive + usize::from(deletion.is_none());
        Self { alive, last_deletion: self.last_deletion.max(deletion) }
    }
}

impl Page {
    /// A page of one entry.
    pub(super) fn of(version: Record, versions: Versions) -> Self {
        let skip = version.key().len();
        let mut entries = Vec::with_capacity(PAGE_ENTRIES);
        let summary = Summary::default().with(&versions);
        entries.push(Entry { head: head(version.key(), skip), version, versions });
        Self { skip, entries, summary }
    }

    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// See [`super::KeyIndex::entry_mut`].
    pub(super) fn entry_mut(&mut self, key: &[u8]) -> Option<(&mut Record, &Versions)> {
        let at = self.search(key).ok()?;
        let Entry { version, versions, .. } = &mut self.entries[at];
        Some((version, versions))
    }

    /// Like `entry_mut`, for all keys from `key` on.
    pub(in crate::store::v3) fn entries_from<'a>(
        &'a mut self,
        key: &[u8],
    ) -> impl Iterator<Item = (&'a mut Record, &'a Versions)> + use<'a> {
        let first = self.search(key).unwrap_or_else(|at| at);
        self.entries[first..].iter_mut().map(|entry| (&mut entry.version, &entry.versions))
    }

    /// Moves the entries to new allocations without spare room. Returns the old ones, to be dropped.
    pub(in crate::store::v3) fn reallocate(&mut self, cache: &mut CacheBypass) -> Self {
        cache.prepare(size_of_val(&self.entries[..]));
        let entries = Vec::from_iter(self.entries.iter_mut().map(|entry| Entry {
            head: entry.head,
            version: entry.version.clone(),
            versions: entry.versions.reallocate(cache),
        }));
        core::mem::replace(self, Self { entries, ..*self })
    }

    /// The keys at these positions, with mutable access to their changes.
    pub(super) fn changes(
        &mut self,
        range: Range<usize>,
    ) -> impl Iterator<Item = (&Record, Changes<'_>)> {
        let summary = Cell::from_mut(&mut self.summary);
        self.entries[range]
            .iter_mut()
            .map(|Entry { version, versions, .. }| (&*version, Changes::new(versions, summary)))
    }

    /// The number of keys whose newest change is a put.
    pub(super) fn alive(&self) -> usize {
        self.summary.alive
    }

    /// Whether all of its keys were deleted before this revision, and not put again.
    pub(super) fn is_deleted_before(&self, at: Revision) -> bool {
        self.summary.alive == 0 && self.summary.last_deletion < Some(at)
    }

    fn summarize(&mut self) {
        let add = |summary: Summary, entry: &Entry| summary.with(&entry.versions);
        self.summary = self.entries.iter().fold(Summary::default(), add);
    }

    /// Like `alive`, for the entries at these positions.
    pub(super) fn alive_among(&self, range: Range<usize>) -> usize {
        self.entries[range].iter().filter(|entry| !entry.versions.is_ended()).count()
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= PAGE_ENTRIES
    }

    fn common(&self) -> &[u8] {
        self.entries.first().map_or(&[], |first| &first.version.key()[..self.skip])
    }

    /// Where a key is, or where it would be.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let common = self.common();
        let front = &key[..key.len().min(common.len())];
        if front != common {
            return Err(if front < common { 0 } else { self.entries.len() });
        }
        let wanted = head(key, self.skip);
        // Two linear scans, first for the group and then within it. Unlike in a binary search, a scan's reads
        // do not depend on each other, so their cache misses overlap.
        let is_below = |entry: &&Entry| entry.head < wanted;
        let group = GROUP * self.entries.iter().skip(GROUP).step_by(GROUP).filter(is_below).count();
        let first = group + self.entries[group..].iter().take(GROUP).filter(is_below).count();
        let same = self.entries[first..].iter().take_while(|entry| entry.head == wanted).count();
        let place = self.entries[first..first + same]
            .binary_search_by(|entry| entry.version.key().cmp(key));
        place.map(|place| first + place).map_err(|place| first + place)
    }

    /// Adds a key at the place where [`Self::search`] missed it.
    pub(super) fn insert(&mut self, at: usize, version: Record, versions: Versions) {
        assert!(!self.is_full(), "a full page is split first");
        let key = version.key();
        let shared = self.common().iter().zip(key).take_while(|(a, b)| a == b).count();
        let head = head(key, shared);
        self.summary = self.summary.with(&versions);
        if self.entries.len() == self.entries.capacity() {
            self.entries.reserve_exact((PAGE_ENTRIES / 4).min(PAGE_ENTRIES - self.entries.len()));
        }
        self.entries.insert(at, Entry { head, version, versions });
        if shared < self.skip {
            self.set_skip(shared);
        }
    }

    /// Appends a key that is greater than all others in the page.
    pub(super) fn push(&mut self, version: Record, versions: Versions) {
        self.insert(self.entries.len(), version, versions);
    }

    /// Removes the keys that `keeps` rejects, and returns their count.
    pub(super) fn retain(
        &mut self,
        mut keeps: impl FnMut(&mut Record, &mut Versions) -> bool,
    ) -> KeyCount {
        let mut gone = KeyCount::default();
        self.entries.retain_mut(|entry| {
            let is_kept = keeps(&mut entry.version, &mut entry.versions);
            if !is_kept {
                gone += KeyCount::of(&entry.version);
            }
            is_kept
        });
        self.summarize();
        gone
    }

    /// Merges the next page into this one, which must have room.
    pub(super) fn append(&mut self, behind: Self) {
        let entries = behind.entries.into_iter();
        entries.for_each(|entry| self.push(entry.version, entry.versions));
    }

    /// Cuts the upper half off.
    pub(super) fn split(&mut self) -> Self {
        let entries = self.entries.split_off(self.entries.len() / 2);
        // Free the spare capacity: if keys arrive in ascending order, the lower half never grows again.
        self.entries.shrink_to_fit();
        let mut upper = Self { skip: self.skip, entries, summary: Summary::default() };
        upper.summarize();
        self.summarize();
        self.lengthen_skip();
        upper.lengthen_skip();
        upper
    }

    /// Recomputes the common prefix. For sorted keys, it is that of the first and the last.
    fn lengthen_skip(&mut self) {
        let (Some(first), Some(last)) = (self.entries.first(), self.entries.last()) else { return };
        let pairs = first.version.key().iter().zip(last.version.key());
        let shared = pairs.take_while(|(a, b)| a == b).count();
        self.set_skip(shared);
    }

    fn set_skip(&mut self, skip: usize) {
        self.skip = skip;
        for entry in &mut self.entries {
            entry.head = head(entry.version.key(), skip);
        }
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        for pair in self.entries.windows(2) {
            assert!(pair[0].version.key() < pair[1].version.key(), "keys ascend");
            assert!(pair[0].head <= pair[1].head, "heads ascend");
        }
        for entry in &self.entries {
            assert!(entry.version.key().starts_with(self.common()), "the common bytes are common");
            assert!(entry.head == head(entry.version.key(), self.skip), "heads follow them");
        }
        assert!(self.alive() == self.alive_among(0..self.entries.len()), "the living are counted");
        let mut deleted = self.entries.iter().filter(|entry| entry.versions.is_ended());
        let last = self.summary.last_deletion;
        assert!(deleted.all(|entry| Some(entry.versions.newest()) <= last), "no deletion is later");
    }
}

/// The eight bytes of a key after `skip`, padded with zeros. A key can thus have the same head as a longer
/// key that it is a prefix of, but never a greater one.
fn head(key: &[u8], skip: usize) -> u64 {
    let rest = &key[skip.min(key.len())..];
    if let Some((bytes, _)) = rest.split_first_chunk::<8>() {
        return u64::from_be_bytes(*bytes);
    }
    let mut bytes = [0; 8];
    bytes[..rest.len()].copy_from_slice(rest);
    u64::from_be_bytes(bytes)
}
