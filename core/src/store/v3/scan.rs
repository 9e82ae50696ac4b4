//! The keys of an interval as they were at one revision, read bit by bit.
//!
//! A scan is a place in the key index and costs no more than that, however large the interval is and
//! however slowly its reader reads: what it has yet to come to is not gathered anywhere.

use alloc::vec::Vec;

use super::walk::{Progress, Walk};
use super::{Interval, Record, Revision, Store};

/// A reading of many keys that goes on whenever somebody wants more.
#[derive(Debug)]
pub struct Scan {
    walk: Walk,
    at: Revision,
}

impl Scan {
    /// Of the keys that were alive at this revision.
    #[must_use]
    pub fn new(interval: Interval, revision: i64) -> Self {
        Self { walk: Walk::new(interval), at: Revision::end_of(revision) }
    }

    /// The next records in order, and whether all keys were visited. It visits at most `keys`, and stops
    /// behind the record by which there are `records_max`, or `bytes_max` as they are stored. Whoever
    /// goes on must see to it that the revision was not compacted meanwhile.
    pub fn advance(
        &mut self,
        store: &Store,
        keys: &mut usize,
        records_max: usize,
        bytes_max: usize,
    ) -> (Vec<Record>, bool) {
        let (content, mut found, mut bytes) = (&store.content, Vec::new(), 0);
        let progress = self.walk.advance(content, self.at, keys, |place| {
            let record = content.history.record(place);
            found.push(record);
            bytes += record.encoded_bytes();
            found.len() < records_max && bytes < bytes_max
        });
        // Records are first touched in a loop of their own, where their cache misses overlap.
        (found.into_iter().cloned().collect(), progress == Progress::Finished)
    }
}
