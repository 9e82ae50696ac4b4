//! A directory goes back in time: its member is started on an older copy, or on an empty one.
//!
//! Such a member has forgotten entries and votes, and looks whole. Others tell it so, but only from
//! memory, and only those that it reaches. So this is the budget in which a cluster is safe
//! *whatever else happens afterwards*:
//!
//! - it befalls one member, of three voters or more;
//! - the members have not changed since the copy was made, or it would count another majority;
//! - when it is started, the disk of every other member holds an entry of its last term or a later
//!   one, and a log at least as up to date as the one it had. Then no entry is with fewer than a
//!   majority for its sake, and a second vote in a forgotten term elects nobody.
//!
//! Where others lack what it had, they must remember that it had it: `core_world` has a scene.

use quorra_core::raft::{Index, Position};
use quorra_core::replica::Replica;
use quorra_core::store::membership::Member as Identity;

use crate::chance::Chance;
use crate::disk::Disk;
use crate::faults::Fault;

/// How often a world looks whether a rollback can go on, in nanoseconds.
pub(crate) const INTERVAL: u64 = 20_000_000;

/// A rollback that is being prepared.
#[derive(Debug)]
pub(crate) struct Rollback {
    pub(crate) fault: Fault,
    pub(crate) seat: usize,
    pub(crate) copy: Disk,
    /// The members that the copy knows, and how many were removed by then.
    members: (Vec<Identity>, usize),
    /// Which start of the member was ended for this, and what all others must hold.
    pub(crate) ended: Option<(u64, Position)>,
}

impl Rollback {
    /// Copies the directory of a running member as it is, or as it was before its first start. None
    /// if that is damaged, or the cluster too small.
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

    /// Whether a member has the members of the copy.
    pub(crate) fn has_same_members(&self, replica: &Replica) -> bool {
        let (shown, (members, removed)) = (replica.membership(), &self.members);
        let is_same = |old: &Identity| {
            shown.members.get(&old.id).is_some_and(|new| new.is_learner == old.is_learner)
        };
        (shown.members.len(), shown.removed.len()) == (members.len(), *removed)
            && members.iter().all(is_same)
    }

    /// The member is about to be ended, in that start.
    pub(crate) fn end(&mut self, incarnation: u64, replica: &Replica) {
        let of_its_term = Position { term: replica.raft().term(), index: Index(0) };
        self.ended = Some((incarnation, replica.raft().last().max(of_its_term)));
    }

    /// Whether the copy may be put back now, by all other members; none is one that does not run.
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
