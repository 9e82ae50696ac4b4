//! A scripted scenario in which a member restarts after a leader has replaced its newest entry with one of an
//! older term.
//!
//! Its peers still remember the replaced entry as its last one, and report that when it reconnects. The
//! member must not conclude that its disk has lost data.

use quorra_core::raft::{Position, Raft, RoleName};
use quorra_core::replica::Replica;

use super::CoreWorld;
use crate::chance::nanos;
use crate::check::{Verdict, Violation};
use crate::disk::Crash;
use crate::world::World;

/// How many election timeouts each step of the script may take. After that, the script stops waiting for it.
const PATIENCE: u32 = 8;

impl CoreWorld {
    pub(super) fn restart_after_replacement(&mut self) -> Verdict {
        let Some((leader, _)) = self.cast("a member restarts after its entry is replaced") else {
            return Ok(());
        };
        let others = Vec::from_iter(self.settled_seats().into_iter().filter(|it| *it != leader));
        if let [a, b] = others[..] {
            self.replace_and_restart(leader, [a, b])?;
        }
        self.network.heal();
        self.come_to_rest("an entry was replaced")
    }

    fn replace_and_restart(&mut self, old: usize, [a, b]: [usize; 2]) -> Verdict {
        let seats = self.members.len();
        // Only the old leader gets this entry.
        self.network.isolate(old, None, seats);
        let write = self.workload.probe();
        self.witness(old, write);

        // Cut the next leader off right after it has requested a vote. It still wins, but no other member
        // gets the first entry of its term.
        let has_asked = |world: &Self, from: usize, to: usize| {
            let (from, to) = (world.raft_of(from), world.raft_of(to));
            from.zip(to).is_some_and(|(from, to)| {
                from.role() == RoleName::Candidate && from.term() == to.term()
            })
        };
        if !self.reaches(|world| has_asked(world, a, b) || has_asked(world, b, a))? {
            return Ok(());
        }
        let (usurper, voter) = if has_asked(self, a, b) { (a, b) } else { (b, a) };
        self.network.separate(&[usurper], &[voter]);
        if !self.reaches(|world| world.members[usurper].leads())? {
            return Ok(());
        }

        // The old leader wins again. The voter then learns the last log position of `usurper`, the interim
        // leader.
        self.network.isolate(usurper, None, seats);
        let (id, replaced) = (self.members[usurper].id(), self.last_of(usurper));
        if !self.reaches(|world| world.last_of(voter) > replaced)? {
            return Ok(());
        }
        self.network.isolate(usurper, Some(voter), seats);
        let remembered =
            |world: &Self| world.members[voter].replica().map(|it| it.acknowledged_by(id));
        if !self.reaches(|world| remembered(world) == replaced)? {
            return Ok(());
        }

        // The old leader's entry replaces the usurper's own, which has a higher term. The usurper restarts
        // before it receives any later entry.
        self.network.heal();
        self.reaches(|world| world.last_of(usurper) != replaced)?;
        self.network.isolate(usurper, None, seats);
        self.pass_timeouts(1)?;
        self.crash(usurper, Crash::Process);
        self.network.isolate(usurper, Some(voter), seats);
        self.start(usurper)?;
        self.pass_timeouts(2)
    }

    /// Runs until the condition holds or `PATIENCE` runs out, and returns whether it holds.
    fn reaches(&mut self, condition: impl Fn(&Self) -> bool) -> Result<bool, Violation> {
        let deadline = self.now + nanos(self.swarm.knobs.election_timeout * PATIENCE);
        self.run_until(|world| condition(world) || world.now >= deadline)?;
        Ok(condition(self))
    }

    fn raft_of(&self, seat: usize) -> Option<&Raft> {
        self.members[seat].replica().map(Replica::raft)
    }

    fn last_of(&self, seat: usize) -> Option<Position> {
        self.raft_of(seat).map(Raft::last)
    }
}
