//! A cluster of replicas whose disk operations and messages complete by the next turn (event-loop iteration).

use std::time::Duration;

use quorra_core::backup::{Policy, Progress};
use quorra_core::disk::Ticket;
use quorra_core::format::Level;
use quorra_core::raft::{Index, RoleName, Term};
use quorra_core::replica::{
    Bootstrap, Effect, Effects, Input, Job, Replica, Request, RequestId, StopReason,
};

use super::Settings;
use super::model::History;
use super::upload::{Flags, Sender, Upload};
use crate::backup_target::Pending;
use crate::chance::Chance;
use crate::check::{Rule, Verdict, Violation};
use crate::core_world::clock::Clock;
use crate::core_world::member;
use crate::disk::{Condition, Crash, Disk};

/// A cluster that stays busy for this many turns in a row is considered to be in a busy loop.
const TURNS_MAX: usize = 5_000;

pub(super) struct Member {
    pub(super) bootstrap: Bootstrap,
    pub(super) disk: Disk,
    pub(super) clock: Clock,
    pub(super) flags: Flags,
    pub(super) incarnation: u64,
    pub(super) replica: Option<Box<Replica>>,
    /// Its next start has `--force-new-cluster`.
    pub(super) is_forced: bool,
    /// How many nanoseconds longer its backup tasks take to reach the target.
    pub(super) upload_delay: u64,
    /// At its last clean exit, it warned that the backup may lack writes.
    pub(super) has_warned: bool,
    is_isolated: bool,
    is_stopping: bool,
    /// The last term in which this member has proposed a cluster key, which backups need before they start.
    keyed_in: Term,
    /// The last term in which this process has proposed to publish its name and client URLs.
    published_in: Term,
    inbox: Vec<Input>,
}

impl Member {
    pub(super) fn new(bootstrap: Bootstrap, flags: Flags, chance: Chance) -> Self {
        Self {
            bootstrap,
            disk: Disk::new(Condition::good((Duration::ZERO, Duration::ZERO)), chance),
            clock: Clock::new(1_000),
            flags,
            incarnation: 0,
            replica: None,
            is_forced: false,
            upload_delay: 0,
            has_warned: false,
            is_isolated: false,
            is_stopping: false,
            keyed_in: Term(0),
            published_in: Term(0),
            inbox: Vec::new(),
        }
    }

    /// Another machine with a copy of its disk.
    pub(super) fn copy(&self, chance: Chance) -> Self {
        let empty = Self::new(self.bootstrap.clone(), self.flags.clone(), chance);
        Self { disk: self.disk.platter(), incarnation: self.incarnation, ..empty }
    }

    fn reachable(&self) -> Option<&Replica> {
        self.replica.as_deref().filter(|_| !self.is_isolated)
    }
}

pub(super) struct Cluster {
    pub(super) members: Vec<Member>,
    /// The highest data format level that members support when they next start. A lower one simulates an
    /// older version.
    pub(super) level: Level,
    /// How many nanoseconds its wall clocks are behind. Backups tell a cluster from its copy by the index,
    /// term and timestamp of an entry, and real hosts do not write in the same nanosecond.
    pub(super) clock_lag: i64,
    settings: Settings,
    requests: u64,
    busy_turns: usize,
    chance: Chance,
}

impl Cluster {
    pub(super) fn new(members: Vec<Member>, settings: Settings, chance: Chance) -> Self {
        let level = Level::CURRENT;
        Self { members, level, clock_lag: 0, settings, requests: 0, busy_turns: 0, chance }
    }

    pub(super) fn seats(&self) -> std::ops::Range<usize> {
        0..self.members.len()
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.members.iter().filter_map(|member| member.replica.as_deref())
    }

    /// Whether a running member's format level is too low to store the backup's target and key.
    pub(super) fn has_old_format(&self) -> bool {
        self.replicas().any(|it| it.state().level() < Level::Three)
    }

