//! The event loop, which moves bytes between the operating system and a [`Machine`]: a member's host, or a
//! proxy.
//!
//! The *host* is the protocol logic, and does no I/O itself. Each *turn* (one iteration of the loop) polls,
//! delivers inputs to the host in the order that [`quorra_net::turn`] defines, and then performs the host's
//! actions.
//!
//! Idle connections cost nothing, because a turn visits only connections that are ready.

mod acceptor;
mod closing;
mod connection;
mod dialer;
mod early_probes;
mod handshake;
mod handshakes;
mod listeners;
mod log_throttle;
mod memory_sampler;
mod meter;
pub mod network;
mod operator;
mod rejections;
mod remote;
mod revocations;
mod socket;
mod supervisor;
mod systemd;
mod waiter;

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use mio::event::Event;
use mio::{Events, Token};
use quorra_core::disk::Lane;
use quorra_core::limits::BACKUP_STOP_SECONDS;
use quorra_core::replica::{JobId, JobResult, StopReason};
use quorra_core::time::{Instant, Now};
use quorra_net::host::{Action, ConnectionId, Input, Listener, Machine, Measured, Step};
use quorra_net::id_map::IdMap;
use quorra_net::tls::Expiry;
use quorra_net::turn::{self, Driver, Ready};

use crate::jobs::workers::Workers;
use crate::storage::disk::{Completion, Disk, Done};
use crate::storage::set_aside_watch::SetAsideListings;
use crate::system::clock::Clock;
use crate::system::memory::Memory;
use crate::system::process;
use crate::telemetry::otlp::Exporter;
use acceptor::Acceptor;
use connection::{Buffers, Connection, Phase, Received, Sent};
use dialer::{Attempt, Dialed, Dialer};
pub(crate) use early_probes::EarlyProbes;
use handshake::NewConnection;
use listeners::ACCEPTED_MAX;
pub use listeners::{Listening, Network, Secure};
use log_throttle::LogThrottle;
use memory_sampler::MemorySampler;
use meter::Meter;
pub(crate) use remote::{Remote, Stage};
use revocations::Revocations;
use supervisor::Stop;
pub use waiter::Waiter;
use waiter::{SIGNALS, TIMER, WAKER};

/// The most events that one poll returns. The rest stay queued in the kernel.
const EVENTS_MAX: usize = 1024;
/// How long a closed connection is kept for the other side to finish reading (as Go's server).
const LINGER: Duration = Duration::from_millis(500);
/// How long a closing connection may go without write progress. The host has such a timeout too, but it
/// counts output as written once that is encrypted, even if it is still buffered.
const CLOSING_STALL: Duration = Duration::from_secs(60);
/// How long a member that was asked to stop may take, apart from the last upload of its backup.
const STOP_TIME_MAX: Duration = Duration::from_secs(1);
/// A read from a peer below this size is taken for heartbeats, and does not keep memory sampling active.
const IDLE_PEER_BYTES: usize = 4 << 10;

/// How a reactor's run ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// A requested shutdown, with a leadership transfer if one was possible.
    Gracefully,
    /// The member was removed from the cluster.
    Removed,
    /// A second signal arrived, or a thread of an embedded member panicked.
    Interrupted,
    /// The member stopped itself because of this error.
    Failed(String),
}

/// An input to deliver to the host in the next turn.
enum Pending {
    Broken(ConnectionId),
    Job(JobId, JobResult),
    Measured(Box<Measured>),
}

