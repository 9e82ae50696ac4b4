//! The bulk lane: the disk queue for large writes that no client waits for. It tracks the purpose of each
//! batch.
//!
//! A *ticket* is a batch's sequence number. A *checkpoint* is a Raft snapshot on disk.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::disk::{DiskOp, Lane, Ticket};
use crate::replica::{Effect, Effects};

/// Identifies one attempt to receive a snapshot, because disk completions may still arrive for an abandoned
/// attempt at the same snapshot. Counts up from the start of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attempt(pub(in crate::replica) u64);

/// What a batch of the bulk lane is for: decides what follows when it is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Preallocates WAL space.
    Prepare,
    /// A part of the checkpoint that is being taken.
    Checkpoint,
    /// The checkpoint that is being taken is complete.
    CheckpointPublished,
    /// Writes the leader's snapshot up to this byte offset.
    Received(Attempt, u64),
    /// The snapshot that the leader sent is complete.
    ReceivedPublished(Attempt),
    /// Saves this member's state, which differs from the quorum's, before a snapshot replaces it.
    Outvoted,
    /// Removes files that are no longer needed.
    Removal,
    /// Updates the `mark` file, which records the newest durable WAL record.
    Note,
    /// Checks for free disk space.
    Room,
}

/// # Invariants
/// - Batches become durable in the order of their tickets.
pub(crate) struct BulkLane {
    next: Ticket,
    flight: VecDeque<(Ticket, Purpose)>,
}

impl BulkLane {
    pub(crate) fn new() -> Self {
        Self { next: Ticket(1), flight: VecDeque::new() }
    }

    /// Submits operations, if there are any.
    pub(crate) fn submit(&mut self, purpose: Purpose, ops: Vec<DiskOp>, effects: &mut Effects) {
        if ops.is_empty() {
            return;
        }
        let ticket = self.next;
        self.next = ticket.next();
        self.flight.push_back((ticket, purpose));
        effects.push(Effect::Disk(Lane::Bulk, ticket, ops));
    }

    /// How many batches of that purpose are under way.
    pub(crate) fn in_flight(&self, purpose: Purpose) -> usize {
        self.flight.iter().filter(|(_, other)| *other == purpose).count()
    }

    /// Pops the oldest batch up to `ticket`, which has become durable, and returns its purpose.
    pub(crate) fn durable(&mut self, ticket: Ticket) -> Option<Purpose> {
        assert!(ticket < self.next, "a disk answers only what it was asked");
        self.flight.pop_front_if(|(first, _)| *first <= ticket).map(|(_, purpose)| purpose)
    }

    /// Removes the failed batch with this ticket and returns its purpose. Earlier batches are durable.
    pub(crate) fn failed(&mut self, ticket: Ticket) -> Option<Purpose> {
        let position = self.flight.iter().position(|(other, _)| *other == ticket)?;
        self.flight.remove(position).map(|(_, purpose)| purpose)
    }
}
