//! Snapshots of the state: out to followers that the log no longer reaches, and in from the leader.

pub(super) mod inbound;
pub(super) mod loading;
pub(super) mod outbound;
pub(super) mod transfer;
mod window;
