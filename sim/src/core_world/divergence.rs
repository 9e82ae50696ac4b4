//! A scripted scenario: a quorum reports a state hash that differs from one member's. That member is
//! *outvoted*: it fences itself (stops serving), sets a copy of its state aside, and replaces it.
//!
//! The reports are altered in transit. The member's state is in fact correct, so all other checks still
//! apply, and the copy that it sets aside can be compared with a replay of the log.

use quorra_core::limits::SET_ASIDE_STATES_MAX;
use quorra_core::raft::Index;
use quorra_core::replica::{Message, Replica};

use super::CoreWorld;
use crate::check::{Rule, Verdict, Violation, salvage};
use crate::disk::Crash;
use crate::faults::Fault;
use crate::history::Outcome;
use crate::workload::Workload;
use crate::world::World;

const SECOND: u64 = 1_000_000_000;

/// The member that is outvoted, and the entry after which the hashes differ.
#[derive(Clone, Copy, Debug)]
pub(super) struct Divergence {
    pub(super) seat: usize,
    index: Index,
}

impl Divergence {
    pub(super) fn distort(self, to: usize, message: &mut Message) {
        if let Message::Report(report) = message
            && to == self.seat
        {
            report.hashes.iter_mut().filter(|it| it.0 == self.index).for_each(|it| it.1 ^= 1);
        }
    }
}

impl CoreWorld {
    pub(super) fn diverge(&mut self) -> Verdict {
        let Some(seats) = self.cast("a member's state is outvoted") else { return Ok(()) };
        let seat = self.chance.pick(&<[usize; 2]>::from(seats));
        for _ in 0..self.chance.pick(&[1, 1, 2, SET_ASIDE_STATES_MAX + 1]) {
            if let Some(index) = self.outvote_state(seat)? {
                self.replace_state(seat, index)?;
            }
            self.divergence = None;
            self.start(seat)?;
            self.come_to_rest("a state was outvoted")?;
        }
        Ok(())
    }

    fn is_fenced(&self, seat: usize) -> bool {
        self.members[seat].replica().is_some_and(Replica::is_fenced)
    }

    fn applied_by(&self, seat: usize) -> Option<Index> {
        self.members[seat].replica().map(|it| it.status().applied_index)
    }

    /// Alters the hashes reported to the member until it fences itself, and returns its applied index.
    /// Returns `None` if the member has applied another entry first.
    fn outvote_state(&mut self, seat: usize) -> Result<Option<Index>, Violation> {
        let Some(index) = self.applied_by(seat) else { return Ok(None) };
        self.divergence = Some(Divergence { seat, index });
        let deadline = self.now + 10 * SECOND;
        let has_moved = |world: &Self| world.applied_by(seat) != Some(index);
        self.run_until(|world| world.is_fenced(seat) || has_moved(world) || world.now >= deadline)?;
        Rule::SameState.require(self.now < deadline, || {
            format!("m{seat} keeps a state that a quorum contradicts")
        })?;
        Ok((!has_moved(self)).then_some(index))
    }

    fn replace_state(&mut self, seat: usize, index: Index) -> Verdict {
        // A listing can include a file whose removal is still queued. The server lists again afterwards.
        self.list_set_aside(seat);
        let read = self.witness(seat, Workload::read_all(true));
        let is_replaced = |world: &Self| world.applied_by(seat) != Some(index);
        for fault in [Fault::FullDisk, Fault::FailedReads] {
            if self.swarm.draws(fault) && self.chance.per_mille(500) {
                self.members[seat].disk.harm(fault, &mut self.chance);
            }
        }
        let longest = self.chance.pick(&[SECOND / 50, 4 * SECOND]);
        let end = self.now + self.chance.between(0, longest);
        self.run_until(|world| is_replaced(world) || world.now >= end)?;
        let condition = &mut self.members[seat].disk.condition;
        (condition.full, condition.unreadable) = (false, false);
        let is_served = self.is_fenced(seat) && matches!(self.outcome(read), Outcome::Answered(..));
        Rule::SameState.require(!is_served, || format!("m{seat} serves an outvoted state"))?;

        self.check_set_aside_limit(seat, index)?;
        if !is_replaced(self) && self.chance.per_mille(250) {
            self.crash(seat, Crash::Power);
        }
        self.make_room_for_state(seat);
        let deadline = self.now + 40 * SECOND;
        self.run_until(|world| is_replaced(world) || world.now >= deadline)?;
        Rule::Recovers.require(is_replaced(self), || format!("m{seat} gets no new state"))?;
        if self.members[seat].process.is_none() {
            return Ok(());
        }
        self.trace.count("outvoted states replaced");
        salvage::check_outvoted(seat, &self.members[seat].disk, index, self.consensus.ledger())
    }

    /// Precautionary copies do not count. They have their own limit, which their fixed list enforces.
    fn check_set_aside_limit(&self, seat: usize, index: Index) -> Verdict {
        let Some(replica) = self.members[seat].replica() else { return Ok(()) };
        let mut numbers = self.members[seat].disk.all_set_aside_numbers();
        numbers.retain(|number| replica.precautionary_copies().all(|it| it != *number));
        let is_at_limit = replica.repair_obstacle().is_some_and(|it| it.contains("limit"));
        Rule::Recovers.require(!is_at_limit || numbers.len() >= SET_ASIDE_STATES_MAX, || {
            format!("m{seat} waits for the operator with only {} set-aside states", numbers.len())
        })?;
        Rule::Bounded.require(numbers.len() <= SET_ASIDE_STATES_MAX, || {
            format!("m{seat} has {} set-aside states at entry {index}", numbers.len())
        })
    }

    /// A member keeps only a limited number of set-aside states. At that limit its repair waits, so this
    /// deletes the oldest, as an operator would.
    fn make_room_for_state(&mut self, seat: usize) {
        self.members[seat].disk.make_room_for_repair();
        self.list_set_aside(seat);
    }

    fn list_set_aside(&mut self, seat: usize) {
        let member = &mut self.members[seat];
        if let Some(process) = &mut member.process {
            process.replica.note_set_aside(member.disk.all_set_aside_numbers());
        }
    }
}
