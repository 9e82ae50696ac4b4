//! A counting Bloom filter with one hash function, which rules out a key for the price of one cache miss.
//!
//! Invariant: there are no false negatives for a hash that was added more often than removed.

use alloc::boxed::Box;
use alloc::vec;

/// With 100,000 hashes, the false-positive rate is about one in eleven.
const COUNTERS: usize = 1 << 20;

/// A saturated counter is never decremented, because its true count is lost.
#[derive(Debug)]
pub(super) struct CountingFilter(Box<[u8]>);

impl CountingFilter {
    pub(super) fn of(hashes: impl Iterator<Item = u64>) -> Self {
        let mut filter = Self(vec![0; COUNTERS].into());
        hashes.for_each(|hash| filter.add(hash));
        filter
    }

    pub(super) fn add(&mut self, hash: u64) {
        let counter = &mut self.0[place(hash)];
        *counter = counter.saturating_add(1);
    }

    /// The hash must have been added before.
    pub(super) fn remove(&mut self, hash: u64) {
        let counter = &mut self.0[place(hash)];
        *counter -= u8::from(*counter != u8::MAX);
    }

    pub(super) fn may_contain(&self, hash: u64) -> bool {
        self.0[place(hash)] > 0
    }
}

fn place(hash: u64) -> usize {
    usize::try_from(hash % COUNTERS as u64).expect("it is below a usize")
}
