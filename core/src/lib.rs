//! The deterministic core of a Quorra member: Raft, the WAL format, the v2 and v3 stores, membership,
//! and [`replica::Replica`], which ties them together.
//!
//! A replica takes inputs (ticks, peer messages, client requests, disk completions) and returns effects
//! for its driver to carry out. `#![no_std]` keeps clocks, sockets, files, threads and randomly ordered
//! hash maps out of this crate. Random choices come from a seed that is an input.
//!
//! The invariant: the same inputs give the same effects and the same state, on every machine.
//!
//! Client wire formats are in `quorra-net`. The drivers, which do the I/O, are in `quorra-server` and
//! `quorra-sim`.

#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod backup;
pub mod codec;
pub mod disk;
pub mod format;
pub mod history;
pub mod identity;
pub mod limits;
mod paged_map;
pub mod peer_key;
pub mod plant;
pub mod raft;
pub mod random;
pub mod replica;
pub mod salvage;
pub mod store;
pub mod time;
pub mod wal;
