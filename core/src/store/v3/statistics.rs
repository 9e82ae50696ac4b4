//! This member's counters of operations on the v3 store.
//!
//! They are local and reset at a restart, and are not part of the replicated state, its hash or a checkpoint.
//! They follow etcd's, oddities included. A key lookup, for a condition or for a put that needs the previous
//! version, counts as a range. A transaction that may write counts as two: one that decides and one that
//! writes.

use super::{DeleteRange, Put};
use crate::time::WallTime;

/// The counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Puts, those in transactions included.
    pub puts: u64,
    /// Deletions, including those in transactions and those that match no key.
    pub deletes: u64,
    /// Reads, including internal lookups.
    pub ranges: u64,
    /// Store transactions with more than one operation. A plain request can count too, such as a put with
    /// `prev_kv`.
    pub transactions: u64,
    /// The total size of the keys and values that were put.
    pub put_bytes: u64,
    /// Leases that were granted.
    pub leases_granted: u64,
    /// Leases that were revoked, including expired ones.
    pub leases_revoked: u64,
    /// Versions that compactions have freed.
    pub versions_compacted: u64,
    /// When the last compaction was asked for.
    pub compacted: WallTime,
}

impl Statistics {
    /// Adds the operations of one store transaction to the counters, as etcd would count them.
    pub(super) fn count(&mut self, operations: Operations) {
        let Operations { puts, put_bytes, deletes, ranges } = operations;
        self.puts += puts;
        self.put_bytes += put_bytes;
        self.deletes += deletes;
        self.ranges += ranges;
        self.transactions += u64::from(puts + deletes + ranges > 1);
    }
}

/// The operation counts of one store transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Operations {
    puts: u64,
    put_bytes: u64,
    deletes: u64,
    ranges: u64,
}

impl Operations {
    /// Counts for this many reads.
    pub(super) fn reads(ranges: u64) -> Self {
        Self { ranges, ..Self::default() }
    }

    /// Counts for a put outside a transaction.
    pub(super) fn of_put(put: &Put) -> Self {
        let mut operations = Self::default();
        operations.add_put(put);
        operations
    }

    /// One more read.
    pub(super) fn add_read(&mut self) {
        self.ranges += 1;
    }

    /// One more put.
    pub(super) fn add_put(&mut self, put: &Put) {
        self.puts += 1;
        let value_bytes = put.value.as_ref().map_or(0, |value| value.len());
        self.put_bytes += (put.key.len() + value_bytes) as u64;
        self.ranges += u64::from(put.previous || put.needs_key());
    }

    /// One more removal of a range.
    pub(super) fn add_delete(&mut self, delete: &DeleteRange) {
        self.deletes += 1;
        self.ranges += u64::from(delete.previous);
    }

    /// Counts one deletion for each key of a revoked lease.
    pub(super) fn add_revoked(&mut self, keys: usize) {
        self.deletes += keys as u64;
    }
}
