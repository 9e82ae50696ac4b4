//! Snapshot transfers: sending to followers that need compacted entries, and receiving from the leader.

mod deadlock;
pub(super) mod inbound;
pub(super) mod loading;
pub(super) mod outbound;
pub(super) mod transfer;
mod window;
