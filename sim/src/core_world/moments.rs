//! The worst moments: what strikes around a word that matters.
//!
//! Chance alone seldom meets the few messages after which a cluster hangs by a thread: the first
//! words of a new leader, the last ones of an old one, a change of the members that nobody knows to
//! count yet, half a snapshot. Nothing is forced here either: links are cut or slow, members die.

use std::mem;

use quorra_core::raft::Index;
use quorra_core::replica::{Replica, Request};
use quorra_core::store::command::{Body, Command};
use quorra_core::store::v3::LeaseId;

use super::event::Event;
use super::{CoreWorld, Waiting};
use crate::chance::nanos;
use crate::faults::Fault;
use crate::world::{Planned, World, nemesis};

/// How often a leader is doubted.
const DOUBT_INTERVAL: u64 = 20_000_000;
/// What a member has told of a change is on its disk by then.
const CHANGE_SETTLES: u64 = 100_000_000;

impl CoreWorld {
    /// A member has won an election: what it began may end with it, or stay with it and a
    /// companion while the others go on.
    pub(super) fn on_coronation(&mut self, seat: usize) {
        let until = self.now + nanos(self.swarm.knobs.election_timeout) * 2;
        for other in self.running().into_iter().filter(|other| *other != seat) {
            self.queue.push(self.now, Event::Doubt(other, until));
        }
        if self.is_bad_moment(None, 200) {
            self.hand_over(seat);
        }
        let quiet = !self.troubled || self.figure_8.is_some();
        if quiet || !self.swarm.faults.contains_key(&Fault::Regicide) {
            return;
        }
        match self.chance.between(0, 9) {
            0..4 => nemesis::kill_within(self, seat, 60),
            4..8 => {
                let companion = self.chance.index(self.members.len());
                let companion = Some(companion).filter(|_| self.chance.per_mille(600));
                self.network.isolate(seat, companion, self.members.len());
                self.after_a_while(Planned::Heal);
            }
            _ => {}
        }
    }

    /// While two members take themselves for the leader, the newer one is asked for changes, and the
    /// older one for what there is: whatever it answered without asking others would be out of date.
    pub(super) fn on_doubt(&mut self, old: usize, until: u64) {
        let new = self.leader().filter(|new| *new != old && self.members[old].leads());
        let Some(new) = new.filter(|_| self.now < until) else { return };
        let (write, read) = (self.workload.probe(), self.workload.look());
        self.operate(new, write, |operation| Waiting::Witness { operation });
        self.operate(old, read, |operation| Waiting::Witness { operation });
        self.queue.push(self.now + DOUBT_INTERVAL, Event::Doubt(old, until));
    }

    /// Links are whole again after so many election timeouts.
    fn heal_after(&mut self, timeouts: u32) {
        let end = self.now + nanos(self.swarm.knobs.election_timeout * timeouts);
        self.schedule(end, Planned::Heal);
    }

    /// Whether a moment is to be a bad one: so many of 1,000 are, where there is this fault.
    fn is_bad_moment(&mut self, fault: Option<Fault>, per_mille: u64) -> bool {
        let faults = &self.swarm.faults;
        let is_possible = fault.map_or(!faults.is_empty(), |fault| faults.contains_key(&fault));
        let strikes = self.troubled && self.figure_8.is_none() && is_possible;
        mem::take(&mut self.jinx) || strikes && self.chance.per_mille(per_mille)
    }

    /// A leader has told its successor to campaign. It may be the last that it says and hears for a
    /// while: then it does not know that the next one already serves.
    pub(super) fn on_abdication(&mut self, seat: usize) {
        if self.is_bad_moment(None, 800) {
            self.network.isolate(seat, None, self.members.len());
            self.heal_after(2);
        }
    }

    /// A leader has sent a part of a snapshot: the rest may have to come from another, or never.
    pub(super) fn on_chunk_sent(&mut self, seat: usize) {
        if self.is_bad_moment(None, 150) {
            nemesis::kill_within(self, seat, 12);
            self.trace.strike(Fault::Regicide);
        }
    }

    /// A leader has sent a change of the members. It may be its last word for a while: the others
    /// hold the change, and only the leader hears that it counts.
    pub(super) fn on_change_sent(&mut self, seat: usize) {
        if self.is_bad_moment(Some(Fault::Membership), 500) {
            let others: Vec<usize> = (0..self.members.len()).filter(|o| *o != seat).collect();
            self.network.separate(&[seat], &others);
            self.heal_after(4);
        }
    }

    /// Older entries have taken the place of newer ones in a member's log, which is how logs become
    /// equal. It may be left half way, and die: others remember more of it than it holds then.
    pub(super) fn on_replacement(&mut self, seat: usize) {
        let strikes = self.troubled && self.figure_8.is_none() && !self.swarm.faults.is_empty();
        if strikes && self.chance.per_mille(700) {
            self.network.isolate(seat, None, self.members.len());
            self.heal_after(2);
            let end = self.now + self.chance.between(0, CHANGE_SETTLES);
            self.schedule(end, Planned::Crash(seat, self.members[seat].incarnation));
        }
    }

    /// Sends a keep-alive for a lease whose expiry or checkpoint the leader has just proposed.
    pub(super) fn on_proposals(&mut self, seat: usize, from: Index) {
        if !(self.troubled && self.workload.has_leases()) {
            return;
        }
        let Some(raft) = self.members[seat].replica().map(Replica::raft) else { return };
        let entries = (from.0 + 1..=raft.last().index.0).filter_map(|at| raft.entry(Index(at)));
        let bodies = entries.filter_map(|entry| Command::decode(entry.payload.clone()).ok());
        let ended: Vec<LeaseId> = bodies
            .filter_map(|command| match command.body {
                Body::LeaseRevoke { lease, expired: Some(_) } => Some(lease),
                Body::LeaseCheckpoint(batch) if self.chance.per_mille(500) => {
                    Some(batch.iter().find(|it| it.remaining > 0)?.lease)
                }
                _ => None,
            })
            .collect();
        for lease in ended {
            let request = Request::LeaseTime { lease, renews: true };
            self.operate(seat, request, |operation| Waiting::Witness { operation });
        }
    }

    /// A member has applied a change of the members, and tells others of it. It may die before its
    /// disk knows.
    pub(super) fn on_change_applied(&mut self, seat: usize) {
        if self.is_bad_moment(Some(Fault::Kill), 300) {
            let end = self.now + self.chance.between(0, CHANGE_SETTLES);
            self.schedule(end, Planned::Crash(seat, self.members[seat].incarnation));
        }
    }
}
