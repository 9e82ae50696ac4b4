//! The keys that one *removal* (a delete operation) has deleted.
//!
//! Compaction drops their values. It either replaces each deleted version with a *placeholder*, a record that
//! has only the key, or *packs* all the keys into one list.

use alloc::boxed::Box;

use super::PackedKeys;
use crate::store::v3::{Blocks, Record};

/// What a tombstone counts for in the store's size.
const TOMBSTONE_BYTES: usize = 32;

/// The tombstones of a removal, in key order. Clones share most of their memory.
#[derive(Clone, Debug)]
pub(in crate::store::v3) enum Tombstones {
    /// The deleted versions. A tombstone needs no record of its own, because that version has the key.
    Versions(Blocks<Record>),
    /// Only the keys. The index refers neither to these tombstones nor to earlier versions: see `packing`.
    Packed(Box<PackedKeys>),
}

impl Default for Tombstones {
    fn default() -> Self {
        Self::Versions(Blocks::default())
    }
}

impl Tombstones {
    pub(in crate::store::v3) fn len(&self) -> usize {
        match self {
            Self::Versions(versions) => versions.len(),
            Self::Packed(keys) => keys.len(),
        }
    }

    pub(in crate::store::v3) fn is_packed(&self) -> bool {
        matches!(self, Self::Packed(_))
    }

    /// Their share of the store's size. A packed key counts like its placeholder, so that the size is equal
    /// on members that have packed it and those that have not.
    pub(in crate::store::v3) fn bytes(&self) -> usize {
        match self {
            Self::Versions(versions) => versions.len() * TOMBSTONE_BYTES,
            Self::Packed(keys) => keys.len() * TOMBSTONE_BYTES + keys.key_bytes(),
        }
    }

    pub(in crate::store::v3) fn key(&self, at: usize) -> &[u8] {
        match self {
            Self::Versions(versions) => versions[at].key(),
            Self::Packed(keys) => keys.key(at),
        }
    }

    /// The deleted version, or its placeholder. Prefer [`Self::key`], which never allocates.
    pub(in crate::store::v3) fn record(&self, at: usize) -> &Record {
        match self {
            Self::Versions(versions) => &versions[at],
            Self::Packed(keys) => keys.placeholder(at),
        }
    }

    /// The number of keys at the front that satisfy `is_before`.
    pub(in crate::store::v3) fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        match self {
            Self::Versions(versions) => versions.partition_point(|it| is_before(it.key())),
            Self::Packed(keys) => keys.partition_point(is_before),
        }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let at = self.partition_point(|it| it < key);
        at < self.len() && self.key(at) == key
    }

    /// The deleted versions. Packed tombstones have none.
    pub(in crate::store::v3) fn versions(&self) -> impl Iterator<Item = &Record> {
        (0..if self.is_packed() { 0 } else { self.len() }).map(|at| self.record(at))
    }

    pub(in crate::store::v3) fn versions_mut(&mut self) -> Option<&mut Blocks<Record>> {
        match self {
            Self::Versions(versions) => Some(versions),
            Self::Packed(_) => None,
        }
    }

    /// Frees a small part. Returns false once dropping the rest is cheap.
    pub(in crate::store::v3) fn dismantle(&mut self) -> bool {
        match self {
            Self::Versions(versions) => versions.pop(),
            Self::Packed(keys) => keys.dismantle(),
        }
    }
}
