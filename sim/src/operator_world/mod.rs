//! The operator world: whole servers, and an operator who runs the production procedures on them.
//!
//! The other worlds have one history, and check it against its log. Here clusters are wiped, cloned,
//! forced and restored, so several histories can exist at once. The `ledger` follows them by the
//! writes that each data directory has applied, and never by an ID that the product reports.
//!
//! Hosts, disks and connections are those of the host world. The first-start decision, rejoin, replace
//! and retire are `quorra_net::procedures`. They run as madsim tasks, on a node for each machine and
//! for each command, and reach the members through a `link`. So do the clients.
//!
//! A run has two phases. First the `operator` acts carelessly while faults strike. Then the faults end,
//! and the `finale` follows the runbooks, which must lead to a complete cluster.

mod clients;
mod commands;
mod finale;
mod ledger;
mod link;
mod machine;
mod nemesis;
mod one_store;
mod operator;
mod procedures;
mod process;
mod splits;
mod upgrades;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorra_core::disk::{DiskRead, Lane};
use quorra_core::raft::RoleName;
use quorra_core::replica::{AutoCompaction, Bootstrap, ReadId, Replica};

use crate::case::Case;
use crate::chance::Chance;
use crate::check::{Verdict, Violation};
use crate::core_world::clock::Clock;
use crate::faults::{Fault, Swarm};
use crate::host_world::wires::{Happening, Owner, Wake, Wires};
use crate::network::Network;
use crate::queue::Queue;
use crate::story::{Kind, Story};
use crate::tasks::{self, Scheduler};
use crate::trace::{self, Trace};
use commands::Run;
use ledger::Ledger;
use link::Calls;
use machine::Machine;
use one_store::{Meetings, Protected};

/// Up to five members, two machines to move a member to, and one for clones.
const MACHINES: usize = 8;
const CLONE: usize = MACHINES - 1;
/// The place in the network from which the operator runs commands. Partitions include it.
const CONSOLE: usize = MACHINES;
/// The place of the clients, which reach every machine.
const CLIENTS: usize = MACHINES + 1;

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLISECOND;
/// The longest time without an event, and so the longest delay of a task's timer.
const TICK: u64 = 10 * MILLISECOND;

/// Something that is going to happen. A `u64` after a machine is the incarnation that it is meant for.
#[derive(Debug)]
enum Event {
    Tick,
    Turn(usize, u64),
    LaneDone(usize, u64, Lane),
    ReadDone(usize, u64, ReadId, DiskRead),
    Wire(Happening),
    /// The supervisor starts a machine's service, if that is enabled and not running.
    Start(usize),
    Strike(Fault),
    Heal,
    /// A command is killed, and perhaps run again.
    Interrupt(usize),
}

/// What a task tells the world.
#[derive(Debug)]
enum Report {
    /// The first-start decision of a machine, in an incarnation.
    Decided(usize, u64, Result<Bootstrap, String>),
    /// Whether its `--force-new-cluster` forces anything.
    Forces(usize, u64, bool),
    /// Whether it has found the history of its `--join-history`.
    FoundHistory(usize, u64, bool),
    /// A command has exited.
    Exited(usize, Result<(), String>),
    /// A line of a procedure's log.
    Logged(usize, String),
    /// A machine has served a request that was sent at this time.
    Client(usize, u64, clients::Response),
}

/// The settings that all machines share.
#[derive(Clone, Copy, Debug)]
struct Deployment {
    /// `--initial-cluster-state` is changed to `existing` after the first write.
    switches_to_existing: bool,
    rejoins_wiped: bool,
    requires_all_members: bool,
    begins_with_previous_version: bool,
    /// The first member bootstraps alone, and the others are added.
    grows_from_one: bool,
    /// The supervisor also restarts a member that exits because it was removed.
    always_restarts: bool,
}

/// Some machines, their operator and their clients.
pub(crate) struct OperatorWorld {
    pub(crate) swarm: Swarm,
    pub(crate) trace: Trace,
    deployment: Deployment,
    now: u64,
    clock: Clock,
    queue: Queue<Event>,
    scheduler: Scheduler,
    wires: Wires,
    calls: Calls,
    machines: Vec<Machine>,
    /// The machines that the operator wants in the cluster, as `--initial-cluster` lists them.
    wanted: Vec<usize>,
    runs: Vec<Run>,
    ledger: Ledger,
    meetings: Meetings,
    protected: Protected,
    /// The newest snapshot that a client has saved.
    snapshot: Option<bytes::Bytes>,
    /// The newest incarnation. As in production, it follows the wall clock.
    incarnation: u64,
    /// The operator has asked to finalize the upgrade.
    is_finalizing: bool,
    is_troubled: bool,
    chance: Chance,
}

