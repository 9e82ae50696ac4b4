//! The host world as the shared faults see it, and the faults that only it has.

use quorra_core::replica::Replica;
use quorra_net::host::Input;

use super::HostWorld;
use super::event::Event;
use super::wires::Owner;
use crate::check::Verdict;
use crate::core_world::member::Standing;
use crate::disk::Crash;
use crate::faults::Fault;
use crate::world::{Planned, Seat, Signal, Stage, World, borrow_parts, processes};

/// The simulated `--memory-limit`.
const MEMORY_BYTES_MAX: u64 = 1 << 30;

impl World for HostWorld {
    fn at(&mut self, seat: usize) -> (Stage<'_>, Seat<'_>) {
        borrow_parts!(self, seat, self.wires.network, |process| process.host.replica())
    }

    fn replicas(&self) -> impl Iterator<Item = (Standing, Option<&Replica>)> {
        self.members.iter().map(|member| (member.standing, member.replica()))
    }

    fn places(&self) -> usize {
        self.members.len() + self.guests.len()
    }

    fn schedule(&mut self, time: u64, event: Planned) {
        self.queue.push(time, Event::Shared(event));
    }

    fn start(&mut self, seat: usize) -> Verdict {
        self.start_process(seat)
    }

    fn crash(&mut self, seat: usize, how: Crash) {
        self.end_process(seat, how);
    }

    fn signal(&mut self, seat: usize, signal: Signal) {
        let input = match signal {
            Signal::Stop => Input::Stop,
            Signal::Disk(lane, ticket, None) => Input::Durable(lane, ticket),
            Signal::Disk(lane, ticket, Some(failure)) => Input::Failed(lane, ticket, failure),
            Signal::Memory { is_short } => {
                let resident_bytes = if is_short { 2 * MEMORY_BYTES_MAX } else { 1 << 20 };
                Input::Memory { resident_bytes, bytes_max: MEMORY_BYTES_MAX }
            }
        };
        self.tell(seat, self.members[seat].incarnation, input);
    }

    fn strike(&mut self, fault: Fault, victim: usize) -> bool {
        match fault {
            Fault::Reset => self.reset_some(victim),
            Fault::Succession => {
                self.begin_succession(victim);
                false
            }
            // The operator changes the members; figure 8 needs a view of every message.
            Fault::Membership | Fault::Figure8 => false,
            // A leader that is stopped hands over first.
            Fault::Transfer => {
                processes::ask_to_stop(self, self.leader().unwrap_or(victim));
                true
            }
            _ => unreachable!("{fault:?} is shared, or not drawn"),
        }
    }

    fn can_spare(&self, seat: usize) -> bool {
        self.is_dispensable(seat)
    }

    /// Only where no operator is at work.
    fn can_roll_back(&self, seat: usize) -> bool {
        self.members[seat].founder && !self.swarm.draws(Fault::Membership)
    }

    fn forget(&mut self, seat: usize) {
        self.members[seat].told = (0, 0);
        self.members[seat].voters.clear();
    }
}

impl HostWorld {
    /// Breaks some of a member's connections, at both ends.
    fn reset_some(&mut self, victim: usize) -> bool {
        self.note_fault(victim, || format!("some connections of m{victim} are reset"));
        let owner = Owner::Member(victim, self.members[victim].incarnation);
        let mut any = false;
        for (wire, _) in self.wires.of(owner) {
            if self.chance.per_mille(500) {
                self.wires.cut(wire);
                any = true;
            }
        }
        any
    }
}
