//! A whole etcd server without an operating system.
//!
//! The *host* combines the *replica* (Raft, the WAL and the stores), the *links* (the connections to peers)
//! and the client connections. A *driver* does all I/O for it. A *turn* is one iteration of the event loop. A
//! *call* is a client's RPC or HTTP request.
//!
//! A driver's loop, the same in production and in the simulator:
//!
//! ```text
//! wait until host.deadline(), or until something comes
//! for each thing that came: host.input(now, ..)      peers' bytes and disk answers first
//! host.input(now, Input::Flush)
//! while let Some(action) = host.next_action(): perform it
//! ```
//!
//! Output bytes stay in the host until the driver's socket takes them: [`Action::Write`] says that
//! a connection has some, [`Host::output`] shows them, [`Host::written`] takes them away. So the
//! host always knows how far a slow client is behind.
//!
//! # A request, followed through
//!
//! ```text
//! Received -> connection   sniffed once: HTTP/1.1, HTTP/2, or another member
//!          -> protocol     an event: a request, whole
//!          -> api          an immediate response, or a waiting call and a request to the replica
//!          -> replica      under a RequestId; this turn's Flush makes the batch
//! effect   -> the call     turns the reply into a response
//!          -> protocol     bytes; one Write for each connection at the turn's end
//! ```
//!
//! # Invariants
//! - Each open request to the replica has one `Owner`, usually a client's call. When a call ends,
//!   its requests are canceled, except one whose reply its cleanup needs.
//! - The work of a turn does not grow with the number of connections: those with pending work are
//!   in a queue, and timers are in an ordered set.
//! - A connection holds a bounded number of bytes: what does not fit is not read ([`Action::Pause`]).

mod accesses;
mod account;
mod admission;
mod audit;
mod calls;
mod check;
mod complaints;
mod cost;
mod crowd;
mod disk_watch;
mod ending;
mod event_log;
mod identity;
mod impairment;
mod installation_log;
mod key;
mod leaving;
mod long_compares;
mod observing;
mod peer_top;
mod publish;
mod shortage;
mod slow_log;
mod startup_gate;
mod throttle;
mod traffic;
mod unauthenticated_peers;
mod waiting;
mod watch_counts;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorra_core::disk::Lane;
use quorra_core::raft::Notice;
use quorra_core::replica::{self, Effect, Effects, Replica, RequestId, StopReason};
use quorra_core::time::{Instant, Now};

use self::admission::Admission;
use self::audit::AuditLog;
pub use self::audit::{AuditLevel, AuditQueue};
use self::complaints::Complaints;
use self::ending::Ending;
use self::event_log::EventLog;
use self::impairment::Impairment;
use self::observing::Observer;
use self::peer_top::PeerTop;
use self::publish::Publish;
use self::shortage::Shortage;
pub use self::shortage::reserved_bytes;
pub use self::slow_log::SlowThresholds;
use self::startup_gate::StartupGate;
use self::unauthenticated_peers::UnauthenticatedPeers;
use self::waiting::Waiting;
use crate::api::{Backlog, Call, Service};
use crate::arbitration::{self, Arbiter};
use crate::clients::{Clients, Connection, Server, Sniffed};
use crate::http::{Limits, StreamId};
use crate::id_map::IdMap;
pub use crate::machine::{
    Action, ConnectionId, Input, Level, Listener, LogEvent, Machine, Security,
};
pub use crate::options::{Options, Ui, V3Options};
use crate::peer::{Links, Order};
use crate::statistics::Story;
pub use crate::statistics::{
    Calls, Counter, Histogram, KeysCount, KeysMethod, Latency, Measured, Peer, Probe, REFUSALS,
    Rate, Requests, Seen, Statistics, Step, Steps, Versions,
};
pub use crate::tls::Identity;
use crate::trace::Tracer;

/// How many connections a peer listener accepts beyond `connections_max`, so that clients cannot
/// lock out the other members.
pub const PEER_CONNECTIONS_RESERVED: usize = 96;

