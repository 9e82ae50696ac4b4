//! The host workload: clients of every protocol on one cluster of whole simulated servers ("hosts").
//!
//! The clients are called actors, and the fleet runs the machines. Parsed responses are recorded and compared
//! with reference models, in the order of the committed log. A world is everything that one seed simulates.
//!
//! A run has three phases: fault injection, then recovery, in which the cluster must make progress, and
//! finally a power loss on all members, which every acknowledged write must survive.

mod administrator;
mod client;
mod errands;
mod final_checks;
mod forger;
mod hostile;
mod leases;
mod listening;
mod liveness;
mod operator;
mod services;
mod succession;
mod tenant;
pub(crate) mod v2;
mod v3;
mod v3_watcher;
mod watcher;

use std::time::Duration;

use quorra_net::host::AuditLevel;

use crate::callers::Callers;
use crate::case::Case;
use crate::chance::{Chance, nanos};
use crate::check::Verdict;
use crate::check::audit::{self, Audit};
use crate::check::memory::Healed;
use crate::check::services::Observation;
use crate::check::watches::Watch;
use crate::exclusions;
use crate::faults::{Fault, Part, Swarm};
use crate::fleet::{self, Fleet, News, Workload as _};
use crate::history::History;
use crate::options::{self, Plant};
use crate::tenants::Tenants;
use crate::trace::Trace;
use crate::workload::Workload;
use crate::world::World;
use administrator::Administrator;
use client::{Client, Dialect};
use hostile::Hostile;
use operator::Operator;
use succession::Succession;
use tenant::Tenant;
use watcher::Watcher;

/// The index of the only cluster's consensus checker in `Fleet::histories`.
const HISTORY: usize = 0;
/// How often `run_until` evaluates its condition, in nanoseconds.
const LOOK_INTERVAL: u64 = 1_000_000;

/// A simulated client.
enum Actor {
    /// Sends workload requests, and records their outcomes.
    Client(Client),
    /// Waits for v2 events.
    Watcher(Watcher),
    /// Watches v3's keys.
    V3Watcher(v3_watcher::Watcher),
    /// Uses v3's users, locks, elections or snapshots.
    Tenant(Tenant),
    /// Sends malformed, partial or forged input.
    Hostile(Hostile),
    /// Changes the cluster's membership.
    Operator(Operator),
    /// Calls the RPCs of maintenance and diagnosis.
    Administrator(Administrator),
}

/// One cluster and everything around it.
pub struct HostWorld {
    pub(crate) fleet: Fleet,
    actors: Vec<Actor>,
    /// Each actor's timer generation. A timer from an earlier generation is ignored.
    epochs: Vec<u64>,
    workload: Workload,
    callers: Option<Callers>,
    tenants: Option<Tenants>,
    observations: Vec<Observation>,
    history: History,
    audit: Audit,
    watched: Vec<watcher::Record>,
    v3_watched: Vec<Watch>,
    /// Set while one member is kept down and all others are being replaced.
    succession: Option<Succession>,
    /// The processes of the healed cluster. Their memory use is measured once nothing else shares their
    /// allocations.
    pub healed: Vec<Healed>,
    /// The record of the run, once that has ended.
    pub trace: Trace,
}

impl HostWorld {
    /// The world of a seed.
    #[must_use]
    pub fn new(seed: u64, plant: Option<Plant>, told: bool) -> Self {
        Self::of_case(seed, plant, &Case::default(), Trace::new(told))
    }