/// A running member, or proxy.
pub struct Reactor<M> {
    waiter: Waiter,
    clock: Clock,
    host: M,
    /// `None` for a proxy, which has no WAL.
    disk: Option<Disk>,
    /// `None` for a proxy, which starts no jobs.
    workers: Option<Workers>,
    dialer: Dialer,
    acceptor: Acceptor,
    revocations: Revocations,
    log_throttle: LogThrottle,
    accepted: u64,
    connections: IdMap<ConnectionId, Connection>,
    connections_max: usize,
    ready: Ready,
    /// Closing connections, ordered by the time of their next check for write progress.
    closing: VecDeque<(Instant, ConnectionId)>,
    /// Lingering connections, ordered by deadline.
    lingering: VecDeque<(Instant, ConnectionId)>,
    pending: Vec<Pending>,
    /// Whether another thread may have sent a result. Each thread wakes the loop after sending.
    woken: bool,
    /// Whether the poller has reported a signal that has not been handled yet.
    signalled: bool,
    /// The deadline of a graceful shutdown, once one has been requested.
    stop_before: Option<Instant>,
    buffers: Buffers,
    meter: Meter,
    /// None where memory has no limit.
    memory: Option<MemorySampler>,
    /// None unless calls are traced.
    exporter: Option<Exporter>,
    /// Receives the earliest expiry of the member's certificates. `None` if it has no certificates.
    expiry: Option<Receiver<Expiry>>,
    /// Lists the old data that repairs have kept in `member/set-aside`. `None` without a data directory.
    set_aside: Option<SetAsideListings>,
}

impl<M: Machine> Reactor<M> {
    /// Creates a reactor, which starts with [`Self::run`]. `clock` must be the clock that produced the host's
    /// first `now`.
    pub fn new(
        waiter: Waiter,
        clock: Clock,
        host: M,
        disk: Option<Disk>,
        workers: Option<Workers>,
        network: Network,
    ) -> io::Result<Self> {
        let revocations = Revocations::watch(&network, &waiter)?;
        let acceptor = Acceptor::open(network.listeners, network.handshakes_max, &waiter)?;
        Ok(Self {
            dialer: Dialer::new(
                waiter.waker.clone(),
                network.dial_timeout,
                network.dial_source,
                network.dial_tls,
            ),
            log_throttle: LogThrottle::default(),
            waiter,
            clock,
            host,
            disk,
            workers,
            acceptor,
            revocations,
            accepted: 0,
            connections: IdMap::default(),
            connections_max: network.connections_max,
            ready: Ready::default(),
            closing: VecDeque::new(),
            lingering: VecDeque::new(),
            pending: Vec::new(),
            woken: true,
            signalled: false,
            stop_before: None,
            buffers: Buffers::default(),
            meter: Meter::default(),
            memory: None,
            exporter: None,
            expiry: None,
            set_aside: None,
        })
    }

    /// Makes the reactor report the process's memory usage and limit to the host.
    #[must_use]
    pub fn within(self, memory: Option<Memory>) -> Self {
        let memory = memory.map(|memory| MemorySampler::new(memory, self.clock.monotonic()));
        Self { memory, ..self }
    }

    /// Makes the reactor report the earliest certificate expiry to the host.
    #[must_use]
    pub fn with_expiry(self, expiry: Option<Receiver<Expiry>>) -> Self {
        Self { expiry, ..self }
    }

    /// Makes the reactor report to the host which old states repairs have left in `member/set-aside`.
    pub(crate) fn with_set_aside(self, states: SetAsideListings) -> Self {
        Self { set_aside: Some(states), ..self }
    }

    /// Makes the reactor send the host's trace spans to `exporter`.
    #[must_use]
    pub fn with_exporter(self, exporter: Option<Exporter>) -> Self {
        Self { exporter, ..self }
    }

    /// Runs the event loop until the member stops.
    pub fn run(mut self) -> io::Result<Ended> {
        let mut events = Events::with_capacity(EVENTS_MAX);
        self.meter.begin(self.clock.monotonic());
        self.waiter.supervisor.running();
        loop {
            self.waiter.wait(&mut events, self.meter.ended(), self.deadline())?;
            let now = self.clock.now();
            events.iter().for_each(|event| self.on_event(event));
            // The waker's event may still be queued in the kernel. Disk completions must not wait behind a
            // full batch of socket events, or behind a timer that would consider the disk stalled.
            self.woken |=
                events.iter().count() == EVENTS_MAX || self.host.deadline() <= now.monotonic;
            self.meter.begin(now.monotonic);
            if let Some(ended) = self.turn(now)? {
                return Ok(ended);
            }
            self.done(Step::Actions);
        }
    }

    /// When the next turn must run if no event arrives first.
    fn deadline(&self) -> Instant {
        if !self.ready.is_empty() || !self.pending.is_empty() {
            return Instant(0);
        }
        let accept = self.acceptor.resume_at();
        let [closing, linger] =
            [&self.closing, &self.lingering].map(|queue| queue.front().map(|(until, _)| *until));
        self.host.deadline().or_earlier(&[accept, closing, linger, self.stop_before])
    }