/// A member: its replica and all its connections.
pub struct Host {
    options: Options,
    service: Service,
    shortage: Shortage,
    statistics: Statistics,
    replica: Replica,
    effects: Effects,
    links: Links,
    arbiter: Arbiter,
    /// The member has published its client URLs. `Action::Ready` is due as soon as it may serve clients.
    is_ready_due: bool,
    clients: Clients<Box<Waiting>>,
    /// The memory of all long-lived or growing calls, such as watches.
    calls_bytes: usize,
    backlog: Backlog,
    owners: IdMap<RequestId, Owner>,
    /// Ended calls with cleanup to do, by the request whose reply they wait for.
    left: BTreeMap<RequestId, Call>,
    requests: u64,
    /// The replica has received a request since its last flush began, so the next turn is due at once.
    has_asked: bool,
    call_deadlines: BTreeSet<(Instant, ConnectionId, StreamId)>,
    publish: Publish,
    startup_gate: StartupGate,
    impairment: Impairment,
    unauthenticated_peers: UnauthenticatedPeers,
    admission: Admission,
    audit: Option<AuditLog>,
    slow: Option<SlowThresholds>,
    complaints: Complaints,
    observer: Observer,
    peer_top: PeerTop,
    event_log: EventLog,
    /// `--enable-v2` was not given, so the cluster's data decides whether v2 is served: see
    /// `with_implicit_v2`.
    is_v2_implicit: bool,
    /// This member is generating or proposing the cluster key, with which members authenticate each other.
    key_is_asked: bool,
    /// The cluster version that was logged last, or empty.
    told_version: String,
    /// Calls that wait for the driver's answer to `Action::Measure`.
    measuring: Vec<(ConnectionId, StreamId)>,
    actions: VecDeque<Action>,
    ending: Ending,
    stopped: bool,
    /// The cached deadline, cleared whenever the driver changes anything. The driver reads it both
    /// before and after it waits.
    deadline: OnceCell<Instant>,
}

/// Who waits for a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owner {
    Publish,
    Key,
    Call(ConnectionId, StreamId),
    /// An ended call with cleanup to do.
    Left,
    /// A request that waits until the user of its token is known.
    Identify,
}

impl Host {
    /// Creates the host for a recovered replica. It publishes its name and client URLs as soon as
    /// it can.
    #[must_use]
    pub fn new(options: Options, mut replica: Replica, now: Now) -> Self {
        replica.expect_key_material();
        let me = replica.id();
        let mut links = Links::new(me, options.incarnation, me.0 ^ options.incarnation.0);
        links.set_levels(replica.state().level(), replica.levels().supported());
        links.set_members(now.monotonic, replica.membership());
        let mut host = Self {
            service: Service::new(&options),
            clients: Clients::new(Limits {
                streams_max: options.v3.streams_max,
                pings: options.v3.pings,
                ..Limits::new(options.request_bytes_max)
            }),
            shortage: Shortage::default(),
            statistics: Statistics {
                commit: "unknown",
                started: now.wall,
                leader_since: now.wall,
                ..Statistics::default()
            },
            arbiter: Arbiter::new(arbitration::Settings::default(), None, &replica, now.monotonic),
            is_ready_due: false,
            options,
            replica,
            effects: Effects::new(),
            links,
            calls_bytes: 0,
            backlog: Backlog::default(),
            owners: IdMap::default(),
            left: BTreeMap::new(),
            requests: 0,
            has_asked: false,
            call_deadlines: BTreeSet::new(),
            publish: Publish::Waiting(now.monotonic),
            startup_gate: StartupGate::Idle,
            impairment: Impairment::default(),
            unauthenticated_peers: UnauthenticatedPeers::default(),
            admission: Admission::default(),
            audit: None,
            slow: None,
            complaints: Complaints::default(),
            observer: Observer::new(now.monotonic),
            peer_top: PeerTop::default(),
            event_log: EventLog::default(),
            is_v2_implicit: false,
            key_is_asked: false,
            told_version: String::new(),
            measuring: Vec::new(),
            actions: VecDeque::new(),
            ending: Ending::NotYet,
            stopped: false,
            deadline: OnceCell::new(),
        };
        host.tell_removal();
        host.drain(now);
        host
    }

    /// Enables the tracing of calls: see [`Action::Trace`].
    #[must_use]
    pub fn with_tracer(mut self, tracer: Option<Tracer>) -> Self {
        self.statistics.requests.tracer = tracer;
        self
    }

    /// Writes an audit log to this queue.
    #[must_use]
    pub fn with_audit(mut self, level: AuditLevel, queue: Box<dyn AuditQueue>) -> Self {
        let log = self.audit.insert(AuditLog::new(level, queue, self.replica.id()));
        log.mark(self.statistics.started, "start");
        self.statistics.browsed = Some(None.into());
        self
    }

