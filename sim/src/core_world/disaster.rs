//! An alternative end of a run, in which more disks fail than the cluster tolerates. The cluster need not
//! recover, but every response must still be correct.
//!
//! All damage is of a kind that a member can detect. Raft guarantees nothing if a quorum loses entries
//! silently.

use super::CoreWorld;
use crate::chance::nanos;
use crate::check::Verdict;
use crate::disk::Crash;
use crate::world::{Step, World, disks, nemesis, processes};

impl CoreWorld {
    /// Decides at random whether this run ends in a disaster.
    pub(super) fn draws_disaster(&mut self) -> bool {
        let has_silent_loss = self.shared.rolled_back.is_some()
            || self.members.iter().any(|it| it.disk.has_suffered());
        !self.swarm.is_calm()
            && !has_silent_loss
            && !self.is_staging()
            && self.chance.per_mille(120)
    }

    pub(super) fn suffer_disaster(&mut self) -> Verdict {
        self.trace.record(self.now, &Step::Phase("more disks fail than the cluster tolerates"));
        self.trace.count("disasters");
        self.is_overwhelmed = true;
        let mut victims = self.running();
        self.chance.shuffle(&mut victims);
        victims.truncate(victims.len() / 2 + 1 + self.chance.index(2));
        for seat in victims {
            self.crash(seat, Crash::Power);
            match self.chance.index(5) {
                0 => self.members[seat].held_down = true,
                1 => _ = self.members[seat].disk.truncate_log(),
                _ => self.members[seat].disk.flip_old_bit(),
            }
            disks::note_damage(self, seat);
            self.start_within(seat, 500);
            let next = self.now + self.chance.between(0, nanos(self.swarm.knobs.election_timeout));
            self.run_until(|world| world.now >= next)?;
        }
        self.pass_timeouts(2)?;
        (self.troubled, self.figure_8) = (false, None);
        nemesis::end(self);
        (0..self.members.len()).try_for_each(|seat| self.start(seat))?;
        for seat in self.running() {
            for request in [self.workload.probe(), self.workload.look()] {
                self.witness(seat, request);
            }
        }
        self.pass_timeouts(5)?;
        if self.members.iter().filter_map(|it| it.replica()).all(|it| it.state_hash().is_some()) {
            processes::check_states(self)?;
        }
        (0..self.members.len()).for_each(|seat| self.crash(seat, Crash::Power));
        self.check_history()
    }
}
