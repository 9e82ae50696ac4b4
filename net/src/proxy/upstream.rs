//! The connections that a proxy opens: to members' client URLs (*endpoints*) to forward requests, and to
//! their peer URLs to fetch the member list.
//!
//! An *exchange* is one client request with its response. The proxy does no I/O itself: it queues actions for
//! the *driver*, which owns the sockets.

use std::sync::Arc;

use bytes::Buf;
use quorra_core::time::{Duration, Instant, Now};

use super::{Action, ExchangeId, Proxy};
use crate::http1::client::{self, Event};
use crate::machine::ConnectionId;

/// How long an idle connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// A connection that the proxy has opened, or is opening.
#[derive(Debug)]
pub(super) struct Upstream {
    /// The URL of the endpoint or peer.
    pub(super) url: Arc<str>,
    pub(super) task: Task,
    pub(super) wire: client::Connection,
    /// The connection is being reused, so the server may have closed it while it was idle.
    pub(super) used: bool,
    /// The connection is in `Proxy::writable`.
    pub(super) writable: bool,
    /// The driver was told to stop reading.
    pub(super) paused: bool,
    /// The time of the last read or write.
    pub(super) moved: Instant,
    /// The time of its entry in `Proxy::timers`.
    pub(super) timer: Option<Instant>,
}

/// What a connection is there for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// Being dialed. It will serve the endpoint's oldest queued exchange.
    Dialing,
    /// In the endpoint's idle pool.
    Idle,
    /// Carrying a client's request.
    Exchange(ExchangeId),
    /// Dialing a peer, or requesting its member list.
    Refresh,
}

/// The upstream timeouts. Zero disables a timeout.
#[derive(Clone, Copy, Debug)]
pub(super) struct Patience {
    pub(super) write: Duration,
    pub(super) read: Duration,
}

impl Upstream {
    pub(super) fn dialing(url: Arc<str>, task: Task, now: Instant) -> Self {
        Self {
            url,
            task,
            wire: client::Connection::new(),
            used: false,
            writable: false,
            paused: false,
            moved: now,
            timer: None,
        }
    }

    /// Consumes the output that the driver has written.
    pub(super) fn written(&mut self, now: Instant, bytes: usize) {
        let output = self.wire.output();
        output.advance(bytes.min(output.len()));
        self.moved = now;
    }

    /// The idle, write or read deadline, if one applies.
    pub(super) fn deadline(&mut self, patience: Patience) -> Option<Instant> {
        let moved = self.moved;
        let within = |time: Duration| (!time.is_zero()).then(|| moved + time);
        match self.task {
            // The driver has a dial timeout, and a refresh has its own deadline.
            Task::Dialing | Task::Refresh => None,
            Task::Idle => Some(moved + IDLE_TIMEOUT),
            Task::Exchange(_) if !self.wire.output().is_empty() => within(patience.write),
            Task::Exchange(_) if self.paused => None,
            Task::Exchange(_) => within(patience.read),
        }
    }

    /// Whether a reused connection failed before any response byte. The server is then assumed to have closed
    /// it while it was idle, without reading the request.
    pub(super) fn was_stale(&self) -> bool {
        self.used && self.wire.is_unanswered()
    }
}

impl Proxy {
    /// Has the driver open a connection.
    pub(super) fn dial(&mut self, upstream: Upstream) -> ConnectionId {
        // Dialed connections have odd IDs. The driver assigns even ones to accepted connections.
        let id = ConnectionId(self.dials * 2 + 1);
        self.dials += 1;
        self.actions.push_back(Action::Connect(id, upstream.url.to_string()));
        self.upstreams.insert(id, upstream);
        id
    }

    pub(super) fn on_connected(&mut self, now: Now, id: ConnectionId) {
        let Some(upstream) = self.upstreams.get_mut(&id) else { return };
        upstream.moved = now.monotonic;
        match upstream.task {
            Task::Refresh => self.ask_for_members(id),
            Task::Dialing => {
                let url = upstream.url.clone();
                self.lines.dialed(&url);
                self.serve_next(now, id);
                self.dial_for(now, &url);
            }
            Task::Idle | Task::Exchange(_) => {}
        }
    }

    /// Gives a free connection to the oldest queued exchange. If there is none, pools or closes it.
    fn serve_next(&mut self, now: Now, id: ConnectionId) {
        let Some(upstream) = self.upstreams.get_mut(&id) else { return };
        if std::mem::take(&mut upstream.paused) {
            self.actions.push_back(Action::Pause(id, false));
        }
        let url = upstream.url.clone();
        upstream.task = Task::Idle;
        upstream.moved = now.monotonic;
        if let Some(exchange) = self.lines.next_waiting(&url) {
            self.ask(now, id, exchange);
        } else if self.endpoints.contains(&url) && self.lines.keep(&url, id) {
            self.set_upstream_timer(id);
        } else {
            self.close_upstream(id);
        }
    }