    /// Configures the routes `/kv` and `/services`.
    #[must_use]
    pub fn with_http_api(mut self, options: crate::options::HttpApiOptions) -> Self {
        self.service.http_api.options = options;
        self
    }

    /// Logs slow requests.
    #[must_use]
    pub fn with_slow_log(mut self, thresholds: SlowThresholds) -> Self {
        self.slow = Some(thresholds);
        self
    }

    /// Names the commit that the binary was built from, for peers, metrics and the dashboard.
    #[must_use]
    pub fn with_commit(mut self, commit: &'static str) -> Self {
        self.statistics.commit = commit;
        self
    }

    /// Lists the given settings in `/debug/vars`, which needs no login.
    #[must_use]
    pub fn with_settings(mut self, settings: Vec<String>) -> Self {
        self.statistics.settings = settings;
        self
    }

    /// Provides the settings that `quorractl doctor` compares between members.
    #[must_use]
    pub fn with_protections(mut self, protections: crate::statistics::Protections) -> Self {
        self.statistics.protections = protections;
        self
    }

    /// Says whether `--enable-v2` only has its default value. Then the v2 API is not served if the
    /// data came from an etcd that v3 authentication protected.
    #[must_use]
    pub fn with_implicit_v2(mut self, is_implicit: bool) -> Self {
        self.is_v2_implicit = is_implicit;
        self.close_v2();
        self
    }

    /// Names a data directory of etcd's that this member does not use, for `doctor`.
    #[must_use]
    pub fn with_unused_directory(mut self, path: Option<String>) -> Self {
        self.statistics.unused_directory = path;
        self
    }
}

impl Machine for Host {
    fn input(&mut self, now: Now, input: Input<'_>) {
        if self.stopped {
            return;
        }
        self.deadline.take();
        match input {
            Input::Accepted { connection, listener, remote, security } => {
                if self.has_room(now, connection, listener, remote) {
                    self.clients.accept(
                        connection,
                        Connection::new(listener, remote, security, now)
                            .for_sites(self.service.sites()),
                    );
                }
            }
            Input::Connected(id) => {
                self.arbitrate(now);
                let replica = &self.replica;
                self.links.connected(now.monotonic, id, &|peer| replica.acknowledged_by(peer));
            }
            Input::Received(id, bytes) => self.on_received(now, id, bytes),
            Input::HalfClosed(id) => self.on_half_closed(now, id),
            Input::Closed(id) => self.on_closed(now, id),
            Input::Durable(lane, ticket) => {
                self.note_sync(now, lane, ticket);
                self.step(now, replica::Input::Durable(lane, ticket));
            }
            Input::Failed(lane, ticket, failure) => {
                self.observer.disk.finished(now.monotonic, lane, ticket);
                self.step(now, replica::Input::Failed(lane, ticket, failure));
            }
            Input::Read(id, bytes) => self.step(now, replica::Input::Read(id, bytes)),
            Input::Job(id, result) => self.step(now, replica::Input::Job(id, result)),
            Input::Measured(measured) => self.on_measured(now, *measured),
            Input::Memory { resident_bytes, bytes_max } => {
                self.on_memory(now, resident_bytes, bytes_max);
            }
            Input::Expiry(expiry) => self.statistics.expiry = Some(*expiry),
            Input::SetAside(states) => {
                self.replica.note_set_aside(states.iter().map(|state| state.number));
                self.statistics.set_aside = states;
            }
            Input::Tick => self.on_tick(now),
            Input::Flush => self.on_flush(now),
            Input::Stop => self.on_stop(now),
        }
        self.drain(now);
    }

    fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Instant {
        *self.deadline.get_or_init(|| self.earliest_deadline())
    }

    fn is_short_of_memory(&self) -> bool {
        self.clients.budget.is_short
    }

    fn has_unfinished_upload(&self) -> bool {
        self.replica.has_unfinished_upload()
    }

    fn output(&mut self, connection: ConnectionId) -> &[u8] {
        self.deadline.take();
        match self.clients.connections.get_mut(&connection) {
            Some(found) => found.output(),
            None => self.links.output(connection),
        }
    }

