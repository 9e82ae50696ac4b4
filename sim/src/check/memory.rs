//! A healed member holds no more memory than its state and its log need, whatever it went through.
//!
//! No member is asked what it holds: the allocator tells what is freed when the member is dropped.
//! That is done after the rest of its world has gone, which shares the bytes of entries with it.

use std::any::Any;
use std::collections::BTreeMap;

use quorra_core::raft::{Entry, Index};
use quorra_core::replica::Replica;

use super::{Verdict, require};
use crate::faults::Knobs;

/// What a member takes that holds nothing: tables, metrics, buffers of its peers' connections.
const BASE_BYTES: u64 = 1 << 20;
/// What an entry, or the event that it makes, takes beside its payload.
const ENTRY_BYTES: u64 = 300;
/// Vectors grow by doubling, and a value may keep the buffer alive that it came in.
const WASTE: u64 = 3;

/// A member as it was when its cluster had come to rest.
pub struct Healed {
    /// Where it ran.
    pub seat: usize,
    /// See [`bound`].
    pub most: u64,
    /// Its replica, or its host.
    pub process: Box<dyn Any>,
}

/// The bytes that a member may hold which has applied this ledger: for its state, the tail of its
/// log, and v2's past events, each of which shows two values. Entries keep alive what a start read
/// them with, which was `found` bytes at most; and its connections to so many `peers` keep the room
/// that entries once took there.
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
    // Entries before the base leave the tail only as new ones come (`raft::log`), within its bound.
    let surplus = sizes.iter().sum::<u64>().min(knobs.tail_bytes_max as u64) - tail;
    let buffers = 2 * (found + peers as u64 * sizes.iter().sum::<u64>());
    // Two blocks of records are being filled. `compaction::kept_blocks` limits the dead bytes.
    let footprint = replica.state().v3().footprint();
    let blocks = (2 * footprint.block_bytes + footprint.held_bytes - footprint.live_bytes) as u64;
    BASE_BYTES + blocks + surplus + buffers + WASTE * (replica.status().state_bytes + tail + events)
}

/// Drops a member, and weighs it by that.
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
