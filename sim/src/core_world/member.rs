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

/// What waits for a member's next turn, by the order in which a driver takes it.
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
    /// It is at its memory limit.
    pub(crate) is_short: bool,
    /// How long a turn takes while a write blocks apply, in nanoseconds.
    pub(crate) busy_turn: u64,
    /// Its present turn changed term and vote, and no entry.
    pub(crate) votes: bool,
    /// Another member told it the cluster's time in an earlier turn.
    pub(crate) knows_time: bool,
    pub(crate) leases: InheritedLeases,
    pub(crate) steps: Steps,
    /// The IDs of all disk reads that it has requested.
    pub(crate) reads: BTreeSet<u64>,
}

/// A seat of the world.
pub(crate) struct Member {
    pub(crate) identity: Identity,
    pub(crate) standing: Standing,
    pub(crate) disk: Disk,
    pub(crate) clock: Clock,
    /// Counts its starts.
    pub(crate) incarnation: u64,
    pub(crate) process: Option<Process>,
    /// The newest log write, if it holds nothing but a vote.
    pub(crate) newest_vote: Option<DiskRead>,
    /// It is not to be started for now.
    pub(crate) held_down: bool,
    /// It belongs to the first configuration.
    pub(crate) founder: bool,
}

impl Member {
    pub(crate) fn id(&self) -> MemberId {
        self.identity.id
    }

    /// A log batch was submitted; `votes` if the turn changed term and vote, and no entry.
    pub(crate) fn note_vote(&mut self, ops: &[DiskOp], votes: bool) {
        self.newest_vote = match ops {
            [DiskOp::Write { file, offset, bytes }] if votes => {
                let length = bytes.len() as u64;
                Some(DiskRead { file: *file, offset: *offset, length })
            }
            _ => None,
        };
    }

    /// Whether it takes itself for the leader.
    pub(crate) fn leads(&self) -> bool {
        self.replica().is_some_and(|replica| replica.raft().role() == raft::RoleName::Leader)
    }

    /// The replica, if it runs.
    pub(crate) fn replica(&self) -> Option<&Replica> {
        self.process.as_ref().map(|process| &*process.replica)
    }
}

/// What a host asks of a leader that [lacks a cluster key](Replica::lacks_key).
pub(crate) fn propose_key(replica: &Replica, chance: &mut Chance) -> Request {
    let random = PeerKey::of_text(&chance.bits().to_le_bytes());
    Request::Write(Body::ClusterKey(replica.first_key(random)))
}
