//! The member: its host, its disk, and its clients' connections.

use std::time::Duration;

use quorra_core::disk::{Lane, Ticket};
use quorra_core::identity::ClusterId;
use quorra_core::replica::{Bearer, Job, JobResult, Replica};
use quorra_core::time::Now;
use quorra_net::host::{Action, ConnectionId, Host, Identity, Input, Listener, Machine, Security};

use super::MILLISECOND;
use super::checker::Checker;
use super::tokens::{jwt, read_jwt};
use super::validation::TXN_OPS_MAX;
use crate::chance::{Chance, nanos};
use crate::check::{Rule, Verdict, Violation};
use crate::core_world::clock::Clock;
use crate::core_world::{identity, member};
use crate::disk::{Crash, Disk};
use crate::faults::Knobs;
use crate::host_world::process::host_options;
use crate::host_world::protocol::Talk;
use crate::host_world::talk::Heard;

pub(super) const CLUSTER: ClusterId = ClusterId(0xc1a5);

/// What the member's clocks show at a virtual time.
pub(super) fn clock(time: u64) -> Now {
    Clock::new(1_000).read(time)
}

/// The client's end of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    /// A position in [`Server::connections`].
    pub(super) connection: usize,
    /// The common name in its certificate.
    pub(super) certificate: Option<&'static str>,
}

impl Peer {
    /// Of the first four connections, every other one comes from the second address.
    pub(super) const ADDRESSES: [&str; 2] = ["10.0.0.9", "fd00::9"];

    fn host(self) -> &'static str {
        Self::ADDRESSES[usize::from(matches!(self.connection, 1 | 3))]
    }

    pub(super) fn address(self) -> String {
        let (host, port) = (self.host(), self.connection + 1);
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// Who a client is that shows no token.
    pub(super) fn identity(self) -> &'static str {
        self.certificate.unwrap_or_else(|| self.host())
    }
}

pub(super) struct Connection {
    pub(super) peer: Peer,
    pub(super) talk: Talk,
    /// The client reads nothing before this time.
    pub(super) stalled_until: u64,
    id: ConnectionId,
    is_paused: bool,
    has_output: bool,
}

pub(super) struct Server {
    pub(super) connections: Vec<Connection>,
    host: Host,
    disk: Disk,
    /// When each busy disk lane completes.
    lanes: Vec<(u64, Lane)>,
    inputs: Vec<Input<'static>>,
    /// The results of jobs, and when each is done.
    jobs: Vec<(u64, Input<'static>)>,
    token_ttl: u64,
    chance: Chance,
}

impl Server {
    pub(super) fn start(
        mut disk: Disk,
        knobs: &Knobs,
        checker: &Checker,
        incarnation: u64,
        mut chance: Chance,
    ) -> Result<Self, Violation> {
        let bootstrap = member::bootstrap(CLUSTER, identity(0).id, vec![identity(0)]);
        let time = checker.ledger.now;
        let mut options = member::options(knobs, bootstrap.member, incarnation, chance.bits());
        options.token_ttl =
            (!checker.tokens.are_signed).then(|| Duration::from_nanos(checker.tokens.ttl));
        let replica = member::recover(&mut disk, options, (Some(bootstrap), false), clock(time))
            .map_err(|error| Rule::Starts.broken(&format!("m0 cannot start: {error}")))?;
        let mut options = host_options(0, incarnation, knobs);
        options.v3.txn_ops_max = TXN_OPS_MAX;
        let mut host = Host::new(options, *replica, clock(time));
        if let Some(level) = checker.audit.level {
            host = host.with_audit(level, checker.audit.queue());
        }
        let (connections, lanes, inputs, jobs) = Default::default();
        Ok(Self {
            connections,
            host,
            disk,
            lanes,
            inputs,
            jobs,
            token_ttl: checker.tokens.ttl,
            chance,
        })
    }

    pub(super) fn cut_power(mut self) -> Disk {
        self.disk.crash(Crash::Power);
        self.disk
    }

    pub(super) fn replica(&self) -> &Replica {
        self.host.replica()
    }

    /// Gives the member an input with its next turn.
    pub(super) fn signal(&mut self, input: Input<'static>) {
        self.inputs.push(input);
    }

    pub(super) fn connect(&mut self, talk: Talk, certificate: Option<&'static str>, time: u64) {
        let peer = Peer { connection: self.connections.len(), certificate };
        let id = ConnectionId(2 * peer.connection as u64);
        let security = certificate.map_or(Security::Plain, |name| {
            let (dns_names, addresses) = Default::default();
            Security::Tls(Some(Identity {
                common_name: name.into(),
                dns_names,
                addresses,
                is_first_hand: true,
            }))
        });
        let (listener, remote) = (Listener::Client, &peer.address());
        self.host
            .input(clock(time), Input::Accepted { connection: id, listener, remote, security });
        self.connections.push(Connection {
            peer,
            talk,
            stalled_until: 0,
            id,
            is_paused: false,
            has_output: false,
        });
    }

