//! A machine: its flags, its data directory, and the service that a supervisor keeps running.

use std::collections::BTreeMap;

use quorra_core::format::Level;
use quorra_core::history::HistoryId;
use quorra_core::identity::MemberId;
use quorra_core::replica::{Bootstrap, Former, RecoveryError, Replica, needs_bootstrap};
use quorra_net::arbitration;
use quorra_net::host::{Host, Listener, Options};
use quorra_net::procedures::{ForcedStart, find_history};

use super::commands::Intent;
use super::one_store::Protected;
use super::splits::{HistoryFlags, RecordFile};
use super::upgrades::PREVIOUS;
use super::{Event, MACHINES, MILLISECOND, OperatorWorld, Report, procedures};
use crate::check::{Rule, Verdict};
use crate::core_world::member::{self, StartError};
use crate::disk::{Condition, Crash, Disk};
use crate::host_world::driver::Process;
use crate::host_world::process::host_options;
use crate::host_world::wires::{Owner, WireId};
use crate::story::Kind;
use crate::tasks::Node;
use crate::world::Step;

pub(super) fn peer_url(at: usize) -> String {
    format!("http://10.0.0.{at}:2380")
}

pub(super) fn client_url(at: usize) -> String {
    format!("http://10.0.0.{at}:2379")
}

/// The machine and the listener at a URL.
pub(super) fn address_of(url: &str) -> Option<(usize, Listener)> {
    let (at, port) = url.trim_start_matches("http://").strip_prefix("10.0.0.")?.split_once(':')?;
    let listener = if port == "2380" { Listener::Peer } else { Listener::Client };
    Some((at.parse().ok().filter(|at| *at < MACHINES)?, listener))
}

/// The flags that decide a first start.
#[derive(Clone, Debug)]
pub(super) struct Flags {
    pub(super) at: usize,
    pub(super) name: String,
    /// `--initial-cluster`: names and machines.
    pub(super) listed: Vec<(String, usize)>,
    /// `--initial-cluster-state=existing`
    pub(super) is_existing: bool,
    pub(super) rejoins_wiped: bool,
    pub(super) requires_all_members: bool,
    pub(super) has_peer_secret: bool,
    /// `--join-history`
    pub(super) join: Option<(HistoryId, String)>,
}

/// Where a machine's `--initial-cluster` comes from.
#[derive(Clone, Debug)]
pub(super) enum Listing {
    /// The machines that the operator wants, at the time of each start.
    Wanted,
    /// Only the machine itself, with the state `new`.
    Alone,
    /// The cluster's members, with the state `existing`, as `member add` and `member replace` print it.
    Members,
    /// The flags were copied from another machine, and `--rejoin-wiped` is among them.
    Copied(Vec<(String, usize)>),
}

pub(super) enum Service {
    Stopped,
    /// A task asks the peers: at a first start, before a forced one, or for `--join-history`.
    Deciding {
        /// The response to `GET /members` on the peer port. Without one, the port is closed.
        answer: Option<String>,
        /// What each connection has sent so far.
        heads: BTreeMap<WireId, Vec<u8>>,
    },
    Running(Box<Process>),
}

pub(super) struct Machine {
    pub(super) name: String,
    pub(super) listing: Listing,
    /// The highest format level that its binary supports.
    pub(super) version: Level,
    pub(super) disk: Disk,
    pub(super) record: RecordFile,
    pub(super) history_flags: HistoryFlags,
    /// The last line of its log that advises to restart it.
    pub(super) advice: Option<String>,
    /// The member that the directory belongs to.
    pub(super) id: Option<MemberId>,
    /// The supervisor restarts the service when it exits.
    pub(super) is_enabled: bool,
    pub(super) service: Service,
    pub(super) incarnation: u64,
    /// How many writes the process has shown.
    pub(super) seen: usize,
    node: Node,
}

impl Machine {
    pub(super) fn new(at: usize, world: &mut OperatorWorld) -> Self {
        Self {
            name: format!("infra{at}"),
            listing: Listing::Wanted,
            version: if world.deployment.begins_with_previous_version {
                PREVIOUS
            } else {
                Level::CURRENT
            },
            disk: world.empty_disk(),
            record: RecordFile::default(),
            history_flags: HistoryFlags::default(),
            advice: None,
            id: None,
            is_enabled: false,
            service: Service::Stopped,
            incarnation: 0,
            seen: 0,
            node: world.scheduler.node(),
        }
    }

