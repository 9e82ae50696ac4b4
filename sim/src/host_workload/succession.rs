//! Succession: all other members are replaced while one is down, so it knows no peer when it returns.
//!
//! The operator alternately adds a new member and removes an old one, until none that the absent member
//! knows is left. New members reuse the machines, so the old peer URLs lead to different member IDs.
//! The returning member must still be accepted, and catch up.

use quorra_core::identity::MemberId;
use quorra_core::replica::Replica;

use super::HostWorld;
use super::operator::Wish;
use crate::disk::Crash;
use crate::faults::Fault;
use crate::fleet::machine::Machine;
use crate::world::{Planned, World};

/// The next change waits until no member, except the absent one, lags by more than this many entries.
const LAG_MAX: u64 = 10;

/// A succession in progress.
#[derive(Debug)]
pub(super) struct Succession {
    /// The machine of the absent member.
    away: usize,
    /// The other members that the absent member knows.
    old: Vec<MemberId>,
}

impl HostWorld {
    /// Stops a member and keeps it down, if the cluster tolerates that and a spare machine exists.
    pub(super) fn begin_succession(&mut self, away: usize) {
        let Some(replica) = self.fleet.machines[away].replica() else { return };
        let known = replica.membership().members.values();
        let old =
            known.map(|member| member.id).filter(|id| *id != self.fleet.machines[away].identity.id);
        let old: Vec<MemberId> = old.collect();
        let spare = self.fleet.machines.iter().any(|member| member.standing.is_free());
        if spare && self.fleet.can_spare(away) {
            self.fleet.crash(away, Crash::Process);
            self.fleet.machines[away].held_down = true;
            self.succession = Some(Succession { away, old });
        }
    }

    /// The leader's machine, and the next membership change to send to it.
    pub(super) fn succeed(&mut self) -> Option<(usize, Wish)> {
        let leader = self.fleet.leader()?;
        let replica = self.fleet.machines[leader].replica()?;
        let applied = replica.status().applied_index.0;
        let Succession { away, old } = self.succession.as_ref()?;
        let members = &replica.membership().members;
        let Some(next) = old.iter().copied().find(|id| members.contains_key(id)) else {
            self.fleet.trace.strike(Fault::Succession);
            self.end_succession();
            return None;
        };
        let keeps_up = |member: &Replica| member.status().applied_index.0 + LAG_MAX >= applied;
        let all_work = |member: &Machine| member.replica().is_some_and(keeps_up);
        let seats = self.fleet.machines.iter().enumerate().filter(|(seat, _)| seat != away);
        let mut present = seats.filter(|(_, member)| members.contains_key(&member.identity.id));
        if !present.all(|(_, member)| all_work(member)) {
            return None;
        }
        // Add before removing, so that the cluster never falls below its original size.
        if members.len() > old.len() + 1 {
            return Some((leader, Wish::remove(next)));
        }
        let spare = self.fleet.machines.iter().find(|member| member.standing.is_free());
        let Some(spare) = spare else {
            self.use_again();
            return None;
        };
        Some((leader, Wish::add(&spare.identity.peer_urls[0], false)))
    }

    /// Restarts the absent member.
    pub(super) fn end_succession(&mut self) {
        if let Some(Succession { away, .. }) = self.succession.take() {
            self.fleet.machines[away].held_down = false;
            self.fleet.schedule(self.fleet.now + 1, Planned::Start(away));
        }
    }
}