    /// When the next turn is due, which may be in the past.
    pub(super) fn deadline(&mut self) -> u64 {
        let mut due = if self.inputs.is_empty() { self.host.deadline().0 } else { 0 };
        for connection in &mut self.connections {
            if !connection.is_paused && !connection.talk.output().is_empty() {
                return 0;
            }
            if connection.has_output {
                due = due.min(connection.stalled_until);
            }
        }
        let jobs = self.jobs.iter().map(|(time, _)| *time);
        self.lanes.iter().map(|(time, _)| *time).chain(jobs).fold(due, u64::min)
    }

    /// Runs one iteration of the event loop, and returns what the clients have received.
    pub(super) fn turn(&mut self, time: u64) -> Result<Vec<Heard>, Violation> {
        self.gather(time);
        self.perform(time)?;
        let mut heard = Vec::new();
        for connection in self.connections.iter_mut().filter(|it| it.stalled_until <= time) {
            while connection.has_output {
                let output = self.host.output(connection.id);
                let count = output.len();
                heard.extend(connection.talk.hear(output)?);
                match count {
                    0 => connection.has_output = false,
                    _ => self.host.written(clock(time), connection.id, count),
                }
            }
        }
        self.perform(time)?;
        if self.chance.per_mille(10) {
            self.host.check();
        }
        Ok(heard)
    }

    fn gather(&mut self, time: u64) {
        let now = clock(time);
        let is_due = self.host.deadline() <= now.monotonic;
        for (_, lane) in Vec::from_iter(self.lanes.extract_if(.., |(due, _)| *due <= time)) {
            self.inputs.push(Input::Durable(lane, Ticket(self.disk.finish(lane).ticket)));
            self.begin_lane(lane, time);
        }
        self.inputs.extend(self.jobs.extract_if(.., |(due, _)| *due <= time).map(|(_, it)| it));
        self.inputs.extend(is_due.then_some(Input::Tick));
        self.inputs.drain(..).for_each(|input| self.host.input(now, input));
        for connection in self.connections.iter_mut().filter(|it| !it.is_paused) {
            if let Talk::Http2(talk) = &mut connection.talk {
                talk.pump();
            }
            let output = connection.talk.output();
            if !output.is_empty() {
                let most = self.chance.pick(&[7, 150, 64 << 10, 64 << 10, 64 << 10]);
                let bytes = output.split_to(most.min(output.len()));
                self.host.input(now, Input::Received(connection.id, &bytes));
            }
        }
        self.host.input(now, Input::Flush);
    }

    fn perform(&mut self, time: u64) -> Verdict {
        while let Some(action) = self.host.next_action() {
            match action {
                Action::Write(id) => self.connection(id).has_output = true,
                Action::Pause(id, is_paused) => self.connection(id).is_paused = is_paused,
                Action::Disk(lane, ticket, operations) => {
                    self.disk.submit(lane, ticket, operations);
                    self.begin_lane(lane, time);
                }
                Action::Read(id, read) => self.inputs.push(Input::Read(id, self.disk.read(read))),
                Action::Job(id, Job::Secret(length)) => {
                    let secret = (0..length).map(|_| self.chance.bits().to_le_bytes()[0]).collect();
                    self.inputs.push(Input::Job(id, JobResult::Secret(secret)));
                }
                // Users and roles may change while a password is hashed or a JWT is read.
                Action::Job(id, job) => {
                    let done = time + self.chance.pick(&[0, 1, 10]) * MILLISECOND;
                    self.jobs.push((done, Input::Job(id, self.work(job, time))));
                }
                Action::Measure => self.inputs.push(Input::Measured(Box::default())),
                Action::Close { .. } | Action::Stop(_) => {
                    return Err(Rule::Answered.broken(&format!("m0 asks for {action:?}")));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn work(&self, job: Job, time: u64) -> JobResult {
        match job {
            Job::SignToken { user, revision } => JobResult::Token(Some(jwt(&user, revision, time))),
            Job::ReadToken(text) => {
                let valid = read_jwt(&text).filter(|(.., signed)| time < signed + self.token_ttl);
                JobResult::Bearer(valid.map(|(user, revision, signed)| Bearer {
                    user: user.into(),
                    revision,
                    end: clock(signed + self.token_ttl).wall,
                }))
            }
            other => other.simulated(),
        }
    }

    fn connection(&mut self, id: ConnectionId) -> &mut Connection {
        &mut self.connections[id.0 as usize / 2]
    }

    fn begin_lane(&mut self, lane: Lane, time: u64) {
        self.lanes.extend(self.disk.begin(lane).map(|duration| (time + nanos(duration), lane)));
    }
}
