//! The operator workload: an operator who runs the production procedures on simulated machines (the fleet).
//!
//! Clusters are wiped, cloned, forced and restored, so several histories (cluster lineages, each with its own
//! Raft log) can exist at once. The `ledger` follows them by the writes that each data directory has applied,
//! and never by an ID that the product reports.
//!
//! Starting, rejoining, replacing and retiring a member use the production code in `quorra_net::procedures`.
//! Like the clients, that code reaches the members through a `link`. The fleet runs the starts itself. The
//! other procedures are madsim tasks, with one madsim node for each machine and for each command.
//!
//! A run has two phases. First the `operator` acts carelessly while faults strike. Then the faults end,
//! and `final_checks` follows the runbooks, which must lead to a complete cluster.

mod availability;
mod clients;
mod commands;
mod final_checks;
pub(crate) mod intent;
mod late_restores;
mod ledger;
mod link;
mod machine;
mod neighbors;
mod one_store;
mod operator;
mod procedures;
mod restores;
pub(crate) mod settings;
mod splits;
mod upgrades;

use std::time::Duration;

use quorra_core::format::Level;
use quorra_core::raft::RoleName;
use quorra_core::replica::{AutoCompaction, Replica};

use crate::api_workload::generated::Generated;
use crate::case::Case;
use crate::chance::Chance;
use crate::check::Verdict;
use crate::coverage::Activity;
use crate::exclusions;
use crate::faults::{Fault, Swarm};
use crate::fleet::waiting::Waiting;
use crate::fleet::{Fleet, MILLISECOND, News, SECOND, Workload};
use crate::member::Standing;
use crate::options::World;
use crate::story::Kind;
use crate::tasks::{Node, Scheduler};
use crate::trace::Trace;
use availability::Availability;
use commands::Run;
use intent::Command;
use late_restores::LateRestores;
use ledger::Ledger;
use link::Mailbox;
use one_store::Meetings;
use settings::Service;

/// Up to five members, two machines to move a member to, and one for clones.
pub(crate) const MACHINES: usize = 8;
const CLONE: usize = MACHINES - 1;
/// The place in the network from which the operator runs commands. Partitions include it.
const CONSOLE: usize = MACHINES;
/// The place of the clients, which reach every machine.
const CLIENTS: usize = MACHINES + 1;

/// The longest time without an event. Tasks' timers fire only at events, so they are at most this late.
const TICK: u64 = 10 * MILLISECOND;

/// A restore counts as under way until its cluster has applied so many entries.
const FIRST_ENTRIES: u64 = 20;

/// What a task tells the world.
#[derive(Debug)]
enum Report {
    /// A command has exited.
    Exited(usize, Result<(), String>),
    /// A line of a procedure's log.
    Logged(usize, String),
    /// A machine has served a request that was sent at this time.
    Client(usize, u64, clients::Response),
}

/// The settings that all machines share.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Deployment {
    /// `--initial-cluster-state` is changed to `existing` after the first write.
    switches_to_existing: bool,
    pub(crate) rejoins_wiped: bool,
    pub(crate) requires_all_members: bool,
    begins_with_previous_version: bool,
    /// The first member bootstraps alone, and the others are added.
    grows_from_one: bool,
    /// The supervisor also restarts a member that exits because it was removed.
    always_restarts: bool,
}

/// Some machines, their operator and their clients.
pub(crate) struct OperatorWorld {
    pub(crate) fleet: Fleet,
    /// More clients, which send generated requests.
    pub(crate) generated: Option<Generated>,
    pub(crate) deployment: Deployment,
    pub(crate) services: Vec<Service>,
    scheduler: Scheduler,
    /// The tasks of each machine.
    nodes: Vec<Node>,
    mailbox: Mailbox,
    /// The machines that the operator wants in the cluster, as `--initial-cluster` lists them.
    pub(crate) wanted: Vec<usize>,
    pub(crate) runs: Vec<Run>,
    ledger: Ledger,
    meetings: Meetings,
    late_restores: LateRestores,
    availability: Availability,
    /// Whether the operator has used `--overrule-history`. When two histories meet, the members decide which
    /// one stops serving, and this flag reverses their decision.
    has_overruled: bool,
    /// The machine that was given that flag, until it has started with it.
    overruling: Option<usize>,
    /// The newest snapshot that a client has saved.
    snapshot: Option<bytes::Bytes>,
    /// The highest incarnation (the number of a start) so far. As in production, it follows the wall clock.
    incarnation: u64,
    /// The operator has asked to finalize the upgrade.
    is_finalizing: bool,
    /// Until then, bytes may be on their way over a slow link.
    delayed_until: u64,
    /// Whether the ledger tracks every write. That is only possible if nothing is compacted.
    pub(crate) follows_writes: bool,
}

