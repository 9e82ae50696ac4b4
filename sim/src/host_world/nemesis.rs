//! Faults strike: each kind at its own mean rate, until the trouble is over.

use quorra_net::host::Input;

use super::HostWorld;
use super::event::Event;
use super::step::Step;
use super::wires::Owner;
use crate::chance::{SHORT, nanos};
use crate::check::Verdict;
use crate::core_world::member::Standing;
use crate::disk::{Crash, Disk};
use crate::faults::Fault;
use crate::network::PARTITIONS;
use crate::rollback::{self, Rollback};

impl HostWorld {
    pub(super) fn plan_faults(&mut self) {
        for fault in self.swarm.faults.keys().copied().collect::<Vec<Fault>>() {
            self.plan_fault(fault);
        }
    }

    fn plan_fault(&mut self, fault: Fault) {
        if let Some(mean) = self.swarm.faults.get(&fault) {
            let wait = self.chance.between(0, 2 * nanos(*mean));
            self.queue.push(self.now + wait, Event::Strike(fault));
        }
    }

    fn for_a_while(&mut self) -> u64 {
        self.now + nanos(self.chance.spell())
    }

    pub(super) fn on_strike(&mut self, fault: Fault) {
        if !self.troubled {
            return;
        }
        self.plan_fault(fault);
        let running = self.running();
        if running.is_empty() {
            return;
        }
        let victim = self.chance.pick(&running);
        self.trace.record(self.now, &Step::Struck(fault));
        if self.strike(fault, victim, &running) {
            self.trace.strike(fault);
        }
    }

    /// Whether it met anybody.
    fn strike(&mut self, fault: Fault, victim: usize, running: &[usize]) -> bool {
        match fault {
            Fault::Partition => self.part(),
            Fault::SlowLink => {
                let to = self.chance.index(self.places());
                let extra = self.chance.spell();
                self.wires.network.slow_down(victim, to, extra);
                let end = self.for_a_while();
                self.queue.push(end, Event::Heal);
            }
            Fault::Reset => return self.reset_some(victim),
            Fault::Kill | Fault::Regicide => {
                let leader = self.leader().filter(|_| fault == Fault::Regicide);
                let victim = leader.unwrap_or(victim);
                let actions = self.chance.index(12);
                if let Some(process) = &mut self.members[victim].process {
                    process.dies_after = Some(actions);
                }
            }
            Fault::PowerCut => self.cut_power(running, victim),
            Fault::Pause => {
                let end = self.for_a_while();
                if let Some(process) = &mut self.members[victim].process {
                    process.paused = end;
                }
                self.wake(victim, end);
            }
            Fault::ClockJump | Fault::WrongClock => self.harm_clock(fault, victim),
            Fault::SlowDisk | Fault::FullDisk | Fault::FailedSync | Fault::FailedReads => {
                self.harm_disk(fault, victim);
            }
            Fault::Succession => {
                self.begin_succession(victim);
                return false;
            }
            // These three are counted when they come about.
            Fault::RolledBackDirectory | Fault::EmptiedDirectory => {
                self.begin_rollback(fault, victim);
                return false;
            }
            Fault::RecoveryCrash => {
                self.interrupt_recovery(victim);
                return false;
            }
            Fault::Upgrade => {
                let Some(seat) = self.versions.upgrade_one(running) else { return false };
                self.tell(seat, self.members[seat].incarnation, Input::Stop);
            }
            Fault::BitRot => return self.damage_disk(victim),
            // The operator changes the members; the play needs a view of every message.
            Fault::Membership | Fault::Figure8 => return false,
            // No client can ask for it yet; an operator's signal also hands leadership over.
            Fault::Transfer => {
                let leader = self.leader().unwrap_or(victim);
                let incarnation = self.members[leader].incarnation;
                self.tell(leader, incarnation, Input::Stop);
            }
            _ => unreachable!("{fault:?} is not drawn"),
        }
        true
    }

