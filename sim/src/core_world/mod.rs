//! The core world: replicas, driven by messages and simulated disks.
//!
//! One thread processes a queue of events in virtual time, without an async runtime. This allows thousands of
//! seeds a minute, and a crash between any two effects.
//!
//! Each member runs on a *seat*, a simulated machine with a disk, a clock and at most one process. A process
//! takes turns (event-loop iterations) as the production driver does: peer messages and disk completions
//! first, then the tick, client requests and the flush. Its effects are then performed one by one.
//!
//! A run has three phases. In the first (*trouble*), faults are injected while clients send requests, and
//! every step is checked. Then the faults end, and a quorum must make progress within a time limit before the
//! other members rejoin. Finally, all machines lose power at once, and every acknowledged write must survive.

mod backups;
mod claims;
mod clients;
mod connections;
mod disaster;
mod divergence;
mod effects;
mod event;
mod failover;
mod figure_8;
mod final_checks;
mod flood;
mod limits;
pub(crate) mod member;
mod membership;
mod moments;
mod nemesis;
mod process;
mod promotion;
mod quorums;
mod replacement;
mod scenes;
mod slow_apply;
mod step;

use std::collections::{BTreeMap, BTreeSet};

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::{Input, RequestId};
use quorra_core::store::membership::Member as Identity;

use crate::callers::Callers;
use crate::case::Case;
use crate::chance::{Chance, nanos};
use crate::check::consensus::Consensus;
use crate::check::memory::Healed;
use crate::check::{Verdict, Violation};
pub(crate) use crate::clock;
use crate::disk::{Condition, Disk};
use crate::disturbances::{self, Disturbances};
use crate::faults::{Fault, Part, Swarm};
use crate::history::History;
pub(crate) use crate::member::identity;
use crate::network::Network;
use crate::options::Plant;
use crate::queue::Queue;
use crate::trace::Trace;
use crate::versions::Versions;
use crate::workload::Workload;
use crate::world::{self, Shared, World};
use backups::Backups;
use clients::Client;
use clock::{Clock, Skew};
use divergence::Divergence;
use event::Event;
use figure_8::Figure8;
use member::{Member, Standing};
use step::Traffic;

/// The sender of a pending request. A `Probe` is retried if it fails, a `Witness` is sent once, and a
/// `Nemesis` request is not recorded in the history.
#[derive(Clone, Copy, Debug)]
enum Waiting {
    Client { client: usize, operation: usize },
    Probe { operation: usize },
    Witness { operation: usize },
    Nemesis,
}

/// One cluster and everything around it.
pub struct CoreWorld {
    swarm: Swarm,
    plant: Option<Plant>,
    now: u64,
    queue: Queue<Event>,
    members: Vec<Member>,
    seats: BTreeMap<MemberId, usize>,
    cluster: ClusterId,
    founders: Vec<Identity>,
    /// How often a machine was reused for a new member. Makes the new member IDs unique.
    renewals: i64,
    /// The members whose removal was requested as a fault.
    requested_removals: BTreeSet<MemberId>,
    network: Network,
    clients: Vec<Client>,
    workload: Workload,
    callers: Option<Callers>,
    backups: Option<Backups>,
    waiting: BTreeMap<RequestId, (usize, u64, Waiting)>,
    next_request: u64,
    history: History,
    consensus: Consensus,
    skew: Skew,
    versions: Versions,
    chance: Chance,
    /// Whether the run is in its first phase, in which faults are injected and clients send requests.
    troubled: bool,
    /// Whether more disks have failed than the cluster tolerates. See `disaster`.
    is_overwhelmed: bool,
    /// Forces a fault at the next critical moment (see `moments`), even after the fault phase.
    jinx: bool,
    /// The scripted scenario of the Raft paper's Figure 8. Other faults are suspended while it runs.
    figure_8: Option<Figure8>,
    divergence: Option<Divergence>,
    /// The operator's last call to free space.
    remedy: Option<usize>,
    /// Puts that arrived while their member was at its quota or memory limit.
    doomed: BTreeSet<RequestId>,
    shared: Shared,
    disturbances: Disturbances,
    /// The members' processes at the end of the run. The leak check measures their memory after the rest of
    /// the simulation, which shares buffers with them, has been dropped.
    pub healed: Vec<Healed>,
    /// The record of the run.
    pub trace: Trace,
}

impl CoreWorld {
    /// The world of a seed.
    #[must_use]
    pub fn new(seed: u64, plant: Option<Plant>, told: bool) -> Self {
        Self::of_case(seed, plant, &Case::default(), Trace::new(told))
    }