impl OperatorWorld {
    /// Creates the simulation for `seed`. `case` overrides some of the seed's random choices.
    pub(crate) fn of_case(seed: u64, case: &Case, trace: Trace) -> Self {
        let mut aside = Chance::new(!seed);
        let (mut swarm, chance) = case.draw(seed, |swarm| adapt(swarm, &mut aside));
        swarm.voters = swarm.voters.min(5);
        let deployment = Deployment {
            switches_to_existing: aside.per_mille(250),
            rejoins_wiped: aside.per_mille(600),
            requires_all_members: aside.per_mille(550),
            begins_with_previous_version: aside.per_mille(300),
            grows_from_one: aside.per_mille(200),
            always_restarts: aside.per_mille(600),
        };
        Self::new(swarm, deployment, trace, chance)
    }

    /// Creates empty machines, of which the operator wants the first `swarm.voters` in the cluster.
    pub(crate) fn new(
        mut swarm: Swarm,
        deployment: Deployment,
        trace: Trace,
        chance: Chance,
    ) -> Self {
        swarm.spares = MACHINES - swarm.voters;
        let mut fleet = Fleet::new(swarm, vec![65_536], trace, chance);
        fleet.client_places = 1;
        // Turn off the fleet's check for unrequested finalization. Here the operator chooses the versions,
        // and `upgrades` has its own check.
        fleet.versions.request_finalization();
        fleet.tick_every(TICK);
        let version = if deployment.begins_with_previous_version {
            upgrades::PREVIOUS
        } else {
            Level::CURRENT
        };
        for machine in &mut fleet.machines {
            (machine.standing, machine.held_down) = (Standing::Member, true);
            (machine.flags.decides_start, machine.flags.is_supervised) = (true, true);
            machine.flags.version = Some(version);
        }
        Self {
            generated: None,
            deployment,
            services: (0..MACHINES).map(|_| Service::default()).collect(),
            scheduler: Scheduler::default(),
            nodes: Vec::new(),
            mailbox: Mailbox::default(),
            wanted: (0..fleet.swarm.voters).collect(),
            runs: Vec::new(),
            ledger: Ledger::default(),
            meetings: Meetings::default(),
            late_restores: LateRestores::default(),
            availability: Availability::default(),
            has_overruled: false,
            overruling: None,
            snapshot: None,
            incarnation: 0,
            is_finalizing: false,
            delayed_until: 0,
            follows_writes: true,
            fleet,
        }
    }

    /// Creates a madsim node for each machine. Must be called inside the runtime, before any machine
    /// starts.
    pub(crate) fn create_nodes(&mut self) {
        self.nodes = (0..MACHINES).map(|_| self.scheduler.node()).collect();
    }

    /// Runs both phases, up to the first rule that breaks. Must be madsim's main task.
    pub(crate) async fn run(&mut self) -> Verdict {
        self.note(Kind::Phase, format!("{:?}", self.deployment));
        self.create_nodes();
        self.start_clients();
        self.fleet.begin_faults();
        self.operate().await?;
        self.finish().await
    }

