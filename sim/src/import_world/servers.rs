//! The machines of all clusters: their hosts, disks and connections, and the events that drive them.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use quorra_core::disk::{Lane, Ticket};
use quorra_core::identity::ClusterId;
use quorra_core::replica::{Bootstrap, ImportNext, Job, JobId, JobResult, Replica, StopReason};
use quorra_net::host::{Action, Host, Input, Listener, Machine as _};

use super::clients::Response;
use super::importer::{self, Flags, Jobs};
use super::rpc::{Calls, Report};
use super::{Deployment, MACHINES, MILLISECOND, SECOND};
use crate::chance::{Chance, nanos};
use crate::check::{Rule, Verdict, Violation};
use crate::core_world::clock::Clock;
use crate::core_world::{identity, member};
use crate::disk::{Condition, Crash, Disk};
use crate::faults::{Knobs, Swarm};
use crate::host_world::TURN;
use crate::host_world::driver::{Process, Turn};
use crate::host_world::process::host_options;
use crate::host_world::step::Traffic;
use crate::host_world::wires::{Happening, Owner, Wake, Wires};
use crate::network::Network;
use crate::queue::Queue;
use crate::restore;
use crate::story::Kind;
use crate::tasks::{self, Node, Scheduler};
use crate::trace::Trace;
use crate::world::Step;

/// The longest time without an event, and so the longest delay of a task's timer.
const TICK: u64 = 25 * MILLISECOND;
/// How long after a fault there can still be an election, or a request that waits for its time limit.
const RECOVERY: u64 = 6 * SECOND;

/// A `u64` after a machine is the incarnation that it is meant for.
#[derive(Debug)]
enum Event {
    Tick,
    Turn(usize, u64),
    LaneDone(usize, u64, Lane),
    /// The import's driver has answered.
    Job(usize, u64, JobId, ImportNext),
    Wire(Happening),
    Start(usize),
    Heal,
}

/// What the checker has to look at.
pub(super) enum News {
    Tick,
    Turn(usize),
    Client(Response),
    /// See [`Report::Copy`].
    Copy(Deployment, i64, bool),
}

struct Machine {
    deployment: Deployment,
    bootstrap: Bootstrap,
    flags: Option<Flags>,
    disk: Disk,
    incarnation: u64,
    process: Option<Box<Process>>,
    node: Node,
    jobs: Jobs,
}

pub(crate) struct Servers {
    pub(crate) trace: Trace,
    pub(super) now: u64,
    pub(super) scheduler: Scheduler,
    pub(super) calls: Calls,
    /// How many answers of import drivers have reached their members.
    pub(super) driver_turns: u64,
    machines: BTreeMap<usize, Machine>,
    knobs: Knobs,
    disks: Condition,
    clock: Clock,
    queue: Queue<Event>,
    wires: Wires,
    deployments: Deployment,
    incarnation: u64,
    troubled_until: u64,
    /// The driver has a thread of its own, so commands can be applied between its turns.
    job_delay_max: u64,
    chance: Chance,
}

impl Servers {
    pub(super) fn new(swarm: &Swarm, trace: Trace, mut chance: Chance) -> Self {
        let (network, mut queue) =
            (Network::new(swarm.weather.clone(), chance.fork()), Queue::default());
        queue.push(0, Event::Tick);
        Self {
            trace,
            now: 0,
            scheduler: Scheduler::default(),
            calls: Calls::new(chance.fork()),
            machines: BTreeMap::new(),
            knobs: swarm.knobs.clone(),
            disks: Condition::good(swarm.disk_latency),
            clock: Clock::new(1_000),
            queue,
            wires: Wires::new(network, vec![65_536], chance.fork()),
            deployments: 0,
            incarnation: 0,
            troubled_until: 0,
            driver_turns: 0,
            job_delay_max: chance.pick(&[4, 20, 50]) * MILLISECOND,
            chance,
        }
    }

