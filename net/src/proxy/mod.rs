//! The v2 proxy, which forwards client requests to a cluster's members and has no Raft log.
//!
//! Like [`Host`](crate::host::Host), the proxy is a state machine without I/O, and the same event loop drives
//! it. Each request becomes an *exchange*, which tries the endpoints in turn until one responds. The response
//! is streamed to the client. A *line* is an endpoint's connection pool and wait queue.
//!
//! ```text
//! client -> http1/http2 -> front      answered here, or
//!                          exchange   waits in the line of an endpoint
//!                          lines      hands out a connection, or has one opened
//!                          upstream   asks; head, pieces and end of the answer come back
//! client <- http1/http2 <- exchange
//!
//! refresh: every --proxy-refresh-interval a peer is asked who the members are now
//! ```
//!
//! It differs from etcd's proxy in three ways. A watch event is forwarded on arrival, not when a buffer is
//! full. A truncated response is never made to look complete. If an endpoint fails after its headers, but
//! before anything was forwarded, the client gets 502.
//!
//! # Invariants
//! - An exchange is either queued in one line or assigned to one connection.
//! - An idle connection belongs to one line, and a busy one to none.
//! - An endpoint is read no faster than the client reads: above a backlog limit its connection is paused.
//! - Clients, exchanges and their memory, dials and idle connections are limited. Client connections share
//!   one memory budget, as on a member.

mod client;
mod endpoints;
mod exchange;
mod fields;
mod front;
mod lines;
mod metrics;
mod refresh;
mod upstream;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorra_core::limits;
use quorra_core::random::Random;
use quorra_core::replica::StopReason;
use quorra_core::time::{Duration, Instant, Now};

use self::endpoints::Endpoints;
use self::exchange::{Exchange, Place};
use self::front::Front;
use self::lines::Lines;
use self::metrics::Metrics;
use self::refresh::Refresh;
use self::upstream::{Patience, Task, Upstream};
use crate::clients::{Clients, Server};
use crate::http::Limits;
use crate::machine::{Action, ConnectionId, Input, Level, Machine};

/// The proxy's settings.
#[derive(Clone, Debug)]
pub struct Options {
    /// `--proxy readonly`: only GET.
    pub read_only: bool,
    /// `--proxy-failure-wait`
    pub failure_wait: Duration,
    /// `--proxy-refresh-interval`
    pub refresh_interval: Duration,
    /// `--proxy-write-timeout`; zero is none.
    pub write_timeout: Duration,
    /// `--proxy-read-timeout`; zero is none.
    pub read_timeout: Duration,
    /// `--cors`; empty allows all.
    pub cors: Vec<String>,
    /// The limit on client connections, and on requests in flight. Each request may also need an upstream
    /// connection.
    pub connections_max: usize,
    /// The seed for shuffling the endpoints.
    pub seed: u64,
}

impl Options {
    fn patience(&self) -> Patience {
        Patience { write: self.write_timeout, read: self.read_timeout }
    }
}

/// The sequence number of an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ExchangeId(u64);

/// A running proxy.
#[derive(Debug)]
pub struct Proxy {
    options: Options,
    random: Random,
    front: Front,
    metrics: Metrics,
    endpoints: Endpoints,
    refresh: Refresh,
    /// The latest peer URLs, and whether [`Self::news`] has yet to return them.
    kept: Option<Vec<String>>,
    news: bool,
    clients: Clients<ExchangeId>,
    exchanges: BTreeMap<ExchangeId, Exchange>,
    exchanges_begun: u64,
    /// The total size of the requests of all exchanges.
    held_bytes: usize,
    lines: Lines,
    upstreams: BTreeMap<ConnectionId, Upstream>,
    dials: u64,
    /// Exchanges whose upstream is paused until the client catches up.
    paused: BTreeSet<(ConnectionId, ExchangeId)>,
    /// Upstreams with new output, to report to the driver at the next flush.
    writable: Vec<ConnectionId>,
    /// The timers of the upstream connections.
    timers: BTreeSet<(Instant, ConnectionId)>,
    actions: VecDeque<Action>,
    stopping: bool,
}

impl Proxy {
    /// Creates a proxy. It gets its first endpoints by requesting the member list from `peer_urls`.
    #[must_use]
    pub fn new(options: Options, peer_urls: Vec<String>, now: Now) -> Self {
        Self {
            clients: Clients::new(Limits {
                sockets: false,
                ..Limits::new(limits::REQUEST_BYTES_DEFAULT)
            }),
            random: Random::new(options.seed),
            front: Front::new(&options.cors, options.read_only),
            metrics: Metrics::default(),
            endpoints: Endpoints::new(options.failure_wait),
            refresh: Refresh::new(peer_urls, options.refresh_interval, now.monotonic),
            kept: None,
            news: false,
            exchanges: BTreeMap::new(),
            exchanges_begun: 0,
            held_bytes: 0,
            lines: Lines::default(),
            upstreams: BTreeMap::new(),
            dials: 0,
            paused: BTreeSet::new(),
            writable: Vec::new(),
            timers: BTreeSet::new(),
            actions: VecDeque::from([Action::Ready]),
            stopping: false,
            options,
        }
    }

