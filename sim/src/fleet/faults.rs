//! Fault injection for a fleet, the simulation of whole servers. Most faults are shared with the simulation
//! of bare replicas, through [`World`].

use quorra_core::disk::{DiskFailure, Lane};
use quorra_core::replica::Replica;
use quorra_net::host::Input;

use super::machine::Machine;
use super::{Event, Fleet, MILLISECOND, News, SECOND};
use crate::check::Verdict;
use crate::coverage::{Activity, Hazard};
use crate::disk::Crash;
use crate::disturbances::{Cause, Causes};
use crate::exclusions::AIMED;
use crate::faults::Fault;
use crate::member::Standing;
use crate::wires::Owner;
use crate::world::{self, Planned, Seat, Signal, Stage, World, nemesis, processes};

/// The simulated `--memory-limit`.
const MEMORY_BYTES_MAX: u64 = 1 << 30;
/// The fewest voters with which a disk may be lost: the others still have quorum, and can replace the
/// member.
const VOTERS_MIN: usize = 3;

impl Fleet {
    pub(crate) fn begin_faults(&mut self) {
        self.troubled = true;
        nemesis::begin(self);
    }

    pub(crate) fn end_faults(&mut self) {
        self.troubled = false;
        self.backups.iter_mut().for_each(|it| it.relax());
        nemesis::end(self);
    }

    /// Marks a long operation, such as a restore, as running or finished. When it begins, those faults in
    /// `AIMED` that the seed enables are scheduled to hit it.
    pub(crate) fn set_activity(&mut self, activity: Activity, is_on: bool) {
        if !is_on {
            self.activities.remove(&activity);
        } else if self.activities.insert(activity) {
            for fault in AIMED.into_iter().filter(|it| self.swarm.draws(*it)) {
                let delay = self.chance.between(0, 500 * MILLISECOND);
                self.queue.push(self.now + delay, Event::Aimed(fault));
            }
        }
    }

    /// Records for coverage that this hazard has coincided with every running activity.
    pub(super) fn meet(&mut self, hazard: Hazard) {
        self.activities.iter().for_each(|activity| self.trace.coverage.meet(*activity, hazard));
    }

    pub(super) fn on_aimed(&mut self, fault: Fault) {
        if self.troubled {
            self.before_strike(fault);
            nemesis::strike_any(self, fault);
        }
    }

    pub(super) fn on_planned(&mut self, event: Planned) -> Verdict {
        match event {
            Planned::LaneDone(seat, _, lane) if self.machines[seat].hung.0.contains(&lane) => {
                self.machines[seat].hung.1.push(event);
                return Ok(());
            }
            Planned::Strike(fault) | Planned::Aimed(fault, _) if self.troubled => {
                self.before_strike(fault);
            }
            _ => {}
        }
        world::happen(self, event)
    }

    /// Reports a fault to the workload. A kill or power cut may also crash processes that are still starting,
    /// which the shared fault code misses because they have no replica yet.
    fn before_strike(&mut self, fault: Fault) {
        self.news.push_back(News::Struck(fault));
        let how = match fault {
            Fault::Kill => Crash::Process,
            Fault::PowerCut => Crash::Power,
            _ => return,
        };
        for seat in 0..self.machines.len() {
            if self.machines[seat].starting.is_some() && self.chance.per_mille(300) {
                self.crash(seat, how);
            }
        }
    }

    /// Makes the disk's write queues in `lanes` hang, and lets all others complete their writes again.
    pub(crate) fn set_disk_hung(&mut self, seat: usize, lanes: &'static [Lane]) {
        let (_, waiting) = std::mem::replace(&mut self.machines[seat].hung, (lanes, Vec::new()));
        waiting.into_iter().for_each(|event| self.schedule(self.now, event));
    }

    /// Pauses the process on machine `seat` until `time`.
    pub(crate) fn pause_until(&mut self, seat: usize, time: u64) {
        self.machines[seat].process.iter_mut().for_each(|it| it.handicap.paused = time);
        self.wake(seat, self.now);
    }

    pub(crate) fn is_paused(&self, seat: usize) -> bool {
        self.machines[seat].process.as_ref().is_some_and(|it| it.handicap.paused > self.now)
    }

    /// Whether a disk is damaged, or lost and its member not replaced yet.
    pub(crate) fn lacks_a_disk(&self) -> bool {
        self.machines.iter().any(|it| it.standing.leaves_a_gap() || it.disk.is_damaged())
    }

