//! Detects whether the *source* of a live import (the etcd cluster being copied) was replaced by a cluster
//! with the same address and cluster ID, but different data.
//!
//! etcd derives its cluster ID from its flags, so a wiped or restored cluster keeps it. Its revision can also
//! grow past that of the imported copy. So a *sample* of the copy's keys is compared with the source.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::store::v3::{Interval, Pair};
use crate::store::{State, hash};

/// A sample takes keys from this many of the newest revisions. The next constant limits the keys per
/// revision.
const REVISIONS: usize = 16;
const KEYS_PER_REVISION: usize = 2;
/// How many keys are taken from the start of the key space. Those are often old.
const FIRST_KEYS: usize = 32;
/// A sample stops growing once its keys total this many bytes.
const KEY_BYTES_MAX: usize = 64 << 10;

/// A key at one revision. All numbers are zero if it does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Witness {
    /// The key.
    pub key: Bytes,
    pub(super) create_revision: i64,
    pub(super) mod_revision: i64,
    pub(super) value_hash: u64,
}

/// What a sample says about the history of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lineage {
    /// It continues the history that the sample was taken from.
    Same,
    /// It contradicts the sample.
    Different,
    /// The store has compacted the sample's revision, and none of the sample's keys is left to compare.
    Unknown,
}

impl Witness {
    /// Describes `key`, given the pair that a store has for it, if any.
    #[must_use]
    pub fn new(key: Bytes, found: Option<&Pair>) -> Self {
        match found {
            Some(&Pair { create_revision, mod_revision, ref value, .. }) => {
                Self { key, create_revision, mod_revision, value_hash: hash::of_block(value) }
            }
            None => Self { key, ..Self::default() },
        }
    }

    /// The key as a read without values describes it.
    #[must_use]
    pub fn without_value(self) -> Self {
        if self.exists() { Self { value_hash: hash::of_block(&[]), ..self } } else { self }
    }

    /// The revision of the key's last change. Zero if it does not exist.
    #[must_use]
    pub fn mod_revision(&self) -> i64 {
        self.mod_revision
    }

    /// Whether the store had the key.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.create_revision > 0
    }
}

impl Lineage {
    /// Compares a sample with the same keys of a store at the sample's revision.
    #[must_use]
    pub fn at_same_revision(sample: &[Witness], found: &[Witness]) -> Self {
        if sample == found { Self::Same } else { Self::Different }
    }

    /// Compares a sample of `revision` with the same keys of a store at a later one.
    #[must_use]
    pub fn at_later_revision(revision: i64, sample: &[Witness], found: &[Witness]) -> Self {
        let mut lineage =
            if sample.iter().any(Witness::exists) { Self::Unknown } else { Self::Same };
        for (ours, theirs) in sample.iter().zip(found) {
            if !theirs.exists() || theirs.create_revision > revision {
                continue;
            }
            let is_unchanged = theirs.mod_revision <= revision;
            if theirs.create_revision != ours.create_revision || is_unchanged && theirs != ours {
                return Self::Different;
            }
            lineage = Self::Same;
        }
        lineage
    }
}

impl State {
    /// Takes a sample at the current revision: the most recently changed keys, and the first in key order.
    pub(crate) fn import_sample(&self) -> Vec<Witness> {
        let (store, all) = (self.v3(), Interval::From(Bytes::from_static(&[0])));
        let newest = (store.compact_revision().max(1) + 1..=store.revision()).rev().take(REVISIONS);
        let changed = newest.flat_map(|at| store.changes(&all, at, 0).take(KEYS_PER_REVISION));
        let changed = changed.map(|change| Bytes::copy_from_slice(change.record.key()));
        let first = store.records_at(store.revision()).take(FIRST_KEYS);
        let (mut keys, mut bytes) = (BTreeSet::new(), 0);
        for key in changed.chain(first.map(|record| Bytes::copy_from_slice(record.key()))) {
            if bytes < KEY_BYTES_MAX {
                bytes += key.len();
                keys.insert(key);
            }
        }
        let witness = |key: Bytes| match store.live(&key) {
            Some(record) => Witness {
                create_revision: record.create_revision(),
                mod_revision: record.mod_revision(),
                value_hash: hash::of_block(record.value()),
                key,
            },
            None => Witness::new(key, None),
        };
        keys.into_iter().map(witness).collect()
    }
}