    /// The peer URLs, if they have changed since the last call. The driver saves them for the next start.
    pub fn news(&mut self) -> Option<&[String]> {
        std::mem::take(&mut self.news).then_some(self.kept.as_deref()).flatten()
    }

    /// Panics if an invariant is broken; for tests and the fuzzer.
    pub fn check(&self) {
        for (id, exchange) in &self.exchanges {
            let client =
                self.clients.connections.get(&exchange.client).expect("an exchange has a client");
            let listed = client.calls.get(&exchange.stream);
            assert_eq!(listed, Some(id), "its client knows an exchange");
            if let Place::Asking(connection) = exchange.place {
                let task = self.upstreams.get(&connection).map(|upstream| upstream.task);
                assert_eq!(task, Some(Task::Exchange(*id)), "its connection knows an exchange");
            }
        }
        for (id, upstream) in &self.upstreams {
            if let Task::Exchange(exchange) = upstream.task {
                let place = self.exchanges.get(&exchange).map(|it| &it.place);
                let asks = matches!(place, Some(Place::Asking(connection)) if connection == id);
                assert!(asks, "a connection asks for an exchange that stands there");
            }
        }
        let calls = self.clients.connections.values().map(|client| client.calls.len());
        assert_eq!(calls.sum::<usize>(), self.exchanges.len(), "a call is an exchange");
        let held = self.exchanges.values().map(Exchange::bytes).sum::<usize>();
        assert_eq!(held, self.held_bytes, "what exchanges hold is counted");
    }

    fn on_flush(&mut self, now: Now) {
        self.advance_ready(now);
        self.make_room(now, false);
        self.clients.name_writable(&mut self.actions);
        for id in self.writable.drain(..) {
            if let Some(upstream) = self.upstreams.get_mut(&id) {
                upstream.writable = false;
                self.actions.push_back(Action::Write(id));
            }
        }
        if self.stopping && self.exchanges.is_empty() {
            self.actions.push_back(Action::Stop(StopReason::Asked));
        }
    }

    fn on_tick(&mut self, now: Now) {
        self.expire_connections(now);
        while let Some(&(at, id)) = self.timers.first()
            && at <= now.monotonic
        {
            self.timers.pop_first();
            self.on_upstream_timer(now, id);
        }
        if self.refresh.deadline() <= now.monotonic {
            self.on_refresh_due(now);
        }
    }

    /// Stops accepting requests. Those in flight may finish within the driver's grace period.
    fn on_stop(&mut self, now: Now) {
        self.stopping = true;
        for id in self.clients.connections.keys().copied().collect::<Vec<_>>() {
            if let Some(protocol) = self.client_protocol(id) {
                protocol.shut_down();
            }
            self.look_after(now, id);
        }
    }

    fn log_failure(&mut self, url: &str, reason: &str) {
        let line = format!("the endpoint {url} failed: {reason}");
        self.actions.push_back(Action::Log(Level::Info, line));
    }
}

impl Machine for Proxy {
    fn input(&mut self, now: Now, input: Input<'_>) {
        match input {
            Input::Accepted { connection, remote, security, .. } => {
                self.on_accepted(now, connection, remote, security);
            }
            Input::Connected(id) => self.on_connected(now, id),
            Input::Received(id, bytes) if is_client(id) => self.on_client_received(now, id, bytes),
            Input::Received(id, bytes) => self.on_upstream_received(now, id, bytes),
            Input::HalfClosed(id) if is_client(id) => self.on_client_half_closed(now, id),
            Input::HalfClosed(id) => self.on_upstream_half_closed(now, id),
            Input::Closed(id) if is_client(id) => self.remove(now, id),
            Input::Closed(id) => self.fail_upstream(now, id, "the connection was lost"),
            Input::Tick => self.on_tick(now),
            Input::Flush => self.on_flush(now),
            Input::Stop => self.on_stop(now),
            Input::Durable(..) | Input::Failed(..) | Input::Read(..) | Input::Job(..) => {
                unreachable!("a proxy asks nothing of a disk")
            }
            Input::Measured(_) => unreachable!("a proxy has nothing measured"),
            // A proxy's memory use is bounded, and it stores no data.
            Input::Memory { .. } | Input::Expiry(_) | Input::SetAside(_) => {}
        }
    }

    fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn deadline(&self) -> Instant {
        if self.clients.have_work() {
            return Instant(0);
        }
        let timer = self.timers.first().map(|(at, _)| *at);
        timer.into_iter().chain(self.clients.deadline()).fold(self.refresh.deadline(), Instant::min)
    }

    fn output(&mut self, connection: ConnectionId) -> &[u8] {
        if let Some(client) = self.clients.connections.get_mut(&connection) {
            return client.output();
        }
        self.upstreams.get_mut(&connection).map_or(&[], |upstream| upstream.wire.output())
    }

    fn written(&mut self, now: Now, connection: ConnectionId, bytes: usize) {
        match self.on_written(now, connection, bytes) {
            true => self.resume(connection),
            false => self.upstream_written(now, connection, bytes),
        }
    }
}

/// Whether a connection was accepted (even ID) rather than dialed (odd ID).
fn is_client(id: ConnectionId) -> bool {
    id.0.is_multiple_of(2)
}

#[cfg(test)]
mod tests;
