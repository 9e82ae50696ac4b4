//! What the core world and the fleet have in common: faults, disks, and the checks around each start and turn.
//!
//! A world implements [`World`], and the functions of this module work on either one.
//!
//! The core world simulates bare replicas, and the fleet whole servers. A seat is a machine's index. A turn
//! is one event-loop iteration. An incarnation identifies one start of a member. A history is a group of
//! members that must agree on one Raft log. A scene is a scripted sequence of faults.

pub(crate) mod disks;
pub(crate) mod idle;
pub(crate) mod moments;
pub(crate) mod nemesis;
pub(crate) mod processes;
pub(crate) mod slow_disks;
mod step;

use std::collections::{BTreeMap, BTreeSet};

use quorra_core::disk::{DiskFailure, Lane, Ticket};
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::raft::{Index, RoleName};
use quorra_core::replica::Replica;
use quorra_core::store::membership::Member as Identity;

use crate::chance::{Chance, nanos};
use crate::check::consensus::Consensus;
use crate::check::durability::Durability;
use crate::check::{Rule, Verdict};
use crate::clock::{Clock, Skew};
use crate::coverage::Rare;
use crate::disk::{Crash, Disk};
use crate::disturbances::{self, Cause, Causes, Disturbances};
use crate::faults::{Fault, Swarm};
use crate::member::Standing;
use crate::network::Network;
use crate::options::Plant;
use crate::rollback::Rollback;
use crate::story::Kind;
use crate::trace::Trace;
use crate::versions::Versions;
pub(crate) use step::Step;

/// An event common to the core world and the fleet. A `u64` after a seat is the incarnation that it applies
/// to.
#[derive(Debug)]
pub(crate) enum Planned {
    /// One of a disk's write queues has finished its batch.
    LaneDone(usize, u64, Lane),
    Strike(Fault),
    /// A fault strikes this member, timed to follow one of its steps in an election, a start or the like.
    Aimed(Fault, usize),
    /// A directory is replaced by an older copy, if the cluster can tolerate that by now.
    Rollback(Box<Rollback>),
    /// The network heals.
    Heal,
    DiskWell(usize),
    ClockRight(usize),
    MemoryFreed(usize),
    /// A member starts, unless it runs.
    Start(usize),
    /// A member crashes, and restarts soon.
    Crash(usize, u64),
}

/// An input that both worlds give to a process.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Signal {
    Stop,
    Memory { is_short: bool },
    Disk(Lane, Ticket, Option<DiskFailure>),
}

/// The state that this module keeps in a world.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// Set during the `slow_disks` scene, so that the end of an earlier disk fault does not restore normal
    /// latency.
    pub(crate) keeps_disks_slow: bool,
    pub(crate) durability: Durability,
    /// The seat whose directory may be rolled back. The cluster cannot count on its vote.
    pub(crate) rolled_back: Option<usize>,
    /// The next member that reaches one of these moments crashes.
    bad_moments: BTreeSet<Rare>,
    /// How many faults `moments::at_step` has scheduled.
    aimed: usize,
    /// The members that have ever had a configuration in which the other voters form a quorum without them.
    dispensable: BTreeSet<MemberId>,
    seen: BTreeMap<usize, processes::Seen>,
    /// The newest entry that any member has applied, for each history.
    applied: BTreeMap<usize, Index>,
    /// The value of `applied` at each member's first start. Zero for initial members.
    joined_at: BTreeMap<MemberId, Index>,
}

impl Shared {
    /// Checks that a serving member has applied everything that was applied before it joined.
    pub(crate) fn check_joined(&self, seat: usize, replica: &Replica) -> Verdict {
        let joined_at = self.joined_at.get(&replica.id()).copied().unwrap_or_default();
        Rule::Joined.require(applied(replica) >= joined_at, || {
            format!(
                "m{seat} serves entry {}, and first started after entry {joined_at}",
                applied(replica)
            )
        })
    }

