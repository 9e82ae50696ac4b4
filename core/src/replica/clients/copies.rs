//! Accounts for the bytes that pending commands will copy. A put with `ignore_value` is a dozen bytes long,
//! but can create a version of megabytes.
//!
//! Invariant: one member's pending commands copy at most [`COPIED_BYTES_MAX`] in total, judging by the values
//! that the member knows: those in its store, and those in its own pending commands.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crc32c::crc32c;

use crate::limits::COPIED_BYTES_MAX;
use crate::replica::Failure;
use crate::store::command::Body;
use crate::store::v3::{Op, Put, Store, Txn, Write};

/// Values up to this length are not tracked. Every copy is charged at least this much.
const SHORT_BYTES: usize = 2 << 10;

/// A long value in a pending command: the checksum of its key, its length, and the command's counter.
type Coming = (u32, usize, u64);

/// The bytes that all pending commands copy, and the long values that they write.
#[derive(Debug, Default)]
pub(super) struct Copies {
    bytes: usize,
    coming: BTreeSet<Coming>,
}

/// The bytes that one command copies, and the long values that it writes. Both branches of a transaction
/// count.
#[derive(Debug, Default)]
pub(super) struct Share {
    bytes: usize,
    coming: Vec<Coming>,
}

impl Copies {
    /// Counts a command, if there is room for it.
    pub(super) fn add(
        &mut self,
        counter: u64,
        body: &Body,
        store: &Store,
    ) -> Result<Share, Failure> {
        let mut share = Share::default();
        let mut count = |put: &Put| match &put.value {
            Some(value) if value.len() <= SHORT_BYTES => {}
            Some(value) => share.coming.push((crc32c(&put.key), value.len(), counter)),
            None => share.bytes += self.longest(&put.key).max(store.value_bytes(&put.key)),
        };
        match body {
            Body::V3(Write::Put(put)) => count(put),
            Body::V3(Write::Txn(txn)) => for_each_put(txn, &mut count),
            _ => {}
        }
        if share.bytes > COPIED_BYTES_MAX {
            return Err(Failure::TooLarge);
        }
        if self.bytes + share.bytes > COPIED_BYTES_MAX {
            return Err(Failure::TooManyRequests);
        }
        self.bytes += share.bytes;
        self.coming.extend(&share.coming);
        Ok(share)
    }

    /// Releases the share of a command that is no longer pending.
    pub(super) fn remove(&mut self, share: &Share) {
        self.bytes -= share.bytes;
        for coming in &share.coming {
            self.coming.remove(coming);
        }
    }

    /// An upper bound on the length of the pending values for this key.
    fn longest(&self, key: &[u8]) -> usize {
        let key = crc32c(key);
        let mut coming = self.coming.range((key, 0, 0)..=(key, usize::MAX, u64::MAX));
        coming.next_back().map_or(SHORT_BYTES, |(_, bytes, _)| *bytes)
    }
}

fn for_each_put(txn: &Txn, visit: &mut impl FnMut(&Put)) {
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            Op::Put(put) => visit(put),
            Op::Txn(within) => for_each_put(within, visit),
            Op::Range(_) | Op::DeleteRange(_) => {}
        }
    }
}