    /// The world that `seed` generates, with the overrides in `case`.
    #[must_use]
    pub fn of_case(seed: u64, plant: Option<Plant>, case: &Case, trace: Trace) -> Self {
        let (swarm, mut chance) = case.draw(seed, |swarm| add_learner(seed, swarm));
        let identities: Vec<Identity> = (0..swarm.voters + swarm.spares).map(identity).collect();
        let founders = identities[..swarm.voters].to_vec();
        let ids: Vec<MemberId> = founders.iter().map(|m| m.id).collect();
        let seats = identities.iter().enumerate().map(|(seat, m)| (m.id, seat)).collect();
        let members: Vec<Member> = identities
            .into_iter()
            .enumerate()
            .map(|(seat, identity)| make_member(seat, identity, &swarm, plant, &mut chance))
            .collect();
        Self {
            plant,
            now: 0,
            queue: Queue::default(),
            members,
            seats,
            cluster: ClusterId::of(&ids),
            founders,
            renewals: 0,
            requested_removals: BTreeSet::new(),
            network: Network::new(swarm.weather.clone(), chance.fork()),
            clients: (0..swarm.clients).map(|_| Client::default()).collect(),
            workload: Workload::new(seed, &swarm, chance.fork()),
            callers: Callers::of(seed).filter(|_| swarm.has(Part::V2Users)),
            backups: Backups::of(seed),
            waiting: BTreeMap::new(),
            next_request: 0,
            history: History::default(),
            consensus: Consensus::default(),
            skew: Skew::default(),
            chance: chance.fork(),
            versions: Versions::draw(
                swarm.voters + swarm.spares,
                swarm.faults.contains_key(&Fault::Upgrade),
                chance.fork(),
            ),
            troubled: true,
            is_overwhelmed: false,
            jinx: false,
            figure_8: None,
            divergence: None,
            remedy: None,
            doomed: BTreeSet::new(),
            shared: Shared::default(),
            disturbances: Disturbances::default(),
            healed: Vec::new(),
            trace,
            swarm,
        }
    }

    /// The configuration that was drawn from the seed.
    #[must_use]
    pub fn swarm(&self) -> &Swarm {
        &self.swarm
    }

    /// Runs the simulation to its end.
    ///
    /// # Errors
    /// At the first rule that breaks.
    pub fn run(&mut self) -> Verdict {
        for seat in 0..self.swarm.voters {
            self.start(seat)?;
        }
        (0..self.clients.len()).for_each(|client| self.rest(client));
        self.queue.push(0, Event::Dial);
        world::nemesis::begin(self);
        let end = nanos(self.swarm.trouble);
        self.run_until(|world| world.now >= end)?;
        if self.draws_disaster() { self.suffer_disaster() } else { self.finish() }
    }

    /// Handles events until the condition holds.
    fn run_until(&mut self, mut over: impl FnMut(&Self) -> bool) -> Verdict {
        while !over(self) {
            let Some((time, event)) = self.queue.pop() else {
                return Err(Violation("nothing is left to happen".into()));
            };
            self.now = time;
            disturbances::survey_if_due(self);
            self.happen(event)?;
            self.trace.note_network(time, &self.network, self.members.len());
        }
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Verdict {
        match event {
            Event::Turn(seat, incarnation) => self.on_turn(seat, incarnation),
            Event::Deliver { sender, to, incarnation, message } => {
                self.on_delivery(sender, to, incarnation, message);
                Ok(())
            }
            Event::Shared(event) => world::happen(self, event),
            Event::ReadDone(seat, incarnation, id, read) => {
                let bytes = self.members[seat].disk.read(read);
                self.trace.record(self.now, &Traffic::Read { seat, bytes: read.length });
                self.tell(seat, incarnation, |inbox| &mut inbox.disk, Input::Read(id, bytes));
                Ok(())
            }
            Event::Client(client) => {
                self.on_client(client);
                Ok(())
            }
            Event::Probe(seat) => {
                if self.members[seat].replica().is_some() {
                    self.probe(seat);
                }
                Ok(())
            }
            Event::Doubt(seat, until) => {
                self.on_doubt(seat, until);
                Ok(())
            }
            Event::Backup(seat, incarnation, id, task) => {
                self.on_backup(seat, incarnation, id, *task)
            }
            Event::Dial => self.on_dial(),
        }
    }
}

/// Gives 40% of the runs without membership faults one learner, which stays for the whole run.
fn add_learner(seed: u64, swarm: &mut Swarm) {
    // Rolled-back and emptied directories are excluded too, because the checks of whether the cluster
    // tolerates them assume that it has only its initial members.
    let excluded = [Fault::Membership, Fault::RolledBackDirectory, Fault::EmptiedDirectory];
    if !excluded.into_iter().any(|it| swarm.draws(it)) && Chance::new(!seed).per_mille(400) {
        swarm.spares = 1;
    }
}

fn make_member(
    seat: usize,
    identity: Identity,
    swarm: &Swarm,
    plant: Option<Plant>,
    chance: &mut Chance,
) -> Member {
    let (slow, fast) = swarm.clock_speed;
    let condition = Condition::good(swarm.disk_latency);
    let disk = Disk::new(condition, chance.fork());
    let clock = Clock::new(chance.between(slow, fast));
    let is_hasty = plant == Some(Plant::HastyClocks);
    let standing = match swarm.draws(Fault::Membership) {
        _ if seat < swarm.voters => Standing::Member,
        false if seat == swarm.voters => Standing::Successor,
        _ => Standing::Spare,
    };
    Member {
        identity: Identity { is_learner: standing == Standing::Successor, ..identity },
        standing,
        disk,
        clock: if is_hasty { clock.hasty() } else { clock },
        incarnation: 0,
        process: None,
        newest_vote: None,
        held_down: false,
        founder: seat < swarm.voters,
    }
}