    /// Records a poll event for the coming turn.
    fn on_event(&mut self, event: &Event) {
        match event.token() {
            WAKER => self.woken = true,
            SIGNALS => self.signalled = true,
            TIMER => {}
            token if self.acceptor.on_event(token) => {}
            Token(connection) => {
                let id = ConnectionId(connection as u64);
                match self.connections.get_mut(&id).map(|known| known.on_event(event)) {
                    Some(true) => self.enqueue(id),
                    Some(false) => self.drop_broken(id),
                    None => {}
                }
            }
        }
    }

    fn turn(&mut self, now: Now) -> io::Result<Option<Ended>> {
        if let Some(ended) = self.take_signals(now) {
            return Ok(Some(ended));
        }
        let Ok(()) = turn::gather(self, now);
        self.woken = false;
        self.end_closing(now);
        self.end_lingering(now);
        self.perform(now)
    }

    /// The first signal asks the host to stop, the second ends the process.
    fn take_signals(&mut self, now: Now) -> Option<Ended> {
        let signalled = std::mem::take(&mut self.signalled);
        if let Some(stop) = self.waiter.supervisor.take_stop(signalled, self.stop_before.is_some())
        {
            if matches!(stop, Stop::Immediate) {
                return Some(self.stopped(Ended::Interrupted));
            }
            let upload = Duration::from_secs(if self.backs_up() { BACKUP_STOP_SECONDS } else { 0 });
            self.stop_before = Some(now.monotonic + STOP_TIME_MAX + upload);
            self.host.input(now, Input::Stop);
        }
        let late = self.stop_before.is_some_and(|deadline| deadline <= now.monotonic);
        late.then(|| self.stopped(Ended::Gracefully))
    }

    fn backs_up(&self) -> bool {
        self.workers.as_ref().is_some_and(|it| it.backups.is_some())
    }

    /// Ends a requested stop, with a warning if the backup may be incomplete.
    fn stopped(&self, how: Ended) -> Ended {
        if self.host.has_unfinished_upload() {
            log::warn!(
                "the last upload did not finish, so the backup may lack the newest writes. Keep the \
                 data directory until a member has uploaded them"
            );
        }
        how
    }

    /// Delivers results from the disk, worker and dialer threads to the host, and applies a changed CRL.
    fn hear_threads(&mut self, now: Now) {
        for answer in self.disk.iter().flat_map(Disk::completions) {
            if let Some(listings) = &self.set_aside
                && matches!(answer, Completion::Durable(Lane::Bulk, _) | Completion::Failed(..))
            {
                listings.refresh();
            }
            self.memory.iter_mut().for_each(|it| it.note_activity(now.monotonic));
            self.host.input(
                now,
                match answer {
                    Completion::Durable(lane, ticket) => Input::Durable(lane, ticket),
                    Completion::Failed(lane, ticket, failure) => {
                        Input::Failed(lane, ticket, failure)
                    }
                    Completion::Read(id, result) => Input::Read(id, result),
                },
            );
        }
        while let Some((id, result)) = self.workers.as_mut().and_then(Workers::take) {
            self.host.input(now, Input::Job(id, result));
        }
        if self.revocations.refresh() {
            self.drop_revoked();
        }
        self.finish_dialing(now);
    }

    fn finish_dialing(&mut self, now: Now) {
        while let Some(Attempt { id, url, result }) = self.dialer.next() {
            let registry = self.waiter.poll.registry();
            let opened = result.and_then(|dialed| {
                let Dialed { socket, filter, early } = dialed;
                if self.revocations.revokes(true, filter.as_deref()) {
                    return Err(io::Error::other("tls: the certificate is revoked"));
                }
                let secured = filter.map(|filter| (filter, url.clone()));
                Connection::open(socket, secured, id, true, registry).map(|open| (open, early))
            });
            match opened {
                Ok((connection, early)) => {
                    self.connections.insert(id, connection);
                    self.host.input(now, Input::Connected(id));
                    if !early.is_empty() {
                        self.host.input(now, Input::Received(id, &early));
                    }
                    self.enqueue(id);
                }
                Err(error) => {
                    let reason = error.to_string();
                    let news = self.log_throttle.is_news(&url, &reason, now.monotonic);
                    let level = if news { log::Level::Warn } else { log::Level::Debug };
                    log::log!(
                        level, "remote-peer" = url.as_str(), error = reason.as_str();
                        "cannot connect to a peer"
                    );
                    self.host.input(now, Input::Closed(id));
                }
            }
        }
    }