impl OperatorWorld {
    /// The world of a seed, changed as the case says.
    pub(crate) fn of_case(seed: u64, case: &Case, trace: Trace) -> Self {
        let mut aside = Chance::new(!seed);
        let (mut swarm, mut chance) = case.draw(seed, |swarm| adapt(swarm, &mut aside));
        swarm.voters = swarm.voters.min(5);
        swarm.spares = MACHINES - swarm.voters;
        let network = Network::new(swarm.weather.clone(), chance.fork());
        Self {
            trace,
            deployment: Deployment {
                switches_to_existing: aside.per_mille(250),
                rejoins_wiped: aside.per_mille(600),
                requires_all_members: aside.per_mille(450),
                begins_with_previous_version: aside.per_mille(300),
                grows_from_one: aside.per_mille(200),
                always_restarts: aside.per_mille(600),
            },
            now: 0,
            clock: Clock::new(1_000),
            queue: Queue::default(),
            scheduler: Scheduler::default(),
            wires: Wires::new(network, vec![65_536], chance.fork()),
            calls: Calls::default(),
            machines: Vec::new(),
            wanted: (0..swarm.voters).collect(),
            runs: Vec::new(),
            ledger: Ledger::default(),
            meetings: Meetings::default(),
            protected: Protected::All,
            snapshot: None,
            incarnation: 0,
            is_finalizing: false,
            is_troubled: true,
            chance,
            swarm,
        }
    }

    /// Runs both phases, up to the first rule that breaks. Must be madsim's main task.
    pub(crate) async fn run(&mut self) -> Verdict {
        self.note(Kind::Phase, format!("{:?}", self.deployment));
        self.machines = (0..MACHINES).map(|at| Machine::new(at, self)).collect();
        self.queue.push(0, Event::Tick);
        self.start_clients();
        self.begin_faults();
        self.operate().await?;
        self.finish().await
    }

    /// Handles events for this long.
    async fn wait(&mut self, time: u64) -> Verdict {
        self.wait_until(time, |_| false).await.map(drop)
    }

    /// Handles events until the condition holds, but at most for this long. Returns whether it holds.
    async fn wait_until(
        &mut self,
        limit: u64,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let end = self.now + limit;
        loop {
            self.settle().await?;
            let (time, event) = self.queue.pop().expect("the next tick is always planned");
            self.now = self.now.max(time);
            self.wires.advance(self.now);
            let is_tick = matches!(event, Event::Tick);
            self.happen(time, event)?;
            if is_tick && (self.now >= end || condition(self)) {
                return Ok(condition(self));
            }
        }
    }

    fn happen(&mut self, time: u64, event: Event) -> Verdict {
        match event {
            Event::Tick => {
                self.queue.push(self.now + TICK, Event::Tick);
                self.calls.close_abandoned(&mut self.wires);
                self.follow_meetings();
                self.trace.note_network(self.now, &self.wires.network, MACHINES);
            }
            Event::Turn(at, incarnation) => self.on_turn(at, incarnation, time)?,
            Event::LaneDone(at, incarnation, lane) => self.on_lane_done(at, incarnation, lane),
            Event::ReadDone(at, incarnation, id, read) => self.on_read(at, incarnation, id, read),
            Event::Wire(happening) => self.wires.happen(happening),
            Event::Start(at) => self.launch(at)?,
            Event::Strike(fault) => self.on_strike(fault),
            Event::Heal => self.wires.network.heal(),
            Event::Interrupt(run) => self.interrupt(run),
        }
        Ok(())
    }

    /// Lets tasks and connections react to each other, until nothing more happens at this time.
    async fn settle(&mut self) -> Verdict {
        loop {
            if !self.scheduler.is_idle() {
                self.scheduler.run_until_idle().await;
                self.now = self.now.max(tasks::now());
                self.wires.advance(self.now);
                let (requests, reports) = self.calls.take_mail();
                for request in requests {
                    self.check_request(&request)?;
                    self.calls.send(request, &mut self.wires);
                }
                reports.into_iter().try_for_each(|report| self.on_report(report))?;
            }
            for (time, happening) in self.wires.take_agenda() {
                self.queue.push(time, Event::Wire(happening));
            }
            let wakes = self.wires.take_wakes();
            if wakes.is_empty() && self.scheduler.is_idle() {
                return Ok(());
            }
            wakes.into_iter().try_for_each(|wake| self.on_wake(wake))?;
        }
    }

