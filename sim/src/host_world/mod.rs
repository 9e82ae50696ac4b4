//! The host world: whole servers, driven by the bytes of their connections.
//!
//! Every member is a [`Host`](quorra_net::host::Host), in a process that takes the production
//! reactor's turns; clients and members meet only over simulated connections (`wires`), whose bytes
//! come late, in any pieces, or never. Clients speak the real protocols and are judged by the same
//! models as those of the core world: parsed answers go into the same history, the committed log is
//! the witness.
//!
//! One agenda of events in virtual time, as in the core world, inside madsim and in step with its
//! clock. A host has nothing to await, so it is no madsim task, and the connections are our own:
//! madsim's have no partial writes and no back-pressure.
//!
//! A run has the core world's parts: trouble, calm and progress, and at last a loss of power
//! everywhere, after which everything acknowledged must still be there.

mod actions;
mod administrator;
mod client;
pub(crate) mod driver;
mod errands;
mod event;
mod finale;
mod forger;
pub(crate) mod habits;
mod hostile;
mod hpack;
pub(crate) mod http1;
pub(crate) mod http2;
mod leases;
mod listening;
mod liveness;
mod nemesis;
mod operator;
pub(crate) mod process;
pub(crate) mod protocol;
mod services;
pub(crate) mod step;
mod succession;
pub(crate) mod talk;
mod tenant;
pub(crate) mod v2;
mod v3;
mod v3_watcher;
mod watcher;
pub(crate) mod wires;

use std::collections::BTreeSet;

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::raft::Index;
use quorra_core::replica::Replica;
use quorra_core::store::membership::Member as Identity;
use quorra_net::host::{Input, Listener};

use crate::callers::Callers;
use crate::case::Case;
use crate::chance::{Chance, nanos};
use crate::check::audit::Audit;
use crate::check::consensus::Consensus;
use crate::check::memory::Healed;
use crate::check::services::Observation;
use crate::check::watches::Watch;
use crate::check::{Verdict, Violation};
use crate::core_world::clock::{Clock, Skew};
use crate::core_world::identity;
use crate::core_world::member::Standing;
use crate::disk::{Condition, Disk};
use crate::faults::{Fault, Part, Swarm};
use crate::history::History;
use crate::network::Network;
use crate::options::Plant;
use crate::queue::Queue;
use crate::tenants::Tenants;
use crate::trace::Trace;
use crate::versions::Versions;
use crate::workload::Workload;
use crate::world::{self, Shared, World};
use administrator::Administrator;
use client::{Client, Dialect};
use driver::Process;
use event::Event;
use hostile::Hostile;
use operator::Operator;
use succession::Succession;
use tenant::Tenant;
pub(crate) use v2::error_codes as v2_error_codes;
use watcher::Watcher;
use wires::{Owner, Wake, WireId, Wires};

/// What a driver's turn takes.
pub(crate) const TURN: u64 = 50_000;
/// How often a condition is looked at.
const LOOK_INTERVAL: u64 = 1_000_000;

/// A machine with a member on it.
struct Member {
    identity: Identity,
    standing: Standing,
    /// It belongs to the first configuration.
    founder: bool,
    /// Who sat here before.
    retired: Vec<MemberId>,
    disk: Disk,
    clock: Clock,
    /// Counts its starts.
    incarnation: u64,
    /// How far its log went at the last of them.
    recovered: Index,
    process: Option<Process>,
    /// It is not to be started for now.
    held_down: bool,
    /// The newest revision and v2 index that it told any client.
    told: (i64, u64),
    /// Who voted, as it knew when it last ended.
    voters: BTreeSet<MemberId>,
}

impl Member {
    fn replica(&self) -> Option<&Replica> {
        self.process.as_ref().map(|process| process.host.replica())
    }

    /// Who votes, as it knows, or will when it runs again.
    fn voters(&self) -> BTreeSet<MemberId> {
        let replica = self.replica();
        replica.map_or_else(|| self.voters.clone(), |r| r.membership().configuration().voters)
    }
}