    pub(super) fn on_upstream_received(&mut self, now: Now, id: ConnectionId, bytes: &[u8]) {
        let Some(upstream) = self.upstreams.get_mut(&id) else { return };
        upstream.moved = now.monotonic;
        upstream.wire.receive(bytes);
        // Delivering an event may close the connection.
        while let Some(upstream) = self.upstreams.get_mut(&id) {
            match upstream.wire.next_event() {
                Ok(Some(event)) => self.deliver(now, id, event),
                Ok(None) => return self.set_upstream_timer(id),
                Err(malformed) => return self.fail_upstream(now, id, &malformed.to_string()),
            }
        }
    }

    /// Handles the end of input, which completes a response that has neither a length nor chunks.
    pub(super) fn on_upstream_half_closed(&mut self, now: Now, id: ConnectionId) {
        let Some(upstream) = self.upstreams.get_mut(&id) else { return };
        match upstream.wire.ended() {
            Ok(Some(event)) => self.deliver(now, id, event),
            Ok(None) => self.fail_upstream(now, id, "the endpoint closed the connection"),
            Err(malformed) => self.fail_upstream(now, id, &malformed.to_string()),
        }
    }

    fn deliver(&mut self, now: Now, id: ConnectionId, event: Event) {
        let Some(upstream) = self.upstreams.get_mut(&id) else { return };
        match upstream.task {
            Task::Exchange(exchange) => {
                if event == Event::End {
                    upstream.used = true;
                    if upstream.wire.is_reusable() {
                        self.serve_next(now, id);
                    } else {
                        self.close_upstream(id);
                    }
                }
                self.on_answer(now, exchange, event);
            }
            Task::Refresh => self.on_members(now, id, event),
            Task::Dialing | Task::Idle => unreachable!("an event answers a question"),
        }
    }

    /// Closes a connection after an error, a timeout or a malformed response, and retries or fails its
    /// requests.
    pub(super) fn fail_upstream(&mut self, now: Now, id: ConnectionId, reason: &str) {
        let Some(upstream) = self.close_upstream(id) else { return };
        match upstream.task {
            Task::Exchange(exchange) => {
                self.log_failure(&upstream.url, reason);
                self.on_exchange_failed(now, exchange, &upstream);
            }
            Task::Dialing => {
                self.log_failure(&upstream.url, reason);
                for exchange in self.lines.all_waiting(&upstream.url) {
                    self.on_exchange_failed(now, exchange, &upstream);
                }
            }
            Task::Refresh => self.ask_next_peer(now),
            Task::Idle => {}
        }
    }

    /// Closes a connection, and forgets it.
    pub(super) fn close_upstream(&mut self, id: ConnectionId) -> Option<Upstream> {
        let upstream = self.upstreams.remove(&id)?;
        self.actions.push_back(Action::Close { connection: id, at_once: true });
        match upstream.task {
            Task::Idle => self.lines.lose(&upstream.url, id),
            Task::Dialing => self.lines.dialed(&upstream.url),
            Task::Exchange(_) | Task::Refresh => {}
        }
        if let Some(timer) = upstream.timer {
            self.timers.remove(&(timer, id));
        }
        Some(upstream)
    }

    pub(super) fn upstream_written(&mut self, now: Now, id: ConnectionId, bytes: usize) {
        if let Some(upstream) = self.upstreams.get_mut(&id) {
            upstream.written(now.monotonic, bytes);
            self.set_upstream_timer(id);
        }
    }

    /// Schedules the write of a newly queued request, and sets the connection's timer.
    pub(super) fn settle_upstream(&mut self, id: ConnectionId) {
        let Some(upstream) = self.upstreams.get_mut(&id) else { return };
        if !upstream.wire.output().is_empty() && !upstream.writable {
            upstream.writable = true;
            self.writable.push(id);
        }
        self.set_upstream_timer(id);
    }

    /// Ensures that a timer fires no later than the connection's deadline. One that fires early is set again.
    fn set_upstream_timer(&mut self, id: ConnectionId) {
        let Some(upstream) = self.upstreams.get_mut(&id) else { return };
        if let Some(deadline) = upstream.deadline(self.options.patience())
            && upstream.timer.is_none_or(|timer| deadline < timer)
        {
            if let Some(timer) = upstream.timer.replace(deadline) {
                self.timers.remove(&(timer, id));
            }
            self.timers.insert((deadline, id));
        }
    }

    pub(super) fn on_upstream_timer(&mut self, now: Now, id: ConnectionId) {
        let Some(upstream) = self.upstreams.get_mut(&id) else { return };
        upstream.timer = None;
        let deadline = upstream.deadline(self.options.patience());
        if deadline.is_some_and(|deadline| deadline <= now.monotonic) {
            self.fail_upstream(now, id, "timed out");
        } else {
            self.set_upstream_timer(id);
        }
    }
}