    /// How many connections may be accepted now. Drops lingering connections to make room. Returns at least
    /// 1, so that a client over the limit gets an error.
    fn room(&mut self) -> usize {
        while self.connections.len() + ACCEPTED_MAX > self.connections_max
            && let Some((_, id)) = self.lingering.pop_front()
        {
            self.connections.swap_remove(&id);
        }
        self.connections_max.saturating_sub(self.connections.len()).max(1)
    }

    /// Adds a connection to its ready queue if a read or write could make progress.
    fn enqueue(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.queued || !connection.is_ready() {
            return;
        }
        connection.queued = true;
        match connection.is_bulk() {
            true => self.ready.add_bulk(id),
            false => self.ready.add(id, connection.peer),
        }
    }

    fn perform(&mut self, now: Now) -> io::Result<Option<Ended>> {
        while let Some(action) = self.host.next_action() {
            match action {
                Action::Write(id) => {
                    let Some(connection) = self.connections.get_mut(&id) else { continue };
                    connection.has_output = true;
                    match connection.is_bulk() {
                        true => self.enqueue(id),
                        false => self.send(now, id),
                    }
                }
                Action::Pause(id, paused) => {
                    if let Some(connection) = self.connections.get_mut(&id) {
                        connection.paused = paused;
                    }
                    self.enqueue(id);
                }
                Action::Close { connection, at_once } => self.close(now, connection, at_once),
                Action::Connect(id, url) => self.dialer.dial(id, url),
                Action::Disk(lane, ticket, operations) => {
                    self.disk().submit(lane, ticket, operations);
                }
                Action::Read(id, read) => self.disk().read(id, read),
                Action::Job(id, job) => {
                    let workers = self.workers.as_mut();
                    let done = workers.map_or(Ok(None), |workers| workers.begin(id, job))?;
                    self.pending.extend(done.map(|result| Pending::Job(id, result)));
                }
                Action::Notice(notice) => operator::notice(notice),
                Action::Ready => self.waiter.supervisor.ready(),
                Action::Log(level, line) => operator::log(level, &line),
                Action::Event(event) => operator::event(&event),
                Action::LogLevel(level) => self.waiter.supervisor.set_log_level(level),
                Action::Measure => self.pending.push(Pending::Measured(Box::new(self.measure()))),
                Action::Trace(spans) => {
                    if let Some(exporter) = &self.exporter {
                        exporter.export(spans);
                    }
                }
                Action::Stop(StopReason::Asked) => {
                    return Ok(Some(self.stopped(Ended::Gracefully)));
                }
                // As in etcd, removal is not a failure, so that a service manager does not restart the
                // member.
                Action::Stop(reason @ StopReason::Removed) => {
                    log::warn!("{}", operator::reason(reason));
                    return Ok(Some(Ended::Removed));
                }
                Action::Stop(reason) => {
                    return Ok(Some(Ended::Failed(operator::reason(reason))));
                }
            }
        }
        Ok(None)
    }

    fn disk(&self) -> &Disk {
        self.disk.as_ref().expect("only a member has a log, and it was given a disk")
    }

    fn measure(&self) -> Measured {
        let measured = Measured {
            steps: self.meter.steps,
            memory_bytes_max: self.memory.as_ref().map(|it| it.memory.bytes_max()),
            ..process::measure()
        };
        match self.disk.as_ref().map(Disk::done) {
            Some(Done { log_bytes, log_writes, log_syncs, bulk_syncs }) => {
                Measured { log_bytes, log_writes, log_syncs, bulk_syncs, ..measured }
            }
            None => measured,
        }
    }

