//! Finds the v3 key prefixes that hold the most data, with an incremental scan.
//!
//! Keys come in order, so a prefix is complete at the first key that does not begin with it. The sums are
//! therefore exact, although only the largest are kept. The scan is not at one revision: each key counts with
//! the size that it has when the scan reaches it.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorra_core::store::v3::Store;

use super::traffic::prefix;

const SLICE_KEYS: usize = 1_000;
const LARGEST_MAX: usize = 256;

/// The size of the live keys and values under a prefix. Ordered by bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Size {
    pub(crate) bytes: u64,
    pub(crate) keys: u64,
    pub(crate) prefix: Vec<u8>,
}

/// A scan, and what it has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(crate) largest: BTreeSet<Size>,
    /// The total over all prefixes.
    pub(crate) bytes: u64,
    depth: usize,
    next: Bytes,
    /// The prefixes under which the scan may still find keys. Each one extends the previous one.
    open: Vec<Size>,
}

impl Sizes {
    pub(crate) fn new(depth: usize) -> Self {
        Self { depth, ..Self::default() }
    }

    /// Scans up to `SLICE_KEYS` further keys. Returns whether the scan is complete.
    pub(crate) fn advance(&mut self, store: &Store) -> bool {
        let mut visits = SLICE_KEYS;
        let page =
            store.find_text((&Bytes::new(), &self.next), b"", false, SLICE_KEYS, &mut visits);
        for record in &page.rows {
            let name = prefix(record.key(), self.depth);
            self.close_while(|size| !name.starts_with(&size.prefix));
            let bytes = (record.key().len() + record.value().len()) as u64;
            self.bytes += bytes;
            match self.open.last_mut() {
                Some(size) if size.prefix == name => {
                    size.bytes += bytes;
                    size.keys += 1;
                }
                _ => self.open.push(Size { bytes, keys: 1, prefix: name.to_vec() }),
            }
        }
        let Some(next) = page.next else {
            self.close_while(|_| true);
            return true;
        };
        self.next = next;
        false
    }

    fn close_while(&mut self, is_complete: impl Fn(&Size) -> bool) {
        while let Some(size) = self.open.pop_if(|size| is_complete(size)) {
            self.largest.insert(size);
            if self.largest.len() > LARGEST_MAX {
                self.largest.pop_first();
            }
        }
    }
}