/// Someone at the other end of a member's client listener.
enum Guest {
    /// Asks, and remembers what it was told.
    Client(Client),
    /// Waits for v2 events.
    Watcher(Watcher),
    /// Watches v3's keys.
    V3Watcher(v3_watcher::Watcher),
    /// Uses v3's users, locks, elections or snapshots.
    Tenant(Tenant),
    /// Means no good.
    Hostile(Hostile),
    /// Changes the members.
    Operator(Operator),
    /// Calls the RPCs of maintenance and diagnosis.
    Administrator(Administrator),
}

/// One cluster and everything around it.
pub struct HostWorld {
    swarm: Swarm,
    plant: Option<Plant>,
    now: u64,
    queue: Queue<Event>,
    members: Vec<Member>,
    cluster: ClusterId,
    founders: Vec<Identity>,
    wires: Wires,
    guests: Vec<Guest>,
    /// For each guest how often it was disturbed: what it planned before is void.
    epochs: Vec<u64>,
    workload: Workload,
    callers: Option<Callers>,
    tenants: Option<Tenants>,
    observations: Vec<Observation>,
    history: History,
    audit: Audit,
    watched: Vec<watcher::Record>,
    v3_watched: Vec<Watch>,
    consensus: Consensus,
    skew: Skew,
    versions: Versions,
    chance: Chance,
    /// Others are being replaced while one member is away.
    succession: Option<Succession>,
    /// Faults strike and clients ask.
    troubled: bool,
    shared: Shared,
    /// The processes of the healed cluster, to be weighed once nothing else shares their memory.
    pub healed: Vec<Healed>,
    /// The record of the run.
    pub trace: Trace,
}

impl HostWorld {
    /// The world of a seed.
    #[must_use]
    pub fn new(seed: u64, plant: Option<Plant>, told: bool) -> Self {
        Self::of_case(seed, plant, &Case::default(), Trace::new(told))
    }