    /// Replaces what runs on these machines with a new cluster, which is empty or restored from a snapshot.
    pub(super) fn deploy(
        &mut self,
        places: Range<usize>,
        cluster: ClusterId,
        flags: Option<Flags>,
        snapshot: Option<&Bytes>,
    ) -> Result<Deployment, Violation> {
        let deployment = self.deployments;
        self.deployments += 1;
        self.remove(places.clone());
        for at in places.clone() {
            let members = places.clone().map(identity).collect();
            let bootstrap = member::bootstrap(cluster, identity(at).id, members);
            let mut disk = Disk::new(self.disks.clone(), self.chance.fork());
            if let Some(snapshot) = snapshot {
                restore::onto(&mut disk, snapshot.clone(), &bootstrap)?;
            }
            let (node, jobs) = (self.scheduler.node(), Jobs::default());
            let machine = Machine {
                deployment,
                bootstrap,
                flags,
                disk,
                incarnation: 0,
                process: None,
                node,
                jobs,
            };
            self.machines.insert(at, machine);
            self.queue.push(self.now + self.chance.between(0, 200 * MILLISECOND), Event::Start(at));
        }
        Ok(deployment)
    }

    /// Stops these machines for good.
    pub(super) fn remove(&mut self, places: Range<usize>) {
        for at in places {
            self.kill(at, Crash::Process);
            self.machines.remove(&at);
        }
    }

    /// Changes a machine's `--import-*` flags, and restarts it if it runs.
    pub(super) fn set_flags(&mut self, at: usize, flags: Option<Flags>) {
        self.kill(at, Crash::Process);
        self.machines.entry(at).and_modify(|machine| machine.flags = flags);
    }

    /// Ends a process with its tasks. A supervisor restarts it.
    pub(super) fn kill(&mut self, at: usize, how: Crash) {
        let Some(machine) = self.machines.get_mut(&at).filter(|it| it.process.is_some()) else {
            return;
        };
        machine.process = None;
        machine.node.restart();
        machine.disk.crash(how);
        self.trace.record(self.now, &Step::Crashed { seat: at, how });
        match how {
            Crash::Process => {
                let open = self.wires.of(Owner::Member(at, machine.incarnation));
                open.into_iter().for_each(|(wire, side)| self.wires.close(wire, side));
            }
            Crash::Power => self.wires.power(at, false),
        }
        let pause = self.chance.between(50, 2_500) * MILLISECOND;
        self.trouble(pause);
        self.queue.push(self.now + pause, Event::Start(at));
    }

    pub(super) fn reset_connections(&mut self, at: usize) {
        let open = self.wires.of(Owner::Member(at, self.machines[&at].incarnation));
        open.into_iter().for_each(|(wire, _)| self.wires.cut(wire));
        self.trouble(0);
    }

    /// Cuts links, at most for this long.
    pub(super) fn cut(&mut self, time: u64, cut: impl FnOnce(&mut Network)) {
        cut(&mut self.wires.network);
        self.trouble(time);
        self.queue.push(self.now + time, Event::Heal);
    }

    /// Suspends the rules with a time limit, for this long and the recovery after it.
    pub(super) fn trouble(&mut self, time: u64) {
        self.troubled_until = self.troubled_until.max(self.now + time);
    }

    /// From when on the faults so far excuse no delay.
    pub(super) fn calm_from(&self) -> u64 {
        self.troubled_until.max(self.calls.delayed_at) + RECOVERY
    }

    pub(super) fn deployment(&self, at: usize) -> Option<Deployment> {
        self.machines.get(&at).map(|machine| machine.deployment)
    }

    pub(super) fn replica(&self, at: usize) -> Option<(Deployment, &Replica)> {
        let machine = self.machines.get(&at)?;
        Some((machine.deployment, machine.process.as_ref()?.host.replica()))
    }

    /// Records a step that also belongs in the brief trace.
    pub(super) fn note(&mut self, kind: Kind, text: &str) {
        self.trace.record(self.now, &text);
        self.trace.note(self.now, kind, || text.into());
    }

    /// Handles the next event, and lets tasks and connections react to it.
    pub(super) async fn advance(&mut self) -> Result<Vec<News>, Violation> {
        let mut news = Vec::new();
        let (time, event) = self.queue.pop().expect("the next tick is always planned");
        self.now = self.now.max(time);
        self.wires.advance(self.now);
        match event {
            Event::Tick => {
                self.queue.push(self.now + TICK, Event::Tick);
                self.calls.tick(&mut self.wires)?;
                self.trace.note_network(self.now, &self.wires.network, MACHINES);
                news.push(News::Tick);
            }
            Event::Turn(at, incarnation) => {
                self.on_turn(at, incarnation, time)?;
                news.push(News::Turn(at));
            }
            Event::LaneDone(at, incarnation, lane) => self.on_lane_done(at, incarnation, lane),
            Event::Job(at, incarnation, job, next) => {
                self.driver_turns += 1;
                self.tell(at, incarnation, Input::Job(job, JobResult::Import(next)));
            }
            Event::Wire(happening) => self.wires.happen(happening),
            Event::Start(at) => self.start(at)?,
            Event::Heal => self.wires.network.heal(),
        }
        loop {
            if !self.scheduler.is_idle() {
                self.scheduler.run_until_idle().await;
                self.now = self.now.max(tasks::now());
                self.wires.advance(self.now);
                for report in self.calls.take_mail(&mut self.wires)? {
                    news.extend(self.on_report(report));
                }
            }
            for (time, happening) in self.wires.take_agenda() {
                self.queue.push(time, Event::Wire(happening));
            }
            let wakes = self.wires.take_wakes();
            if wakes.is_empty() && self.scheduler.is_idle() {
                return Ok(news);
            }
            wakes.into_iter().try_for_each(|wake| self.on_wake(wake))?;
        }
    }

