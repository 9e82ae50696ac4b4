//! A member of a core world: its disk, its clock and, while it runs, its replica.

use std::collections::BTreeSet;

use quorra_core::disk::{DiskOp, DiskRead};
use quorra_core::identity::MemberId;
use quorra_core::peer_key::PeerKey;
use quorra_core::raft::{self};
use quorra_core::replica::{Input, Replica, Request};
use quorra_core::store::command::Body;
use quorra_core::store::membership::Member as Identity;

use super::clock::Clock;
use crate::chance::Chance;
use crate::check::inherited_leases::InheritedLeases;
use crate::check::steps::Steps;
use crate::disk::Disk;
pub(crate) use crate::member::{Standing, bootstrap, options, recover};
use crate::world::Handicap;

/// The inputs for a member's next turn (event-loop iteration), in the order in which they are processed.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    pub(crate) peers: Vec<Input>,
    pub(crate) disk: Vec<Input>,
    pub(crate) clients: Vec<Input>,
}

/// A running member.
pub(crate) struct Process {
    pub(crate) replica: Box<Replica>,
    pub(crate) inbox: Inbox,
    /// When its next turn is due.
    pub(crate) turn: Option<u64>,
    pub(crate) handicap: Handicap,
    /// Whether the process is at its memory limit.
    pub(crate) is_short: bool,
    /// How long a turn takes while a large write is applied over several turns, in nanoseconds.
    pub(crate) busy_turn: u64,
    /// Whether the current turn has changed the term or the vote, but not the log.
    pub(crate) votes: bool,
    /// Whether a peer has reported the cluster time, the shared clock for v2 TTLs, in an earlier turn.
    pub(crate) knows_time: bool,
    pub(crate) leases: InheritedLeases,
    pub(crate) steps: Steps,
    /// The IDs of all disk reads that it has requested.
    pub(crate) reads: BTreeSet<u64>,
}

/// A simulated machine (a "seat") and the member on it.
pub(crate) struct Member {
    pub(crate) identity: Identity,
    pub(crate) standing: Standing,
    pub(crate) disk: Disk,
    pub(crate) clock: Clock,
    /// How often a process has been started on this machine.
    pub(crate) incarnation: u64,
    pub(crate) process: Option<Process>,
    /// The newest log write, if it holds nothing but a vote.
    pub(crate) newest_vote: Option<DiskRead>,
    /// Whether the member must stay stopped for now.
    pub(crate) held_down: bool,
    /// Whether it is an initial member.
    pub(crate) founder: bool,
}

impl Member {
    pub(crate) fn id(&self) -> MemberId {
        self.identity.id
    }

    /// Updates `newest_vote` for a submitted WAL batch. `votes` is `Process::votes`.
    pub(crate) fn note_vote(&mut self, ops: &[DiskOp], votes: bool) {
        self.newest_vote = match ops {
            [DiskOp::Write { file, offset, bytes }] if votes => {
                let length = bytes.len() as u64;
                Some(DiskRead { file: *file, offset: *offset, length })
            }
            _ => None,
        };
    }

    /// Whether the member considers itself the leader.
    pub(crate) fn leads(&self) -> bool {
        self.replica().is_some_and(|replica| replica.raft().role() == raft::RoleName::Leader)
    }

    /// The replica, if it runs.
    pub(crate) fn replica(&self) -> Option<&Replica> {
        self.process.as_ref().map(|process| &*process.replica)
    }
}

/// The request that gives a cluster its shared secret. In production, the server submits it to a leader that
/// [lacks a cluster key](Replica::lacks_key).
pub(crate) fn propose_key(replica: &Replica, chance: &mut Chance) -> Request {
    let random = PeerKey::of_text(&chance.bits().to_le_bytes());
    Request::Write(Body::ClusterKey(replica.first_key(random)))
}