    pub(super) fn process(&mut self, incarnation: u64) -> Option<&mut Process> {
        match &mut self.service {
            Service::Running(process) if self.incarnation == incarnation => Some(process),
            _ => None,
        }
    }

    pub(super) fn is_deciding(&self, incarnation: u64) -> bool {
        self.incarnation == incarnation && matches!(self.service, Service::Deciding { .. })
    }

    pub(super) fn replica(&self) -> Option<&Replica> {
        match &self.service {
            Service::Running(process) => Some(process.host.replica()),
            _ => None,
        }
    }
}

impl OperatorWorld {
    fn empty_disk(&mut self) -> Disk {
        Disk::new(Condition::good(self.swarm.disk_latency), self.chance.fork())
    }

    pub(super) fn named(&self, machines: &[usize]) -> Vec<(String, usize)> {
        machines.iter().map(|at| (self.machines[*at].name.clone(), *at)).collect()
    }

    /// The machines in the leader's member list, or the wanted ones if there is no leader.
    pub(super) fn member_machines(&self) -> Vec<usize> {
        let Some((_, leader)) = self.leader() else { return self.wanted.clone() };
        let members = leader.membership().members.values();
        members.filter_map(|member| Some(address_of(&member.peer_urls[0])?.0)).collect()
    }

    pub(super) fn flags(&self, at: usize) -> Flags {
        let Machine { name, listing, history_flags, .. } = &self.machines[at];
        let with_own = |mut machines: Vec<usize>| {
            machines.extend((!machines.contains(&at)).then_some(at));
            self.named(&machines)
        };
        let listed = match listing {
            Listing::Wanted => with_own(self.wanted.clone()),
            Listing::Alone => with_own(Vec::new()),
            Listing::Members => with_own(self.member_machines()),
            Listing::Copied(listed) => listed.clone(),
        };
        let has_switched =
            self.deployment.switches_to_existing && self.ledger.newest_acknowledged().is_some();
        Flags {
            at,
            name: name.clone(),
            listed,
            is_existing: has_switched && !matches!(listing, Listing::Alone)
                || matches!(listing, Listing::Members),
            rejoins_wiped: self.deployment.rejoins_wiped || matches!(listing, Listing::Copied(_)),
            requires_all_members: self.deployment.requires_all_members,
            has_peer_secret: self.swarm.knobs.has_peer_secret,
            join: history_flags.join.clone(),
        }
    }

    /// Enables the service, which starts within this time.
    pub(super) fn enable(&mut self, at: usize, within: u64) {
        self.machines[at].is_enabled = true;
        self.queue.push(self.now + self.chance.between(0, within), Event::Start(at));
    }

    /// Stops the service until it is enabled again.
    pub(super) fn disable(&mut self, at: usize) {
        self.machines[at].is_enabled = false;
        self.kill(at, Crash::Process);
    }

    /// Ends the process, with its tasks. The supervisor restarts it if it is enabled.
    pub(super) fn kill(&mut self, at: usize, how: Crash) {
        let machine = &mut self.machines[at];
        if matches!(std::mem::replace(&mut machine.service, Service::Stopped), Service::Stopped) {
            return;
        }
        machine.node.restart();
        machine.disk.crash(how);
        self.trace.record(self.now, &Step::Crashed { seat: at, how });
        match how {
            Crash::Process => self.close_connections(at),
            Crash::Power => self.wires.power(at, false),
        }
        let pause = self.chance.between(100, 2_500) * MILLISECOND;
        self.queue.push(self.now + pause, Event::Start(at));
    }

    fn close_connections(&mut self, at: usize) {
        let open = self.wires.of(Owner::Member(at, self.machines[at].incarnation));
        open.into_iter().for_each(|(wire, side)| self.wires.close(wire, side));
    }