    fn on_report(&mut self, report: Report) -> Option<News> {
        match report {
            Report::Job(at, incarnation, job, next) => {
                let due = self.now + self.chance.between(0, self.job_delay_max);
                self.queue.push(due, Event::Job(at, incarnation, job, next));
            }
            Report::Logged(at, line) => self.note(Kind::Member(at), &format!("m{at} logs: {line}")),
            Report::Copy(at, revision, is_kept) => {
                return Some(News::Copy(self.deployment(at)?, revision, is_kept));
            }
            Report::Client(response) => {
                self.trace.record(self.now, &format!("{response:?}").as_str());
                return Some(News::Client(response));
            }
        }
        None
    }

    fn on_wake(&mut self, wake: Wake) -> Verdict {
        match wake {
            Wake::Knock(wire, listener, at) => match self.machines.get(&at) {
                Some(&Machine { process: Some(_), incarnation, deployment, .. }) => {
                    self.wires.answer_knock(wire, Some(Owner::Member(at, incarnation)));
                    self.calls.on_accepted(wire, deployment);
                    self.touch(at, incarnation, |process, _| process.knock(wire, listener));
                }
                _ => self.wires.answer_knock(wire, None),
            },
            Wake::Open(wire, Owner::Member(at, incarnation)) => {
                self.touch(at, incarnation, |process, wires| process.opened(wire, wires));
            }
            Wake::Ready(wire, Owner::Member(at, incarnation)) => {
                self.touch(at, incarnation, |process, wires| process.ready(wire, wires));
            }
            Wake::Open(wire, Owner::Client(_)) | Wake::Ready(wire, Owner::Client(_)) => {
                self.calls.exchange(wire, &mut self.wires)?;
            }
        }
        Ok(())
    }

    fn start(&mut self, at: usize) -> Verdict {
        let Some(machine) = self.machines.get_mut(&at).filter(|it| it.process.is_none()) else {
            return Ok(());
        };
        self.wires.power(at, true);
        self.incarnation += 1;
        let (incarnation, now) = (self.incarnation, self.clock.read(self.now));
        let first = machine.bootstrap.clone();
        let options = member::options(&self.knobs, first.member, incarnation, self.chance.bits());
        let mut replica = member::recover(&mut machine.disk, options, (Some(first), false), now)
            .map_err(|error| Rule::Starts.broken(&format!("m{at} cannot start: {error}")))?;
        let (applied, last) = (replica.status().applied_index.0, replica.raft().last().index.0);
        let repairs = replica.is_repairing();
        self.trace
            .record(self.now, &Step::Started { seat: at, incarnation, applied, last, repairs });
        if let Some(flags) = machine.flags {
            replica.enable_import();
            machine.jobs =
                importer::start(&mut machine.node, self.calls.dialer(at), incarnation, flags);
        }
        let host = Host::new(host_options(at, incarnation, &self.knobs), *replica, now);
        (machine.incarnation, machine.process) = (incarnation, Some(Box::new(Process::new(host))));
        self.wake(at, incarnation, self.now);
        Ok(())
    }

    /// Plans a turn at this time, unless an earlier one is planned.
    fn wake(&mut self, at: usize, incarnation: u64, time: u64) {
        if let Some(process) = process(&mut self.machines, at, incarnation)
            && process.turn.is_none_or(|turn| turn > time)
        {
            process.turn = Some(time);
            self.queue.push(time, Event::Turn(at, incarnation));
        }
    }

    fn touch(
        &mut self,
        at: usize,
        incarnation: u64,
        change: impl FnOnce(&mut Process, &mut Wires),
    ) {
        if let Some(process) = process(&mut self.machines, at, incarnation) {
            change(process, &mut self.wires);
            let delay = self.chance.between(0, TURN);
            self.wake(at, incarnation, self.now + delay);
        }
    }