    /// The leader of the highest term that any running member knows.
    pub(super) fn leader(&self) -> Option<usize> {
        let term = self.replicas().map(|replica| replica.raft().term()).max()?;
        let leads = |it: &Replica| it.raft().role() == RoleName::Leader && it.raft().term() == term;
        self.members.iter().position(|member| member.replica.as_deref().is_some_and(leads))
    }

    pub(super) fn progress(&self) -> Option<Progress> {
        self.members[self.leader()?].replica.as_ref()?.backup_health()?.progress
    }

    pub(super) fn deadline(&self) -> Option<u64> {
        let deadline = |it: &Member| {
            let replica = it.replica.as_ref()?;
            Some(if it.inbox.is_empty() { replica.deadline().0 } else { 0 })
        };
        self.members.iter().filter_map(deadline).min()
    }

    /// Starts the members that do not run.
    pub(super) fn start(&mut self, now: u64) -> Verdict {
        for seat in self.seats() {
            let member = &mut self.members[seat];
            if member.replica.is_some() {
                continue;
            }
            member.incarnation += 1;
            member.has_warned = false;
            member.published_in = Term(0);
            let Settings { knobs, policy, safeguards } = &self.settings;
            let (id, seed) = (member.bootstrap.member, self.chance.bits());
            let options = member::options(knobs, id, member.incarnation, seed);
            let how = (Some(member.bootstrap.clone()), std::mem::take(&mut member.is_forced));
            member.disk.is_backed_up = member.flags.destination.is_some();
            let mut time = member.clock.read(now);
            time.wall.0 -= self.clock_lag;
            let mut replica = member::recover(&mut member.disk, options, how, time)
                .map_err(|error| Rule::Starts.broken(&format!("m{seat} cannot start: {error}")))?;
            replica.limit_level(self.level);
            replica.finalize_upgrade_after(None);
            if let Some(destination) = member.flags.destination {
                let policy = Policy { target: format!("{destination:?}"), ..policy.clone() };
                replica.enable_backups_with(policy, *safeguards);
            }
            (member.replica, member.inbox) = (Some(replica), vec![Input::Tick]);
            self.link(seat, true);
        }
        Ok(())
    }

    pub(super) fn crash(&mut self, seat: usize) {
        self.link(seat, false);
        self.members[seat].replica = None;
        self.members[seat].is_stopping = false;
        self.members[seat].disk.crash(Crash::Process);
    }

    /// Sends SIGTERM.
    pub(super) fn stop(&mut self, seat: usize) {
        self.members[seat].is_stopping = self.members[seat].replica.is_some();
        self.tell(seat, Input::Stop);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.members.iter().any(|member| member.is_stopping)
    }

    pub(super) fn crash_all(&mut self) {
        self.seats().for_each(|seat| self.crash(seat));
    }

    pub(super) fn isolate(&mut self, seat: usize, is_isolated: bool) {
        if self.members[seat].is_isolated != is_isolated {
            self.link(seat, false);
            self.members[seat].is_isolated = is_isolated;
            self.link(seat, true);
        }
    }

    /// Opens or closes a member's connections to those that it can reach.
    fn link(&mut self, seat: usize, is_up: bool) {
        let others = self.seats().filter(|other| *other != seat);
        for (to, from) in others.flat_map(|other| [(seat, other), (other, seat)]) {
            let ends = self.members[to].reachable().zip(self.members[from].reachable());
            let Some((own, other)) = ends else { continue };
            let (peer, acknowledged) = (other.id(), other.acknowledged_by(own.id()));
            let level = Input::Level(peer, other.levels().supported());
            self.members[to].inbox.extend(match is_up {
                true => vec![Input::Connected { peer, acknowledged }, level],
                false => vec![Input::Disconnected(peer)],
            });
        }
    }

    pub(super) fn tell(&mut self, seat: usize, input: Input) {
        self.members[seat].inbox.push(input);
    }