    fn on_report(&mut self, report: Report) -> Verdict {
        match report {
            Report::Exited(run, result) => self.on_exit(run, result),
            Report::Logged(place, line) => {
                let who = if place == CONSOLE { "quorractl".into() } else { format!("m{place}") };
                self.fleet.trace.record(self.fleet.now, &format!("{who} logs: {line}").as_str());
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
        let replicas =
            (0..MACHINES).filter_map(|at| Some((at, self.fleet.machines[at].replica()?)));
        let leaders = replicas.filter(|(_, replica)| replica.raft().role() == RoleName::Leader);
        leaders.max_by_key(|(_, replica)| replica.raft().term())
    }

    /// Records `text` in the full trace, and in the summary that `--brief` prints.
    fn note(&mut self, kind: Kind, text: String) {
        self.fleet.note(kind, &text);
    }

    /// Compares a member's state with the ledger.
    fn observe(&mut self, at: usize) -> Verdict {
        self.note_set_aside(at)?;
        let Some(replica) = self.fleet.machines[at].replica() else { return Ok(()) };
        let service = &mut self.services[at];
        if replica.raft().leader().is_some()
            && replica.is_published()
            && replica.status().applied_index.0 >= FIRST_ENTRIES
            && replica.member().is_some_and(|it| !it.is_learner)
        {
            service.activity = None;
        }
        service.history = replica.state().history().map(|it| it.id).or(service.history);
        let is_named =
            service.history_flags.join.is_some() || self.deployment.begins_with_previous_version;
        self.late_restores.observe(self.fleet.now, at, replica, is_named)?;
        self.ledger.note_members(replica.state(), service.seen);
        if self.follows_writes {
            self.ledger.observe(self.fleet.now, at, replica.state(), &mut service.seen)?;
        }
        self.check_level(at, replica.state().level())?;
        self.limit_commands_to(at);
        Ok(())
    }

    fn report_activities(&mut self) {
        let replaces =
            |run: &Run| run.result.is_none() && matches!(run.command, Command::Replace { .. });
        self.fleet.set_activity(Activity::Replace, self.runs.iter().any(replaces));
        for activity in [Activity::Rejoin, Activity::Restore] {
            let is_busy = |at: usize| {
                self.services[at].activity == Some(activity)
                    && !self.fleet.machines[at].is_stopped()
            };
            let is_on = (0..MACHINES).any(is_busy);
            self.fleet.set_activity(activity, is_on);
        }
        let versions = || self.wanted.iter().map(|at| self.fleet.machines[*at].flags.version);
        let is_mixed = versions().min() != versions().max();
        self.fleet.set_activity(Activity::Upgrade, is_mixed);
    }
}

impl Workload for OperatorWorld {
    fn fleet(&mut self) -> &mut Fleet {
        &mut self.fleet
    }

    fn on_news(&mut self, news: News) -> Verdict {
        match news {
            News::Tick => {
                self.follow_meetings();
                self.check_availability()?;
                self.report_activities();
                if let Some(generated) = &mut self.generated {
                    generated.tick(&mut self.fleet)?;
                }
            }
            News::Timer(run, _) => self.interrupt(run),
            News::Launch(at) => self.launch(at)?,
            News::Launching(at, launch) => self.on_launch(at, launch)?,
            News::Turn(at) => self.observe(at)?,
            News::Logged(at, line) => self.read_log(at, &line),
            News::Ended(at, incarnation) if incarnation == self.fleet.machines[at].incarnation => {
                self.nodes[at].restart();
                let machine = &mut self.fleet.machines[at];
                if std::mem::replace(&mut machine.standing, Standing::Member) == Standing::Removed {
                    machine.held_down |= !(self.deployment.always_restarts && self.fleet.troubled);
                }
            }
            // The link is slow for up to three seconds, and delays bytes by as much.
            News::Struck(Fault::SlowLink) => self.delayed_until = self.fleet.now + 6 * SECOND,
            _ => {}
        }
        Ok(())
    }
}

impl Waiting for OperatorWorld {
    fn scheduler(&self) -> Option<&Scheduler> {
        Some(&self.scheduler)
    }

    fn take_mail(&mut self) -> Verdict {
        let (requests, reports) = self.mailbox.take();
        for request in requests {
            self.check_request(&request)?;
            self.fleet.send(request.from, &request.url, &request.call, request.reply);
        }
        reports.into_iter().try_for_each(|report| self.on_report(report))
    }
}

/// Adapts the seed's random configuration to this workload. Keys are never compacted, so that each state
/// lists all its writes.
fn adapt(swarm: &mut Swarm, chance: &mut Chance) {
    let ms = Duration::from_millis;
    swarm.voters = chance.pick(&[1, 3, 3, 3, 4, 4, 5]);
    (swarm.clients, swarm.think_max) = (2, chance.pick(&[ms(200), ms(600)]));
    swarm.trouble = chance.time(ms(4_000), ms(25_000));
    exclusions::draw_sparse_faults(World::Operator, swarm, chance);
    swarm.clock_speed = (1_000, 1_000);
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
