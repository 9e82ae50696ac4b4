//! A scripted scenario: `--auto-promote` gives a learner its vote once it has kept up for ten election
//! timeouts.
//!
//! All simulated members have the flag. It promotes only learners that have a name in the member list, and
//! only this scenario gives a learner one.

use quorra_core::store::membership::{Change, Member as Identity};

use super::membership::by_operator;
use super::{CoreWorld, Waiting};
use crate::chance::nanos;
use crate::check::{Rule, Verdict};
use crate::disk::Crash;
use crate::world::World;

impl CoreWorld {
    /// Adds a learner on the unused machine `seat`. The learner starts late, and may crash once.
    pub(super) fn promote_automatically(&mut self, seat: usize) -> Verdict {
        let Some(leader) = self.leader() else { return Ok(()) };
        let identity = self.members[seat].identity.clone();
        let learner = Identity { name: format!("m{seat}"), is_learner: true, ..identity };
        self.members[seat].held_down = true;
        self.ask(leader, by_operator(Change::Add(learner)), Waiting::Nemesis);
        self.stay_learner(seat, 12)?;
        if self.is_learner(seat).is_none() {
            // During an election, the member may have been added although no leader lists it.
            self.members[seat].held_down = false;
            return self.start(seat);
        }
        for is_last in [false, true].into_iter().skip(self.chance.index(2)) {
            self.members[seat].held_down = false;
            self.start(seat)?;
            // Wait well under ten timeouts, because the leader's clock may run 25% fast.
            self.stay_learner(seat, if is_last { 7 } else { 5 })?;
            if !is_last {
                self.crash(seat, Crash::Process);
                self.members[seat].held_down = true;
                self.stay_learner(seat, 12)?;
            }
        }
        self.come_to_rest("a learner has joined")?;
        let deadline = self.now + nanos(self.swarm.knobs.election_timeout * 40);
        let is_promoted = |world: &Self| world.is_learner(seat) == Some(false);
        self.run_until(|world| is_promoted(world) || world.now >= deadline)?;
        self.trace.count("automatic promotions");
        Rule::Completes.require(is_promoted(self), || format!("m{seat} keeps up, and gets no vote"))
    }

    /// Whether the leader lists this member as a learner. `None` if there is no leader, or the member is not
    /// listed.
    fn is_learner(&self, seat: usize) -> Option<bool> {
        let members = &self.members[self.leader()?].replica()?.membership().members;
        members.get(&self.members[seat].id()).map(|it| it.is_learner)
    }

    fn stay_learner(&mut self, seat: usize, timeouts: u32) -> Verdict {
        self.pass_timeouts(timeouts)?;
        Rule::MeantMember.require(self.is_learner(seat) != Some(false), || {
            format!("m{seat} is promoted before it has kept up for ten election timeouts")
        })
    }
}
