//! Removals that have taken effect, but whose tombstones are not all written yet.
//!
//! A *removal* is one operation that deletes keys. Its *place* is its `Revision`: the main revision and the
//! operation within it.
//!
//! Deleting a million keys must not block the small writes that follow. A removal therefore takes effect
//! atomically by becoming *pending*: an older live version whose key is among its victims counts as deleted.
//! The tombstones are then written a slice at a time. A put of such a key writes the key's tombstone first.
//! Clients cannot observe the progress.

use alloc::collections::BTreeMap;

use super::key_index::contains;
use super::lease::Keys;
use super::{Blocks, Interval, Record, Records, Revision};

/// A removal under way.
#[derive(Debug)]
pub(super) struct Removal {
    pub(super) victims: Victims,
    pub(super) ended: Ended,
}

/// The keys that a removal has yet to deal with.
#[derive(Debug)]
pub(super) enum Victims {
    /// The keys of an interval that follow the last processed key. The record is any version of that key.
    Within(Interval, Option<Record>),
    /// The remaining keys of a revoked lease.
    Attached(Keys),
}

impl Victims {
    fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Within(interval, last) => {
                last.as_ref().is_none_or(|last| last.key() < key) && contains(interval, key)
            }
            Self::Attached(keys) => keys.contains(key),
        }
    }
}

/// The versions that a removal has deleted so far, in key order.
#[derive(Debug)]
pub(super) struct Ended {
    /// The deleted versions, for the history's tombstones.
    pub(super) records: Blocks<Record>,
    /// For the response, if `prev_kv` is set. It is built alongside `records`, to avoid copying a million
    /// handles at once.
    pub(super) answered: Option<Records>,
}

impl Ended {
    pub(super) fn push(&mut self, record: &Record) {
        self.records.push(record.clone());
        if let Some(answered) = &mut self.answered {
            answered.push(record.clone());
        }
    }
}

impl Removal {
    /// Starts a removal. `previous` is the request's `prev_kv`.
    pub(super) fn new(victims: Victims, previous: bool) -> Self {
        let ended = Ended { records: Blocks::default(), answered: previous.then(Records::default) };
        Self { victims, ended }
    }
}

/// The removals under way, by their place.
#[derive(Debug, Default)]
pub(super) struct Removals {
    pending: BTreeMap<Revision, Removal>,
}

impl Removals {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// The pending removal that deletes the version of `key` put at `version`, for a read at `at`. It is the
    /// first removal between `version` and `at` that has yet to process the key.
    pub(super) fn ending(&self, key: &[u8], version: Revision, at: Revision) -> Option<Revision> {
        if self.pending.is_empty() || at <= version {
            return None;
        }
        let mut between = self.pending.range(version..=at);
        between.find(|(_, removal)| removal.victims.contains(key)).map(|(place, _)| *place)
    }

    /// The place of the oldest one.
    pub(super) fn first(&self) -> Option<Revision> {
        self.pending.keys().next().copied()
    }

    pub(super) fn insert(&mut self, place: Revision, removal: Removal) {
        let before = self.pending.insert(place, removal);
        assert!(before.is_none(), "a place has one removal");
    }

    pub(super) fn take(&mut self, place: Revision) -> Removal {
        self.pending.remove(&place).expect("a removal is pending until it is carried out")
    }

    /// Stops collecting a removal's response, because its request was cancelled, and returns the records so
    /// far. The removal itself continues.
    pub(super) fn cancel_answer(&mut self, place: Revision) -> Option<Records> {
        let removal = self.pending.get_mut(&place).expect("a removal is pending until it is over");
        removal.ended.answered.take()
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }
}