    /// Creates the simulation for `seed`. `case` overrides some of the seed's random choices.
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
                // Membership changes are made rare here, because a disk is only damaged while none is under
                // way.
                4 | 10 => {
                    swarm.keep_operator_busy(Fault::BitRot);
                    let mean = Duration::from_secs;
                    swarm
                        .faults
                        .extend([(Fault::Membership, mean(20)), (Fault::RepairCrash, mean(2))]);
                }
                16 => swarm.keep_operator_busy(Fault::BitRot),
                0 | 18 => swarm.prolong_outages(),
                22 => swarm.keep_operator_busy(Fault::Succession),
                28 => {
                    swarm.keep_operator_busy(Fault::Kill);
                    swarm.knobs.strict_reconfig_check = true;
                }
                _ => {}
            }
            // Enable `--strict-reconfig-check` here only in runs without membership faults, where it affects
            // nothing but the calls of `Actor::Administrator`.
            let changes_members = [Fault::Membership, Fault::Succession].map(|it| swarm.draws(it));
            swarm.knobs.strict_reconfig_check |= seed % 2 == 1 && !changes_members.contains(&true);
            tenants = Tenants::of(seed, swarm);
            swarm.faults.retain(|fault, _| exclusions::allows(options::World::Host, *fault));
        });
        let callers = Callers::of(seed).filter(|_| tenants.is_none() && swarm.has(Part::V2Users));
        let window = chance.pick(&[200, 3_000, 65_536, 1 << 20]);
        let mut actors = invite(&swarm, &mut chance);
        if let Some(Tenants::Users(_)) = tenants {
            // Only `Actor::Tenant` clients have v3 auth tokens, so the other clients must use v2.
            for actor in &mut actors {
                if let Actor::Client(client) = actor {
                    client.dialect = Dialect::V2;
                }
            }
        } else if swarm.has(Part::V3Watchers) {
            actors.extend(v3_watcher::Watcher::all_of(seed).into_iter().map(Actor::V3Watcher));
        }
        actors.extend(tenants.iter().flat_map(|_| Tenant::all()).map(Actor::Tenant));
        if tenants.is_none() {
            // The administrator has no credentials, so it only runs in worlds without users.
            if callers.is_none() && chance.per_mille(600) && swarm.has(Part::Administrator) {
                actors.push(Actor::Administrator(Administrator::draw(&mut chance)));
            }
            actors.push(Actor::Client(Client::freeing_space()));
        }
        let workload = Workload::new(seed, &swarm, chance.fork());
        let mut fleet = Fleet::new(swarm, vec![window, 65_536], trace, chance);
        fleet.plant = plant;
        let mut world = Self {
            fleet,
            epochs: vec![0; actors.len()],
            actors,
            workload,
            callers,
            tenants,
            observations: Vec::new(),
            history: History::behind_gates(),
            audit: Audit::default(),
            watched: Vec::new(),
            v3_watched: Vec::new(),
            succession: None,
            healed: Vec::new(),
            trace: Trace::new(false),
        };
        world.deploy();
        world
    }

    fn deploy(&mut self) {
        let signs_tokens = self.tenants.as_ref().is_some_and(Tenants::have_signed_tokens);
        let fleet = &mut self.fleet;
        fleet.deploy_voters();
        fleet.wires.has_wide_peers = fleet.swarm.is_fast();
        fleet.client_places = self.actors.len();
        fleet.refused_per_mille = if fleet.swarm.is_calm() { 0 } else { 10 };
        for machine in &mut fleet.machines {
            machine.flags.token_ttl.take_if(|_| signs_tokens);
            machine.flags.checks_per_mille = 100;
        }
        let audit = self.audit.clone();
        fleet.machines[audit::SEAT].flags.audit =
            Some((AuditLevel::All, Box::new(move || audit.queue())));
        self.update_tending();
    }

    /// The configuration drawn from the seed, for the reader of a trace.
    #[must_use]
    pub fn swarm(&self) -> &Swarm {
        &self.fleet.swarm
    }

    /// Runs the simulation to its end.
    ///
    /// # Errors
    /// At the first violated rule.
    pub fn run(&mut self) -> Verdict {
        let verdict = self.live();
        std::mem::swap(&mut self.trace, &mut self.fleet.trace);
        verdict
    }

    /// Like `run`, but leaves the trace in the fleet.
    pub(crate) fn live(&mut self) -> Verdict {
        self.fleet.begin_faults();
        for seat in 0..self.fleet.machines.len() {
            self.fleet.start(seat)?;
        }
        for actor in 0..self.actors.len() {
            self.rest(actor, self.fleet.swarm.think_max);
        }
        let end = nanos(self.fleet.swarm.trouble);
        self.run_until(|world| world.fleet.now >= end)?;
        self.finish()
    }

    /// Handles events until the condition holds.
    fn run_until(&mut self, mut over: impl FnMut(&Self) -> bool) -> Verdict {
        let mut look = self.fleet.now;
        loop {
            if self.fleet.now >= look {
                if over(self) {
                    return Ok(());
                }
                look = self.fleet.now + LOOK_INTERVAL;
            }
            self.step()?;
        }
    }
}

impl fleet::Workload for HostWorld {
    fn fleet(&mut self) -> &mut Fleet {
        &mut self.fleet
    }

    fn on_news(&mut self, news: News) -> Verdict {
        match news {
            News::Timer(actor, epoch) if self.epochs[actor] == epoch => self.on_actor(actor)?,
            News::Wire(actor, wire) => self.on_actor_wire(actor, wire)?,
            News::Succession(away) => self.begin_succession(away),
            _ => return Ok(()),
        }
        self.update_tending();
        Ok(())
    }
}

/// Draws the actors: workload clients, v2 watchers, sometimes misbehaving clients, and an operator if
/// the world has membership changes.
fn invite(swarm: &Swarm, chance: &mut Chance) -> Vec<Actor> {
    let mut actors = Vec::new();
    for _ in 0..swarm.clients {
        actors.push(Actor::Client(Client::draw(chance)));
    }
    for _ in 0..chance.between(0, 3) * u64::from(swarm.has(Part::V2Watchers)) {
        actors.push(Actor::Watcher(Watcher::default()));
    }
    for _ in 0..chance.pick(&[0, 0, 1, 3]) * u64::from(swarm.has(Part::Hostile)) {
        actors.push(Actor::Hostile(Hostile::default()));
    }
    if swarm.faults.contains_key(&Fault::Membership) {
        actors.push(Actor::Operator(Operator::default()));
    }
    actors
}
