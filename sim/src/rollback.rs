//! Rolls back a data directory: its member is started on an older copy, or on an empty directory.
//!
//! Such a member has lost entries and votes, but its directory looks intact. Peers can report the loss to
//! it, but only from memory, and only if it reaches them. The fault is therefore limited to a budget within
//! which the cluster is safe *whatever else happens afterwards*:
//!
//! - It affects one member, in a cluster of at least three voters.
//! - The membership has not changed since the copy was made. Otherwise the member would use a different
//!   quorum.
//! - When the member starts, every other member durably holds an entry of its last term or a later one, and
//!   a log at least as up to date as the one it lost. Then no entry loses its quorum, and a second vote in
//!   a forgotten term cannot elect a leader.
//!
//! If peers lack entries that the member had, safety depends on their remembering that it had them.
//! `core_world` has a scripted test for that case.

use quorra_core::raft::{Index, Position};
use quorra_core::replica::Replica;
use quorra_core::store::membership::Member as Identity;

use crate::chance::Chance;
use crate::disk::Disk;
use crate::faults::Fault;

/// How often a world checks whether a rollback can proceed, in nanoseconds.
pub(crate) const INTERVAL: u64 = 20_000_000;

/// A rollback that is being prepared.
#[derive(Debug)]
pub(crate) struct Rollback {
    pub(crate) fault: Fault,
    pub(crate) seat: usize,
    pub(crate) copy: Disk,
    /// The members that the copy knows, and how many were removed by then.
    members: (Vec<Identity>, usize),
    /// The start (incarnation) of the member that was stopped for the rollback, and the log position that all
    /// peers must have synced.
    pub(crate) ended: Option<(u64, Position)>,
}

impl Rollback {
    /// Copies the directory of a running member as it is, or as it was before its first start. None if the
    /// directory is damaged, or the cluster is too small.
    pub(crate) fn begin(
        fault: Fault,
        seat: usize,
        (disk, replica): (&Disk, &Replica),
        founders: &[Identity],
    ) -> Option<Box<Self>> {
        let shown = replica.membership();
        if disk.is_damaged() || shown.configuration().voters.len() < 3 {
            return None;
        }
        let (copy, members) = match fault {
            Fault::EmptiedDirectory => {
                (Disk::new(disk.condition.clone(), Chance::new(0)), (founders.to_vec(), 0))
            }
            _ => (disk.platter(), (shown.members.values().cloned().collect(), shown.removed.len())),
        };
        Some(Box::new(Self { fault, seat, copy, members, ended: None }))
    }

    /// Whether this replica has the same membership as the copy.
    pub(crate) fn has_same_members(&self, replica: &Replica) -> bool {
        let (shown, (members, removed)) = (replica.membership(), &self.members);
        let is_same = |old: &Identity| {
            shown.members.get(&old.id).is_some_and(|new| new.is_learner == old.is_learner)
        };
        (shown.members.len(), shown.removed.len()) == (members.len(), *removed)
            && members.iter().all(is_same)
    }

    /// Records the member's incarnation and log position, just before it is stopped.
    pub(crate) fn end(&mut self, incarnation: u64, replica: &Replica) {
        let of_its_term = Position { term: replica.raft().term(), index: Index(0) };
        self.ended = Some((incarnation, replica.raft().last().max(of_its_term)));
    }

    /// Whether it is safe to restore the copy now. `others` has every other member, as `None` if it is
    /// down.
    pub(crate) fn is_within_budget<'a>(
        &self,
        mut others: impl Iterator<Item = Option<&'a Replica>>,
    ) -> bool {
        let Some((_, held)) = self.ended else { return false };
        others.all(|other| {
            other.is_some_and(|it| {
                self.has_same_members(it) && it.raft().last_durable() >= Some(held)
            })
        })
    }
}