    fn written(&mut self, now: Now, connection: ConnectionId, bytes: usize) {
        self.deadline.take();
        if self.on_written(now, connection, bytes) {
            self.statistics.client_sent += bytes as u64;
            return;
        }
        if let Some(peer) = self.links.peer_of(connection) {
            self.statistics.peers.entry(peer).or_default().sent_bytes += bytes as u64;
        }
        self.links.written(now.monotonic, connection, bytes);
    }
}

impl Host {
    /// The replica, so that the simulator, fuzz targets and benchmarks can inspect its state.
    #[must_use]
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The events that this member has recorded, such as elections, for the simulator's timeline.
    #[must_use]
    pub fn story(&self) -> &Story {
        &self.statistics.story
    }

    /// The number of client requests that have not had their final reply from the replica.
    #[must_use]
    pub fn requests_open(&self) -> usize {
        self.owners.values().filter(|owner| matches!(owner, Owner::Call(..))).count()
    }

    fn earliest_deadline(&self) -> Instant {
        if self.clients.have_work() || self.has_asked {
            return Instant(0);
        }
        let timer = self.clients.deadline();
        let call = self.call_deadlines.first().map(|(at, ..)| *at);
        let look = Some(self.observer.deadline());
        self.replica.deadline().or_earlier(&[
            look,
            self.links.deadline(),
            self.arbiter.deadline(),
            timer,
            call,
            self.publish.deadline(),
            self.startup_gate.deadline(),
            self.admission.deadline(),
            self.ending.deadline(),
            self.peer_top.deadline(),
            self.backlog.revisions.borrow().deadline(),
        ])
    }

    fn step(&mut self, now: Now, input: replica::Input) {
        self.replica.step(now, input, &mut self.effects);
    }

    fn log(&mut self, level: Level, line: String) {
        self.actions.push_back(Action::Log(level, line));
    }

    fn close_v2(&mut self) {
        if self.options.v2 && self.is_v2_implicit && self.replica.state().is_v2_closed() {
            self.options.v2 = false;
            let text = "the v2 API is disabled, because this data comes from an etcd with v3 \
                        authentication and no v2 keys. To serve it, set --enable-v2=true";
            self.log(Level::Info, text.to_owned());
        }
    }

    fn on_received(&mut self, now: Now, id: ConnectionId, bytes: &[u8]) {
        let Some(sniffed) = self.clients.receive(now, id, bytes) else {
            let replica = &self.replica;
            let mark = |peer| replica.acknowledged_by(peer);
            self.links.receive(now.monotonic, id, bytes, &mark);
            if self.links.has_encounter() {
                self.arbitrate(now);
            }
            if let Some(peer) = self.links.peer_of(id) {
                self.statistics.peers.entry(peer).or_default().received_bytes += bytes.len() as u64;
                if self.links.is_within_entries(id) {
                    self.replica.note_partial_message(peer);
                }
            }
            return;
        };
        self.statistics.client_received += bytes.len() as u64;
        match sniffed {
            Sniffed::Stays => _ = self.advance(now, id),
            Sniffed::Tls(line) => {
                self.complain(now, "refused connections", line);
                self.advance(now, id);
            }
            Sniffed::Peer(beginning) => {
                let caller = self.clients.connections.swap_remove(&id);
                self.arbitrate(now);
                self.links.accept(now.monotonic, id);
                if caller.is_some_and(|it| it.security.identity().is_some()) {
                    self.links.certify(id);
                }
                self.on_received(now, id, &beginning);
            }
        }
    }

    /// A half-close ends a peer connection. A client may still read its response.
    fn on_half_closed(&mut self, now: Now, id: ConnectionId) {
        if self.links.contains(id) {
            self.links.closed(now.monotonic, id);
            self.actions.push_back(Action::Close { connection: id, at_once: true });
            return;
        }
        let Some(connection) = self.clients.connections.get(&id) else { return };
        // Like Go's server, treat a watcher's half-close as a disconnect, which would otherwise go
        // unnoticed. The same goes for a stream with no open request, which would stay forever.
        let measuring = |stream| self.measuring.contains(&(id, stream));
        let has_left = connection.calls.iter().any(|(stream, call)| {
            let mut requests = call.requests.iter().peekable();
            let is_silent = requests.peek().is_none() && !measuring(*stream);
            is_silent || requests.any(|pending| pending.is_watch)
        });
        // A half-close can also mean that the client has given up, so its waiting writes must not be sent.
        connection.calls.values().for_each(|call| call.requests.withdraw(&mut self.replica));
        self.on_input_ended(now, id, has_left);
    }