    fn interrupt_recovery(&mut self, victim: usize) {
        let how = self.chance.pick(&[Crash::Process, Crash::Power]);
        self.crash(victim, how);
        self.members[victim].disk.condition.interrupts = true;
        self.queue.push(self.now + nanos(SHORT), Event::Start(victim));
    }

    fn begin_rollback(&mut self, fault: Fault, victim: usize) {
        let seat = self.rolled_back.unwrap_or(victim);
        let member = &self.members[seat];
        let Some(replica) = member.replica() else { return };
        if let Some(rollback) =
            Rollback::begin(fault, seat, (&member.disk, replica), &self.founders)
        {
            let later = self.for_a_while();
            self.queue.push(later, Event::Rollback(rollback));
        }
    }

    /// Ends the member, and then waits for the others until it would be started anyway.
    pub(super) fn on_rollback(&mut self, mut rollback: Box<Rollback>) -> Verdict {
        let (seat, member) = (rollback.seat, &self.members[rollback.seat]);
        let is_alone = self.rolled_back.is_none_or(|first| first == seat);
        let has_started = rollback.ended.is_some_and(|(start, _)| start != member.incarnation);
        if !self.troubled || !is_alone || has_started {
            return Ok(());
        }
        let others = self
            .members
            .iter()
            .enumerate()
            .filter(|(other, it)| *other != seat && it.standing == Standing::Member);
        if rollback.is_within_budget(others.map(|(_, other)| other.replica())) {
            return self.put_back(seat, rollback.fault, rollback.copy);
        }
        if let Some(replica) = member.replica()
            && rollback.has_same_members(replica)
            && self.can_roll_back(seat)
        {
            rollback.end(member.incarnation, replica);
            self.rolled_back = Some(seat);
            self.crash(seat, Crash::Power);
            let back = self.for_a_while();
            self.queue.push(back, Event::Start(seat));
        }
        self.queue.push(self.now + rollback::INTERVAL, Event::Rollback(rollback));
        Ok(())
    }

    /// Starts a member that has ended on a copy of its directory.
    fn put_back(&mut self, seat: usize, fault: Fault, copy: Disk) -> Verdict {
        self.trace.record(self.now, &Step::Wiped { seat });
        self.trace.strike(fault);
        self.members[seat].disk.put_back(copy);
        self.consensus.forgets(self.members[seat].identity.id);
        self.members[seat].told = (0, 0);
        self.start(seat)
    }

    fn harm_clock(&mut self, fault: Fault, victim: usize) {
        let clock = &mut self.members[victim].clock;
        if self.skew.harm(clock, fault, self.now, &mut self.chance) {
            let end = self.for_a_while();
            self.queue.push(end, Event::ClockRight(victim));
        }
    }

    /// Members and guests: each has a place in the network.
    fn places(&self) -> usize {
        self.members.len() + self.guests.len()
    }

    fn part(&mut self) {
        let partition = self.chance.pick(&PARTITIONS);
        let all = self.chance.per_mille(300);
        let places = if all { self.places() } else { self.members.len() };
        self.wires.network.part(partition, places);
        self.trace.record(self.now, &Step::Parted(partition));
        let end = self.for_a_while();
        self.queue.push(end, Event::Heal);
    }

    /// Breaks some of a member's connections, at both ends.
    fn reset_some(&mut self, victim: usize) -> bool {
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

    fn cut_power(&mut self, running: &[usize], victim: usize) {
        let everywhere = self.chance.per_mille(300);
        for seat in running.iter().copied().filter(|seat| everywhere || *seat == victim) {
            self.crash(seat, Crash::Power);
            let back = self.for_a_while();
            self.queue.push(back, Event::Start(seat));
        }
    }

    fn harm_disk(&mut self, fault: Fault, victim: usize) {
        let end = self.for_a_while();
        self.members[victim].disk.condition.harm(fault, &mut self.chance);
        self.queue.push(end, Event::DiskWell(victim));
    }
}
