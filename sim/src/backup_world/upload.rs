//! A backup operation ("task") in flight to the storage that holds the backups (the "target"), and the member
//! that has sent it.

use quorra_core::raft::Term;
use quorra_core::replica::JobId;

use crate::backup_target::{Key, Pending};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Destination {
    Shared,
    Other,
}

/// The flags in which members can differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Flags {
    pub(super) destination: Option<Destination>,
    pub(super) keys: Vec<Key>,
}

/// The process that has begun a task.
pub(super) struct Sender {
    pub(super) seat: usize,
    pub(super) incarnation: u64,
    pub(super) term: Term,
    pub(super) begun: u64,
    pub(super) flags: Flags,
}

pub(super) struct Upload {
    pub(super) sender: Sender,
    pub(super) id: JobId,
    pub(super) task: Pending,
}