    fn on_closed(&mut self, now: Now, id: ConnectionId) {
        if self.links.contains(id) {
            self.links.closed(now.monotonic, id);
        } else {
            self.remove(now, id);
        }
    }

    fn on_tick(&mut self, now: Now) {
        if now.monotonic >= self.arbiter.next_review {
            self.arbitrate(now);
        }
        self.step(now, replica::Input::Tick);
        self.links.tick(now.monotonic);
        if self.statistics.top.is_counting() {
            traffic::count_watchers(
                &self.statistics.top,
                &self.admission.watches,
                self.replica.state().v3(),
            );
        }
        self.audit.iter_mut().for_each(|log| log.tick(now.wall));
        self.expire_calls(now);
        self.expire_connections(now);
        let has_leader = self.replica.raft().leader().is_some();
        if self.publish.is_due(now.monotonic, has_leader, self.may_publish()) {
            self.publish = Publish::Asked;
            self.ask(now, Owner::Publish, publish::request(&self.options));
        }
        self.tell_version();
        self.sum_up_complaints(now);
        self.observe(now);
    }

    fn on_flush(&mut self, now: Now) {
        self.drain(now);
        self.advance_ready(now);
        self.end_if_idle(now);
        self.has_asked = false;
        self.share_work(now);
        self.step(now, replica::Input::Flush);
        self.links.set_levels(self.replica.state().level(), self.replica.levels().supported());
        if !self.links.has_history() && self.replica.state().cluster_key().is_some() {
            // Check for a split brain before the first response: peers may already have reported that another
            // cluster has replaced this one, and then no client may be served.
            self.arbitrate(now);
        }
        self.close_v2();
        self.statistics.top.thin(now.monotonic);
        self.statistics.carried_out(self.replica.operations());
        let events = self.event_log.of_turn(now.monotonic, &self.replica);
        self.actions.extend(events.into_iter().map(Action::Event));
        self.drain(now);
        self.open_startup_gate_if_due(now);
        self.follow_impairment(now);
        self.release_requests(now);
        self.pull_answers(now);
        self.drain(now);
        self.limit_buffers(now);
        self.limit_backlog(now);
        self.limit_calls(now);
        if !self.links.has_key() || !self.links.has_history() {
            self.look_for_key(now);
            self.drain(now);
        }
        if let Some(log) = &mut self.audit {
            log.flush(now.wall);
            self.statistics.audited = log.totals;
        }
        self.advance_peer_top(now.monotonic);
        self.name_writable();
        if let Some(spans) = self.statistics.requests.tracer.as_ref().and_then(Tracer::take_ended) {
            self.actions.push_back(Action::Trace(spans));
        }
    }

    /// Emits `Action::Write` for each peer or client connection with new output.
    fn name_writable(&mut self) {
        while let Some(id) = self.links.next_writable() {
            self.actions.push_back(Action::Write(id));
        }
        self.clients.name_writable(&mut self.actions);
    }

    /// Carries out what the replica and the links have asked for (`Effect`s and `Order`s), until nothing is
    /// left.
    fn drain(&mut self, now: Now) {
        while !self.stopped {
            if let Some(effect) = self.effects.pop() {
                self.on_effect(now, effect);
            } else if let Some(order) = self.links.next_order() {
                self.on_order(now, order);
            } else if let Some(peer) = self.links.next_exited() {
                self.replica.note_peer_exit(now.monotonic, peer);
            } else if let Some(peer) = self.links.next_blocked() {
                self.replica.note_blocked_link(peer);
            } else if let Some(position) = self.links.take_acknowledged() {
                self.replica.note_acknowledged(now.monotonic, position);
            } else {
                return;
            }
        }
    }