    fn tell(&mut self, at: usize, incarnation: u64, input: Input<'static>) {
        self.touch(at, incarnation, |process, _| process.inputs.push(input));
    }

    fn on_turn(&mut self, at: usize, incarnation: u64, planned: u64) -> Verdict {
        let found = process(&mut self.machines, at, incarnation);
        let Some(process) = found.filter(|it| it.turn == Some(planned)) else { return Ok(()) };
        process.turn = None;
        let (wires, chance, trace) = (&mut self.wires, &mut self.chance, &mut self.trace);
        let (time, now, mut actions) = (self.now, self.clock.read(self.now), Vec::new());
        let mut turn = Turn { seat: at, time, now, process, wires, chance, trace };
        turn.gather()?;
        while let Some(action) = turn.process.host.next_action() {
            turn.perform(&action)?;
            if let Action::Connect(connection, url) = &action {
                let to = (0..MACHINES).find(|to| identity(*to).peer_urls[0] == **url);
                let to = to.expect("members are machines");
                let from = (at, Owner::Member(at, incarnation));
                let wire = turn.wires.dial(from, (to, Owner::Member(to, 0)), Listener::Peer);
                turn.process.dials(wire, *connection);
            }
            actions.push(action);
        }
        let due = self.clock.time_of(process.host.deadline());
        let due = process.linger_ends().map_or(due, |ends| ends.min(due));
        let due = if process.has_more() { time } else { due };
        self.wake(at, incarnation, due.max(time + TURN));
        actions.into_iter().try_for_each(|action| self.perform(at, incarnation, action))
    }

    fn perform(&mut self, at: usize, incarnation: u64, action: Action) -> Verdict {
        let machine = self.machines.get_mut(&at).expect("it has taken a turn");
        match action {
            Action::Disk(lane, ticket, operations) => {
                machine.disk.submit(lane, ticket, operations);
                self.begin_lane(at, incarnation, lane);
            }
            Action::Read(id, read) => {
                let bytes = machine.disk.read(read);
                self.tell(at, incarnation, Input::Read(id, bytes));
            }
            Action::Job(id, Job::Import(report)) => machine.jobs.push((id, report)),
            Action::Job(id, Job::Secret(length)) => {
                let secret = (0..length).map(|_| self.chance.bits().to_le_bytes()[0]).collect();
                self.tell(at, incarnation, Input::Job(id, JobResult::Secret(secret)));
            }
            Action::Job(id, job) => self.tell(at, incarnation, Input::Job(id, job.simulated())),
            Action::Measure => self.tell(at, incarnation, Input::Measured(Box::default())),
            Action::Notice(notice) => {
                self.trace.record(self.now, &Step::Notice { seat: at, notice });
            }
            Action::Event(event) => {
                self.trace
                    .record(self.now, &Traffic::Logged { seat: at, line: &event.to_string() });
            }
            Action::Stop(StopReason::ImportTooLate) => {
                let text = format!("the cluster of m{at} has accepted a write before its import");
                return Err(Rule::OneWriter.broken(&text));
            }
            Action::Stop(reason) => {
                return Err(Rule::Recovers.broken(&format!("m{at} exits: {reason:?}")));
            }
            _ => {}
        }
        Ok(())
    }

    fn begin_lane(&mut self, at: usize, incarnation: u64, lane: Lane) {
        if let Some(duration) = self.machines.get_mut(&at).and_then(|it| it.disk.begin(lane)) {
            self.queue
                .push(self.now + nanos(duration).max(1), Event::LaneDone(at, incarnation, lane));
        }
    }

    fn on_lane_done(&mut self, at: usize, incarnation: u64, lane: Lane) {
        let found = self.machines.get_mut(&at);
        if let Some(machine) =
            found.filter(|it| it.process.is_some() && it.incarnation == incarnation)
        {
            let answer = machine.disk.finish(lane);
            assert!(answer.failure.is_none(), "the disks of this world do not fail");
            self.tell(at, incarnation, Input::Durable(lane, Ticket(answer.ticket)));
            self.begin_lane(at, incarnation, lane);
        }
    }
}

fn process(
    machines: &mut BTreeMap<usize, Machine>,
    at: usize,
    incarnation: u64,
) -> Option<&mut Process> {
    machines.get_mut(&at).filter(|it| it.incarnation == incarnation)?.process.as_deref_mut()
}
