//! Black-box tests of Raft: golden scripts and random schedules, on a cluster of bare [`Raft`]s whose
//! network, disks and clock the test controls.
//!
//! [`Raft`]: quorra_core::raft::Raft

mod cluster;
mod describe;
mod memory;
mod schedule;
mod script;
mod slow_disks;
mod witness;