    fn on_effect(&mut self, now: Now, effect: Effect) {
        match effect {
            Effect::Disk(lane, ticket, operations) => {
                self.observer.ordered(now.monotonic, lane, ticket);
                if lane == Lane::Bulk {
                    self.statistics.story.ordered(now.wall, self.replica.id(), &operations);
                }
                self.actions.push_back(Action::Disk(lane, ticket, operations));
            }
            Effect::Read(id, read) => self.actions.push_back(Action::Read(id, read)),
            Effect::Job(id, job) => self.actions.push_back(Action::Job(id, job)),
            Effect::Send(to, message) => {
                self.statistics.sent(now.monotonic, to, &message);
                if let Some(unsent) = self.links.try_send(now.monotonic, to, message) {
                    self.replica.note_unsent(to, unsent, &mut self.effects);
                }
            }
            Effect::Reply(request, reply) => self.on_reply(now, request, reply),
            Effect::Members => {
                let members = &self.replica.membership().members;
                // Keep connected peers too: while a new member replays the log, its member list may lack even
                // the leader.
                self.statistics.peers.retain(|id, peer| peer.is_up || members.contains_key(id));
                self.links.set_members(now.monotonic, self.replica.membership());
                self.tell_removal();
                // This effect also follows a snapshot from the leader, whose state may disable the v2 API.
                self.close_v2();
            }
            Effect::Notice(notice) => self.on_notice(now, notice),
            Effect::Stop(reason) => self.stop(now, reason),
        }
    }

    fn on_notice(&mut self, now: Now, notice: Notice) {
        self.statistics.story.noticed(now.wall, self.replica.id(), &notice);
        if let Notice::Leader { leader: Some(leader), .. } = notice {
            self.statistics.leader_changes += 1;
            if self.statistics.leader.replace(leader) != Some(leader) {
                self.statistics.leader_since = now.wall;
            }
            self.publish.leader_found(now.monotonic);
        }
        self.actions.extend(event_log::of_notice(notice, &self.replica).map(Action::Event));
        self.actions.push_back(Action::Notice(notice));
    }

    fn on_order(&mut self, now: Now, order: Order) {
        match order {
            Order::Connect(id, url) => self.actions.push_back(Action::Connect(id, url)),
            Order::Close { connection, at_once } => {
                self.actions.push_back(Action::Close { connection, at_once });
            }
            Order::Up { peer, acknowledged } => {
                let known = self.statistics.peers.entry(peer).or_default();
                known.set_up(true);
                known.heard.lost = None;
                self.statistics.split.remove(peer);
                self.statistics.story.returned(now.wall, peer);
                if let Some(incarnation) = self.links.incarnation_of(peer) {
                    self.replica.note_incarnation(peer, incarnation);
                }
                self.step(now, replica::Input::Connected { peer, acknowledged });
                self.send_vitals(now.monotonic, peer);
            }
            Order::Down(peer) => {
                let known = self.statistics.peers.entry(peer).or_default();
                known.set_up(false);
                known.heard.lost = Some(now.wall);
                self.statistics.story.lost(now.wall, peer);
                self.step(now, replica::Input::Disconnected(peer));
            }
            Order::Message(from, message) => {
                self.statistics.received(now.monotonic, from, &message);
                self.statistics.story.heard(now.wall, from, &message);
                self.step(now, replica::Input::Peer(from, message));
            }
            Order::OtherCluster(peer) => self.report_split(peer, self.replica.standing(), None),
            Order::OtherHistory { peer, ours, theirs } => {
                self.report_split(peer, ours, Some(theirs));
            }
            Order::Unreadable(peer) => {
                self.statistics.peers.entry(peer).or_default().unreadable_at = Some(now.monotonic);
            }
            Order::Vitals(from, mut vitals) => {
                let level = crate::version::take_level(&mut vitals.version);
                self.step(now, replica::Input::Level(from, level));
                let is_short = vitals.memory.is_some_and(|memory| memory.is_short);
                self.step(now, replica::Input::PeerMemory { peer: from, is_short });
                self.note_disk_hangs(now.monotonic);
                let committed = self.replica.header().commit_index;
                let known = self.statistics.peers.entry(from).or_default();
                if let Some(took) = known.heard.hear(now, committed, *vitals) {
                    known.round_trips.count(took);
                }
            }
            Order::Removed(by) => self.step(now, replica::Input::Removed(by)),
            Order::Superseded => self.stop(now, StopReason::Superseded),
            Order::Complain(about, line) => self.complain(now, about, line),
            Order::Log(level, line) => self.log(level, line),
            Order::Event(event) => self.actions.push_back(Action::Event(event)),
        }
    }
}

#[cfg(test)]
mod tests;
