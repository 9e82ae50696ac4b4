//! Checks that after the faults end, a member holds no more memory than its state and its log need.
//!
//! The member's own accounting is not used: the allocator measures what is freed when the member is dropped.
//! The rest of the world is dropped first, because it shares entry payloads with the member.

use std::any::Any;
use std::collections::BTreeMap;

use quorra_core::raft::{Entry, Index};
use quorra_core::replica::Replica;

use super::{Verdict, require};
use crate::faults::Knobs;

/// The memory of an empty member: tables, metrics and the buffers of peer connections.
const BASE_BYTES: u64 = 1 << 20;
/// The overhead of an entry, or of the event that it causes, beyond its payload.
const ENTRY_BYTES: u64 = 300;
/// The allowed overhead factor: vectors grow by doubling, and a value may keep its receive buffer alive.
const WASTE: u64 = 3;

/// A member, taken from a cluster that has settled after the faults.
pub struct Healed {
    /// The member's position in the simulated cluster.
    pub seat: usize,
    /// The most bytes that the member may hold. See [`bound`].
    pub most: u64,
    /// The value whose memory is measured: the member's `Replica`, or the `Host` that contains it.
    pub process: Box<dyn Any>,
}

/// The most bytes that a member may hold after applying `ledger`, the committed log.
///
/// The limit covers the state, the tail of the log, and the v2 event history with two values per event. It
/// also allows `found` bytes for the files read at startup, because recovered entries still point into those
/// buffers. The buffers for each of the `peers` may keep the capacity that entries once needed.
#[must_use]
pub fn bound(
    replica: &Replica,
    knobs: &Knobs,
    ledger: &BTreeMap<Index, Entry>,
    (found, peers): (u64, usize),
) -> u64 {
    let size = |entry: &Entry| entry.payload.len() as u64 + ENTRY_BYTES;
    let log: u64 = ledger.range(replica.raft().base().index..).map(|(_, entry)| size(entry)).sum();
    let mut sizes: Vec<u64> = ledger.values().map(size).collect();
    sizes.sort_unstable();
    let events: u64 = sizes.iter().rev().take(2 * knobs.v2_history_events).sum();
    let tail = log.min(knobs.tail_bytes_max as u64);
    // Entries before the log's base are evicted only as new ones arrive (`raft::log`), but count towards
    // `tail_bytes_max`.
    let surplus = sizes.iter().sum::<u64>().min(knobs.tail_bytes_max as u64) - tail;
    let buffers = 2 * (found + peers as u64 * sizes.iter().sum::<u64>());
    // The v3 store keeps records in memory blocks, two of which are partly filled. Dead bytes in blocks are
    // allowed here, because `compaction::kept_blocks` limits them.
    let footprint = replica.state().v3().footprint();
    let blocks = (2 * footprint.block_bytes + footprint.held_bytes - footprint.live_bytes) as u64;
    BASE_BYTES + blocks + surplus + buffers + WASTE * (replica.status().state_bytes + tail + events)
}

/// Drops a member, and measures the memory that is freed.
///
/// # Errors
/// When it held more than it may.
pub fn check(Healed { seat, most, process }: Healed) -> Verdict {
    let held = allocation_counter::measure(|| drop(process)).bytes_current.unsigned_abs();
    require(held <= most, || format!("m{seat} is healed and holds {held} bytes, {most} are enough"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_that_is_kept_counts_although_nothing_is_in_it() {
        let keeps = |bytes| {
            let process = Box::new(Vec::<u8>::with_capacity(bytes));
            check(Healed { seat: 0, most: 10_000, process: std::hint::black_box(process) })
        };
        assert!(keeps(9_000).is_ok() && keeps(11_000).is_err());
    }
}