    /// Breaks some of a member's connections, at both ends.
    fn reset_some(&mut self, victim: usize) -> bool {
        self.note_fault(victim, || format!("some connections of m{victim} are reset"));
        self.disturb(Cause::Link, victim);
        let mut open = self.wires.of(Owner::Member(victim, self.machines[victim].incarnation));
        open.retain(|_| self.chance.per_mille(500));
        open.iter().for_each(|(wire, _)| self.wires.cut(*wire));
        !open.is_empty()
    }
}

impl World for Fleet {
    const RECONNECTION: u64 = 8 * SECOND;

    fn at(&mut self, seat: usize) -> (Stage<'_>, Seat<'_>) {
        let machine = &mut self.machines[seat];
        let (replica, handicap) =
            machine.process.as_mut().map(|it| (it.host.replica(), &mut it.handicap)).unzip();
        let stage = Stage {
            now: self.now,
            troubled: self.troubled,
            plant: self.plant,
            cluster: machine.cluster,
            swarm: &self.swarm,
            founders: &machine.founders,
            chance: &mut self.chance,
            trace: &mut self.trace,
            network: &mut self.wires.network,
            consensus: self.histories.consensus(machine.history),
            skew: &mut self.skew,
            versions: &mut self.versions,
            shared: machine.as_copy.as_mut().unwrap_or(&mut self.shared),
            disturbances: &mut self.disturbances,
        };
        let seat = Seat {
            id: machine.identity.id,
            incarnation: machine.incarnation,
            founder: !machine.founders.is_empty(),
            history: machine.history,
            standing: &mut machine.standing,
            disk: &mut machine.disk,
            clock: &mut machine.clock,
            replica,
            handicap,
        };
        (stage, seat)
    }

    fn replicas(&self) -> impl Iterator<Item = (Standing, Option<&Replica>)> {
        self.machines.iter().map(|machine| (machine.standing, machine.replica()))
    }

    fn places(&self) -> usize {
        self.machines.len() + self.client_places
    }

    fn schedule(&mut self, time: u64, event: Planned) {
        self.queue.push(time, Event::Shared(event));
    }

    fn start(&mut self, seat: usize) -> Verdict {
        self.launch(seat)
    }

    fn crash(&mut self, seat: usize, how: Crash) {
        self.end_process(seat, how);
    }

    fn signal(&mut self, seat: usize, signal: Signal) {
        if matches!(signal, Signal::Disk(.., Some(DiskFailure::Io))) {
            self.meet(Hazard::FailedSync);
        }
        let input = match signal {
            Signal::Stop => Input::Stop,
            Signal::Disk(lane, ticket, None) => Input::Durable(lane, ticket),
            Signal::Disk(lane, ticket, Some(failure)) => Input::Failed(lane, ticket, failure),
            Signal::Memory { is_short } => {
                let resident_bytes = if is_short { 2 * MEMORY_BYTES_MAX } else { 1 << 20 };
                Input::Memory { resident_bytes, bytes_max: MEMORY_BYTES_MAX }
            }
        };
        self.tell(seat, self.machines[seat].incarnation, input);
    }

    fn strike(&mut self, fault: Fault, victim: usize) -> bool {
        match fault {
            Fault::Reset => self.reset_some(victim),
            Fault::Succession => {
                self.news.push_back(News::Succession(victim));
                false
            }
            // Nothing to do here: the workload's simulated operator makes the membership changes.
            Fault::Membership => false,
            // Stopping a leader gracefully makes it transfer leadership before it exits.
            Fault::Transfer => {
                processes::ask_to_stop(self, self.leader().unwrap_or(victim));
                true
            }
            _ => unreachable!("{fault:?} is shared, or not drawn"),
        }
    }

    /// Whether the cluster survives the loss of this member's disk.
    ///
    /// All voters must have applied the same membership: when two voters grow to three, one that has not
    /// applied the change still needs the other's vote.
    fn can_spare(&self, seat: usize) -> bool {
        let is_member = self.machines[seat].replica().is_some_and(|it| it.member().is_some());
        let voters = self.machines[seat].voters();
        let knows = |it: &&Machine| voters.contains(&it.identity.id) && it.voters() == voters;
        let all_know = self.machines.iter().filter(knows).count() == voters.len();
        self.is_tended
            && voters.len() >= VOTERS_MIN
            && all_know
            && is_member
            && !self.lacks_a_disk()
    }

    /// Only an initial member's directory is rolled back, and only if no operator changes the membership.
    fn can_roll_back(&self, seat: usize) -> bool {
        !self.machines[seat].founders.is_empty() && !self.swarm.draws(Fault::Membership)
    }

    fn add_causes(&self, seat: usize, causes: &mut Causes) {
        self.add_own_causes(seat, causes);
    }

    fn forget(&mut self, seat: usize) {
        let machine = &mut self.machines[seat];
        (machine.told, machine.voters, machine.record) = Default::default();
    }
}
