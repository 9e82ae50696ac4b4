//! The core world's implementation of `World`, and the faults that are specific to it.

use quorra_core::replica::{Input, Replica, Request};

use super::event::Event;
use super::member::Standing;
use super::process::TURN;
use super::{CoreWorld, Waiting};
use crate::check::Verdict;
use crate::disk::Crash;
use crate::disturbances::{Cause, Causes};
use crate::faults::Fault;
use crate::world::{Planned, Seat, Signal, Stage, World, borrow_parts};

impl World for CoreWorld {
    const RECONNECTION: u64 = 0;

    fn at(&mut self, seat: usize) -> (Stage<'_>, Seat<'_>) {
        borrow_parts!(self, seat, self.network, |process| &*process.replica)
    }

    fn replicas(&self) -> impl Iterator<Item = (Standing, Option<&Replica>)> {
        self.members.iter().map(|member| (member.standing, member.replica()))
    }

    fn places(&self) -> usize {
        self.members.len()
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

    fn finalize_upgrade(&mut self, seat: usize) -> bool {
        let asks = self.versions.request_finalization();
        if asks {
            self.note_fault(seat, || format!("m{seat} is asked to finalize the upgrade"));
            self.ask(seat, Request::FinalizeUpgrade, Waiting::Nemesis);
        }
        asks
    }

    fn signal(&mut self, seat: usize, signal: Signal) {
        let incarnation = self.members[seat].incarnation;
        let input = match signal {
            Signal::Stop => return self.tell(seat, incarnation, |it| &mut it.clients, Input::Stop),
            Signal::Disk(lane, ticket, None) => Input::Durable(lane, ticket),
            Signal::Disk(lane, ticket, Some(failure)) => Input::Failed(lane, ticket, failure),
            Signal::Memory { is_short } => {
                self.set_disturbed(Cause::MemoryLimit, seat, is_short);
                let peer = self.members[seat].id();
                for other in self.running().into_iter().filter(|other| *other != seat) {
                    let input = Input::PeerMemory { peer, is_short };
                    self.tell(other, self.members[other].incarnation, |it| &mut it.peers, input);
                }
                Input::Memory { is_short }
            }
        };
        self.tell(seat, incarnation, |inbox| &mut inbox.disk, input);
    }

    fn strike(&mut self, fault: Fault, victim: usize) -> bool {
        match fault {
            Fault::Reset => self.reset(victim),
            Fault::Figure8 => self.begin_figure_8(),
            Fault::Membership => self.change_membership(victim),
            Fault::Transfer => self.hand_over(self.leader().unwrap_or(victim)),
            // This fault does not apply: the core world connects members regardless of their member lists.
            Fault::Succession => false,
            _ => unreachable!("{fault:?} is shared, or not drawn"),
        }
    }

    fn can_spare(&self, seat: usize) -> bool {
        self.is_dispensable(seat)
    }

    fn can_roll_back(&self, seat: usize) -> bool {
        let stay = !self.swarm.draws(Fault::Membership);
        let is_spare = self.shared.rolled_back == Some(seat) || stay && !self.is_impaired();
        self.figure_8.is_none() && (is_spare || self.can_spare(seat))
    }

    fn forget(&mut self, seat: usize) {
        self.members[seat].newest_vote = None;
        // Drop the member's messages in flight. Real peers close the connections of its old process after a
        // handshake with the new one.
        self.queue.cancel(|it| matches!(it, Event::Deliver { sender, .. } if sender.0 == seat));
    }

    fn add_causes(&self, seat: usize, causes: &mut Causes) {
        let process = self.members[seat].process.as_ref();
        causes.add_if(Cause::Pause, process.is_some_and(|it| it.busy_turn > TURN));
        causes.add_if(Cause::Damage, self.divergence.is_some_and(|it| it.seat == seat));
    }

    fn is_staging(&self) -> bool {
        self.figure_8.is_some()
    }
}

impl CoreWorld {
    /// Asks a leader to transfer leadership to a random running member. Returns false if there is none.
    pub(super) fn hand_over(&mut self, leader: usize) -> bool {
        let others: Vec<usize> = self.running().into_iter().filter(|o| *o != leader).collect();
        if others.is_empty() {
            return false;
        }
        let target = self.chance.pick(&others);
        self.note_fault(leader, || {
            format!("m{leader} is asked to transfer leadership to m{target}")
        });
        self.ask(leader, Request::TransferLeadership(self.members[target].id()), Waiting::Nemesis);
        true
    }

    fn reset(&mut self, victim: usize) -> bool {
        self.note_fault(victim, || format!("the connections of m{victim} are reset"));
        self.disturb(Cause::Link, victim);
        let mut any = false;
        for other in 0..self.members.len() {
            if other != victim && self.network.is_connected(victim, other) {
                self.connect(victim, other, false);
                any = true;
            }
        }
        any
    }
}