    /// The data directory of this member is gone, and its ID may return in another history.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.joined_at.remove(&member);
    }

    fn activity(&self, seat: usize) -> idle::Activity {
        self.seen.get(&seat).map(|seen| seen.activity).unwrap_or_default()
    }

    /// When the disk of this seat completes the work that it has begun.
    pub(crate) fn disk_busy_until(&self, seat: usize) -> u64 {
        self.activity(seat).busy_until
    }

    /// Whether the newest process in this seat has installed a snapshot. It cannot know the results of the
    /// writes that the snapshot covers, so their calls time out.
    pub(crate) fn has_installed(&self, seat: usize) -> bool {
        self.seen.get(&seat).is_some_and(|seen| seen.installations > 0)
    }

    /// How many snapshots the newest process in this seat has installed.
    pub(crate) fn installations(&self, seat: usize) -> u64 {
        self.seen.get(&seat).map_or(0, |seen| seen.installations)
    }

    /// Whether the newest process in this seat was asked to stop.
    pub(crate) fn is_stopping(&self, seat: usize) -> bool {
        self.seen.get(&seat).is_some_and(|seen| seen.is_stopping)
    }
}

/// The parts of a world that do not belong to one member.
pub(crate) struct Stage<'a> {
    pub(crate) now: u64,
    pub(crate) troubled: bool,
    pub(crate) plant: Option<Plant>,
    pub(crate) cluster: ClusterId,
    pub(crate) swarm: &'a Swarm,
    pub(crate) founders: &'a [Identity],
    pub(crate) chance: &'a mut Chance,
    pub(crate) trace: &'a mut Trace,
    pub(crate) network: &'a mut Network,
    pub(crate) consensus: &'a mut Consensus,
    pub(crate) skew: &'a mut Skew,
    pub(crate) versions: &'a mut Versions,
    pub(crate) shared: &'a mut Shared,
    pub(crate) disturbances: &'a mut Disturbances,
}

/// One member's machine.
pub(crate) struct Seat<'a> {
    pub(crate) id: MemberId,
    pub(crate) incarnation: u64,
    pub(crate) founder: bool,
    /// The history that the member belongs to. `None` if it is unknown which other members it must agree
    /// with.
    pub(crate) history: Option<usize>,
    pub(crate) standing: &'a mut Standing,
    pub(crate) disk: &'a mut Disk,
    pub(crate) clock: &'a mut Clock,
    pub(crate) replica: Option<&'a Replica>,
    pub(crate) handicap: Option<&'a mut Handicap>,
}

/// What faults do to a running process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Handicap {
    /// The process is paused until this time.
    pub(crate) paused: u64,
    /// The process crashes in its next turn, after at most this many outputs (messages, disk writes).
    pub(crate) dies_after: Option<usize>,
}

/// The body of [`World::at`] for a world that has only one cluster.
macro_rules! borrow_parts {
    ($world:ident, $seat:expr, $network:expr, |$process:ident| $replica:expr) => {{
        let member = &mut $world.members[$seat];
        let running = member.process.as_mut().map(|$process| ($replica, &mut $process.handicap));
        let (replica, handicap) = running.unzip();
        let stage = $crate::world::Stage {
            now: $world.now,
            troubled: $world.troubled,
            plant: $world.plant,
            cluster: $world.cluster,
            swarm: &$world.swarm,
            founders: &$world.founders,
            chance: &mut $world.chance,
            trace: &mut $world.trace,
            network: &mut $network,
            consensus: &mut $world.consensus,
            skew: &mut $world.skew,
            versions: &mut $world.versions,
            shared: &mut $world.shared,
            disturbances: &mut $world.disturbances,
        };
        let seat = $crate::world::Seat {
            id: member.identity.id,
            incarnation: member.incarnation,
            founder: member.founder,
            history: Some(0),
            standing: &mut member.standing,
            disk: &mut member.disk,
            clock: &mut member.clock,
            replica,
            handicap,
        };
        (stage, seat)
    }};
}
pub(crate) use borrow_parts;

/// What this module needs from a world.
pub(crate) trait World {
    /// How long members may take to notice a dead connection and replace it, in nanoseconds.
    const RECONNECTION: u64;

    /// Borrows the world and one member.
    fn at(&mut self, seat: usize) -> (Stage<'_>, Seat<'_>);

    /// For each seat, its membership status (spare, member, removed and so on), and its replica if it runs.
    fn replicas(&self) -> impl Iterator<Item = (Standing, Option<&Replica>)>;

    /// How many members and clients have an address in the network.
    fn places(&self) -> usize;

    fn schedule(&mut self, time: u64, event: Planned);

    /// Starts a member from its disk, unless it runs or is meant to stay down.
    fn start(&mut self, seat: usize) -> Verdict;

    fn crash(&mut self, seat: usize, how: Crash);

    fn signal(&mut self, seat: usize, signal: Signal);

    /// Applies a fault that each world implements in its own way. Returns whether it had an effect.
    fn strike(&mut self, fault: Fault, victim: usize) -> bool;