    /// Stops the service, and gives the machine an empty disk.
    pub(super) fn wipe(&mut self, at: usize) -> Verdict {
        self.disable(at);
        self.check_directory(at)?;
        if self.machines[at].id.take().is_some() {
            self.trace.record(self.now, &Step::Wiped { seat: at });
        }
        self.machines[at].disk = self.empty_disk();
        let machine = &mut self.machines[at];
        (machine.record, machine.history_flags, machine.advice) = Default::default();
        self.meetings.forget(at);
        if self.protected == Protected::Survivor(at) {
            self.protected = Protected::None;
        }
        self.ledger.wiped(at);
        Ok(())
    }

    /// Checks that an export of the directory would hold every write that it has applied.
    pub(super) fn check_directory(&self, at: usize) -> Verdict {
        let machine = &self.machines[at];
        let Some(id) = machine.id.filter(|_| self.ledger.writes_held(at) > 0) else {
            return Ok(());
        };
        let options = member::options(&self.swarm.knobs, id, self.incarnation + 1, 0);
        let now = self.clock.read(self.now);
        let (state, _) = member::recover(&mut machine.disk.platter(), options, (None, false), now)
            .and_then(|replica| replica.into_final_state().map_err(StartError::Content))
            .map_err(|error| Rule::LastCopy.broken(&format!("m{at} cannot be read: {error}")))?;
        self.ledger.check_recovered(at, &state)
    }

    fn begin_incarnation(&mut self, at: usize) -> u64 {
        self.wires.power(at, true);
        self.incarnation = (self.incarnation + 1).max(self.now / MILLISECOND);
        self.machines[at].incarnation = self.incarnation;
        self.incarnation
    }

    /// Starts the service if it should run. An empty directory needs the first-start decision.
    pub(super) fn launch(&mut self, at: usize) -> Verdict {
        let machine = &mut self.machines[at];
        if !machine.is_enabled || !matches!(machine.service, Service::Stopped) {
            return Ok(());
        }
        let is_empty = needs_bootstrap(&machine.disk.open(), machine.disk.has_run, false);
        let incarnation = self.begin_incarnation(at);
        if !is_empty {
            return self.launch_with_data(at, incarnation);
        }
        let flags = self.flags(at);
        let guarded = flags.listed.iter().map(|(_, at)| *at).filter(|_| flags.requires_all_members);
        self.ledger.deciding(at, &guarded.collect::<Vec<_>>());
        self.trace.record(self.now, &format!("m{at} starts empty: {flags:?}").as_str());
        let link = self.calls.link(at, Intent::Rejoin(at));
        self.machines[at].service = Service::Deciding {
            answer: procedures::answer_while_deciding(&flags),
            heads: BTreeMap::new(),
        };
        self.machines[at].node.spawn(move || async move {
            let decision = procedures::first_start(&link, &flags).await;
            link.report(Report::Decided(at, incarnation, decision));
        });
        Ok(())
    }

    /// Starts a member that has data. Its flags may make it ask its peers first.
    fn launch_with_data(&mut self, at: usize, incarnation: u64) -> Verdict {
        let (link, machine) = (self.calls.link(at, Intent::Nothing), &mut self.machines[at]);
        let (record, heads) = (machine.record.read(), BTreeMap::new());
        if let Some((id, url)) =
            machine.history_flags.join.clone().filter(|(id, _)| record.may_leave_for(*id))
        {
            machine.service = Service::Deciding { answer: None, heads };
            machine.node.spawn(move || async move {
                let is_found = find_history(&link, id, &[url]).await.is_some();
                link.report(Report::FoundHistory(at, incarnation, is_found));
            });
            return Ok(());
        }
        if !machine.history_flags.forces {
            return self.boot(at, None, false);
        }
        let options =
            member::options(&self.swarm.knobs, machine.id.unwrap_or_default(), incarnation, 0);
        let (found, now) = (machine.disk.open(), self.clock.read(self.now));
        let Some(former) = Former::read(&options, &found, now, |it| machine.disk.read(it).ok())
        else {
            return self.boot(at, None, true);
        };
        let start = ForcedStart::new(former, record, vec![peer_url(at)], self.chance.bits());
        machine.service = Service::Deciding { answer: Some(start.answer()), heads };
        machine.node.spawn(move || async move {
            let is_forced = start.may_force(&link).await;
            link.report(Report::Forces(at, incarnation, is_forced));
        });
        Ok(())
    }