    /// The world of a seed, changed as the case says.
    #[must_use]
    pub fn of_case(seed: u64, plant: Option<Plant>, case: &Case, trace: Trace) -> Self {
        let mut tenants = None;
        let (swarm, mut chance) = case.draw(seed, |swarm| {
            // Only a world without faults can demand that every call is answered in time.
            if seed % 6 == 2 {
                swarm.calm_down();
                if seed % 12 == 2 && swarm.knobs.snapshot_part_bytes >= 10_000 {
                    swarm.large_values = 100;
                }
            }
            match seed % 30 {
                4 | 10 | 16 => swarm.keep_operator_busy(Fault::BitRot),
                0 | 18 => swarm.prolong_outages(),
                22 => swarm.keep_operator_busy(Fault::Succession),
                28 => {
                    swarm.keep_operator_busy(Fault::Kill);
                    swarm.knobs.strict_reconfig_check = true;
                }
                _ => {}
            }
            // With fixed members, this only makes the administrator's errands meet the check.
            let changes_members = [Fault::Membership, Fault::Succession].map(|it| swarm.draws(it));
            swarm.knobs.strict_reconfig_check |= seed % 2 == 1 && !changes_members.contains(&true);
            tenants = Tenants::of(seed, swarm);
        });
        let callers = Callers::of(seed).filter(|_| tenants.is_none() && swarm.has(Part::V2Users));
        let identities: Vec<Identity> = (0..swarm.voters + swarm.spares).map(identity).collect();
        let founders = identities[..swarm.voters].to_vec();
        let ids: Vec<MemberId> = founders.iter().map(|member| member.id).collect();
        let seats = identities.into_iter().enumerate();
        let members = seats.map(|(seat, identity)| make(seat, identity, &swarm, &mut chance));
        let members = members.collect();
        let network = Network::new(swarm.weather.clone(), chance.fork());
        let window = chance.pick(&[200, 3_000, 65_536, 1 << 20]);
        let mut wires = Wires::new(network, vec![window, 65_536], chance.fork());
        wires.has_wide_peers = swarm.is_fast();
        let mut guests = invite(&swarm, &mut chance);
        if let Some(Tenants::Users(_)) = tenants {
            // Other guests have no token.
            for guest in &mut guests {
                if let Guest::Client(client) = guest {
                    client.dialect = Dialect::V2;
                }
            }
        } else if swarm.has(Part::V3Watchers) {
            guests.extend(v3_watcher::Watcher::all_of(seed).into_iter().map(Guest::V3Watcher));
        }
        guests.extend(tenants.iter().flat_map(|_| Tenant::all()).map(Guest::Tenant));
        if tenants.is_none() {
            // It has no password.
            if callers.is_none() && chance.per_mille(600) && swarm.has(Part::Administrator) {
                guests.push(Guest::Administrator(Administrator::draw(&mut chance)));
            }
            guests.push(Guest::Client(Client::freeing_space()));
        }
        Self {
            plant,
            now: 0,
            queue: Queue::default(),
            members,
            cluster: ClusterId::of(&ids),
            founders,
            wires,
            epochs: vec![0; guests.len()],
            guests,
            workload: Workload::new(seed, &swarm, chance.fork()),
            callers,
            tenants,
            observations: Vec::new(),
            history: History::behind_gates(),
            audit: Audit::default(),
            watched: Vec::new(),
            v3_watched: Vec::new(),
            consensus: Consensus::default(),
            skew: Skew::default(),
            chance: chance.fork(),
            versions: Versions::draw(
                swarm.voters + swarm.spares,
                swarm.faults.contains_key(&Fault::Upgrade),
                chance.fork(),
            ),
            succession: None,
            troubled: true,
            shared: Shared::default(),
            healed: Vec::new(),
            trace,
            swarm,
        }
    }

    /// What the seed drew, for the reader of a trace.
    #[must_use]
    pub fn swarm(&self) -> &Swarm {
        &self.swarm
    }

    /// Lives through the whole run.
    ///
    /// # Errors
    /// At the first rule that breaks.
    pub fn run(&mut self) -> Verdict {
        for seat in 0..self.members.len() {
            self.start(seat)?;
        }
        for guest in 0..self.guests.len() {
            self.rest(guest, self.swarm.think_max);
        }
        world::nemesis::begin(self);
        let end = nanos(self.swarm.trouble);
        self.run_until(|world| world.now >= end)?;
        self.finish()
    }

    /// Handles events until the condition holds.
    fn run_until(&mut self, mut over: impl FnMut(&Self) -> bool) -> Verdict {
        let mut look = self.now;
        loop {
            if self.now >= look {
                if over(self) {
                    return Ok(());
                }
                look = self.now + LOOK_INTERVAL;
            }
            let Some((time, event)) = self.queue.pop() else {
                return Err(Violation("nothing is left to happen".into()));
            };
            self.now = time;
            self.wires.advance(time);
            self.happen(event)?;
            self.trace.note_network(time, &self.wires.network, self.members.len());
            self.settle_wires()?;
        }
    }

    fn happen(&mut self, event: Event) -> Verdict {
        match event {
            Event::Turn(seat, incarnation) => self.on_turn(seat, incarnation),
            Event::Shared(event) => world::happen(self, event),
            Event::ReadDone(seat, incarnation, id, read) => {
                let bytes = self.members[seat].disk.read(read);
                self.tell(seat, incarnation, Input::Read(id, bytes));
                Ok(())
            }
            Event::Wire(happening) => {
                self.wires.happen(happening);
                Ok(())
            }
            Event::Client(guest, epoch) if self.epochs[guest] == epoch => self.on_guest(guest),
            Event::Client(..) => Ok(()),
        }
    }

    // --- Connections.

