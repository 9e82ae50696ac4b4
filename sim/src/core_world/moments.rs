//! Faults aimed at critical moments of the protocol.
//!
//! Random faults rarely hit the short windows in which a cluster is most vulnerable: a new leader's first
//! messages, an old leader's last ones, a membership change that is not yet known to be committed, or a
//! partial snapshot transfer. Only ordinary faults are used: links are cut, and processes crash.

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

/// How often a deposed leader is tested for stale reads, in nanoseconds.
const DOUBT_INTERVAL: u64 = 20_000_000;
/// The time within which a member is expected to sync a change, in nanoseconds.
const CHANGE_SETTLES: u64 = 100_000_000;

impl CoreWorld {
    /// Runs when a member wins an election. Tests older leaders for stale reads, and may make the winner
    /// transfer leadership, kill it, or cut its links to all peers or to all but one.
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
                let companion = self.chance.per_mille(600).then_some(companion);
                self.network.isolate(seat, companion, self.members.len());
                self.after_a_while(Planned::Heal);
            }
            _ => {}
        }
    }

    /// While two members consider themselves leader, writes to the newer one and reads from the older one. If
    /// the older one responded without confirming its leadership, the read would be stale.
    pub(super) fn on_doubt(&mut self, old: usize, until: u64) {
        let new = self.leader().filter(|new| *new != old && self.members[old].leads());
        let Some(new) = new.filter(|_| self.now < until) else { return };
        let (write, read) = (self.workload.probe(), self.workload.look());
        self.operate(new, write, |operation| Waiting::Witness { operation });
        self.operate(old, read, |operation| Waiting::Witness { operation });
        self.queue.push(self.now + DOUBT_INTERVAL, Event::Doubt(old, until));
    }

    /// Schedules the network to heal after this many election timeouts.
    fn heal_after(&mut self, timeouts: u32) {
        let end = self.now + nanos(self.swarm.knobs.election_timeout * timeouts);
        self.schedule(end, Planned::Heal);
    }

    /// Decides whether to inject a fault now, with probability `per_mille` if the run has drawn `fault` (any
    /// fault for `None`). A scenario can set `jinx` to force the next call to return true.
    fn is_bad_moment(&mut self, fault: Option<Fault>, per_mille: u64) -> bool {
        let faults = &self.swarm.faults;
        let is_possible = fault.map_or(!faults.is_empty(), |fault| faults.contains_key(&fault));
        let strikes = self.troubled && self.figure_8.is_none() && is_possible;
        mem::take(&mut self.jinx) || strikes && self.chance.per_mille(per_mille)
    }

    /// May isolate a leader that has just sent `TimeoutNow`, so that it does not learn that its successor is
    /// already serving.
    pub(super) fn on_abdication(&mut self, seat: usize) {
        if self.is_bad_moment(None, 800) {
            self.network.isolate(seat, None, self.members.len());
            self.heal_after(2);
        }
    }

    /// May kill a leader that has just sent a snapshot chunk, which interrupts the transfer.
    pub(super) fn on_chunk_sent(&mut self, seat: usize) {
        if self.is_bad_moment(None, 150) {
            nemesis::kill_within(self, seat, 12);
            self.trace.strike(Fault::Regicide);
        }
    }

    /// May cut the outgoing links of a leader that has just sent a membership change. The followers then hold
    /// the change, but only the leader learns that it is committed.
    pub(super) fn on_change_sent(&mut self, seat: usize) {
        if self.is_bad_moment(Some(Fault::Membership), 500) {
            let others: Vec<usize> = (0..self.members.len()).filter(|o| *o != seat).collect();
            self.network.separate(&[seat], &others);
            self.heal_after(4);
        }
    }

    /// May isolate and crash a member whose conflicting entries were just replaced with older ones. Its peers
    /// then remember a later log position for it than it has.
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

    /// May crash a member that has just applied a membership change, possibly before its disk records that
    /// the change is committed.
    pub(super) fn on_change_applied(&mut self, seat: usize) {
        if self.is_bad_moment(Some(Fault::Kill), 300) {
            let end = self.now + self.chance.between(0, CHANGE_SETTLES);
            self.schedule(end, Planned::Crash(seat, self.members[seat].incarnation));
        }
    }
}
