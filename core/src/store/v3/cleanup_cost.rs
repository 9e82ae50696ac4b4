//! An upper estimate of the additional memory that it takes to delete and compact everything, to verify
//! a checkpoint, or to load one. Freed records are not subtracted, because their pages may stay resident
//! until the cleanup is over.
//!
//! A *placeholder* is a record without a value. It holds the key of a tombstone at the compacted revision.

use core::ops::{AddAssign, SubAssign};

use super::history::Slot;
use super::{Record, Store};

/// The memory to delete one key: a tombstone in the index and in the history, and either a placeholder or a
/// revision of its own.
const KEY_BYTES: u64 = 136;
/// What a version takes in addition while a checkpoint is loaded, or once its revision is compacted.
const VERSION_BYTES: u64 = 24;
/// Verifying a checkpoint builds a second table of leases.
const LEASE_BYTES: u64 = 128;

/// A number of records, and the size of their keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyCount {
    pub(super) count: usize,
    key_bytes: usize,
}

impl KeyCount {
    pub(super) fn of(record: &Record) -> Self {
        Self { count: 1, key_bytes: record.key().len() }
    }

    /// Counts one history slot: one record if it is a version that a client wrote, and otherwise nothing.
    pub(super) fn of_slot(slot: &Slot) -> Self {
        match slot {
            Slot::Put(record) if record.is_real() => Self::of(record),
            _ => Self::default(),
        }
    }

    /// The memory to delete these records. Each may need a placeholder with a copy of its key, which the
    /// allocator rounds up by as much as a quarter.
    fn deletion_bytes(self) -> u64 {
        self.count as u64 * KEY_BYTES + (self.key_bytes + self.key_bytes / 4) as u64
    }
}

impl AddAssign for KeyCount {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.key_bytes += other.key_bytes;
    }
}

impl SubAssign for KeyCount {
    fn sub_assign(&mut self, other: Self) {
        self.count -= other.count;
        self.key_bytes -= other.key_bytes;
    }
}

impl Store {
    /// What [`crate::store::State::cleanup_bytes`] would be for so many keys with one version each.
    /// `key_bytes` is their total length.
    #[must_use]
    pub fn cleanup_bytes_of(count: usize, key_bytes: usize) -> u64 {
        KeyCount { count, key_bytes }.deletion_bytes() + count as u64 * VERSION_BYTES
    }

    /// See [`crate::store::State::cleanup_bytes`].
    pub(in crate::store) fn cleanup_bytes(&self) -> u64 {
        // Both counts are overestimates: the index includes keys that are already placeholders, and the
        // history has several versions of one key.
        let (keys, versions) = (self.content.index.keys(), self.content.history.versions());
        keys.deletion_bytes().min(versions.deletion_bytes())
            + versions.count.max(keys.count) as u64 * VERSION_BYTES
            + self.leases_len() as u64 * LEASE_BYTES
    }
}
