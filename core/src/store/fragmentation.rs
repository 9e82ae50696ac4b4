//! Returns the memory of deleted small records to the system.
//!
//! An allocator puts allocations of similar size in the same pages, and one survivor keeps them all
//! resident. So after much was deleted, a store makes a *pass* over its keys and allocates each survivor
//! again. The allocator fills its oldest pages first, which empties the others.
//!
//! A pass runs in short *slices*, so that it does not stall the event loop. It affects no response, size or
//! hash.

use alloc::boxed::Box;
use alloc::vec::Vec;

/// The largest allocation that shares its pages with others. Larger ones have pages of their own.
pub(super) const SHARED_PAGE_BYTES_MAX: usize = 14 << 10;
/// Bytes that are copied in about the time that it takes to visit a key.
pub(super) const BYTES_PER_KEY: usize = 512;
/// Freeing less is not worth a pass.
const FREED_BYTES_MIN: u64 = if cfg!(test) { 256 } else { 1 << 20 };
/// A pass is due when the store has shrunk by its remaining size divided by this.
const SHRUNK_PART: u64 = 8;
/// Upper limits of what jemalloc's thread cache holds of one size class.
const CACHED_MAX: usize = 200;
const CACHED_BYTES_MAX: usize = 56 << 10;
/// The thread cache can hold at least this many allocations of any small size class.
const CACHED_MIN: usize = 20;

/// When a pass is due, and how far it has come.
#[derive(Debug, Default)]
pub(super) struct Passes {
    /// The largest size of the store, and the sum of its decreases, since the last pass began.
    peak_bytes: u64,
    freed_bytes: u64,
    is_due: bool,
    /// The key at which the current pass continues.
    next: Option<Box<[u8]>>,
}

impl Passes {
    /// Records a change of the store's size.
    ///
    /// Even if the store has not shrunk, a pass is due once the freed bytes add up to its size. New records
    /// only reuse freed slots of their own size, so replacing records can leave pages sparse too.
    pub(super) fn resized(&mut self, before: u64, after: u64) {
        if after < before {
            self.peak_bytes = self.peak_bytes.max(before);
            self.freed_bytes += before - after;
            self.is_due |= self.peak_bytes - after >= FREED_BYTES_MIN.max(after / SHRUNK_PART)
                || self.freed_bytes >= FREED_BYTES_MIN.max(after);
        }
    }

    /// Notes that a reader has freed `bytes` of records that the store had already deleted. No earlier pass
    /// could empty their pages, so this counts as shrinking. `size` is the store's current size.
    pub(super) fn released(&mut self, bytes: u64, size: u64) {
        self.peak_bytes = self.peak_bytes.max(size) + bytes;
        self.resized(size + bytes, size);
    }

    pub(super) fn has_work(&self) -> bool {
        self.is_due || self.next.is_some()
    }

    /// The first key of the next slice, which begins a pass if one is due.
    pub(super) fn resume(&mut self) -> Option<Box<[u8]>> {
        if self.is_due && self.next.is_none() {
            *self = Self { next: Some(Box::default()), ..Self::default() };
        }
        self.next.take()
    }

    /// Ends a slice. Without a next key the pass is complete.
    pub(super) fn pause(&mut self, next: Option<Box<[u8]>>) {
        self.next = next;
    }
}

/// Keeps the allocator's thread cache empty during a slice.
///
/// That cache returns what was freed last, so it would put each copy where the previous survivor was.
/// For the same reason, the old copies must be dropped only at the end of the slice.
#[derive(Default)]
pub(super) struct CacheBypass {
    classes: Vec<usize>,
    /// Allocations whose only purpose is to drain the cache. They are never written to.
    taken: Vec<Vec<u8>>,
}

impl CacheBypass {
    /// Must precede an allocation of this size.
    pub(super) fn prepare(&mut self, bytes: usize) {
        // There are four size classes for each doubling.
        let step = if bytes <= 8 { 8 } else { (bytes.next_power_of_two() / 8).max(16) };
        let class = bytes.next_multiple_of(step);
        if (1..=SHARED_PAGE_BYTES_MAX).contains(&class) && !self.classes.contains(&class) {
            self.classes.push(class);
            let cached = (CACHED_BYTES_MAX / class).clamp(CACHED_MIN, CACHED_MAX);
            self.taken.extend((0..cached).map(|_| Vec::with_capacity(class)));
        }
    }

    /// A copy in a new allocation.
    pub(super) fn copy(&mut self, bytes: &[u8]) -> Box<[u8]> {
        self.prepare(bytes.len());
        bytes.into()
    }
}