    /// Hands on what the wires have to say, until they are silent.
    fn settle_wires(&mut self) -> Verdict {
        loop {
            for (time, happening) in self.wires.take_agenda() {
                self.queue.push(time, Event::Wire(happening));
            }
            let wakes = self.wires.take_wakes();
            if wakes.is_empty() {
                return Ok(());
            }
            for wake in wakes {
                self.on_wake(wake)?;
            }
        }
    }

    fn on_wake(&mut self, wake: Wake) -> Verdict {
        match wake {
            Wake::Knock(wire, listener, seat) => self.on_knock(wire, listener, seat),
            Wake::Open(wire, Owner::Member(seat, incarnation)) => {
                self.touch(seat, incarnation, |process, wires| process.opened(wire, wires));
            }
            Wake::Ready(wire, Owner::Member(seat, incarnation)) => {
                self.touch(seat, incarnation, |process, wires| process.ready(wire, wires));
            }
            Wake::Open(wire, Owner::Client(guest)) | Wake::Ready(wire, Owner::Client(guest)) => {
                self.on_guest_wire(guest, wire)?;
            }
        }
        Ok(())
    }

    fn on_knock(&mut self, wire: WireId, listener: Listener, seat: usize) {
        let member = &mut self.members[seat];
        let refused = self.troubled && !self.swarm.is_calm() && self.chance.per_mille(10);
        let Some(process) = member.process.as_mut().filter(|_| !refused) else {
            return self.wires.answer_knock(wire, None);
        };
        process.knock(wire, listener);
        let owner = Owner::Member(seat, member.incarnation);
        self.wires.answer_knock(wire, Some(owner));
        let delay = self.chance.between(0, 10 * TURN);
        self.wake(seat, self.now + delay);
    }

    /// Does something to a process, if it still lives in that incarnation.
    fn touch(
        &mut self,
        seat: usize,
        incarnation: u64,
        touch: impl FnOnce(&mut Process, &mut Wires),
    ) {
        let member = &mut self.members[seat];
        if let Some(process) = &mut member.process
            && member.incarnation == incarnation
        {
            touch(process, &mut self.wires);
            let delay = self.chance.between(0, TURN);
            self.wake(seat, self.now + delay);
        }
    }

    fn tell(&mut self, seat: usize, incarnation: u64, input: Input<'static>) {
        self.touch(seat, incarnation, |process, _| process.inputs.push(input));
    }
}

fn make(seat: usize, identity: Identity, swarm: &Swarm, chance: &mut Chance) -> Member {
    let (slow, fast) = swarm.clock_speed;
    let condition = Condition::good(swarm.disk_latency);
    let founder = seat < swarm.voters;
    Member {
        identity,
        standing: if founder { Standing::Member } else { Standing::Spare },
        founder,
        retired: Vec::new(),
        disk: Disk::new(condition, chance.fork()),
        clock: Clock::new(chance.between(slow, fast)),
        incarnation: 0,
        recovered: Index(0),
        process: None,
        held_down: false,
        told: (0, 0),
        voters: BTreeSet::new(),
    }
}

/// Who comes: clients of each protocol, watchers, sometimes someone who means no good, and an
/// operator where the members change.
fn invite(swarm: &Swarm, chance: &mut Chance) -> Vec<Guest> {
    let mut guests = Vec::new();
    for _ in 0..swarm.clients {
        guests.push(Guest::Client(Client::draw(chance)));
    }
    for _ in 0..chance.between(0, 3) * u64::from(swarm.has(Part::V2Watchers)) {
        guests.push(Guest::Watcher(Watcher::default()));
    }
    for _ in 0..chance.pick(&[0, 0, 1, 3]) * u64::from(swarm.has(Part::Hostile)) {
        guests.push(Guest::Hostile(Hostile::default()));
    }
    if swarm.faults.contains_key(&Fault::Membership) {
        guests.push(Guest::Operator(Operator::default()));
    }
    guests
}