    /// `--join-history` sets the data aside, or exits if it has not found its history.
    pub(super) fn leave_history(&mut self, at: usize, is_found: bool) -> Verdict {
        self.kill(at, Crash::Process);
        if is_found {
            let join = self.machines[at].history_flags.join.take();
            self.wipe(at)?;
            self.machines[at].history_flags.join = join;
            self.enable(at, 0);
        }
        Ok(())
    }

    pub(super) fn on_decision(
        &mut self,
        at: usize,
        decision: Result<Bootstrap, String>,
    ) -> Verdict {
        let first = match decision {
            Ok(first) => first,
            Err(reason) => {
                self.trace.count("first starts refused");
                self.note(Kind::Member(at), format!("m{at} does not start: {reason}"));
                self.kill(at, Crash::Process);
                return Ok(());
            }
        };
        let verb = if first.members.is_empty() { "joins" } else { "bootstraps" };
        self.trace.count(verb);
        self.note(Kind::Member(at), format!("m{at} {verb} with ID {:x}", first.member.0));
        self.ledger.decided(&first);
        self.machines[at].id = Some(first.member);
        self.boot(at, Some(first), false)
    }

    /// Forces a new cluster on a member while all are stopped. It refuses if its log does not list it.
    pub(super) fn force(&mut self, at: usize) -> Verdict {
        self.begin_incarnation(at);
        self.machines[at].is_enabled = true;
        self.boot(at, None, true)
    }

    /// Recovers the replica, and starts the host.
    pub(super) fn boot(&mut self, at: usize, first: Option<Bootstrap>, is_forced: bool) -> Verdict {
        self.close_connections(at);
        if is_forced {
            self.note(Kind::Member(at), format!("m{at} forces a new cluster"));
            self.trace.count("forced starts");
            self.meetings.forget(at);
            self.protected = Protected::None;
        }
        let (flags, now) = (self.flags(at), self.clock.read(self.now));
        let (machine, knobs) = (&mut self.machines[at], &self.swarm.knobs);
        let (id, incarnation) = (machine.id.unwrap_or_default(), machine.incarnation);
        let options = member::options(knobs, id, incarnation, self.chance.bits());
        let mut settings = arbitration::Settings::default();
        (settings.record, settings.is_forced) = (machine.record.read(), is_forced);
        (settings.has_force_flag, settings.overrule) =
            (machine.history_flags.forces, machine.history_flags.overrule);
        settings.may_be_wiped =
            first.is_some() && (flags.rejoins_wiped || flags.requires_all_members);
        machine.service = Service::Stopped;
        let mut replica = match member::recover(&mut machine.disk, options, (first, is_forced), now)
        {
            Ok(replica) => replica,
            Err(refusal @ StartError::Content(RecoveryError::NotAMember(_))) if is_forced => {
                self.trace.record(self.now, &Step::Refused { seat: at, refusal });
                return Ok(());
            }
            Err(error) => return Err(Rule::Starts.broken(&format!("m{at} cannot start: {error}"))),
        };
        replica.limit_level(machine.version);
        let (applied, last) = (replica.status().applied_index.0, replica.raft().last().index.0);
        let repairs = replica.is_repairing();
        self.trace
            .record(self.now, &Step::Started { seat: at, incarnation, applied, last, repairs });
        Rule::Starts.require(!repairs, || format!("m{at} sets intact files aside"))?;
        self.ledger.started(at, self.now, replica.raft().last().term, is_forced);
        let cluster = replica.status().cluster;
        let may_be_learner = !replica.membership().removed.contains(&replica.id())
            && replica.member().is_none_or(|own| own.is_learner);
        let options = Options { name: flags.name.clone(), ..host_options(at, incarnation, knobs) };
        let mut host = Host::new(options, *replica, now);
        if knobs.has_peer_secret {
            host = host.with_peer_key(procedures::peer_secret());
        }
        let host = host.with_arbitration(settings, Box::new(machine.record.clone()), now);
        (machine.service, machine.seen) = (Service::Running(Box::new(Process::new(host))), 0);
        if (flags.rejoins_wiped || flags.join.is_some()) && may_be_learner {
            let link = self.calls.link(at, Intent::Rejoin(at));
            machine.node.spawn(move || async move {
                procedures::promote(&link, &flags, cluster, id).await;
            });
        }
        self.wake(at, self.now);
        self.observe(at)
    }
}