    pub(super) fn ask(&mut self, seat: usize, request: Request) {
        self.requests += 1;
        self.tell(seat, Input::Request(RequestId(self.requests), request));
    }

    /// Gives a turn to each member that has work. Returns the backup tasks that they have begun.
    pub(super) fn run(
        &mut self,
        now: u64,
        history: &mut History,
    ) -> Result<Vec<Upload>, Violation> {
        let mut uploads = Vec::new();
        for seat in self.seats() {
            let Some(mut effects) = self.turn(seat, now, history) else { continue };
            while let Some(effect) = effects.pop() {
                uploads.extend(self.perform(seat, now, effect));
            }
        }
        let is_busy = self.deadline().is_some_and(|due| due <= now);
        self.busy_turns = if is_busy { self.busy_turns + 1 } else { 0 };
        Rule::Bounded.require(self.busy_turns < TURNS_MAX, || "a member spins".into())?;
        Ok(uploads)
    }

    fn turn(&mut self, seat: usize, now: u64, history: &mut History) -> Option<Effects> {
        let Member { replica, inbox, clock, keyed_in, published_in, .. } = &mut self.members[seat];
        let (replica, mut time) = (replica.as_mut()?, clock.read(now));
        time.wall.0 -= self.clock_lag;
        inbox.extend((replica.deadline() <= time.monotonic).then_some(Input::Tick));
        if inbox.is_empty() {
            return None;
        }
        let mut effects = Effects::new();
        inbox.drain(..).for_each(|input| replica.step(time, input, &mut effects));
        // Copy the new entries before the flush applies them, because the replica may then drop them from
        // memory.
        let indices = history.applied.0 + 1..=replica.raft().last().index.0;
        let entries =
            Vec::from_iter(indices.filter_map(|it| replica.raft().entry(Index(it)).cloned()));
        replica.step(time, Input::Flush, &mut effects);
        let applied = entries.iter().take_while(|it| it.index <= replica.status().applied_index);
        applied.for_each(|entry| history.on_applied(now, entry));
        let term = replica.raft().term();
        if replica.lacks_key() && std::mem::replace(keyed_in, term) != term {
            let request = member::propose_key(replica, &mut self.chance);
            self.ask(seat, request);
        } else if !replica.is_published()
            && replica.raft().leader().is_some()
            && std::mem::replace(published_in, term) != term
        {
            self.ask(seat, Request::Publish { name: format!("m{seat}"), client_urls: Vec::new() });
        }
        Some(effects)
    }

    fn perform(&mut self, seat: usize, now: u64, effect: Effect) -> Option<Upload> {
        let member = &mut self.members[seat];
        let term = member.replica.as_ref()?.raft().term();
        match effect {
            Effect::Disk(lane, ticket, operations) => {
                member.disk.submit(lane, ticket, operations);
                member.disk.begin(lane);
                member.inbox.push(Input::Durable(lane, Ticket(member.disk.finish(lane).ticket)));
            }
            Effect::Read(id, read) => member.inbox.push(Input::Read(id, member.disk.read(read))),
            Effect::Send(to, message) => {
                let from = member.reachable()?.id();
                let is_meant = |it: &Member| it.reachable().is_some_and(|it| it.id() == to);
                self.tell(self.members.iter().position(is_meant)?, Input::Peer(from, message));
            }
            Effect::Job(id, Job::Backup(task)) => {
                let (incarnation, flags) = (member.incarnation, member.flags.clone());
                let sender = Sender { seat, incarnation, term, begun: now, flags };
                return Some(Upload { sender, id, task: Pending::new(task, &member.disk) });
            }
            Effect::Job(id, job) => member.inbox.push(Input::Job(id, job.simulated())),
            Effect::Stop(reason) => {
                assert_eq!(reason, StopReason::Asked, "m{seat} exits");
                member.has_warned = member.replica.as_ref()?.has_unfinished_upload();
                self.crash(seat);
            }
            Effect::Reply(..) | Effect::Members | Effect::Notice(_) => {}
        }
        None
    }
}
