//! Reads the keys of an interval at one revision incrementally.
//!
//! A scan stores only a position in the key index, and buffers nothing. Its memory depends neither on the
//! size of the interval nor on the speed of the reader.

use alloc::vec::Vec;

use super::walk::{Progress, Walk};
use super::{Interval, Record, Revision, Store};

/// A cursor over many keys, which advances on demand.
#[derive(Debug)]
pub struct Scan {
    walk: Walk,
    at: Revision,
}

impl Scan {
    /// Starts a scan of the keys that were alive at this revision.
    #[must_use]
    pub fn new(interval: Interval, revision: i64) -> Self {
        Self { walk: Walk::new(interval), at: Revision::end_of(revision) }
    }

    /// Returns the next records in order, and whether the scan has finished.
    ///
    /// It visits at most `keys` keys, and stops after the record that reaches `records_max`, or `bytes_max`
    /// in stored size. The caller must check that the revision has not been compacted since the last call.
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
        // Cloning in a separate loop lets the cache misses on the reference counts overlap.
        (found.into_iter().cloned().collect(), progress == Progress::Finished)
    }
}