    fn on_wake(&mut self, wake: Wake) -> Verdict {
        match wake {
            Wake::Knock(wire, listener, at) => self.on_knock(wire, listener, at),
            Wake::Open(wire, Owner::Member(at, incarnation)) => {
                self.touch(at, incarnation, |process, wires| process.opened(wire, wires));
            }
            Wake::Ready(wire, Owner::Member(at, incarnation)) => {
                self.answer_while_deciding(at, wire);
                self.touch(at, incarnation, |process, wires| process.ready(wire, wires));
            }
            Wake::Open(wire, Owner::Client(_)) => self.calls.on_open(wire, &mut self.wires)?,
            Wake::Ready(wire, Owner::Client(_)) => self.calls.on_ready(wire, &mut self.wires)?,
        }
        Ok(())
    }

    fn on_report(&mut self, report: Report) -> Verdict {
        match report {
            Report::Decided(at, incarnation, _)
            | Report::Forces(at, incarnation, _)
            | Report::FoundHistory(at, incarnation, _)
                if !self.machines[at].is_deciding(incarnation) =>
            {
                Ok(())
            }
            Report::Decided(at, _, decision) => self.on_decision(at, decision),
            Report::Forces(at, _, is_forced) => self.boot(at, None, is_forced),
            Report::FoundHistory(at, _, is_found) => self.leave_history(at, is_found),
            Report::Exited(run, result) => self.on_exit(run, result),
            Report::Logged(place, line) => {
                let who = if place == CONSOLE { "quorractl".into() } else { format!("m{place}") };
                self.trace.record(self.now, &format!("{who} logs: {line}").as_str());
                Ok(())
            }
            Report::Client(at, sent, response) => {
                self.check_one_store(at, sent)?;
                self.on_response(response)
            }
        }
    }

    /// The machine and the replica of the leader with the highest term.
    fn leader(&self) -> Option<(usize, &Replica)> {
        let replicas = (0..MACHINES).filter_map(|at| Some((at, self.machines[at].replica()?)));
        let leaders = replicas.filter(|(_, replica)| replica.raft().role() == RoleName::Leader);
        leaders.max_by_key(|(_, replica)| replica.raft().term())
    }

    /// Records a step that also belongs in the brief trace.
    fn note(&mut self, kind: Kind, text: String) {
        self.trace.record(self.now, &Note(kind, text));
    }
}

/// Makes a swarm fit this world. Keys are never compacted, so that each state lists all its writes.
fn adapt(swarm: &mut Swarm, chance: &mut Chance) {
    let ms = Duration::from_millis;
    swarm.voters = chance.pick(&[1, 3, 3, 3, 3, 5]);
    (swarm.clients, swarm.think_max) = (2, chance.pick(&[ms(200), ms(600)]));
    swarm.trouble = chance.time(ms(4_000), ms(25_000));
    swarm.faults.clear();
    for fault in Fault::OF_OPERATOR_WORLD {
        if chance.per_mille(350) {
            swarm.faults.insert(fault, chance.time(ms(1_500), ms(8_000)));
        }
    }
    swarm.weather.delay.1 = swarm.weather.delay.1.min(ms(20));
    swarm.weather.delay.0 = swarm.weather.delay.0.min(ms(5));
    swarm.weather.loss = swarm.weather.loss.min(10);
    swarm.weather.bytes_per_second = None;
    swarm.disk_latency.1 = swarm.disk_latency.1.min(ms(30));
    let knobs = &mut swarm.knobs;
    knobs.election_timeout = chance.pick(&[ms(500), ms(1_000)]);
    knobs.heartbeat_interval = knobs.election_timeout / 4;
    (knobs.quota_bytes, knobs.auto_compaction) = (None, AutoCompaction::Off);
    knobs.has_peer_secret = chance.per_mille(500);
    knobs.strict_reconfig_check = chance.per_mille(600);
}

/// A step that is a line of text.
struct Note(Kind, String);

impl Hash for Note {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.1.hash(state);
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.1)
    }
}

impl trace::Step for Note {
    fn tell(&self, time: u64, story: &mut Story) {
        story.note(time, self.0, self.1.clone());
    }
}