    /// Whether the cluster can do without this member's disk.
    fn can_spare(&self, seat: usize) -> bool;

    /// Whether this member's directory may be replaced by an older copy.
    fn can_roll_back(&self, seat: usize) -> bool;

    /// The member's directory was lost or replaced: the world drops what it remembers of it.
    fn forget(&mut self, seat: usize);

    /// Adds a member's current disturbances (conditions that can explain a timeout, warning or election), as
    /// far as they are specific to this kind of world.
    fn add_causes(&self, seat: usize, causes: &mut Causes);

    /// Records that something disturbs this member now.
    fn disturb(&mut self, cause: Cause, seat: usize) {
        let stage = self.stage();
        stage.disturbances.note(stage.now, cause, seat);
    }

    /// Begins or ends a disturbance that lasts.
    fn set_disturbed(&mut self, cause: Cause, seat: usize, is_on: bool) {
        let stage = self.stage();
        stage.disturbances.set(stage.now, cause, seat, is_on);
    }

    /// Asks a member to finalize the upgrade, unless the world's own clients do. Returns whether it has
    /// asked.
    fn finalize_upgrade(&mut self, _seat: usize) -> bool {
        false
    }

    /// Whether a staged scene controls the network. Faults wait meanwhile.
    fn is_staging(&self) -> bool {
        false
    }

    fn stage(&mut self) -> Stage<'_> {
        self.at(0).0
    }

    /// The seats of the members that run.
    fn running(&self) -> Vec<usize> {
        self.replicas().enumerate().filter_map(|(seat, (_, it))| it.map(|_| seat)).collect()
    }

    /// The leader of the highest term.
    fn leader(&self) -> Option<usize> {
        let rafts = self.replicas().enumerate().filter_map(|(seat, it)| Some((seat, it.1?.raft())));
        let leaders = rafts.filter(|(_, raft)| raft.role() == RoleName::Leader);
        leaders.max_by_key(|(_, raft)| raft.term()).map(|(seat, _)| seat)
    }

    /// Schedules `event`, which ends a fault, after a random delay. Returns the time of the event.
    fn after_a_while(&mut self, event: Planned) -> u64 {
        let stage = self.stage();
        let time = stage.now + nanos(stage.chance.spell() * stage.swarm.outage_factor);
        self.schedule(time, event);
        time
    }

    /// Plans the start of a member, in 1 ms at the earliest.
    fn start_within(&mut self, seat: usize, milliseconds: u64) {
        let stage = self.stage();
        let time = stage.now + stage.chance.between(1_000_000, milliseconds * 1_000_000);
        self.schedule(time, Planned::Start(seat));
    }

    /// Adds a fault of a member to the events that `--brief` prints.
    fn note_fault(&mut self, seat: usize, text: impl FnOnce() -> String) {
        let stage = self.stage();
        stage.trace.note(stage.now, Kind::Fault(seat), text);
    }
}

/// Handles a planned event.
pub(crate) fn happen(world: &mut impl World, event: Planned) -> Verdict {
    if !matches!(event, Planned::LaneDone(..)) {
        disturbances::survey(world);
    }
    match event {
        Planned::LaneDone(seat, incarnation, lane) => {
            disks::on_lane_done(world, seat, incarnation, lane)?;
        }
        Planned::Strike(fault) => nemesis::on_strike(world, fault),
        Planned::Aimed(fault, seat) => nemesis::on_aimed(world, fault, seat),
        Planned::Rollback(rollback) => nemesis::on_rollback(world, rollback)?,
        Planned::Heal if world.is_staging() => {}
        Planned::Heal => world.stage().network.heal(),
        Planned::DiskWell(seat) => {
            let (stage, member) = world.at(seat);
            if !stage.shared.keeps_disks_slow {
                member.disk.condition.heal(stage.swarm.disk_latency);
            }
        }
        Planned::ClockRight(seat) => {
            let (stage, member) = world.at(seat);
            stage.skew.around(member.clock, stage.now, Clock::correct);
        }
        Planned::MemoryFreed(seat) => world.signal(seat, Signal::Memory { is_short: false }),
        Planned::Start(seat) => world.start(seat)?,
        Planned::Crash(seat, incarnation) => nemesis::on_crash(world, seat, incarnation),
    }
    Ok(())
}

/// The applied index of a replica.
fn applied(replica: &Replica) -> Index {
    replica.status().applied_index
}
