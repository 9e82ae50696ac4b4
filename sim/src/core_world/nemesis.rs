//! Faults strike: each kind at its own mean rate, until the trouble is over.

use quorra_core::replica::{Input, Request};

use super::event::Event;
use super::member::Standing;
use super::step::Step;
use super::{CoreWorld, Waiting};
use crate::chance::{SHORT, nanos};
use crate::check::Verdict;
use crate::disk::{Crash, Disk};
use crate::faults::Fault;
use crate::network::PARTITIONS;
use crate::rollback::{self, Rollback};

/// How often operators change the members while another fault strikes once.
const MEMBERSHIP_STRIKES: u64 = 4;

impl CoreWorld {
    pub(super) fn plan_faults(&mut self) {
        for fault in self.swarm.faults.keys().copied().collect::<Vec<Fault>>() {
            self.plan(fault);
        }
    }

    fn plan(&mut self, fault: Fault) {
        if let Some(mean) = self.swarm.faults.get(&fault) {
            // Many changes come to nothing, and it takes several to make a cluster small.
            let often = if fault == Fault::Membership { MEMBERSHIP_STRIKES } else { 1 };
            let wait = self.chance.between(0, 2 * nanos(*mean) / often);
            self.queue.push(self.now + wait, Event::Strike(fault));
        }
    }

    pub(super) fn for_a_while(&mut self) -> u64 {
        self.now + nanos(self.chance.spell())
    }

    pub(super) fn on_strike(&mut self, fault: Fault) -> Verdict {
        if !self.troubled {
            return Ok(());
        }
        self.plan(fault);
        let running = self.running();
        if running.is_empty() || self.figure_8.is_some() {
            return Ok(());
        }
        let victim = self.chance.pick(&running);
        self.trace.record(self.now, &Step::Struck(fault));
        if self.strike(fault, victim, &running) {
            self.trace.strike(fault);
        }
        Ok(())
    }

    /// Whether it met anybody.
    fn strike(&mut self, fault: Fault, victim: usize, running: &[usize]) -> bool {
        match fault {
            Fault::Partition => self.part(),
            Fault::SlowLink => {
                let to = self.chance.index(self.members.len());
                let extra = self.chance.spell();
                self.network.slow_down(victim, to, extra);
                let end = self.for_a_while();
                self.queue.push(end, Event::Heal);
            }
            Fault::Reset => return self.reset(victim),
            Fault::Kill => self.kill_within(victim, 12),
            Fault::Regicide => {
                let leader = self.leader().unwrap_or(victim);
                self.kill_within(leader, 12);
            }
            Fault::Figure8 => return self.begin_figure_8(),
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
            // Members of this world are connected whatever they know of each other.
            Fault::Succession => return false,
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
                let incarnation = self.members[seat].incarnation;
                self.tell(seat, incarnation, |inbox| &mut inbox.clients, Input::Stop);
            }
            Fault::BitRot => return self.damage_disk(victim),
            Fault::Membership => return self.change_membership(victim),
            Fault::Transfer => {
                let leader = self.leader().unwrap_or(victim);
                return self.hand_over(leader);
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
    pub(super) fn put_back(&mut self, seat: usize, fault: Fault, copy: Disk) -> Verdict {
        self.trace.record(self.now, &Step::Wiped { seat });
        self.trace.strike(fault);
        self.members[seat].disk.put_back(copy);
        self.consensus.forgets(self.members[seat].identity.id);
        // Peers close the connections of a start once they are greeted by a later one.
        self.queue
            .cancel(|event| matches!(event, Event::Deliver { sender, .. } if sender.0 == seat));
        self.start(seat)
    }

    /// A leader is asked to hand over; whether there is somebody to take it.
    pub(super) fn hand_over(&mut self, leader: usize) -> bool {
        let others: Vec<usize> = self.running().into_iter().filter(|o| *o != leader).collect();
        if others.is_empty() {
            return false;
        }
        let target = self.members[self.chance.pick(&others)].id();
        self.ask(leader, Request::TransferLeadership(target), Waiting::Nemesis);
        true
    }

    fn harm_clock(&mut self, fault: Fault, victim: usize) {
        let clock = &mut self.members[victim].clock;
        if self.skew.harm(clock, fault, self.now, &mut self.chance) {
            let end = self.for_a_while();
            self.queue.push(end, Event::ClockRight(victim));
        }
    }

    /// The process dies before it has carried out that many more effects.
    pub(super) fn kill_within(&mut self, victim: usize, effects: usize) {
        let effects = self.chance.index(effects);
        if let Some(process) = &mut self.members[victim].process {
            process.dies_after = Some(effects);
        }
    }

    fn part(&mut self) {
        let partition = self.chance.pick(&PARTITIONS);
        self.network.part(partition, self.members.len());
        self.trace.record(self.now, &Step::Parted(partition));
        let end = self.for_a_while();
        self.queue.push(end, Event::Heal);
    }

    fn reset(&mut self, victim: usize) -> bool {
        let mut any = false;
        for other in 0..self.members.len() {
            if other != victim && self.network.is_connected(victim, other) {
                self.connect(victim, other, false);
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