    /// Writes the host's output for a connection, until the socket blocks or the turn's limit is reached.
    fn send(&mut self, now: Now, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if !connection.has_output {
            return;
        }
        let sent = connection.send(&mut self.host, id, now);
        match (sent, connection.phase) {
            (Sent::All, Phase::Closing) => self.linger(now, id),
            (Sent::All | Sent::Blocked, _) => {}
            (Sent::More, _) => self.enqueue(id),
            (Sent::Broken, _) => self.drop_broken(id),
        }
    }
}

impl<M: Machine> Driver for Reactor<M> {
    type Error = !;

    fn machine(&mut self) -> &mut impl Machine {
        &mut self.host
    }

    fn ready(&mut self) -> &mut Ready {
        &mut self.ready
    }

    fn serve(&mut self, now: Now, id: ConnectionId) -> Result<usize, !> {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.queued = false;
        }
        self.send(now, id);
        let Some(connection) = self.connections.get_mut(&id) else { return Ok(0) };
        if !connection.wants_read() {
            return Ok(0);
        }
        let (open, is_peer) = (connection.phase == Phase::Open, connection.peer);
        let mut count = 0;
        match connection.receive(&mut self.buffers) {
            Received::Bytes(bytes) if open => {
                count = bytes.len();
                self.host.input(now, Input::Received(id, bytes));
            }
            Received::End if open => self.host.input(now, Input::HalfClosed(id)),
            Received::Bytes(_) | Received::Nothing => {}
            Received::Refused(error) => self.drop_refused(now, id, &error),
            Received::End | Received::Broken => self.drop_broken(id),
        }
        if !is_peer || count >= IDLE_PEER_BYTES {
            self.memory.iter_mut().for_each(|it| it.note_activity(now.monotonic));
        }
        self.enqueue(id);
        Ok(count)
    }

    fn tell_answers(&mut self, now: Now) {
        if self.woken {
            self.hear_threads(now);
        }
        for pending in std::mem::take(&mut self.pending) {
            self.host.input(
                now,
                match pending {
                    Pending::Broken(id) => Input::Closed(id),
                    Pending::Job(id, result) => Input::Job(id, result),
                    Pending::Measured(measured) => Input::Measured(measured),
                },
            );
        }
        if let Some(expiry) = self.expiry.as_ref().and_then(|told| told.try_recv().ok()) {
            self.host.input(now, Input::Expiry(Box::new(expiry)));
        }
        if let Some(states) = self.set_aside.as_ref().and_then(SetAsideListings::newest) {
            self.host.input(now, Input::SetAside(states));
        }
        let is_short = self.host.is_short_of_memory();
        let measured = self.memory.as_mut().and_then(|it| it.sample(now.monotonic, is_short));
        if let Some((resident_bytes, bytes_max)) = measured {
            self.host.input(now, Input::Memory { resident_bytes, bytes_max });
        }
    }

    fn accept(&mut self, now: Now) {
        if !self.woken && self.acceptor.resume_at().is_none() {
            return;
        }
        let room = self.room();
        for new_connection in self.acceptor.new_connections(now.monotonic, room) {
            let NewConnection { socket, filter, listener, remote, security, early } =
                new_connection;
            let connection = ConnectionId(self.accepted * 2);
            self.accepted += 1;
            self.memory.iter_mut().for_each(|it| it.note_activity(now.monotonic));
            let peer = listener == Listener::Peer;
            // The handshake may have begun under an older CRL.
            if self.revocations.revokes(peer, filter.as_deref()) {
                continue;
            }
            let registry = self.waiter.poll.registry();
            let secured = filter.map(|filter| (filter, remote.clone()));
            match Connection::open(socket, secured, connection, peer, registry) {
                Ok(opened) => {
                    self.connections.insert(connection, opened);
                    let remote = &remote;
                    let input = Input::Accepted { connection, listener, remote, security };
                    self.host.input(now, input);
                    if !early.is_empty() {
                        self.host.input(now, Input::Received(connection, &early));
                    }
                }
                Err(error) => {
                    log::warn!(
                        error:% = error;
                        "cannot register a connection for polling, so it was closed"
                    );
                }
            }
            self.done(Step::Tick);
        }
    }

    fn is_before(&mut self, time: Instant) -> bool {
        self.meter.ended() < time
    }

    fn done(&mut self, step: Step) {
        self.meter.end(step, self.clock.monotonic());
    }
}
