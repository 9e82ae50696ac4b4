//! An *exchange* of the v2 proxy: a client's request on its way to an endpoint (a member's client URL), and
//! the response on its way back.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use quorra_core::limits;
use quorra_core::time::Now;

use super::front::{Begun, error, with_origin};
use super::metrics::Dropped;
use super::upstream::{Task, Upstream};
use super::{Action, ExchangeId, Proxy, fields, refresh};
use crate::clients::{Connection, Server};
use crate::http::{Body, Headers, Method, Request, Response, StreamId};
use crate::http1::client::{Event, Head, Question};
use crate::machine::{ConnectionId, Level};

/// The unsent response bytes at which reading from the endpoint pauses.
pub(super) const BACKLOG_BYTES_MAX: usize = 256 << 10;
/// The limit on the total size of buffered requests. Further requests get 503.
pub(super) const HELD_BYTES_MAX: usize = limits::WAITING_BYTES_MAX;

/// A request whose response is not complete yet.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) client: ConnectionId,
    pub(super) stream: StreamId,
    pub(super) place: Place,
    method: Method,
    path: Bytes,
    query: Option<Bytes>,
    headers: Headers,
    body: Bytes,
    /// The allowed CORS origin to add to the response.
    origin: Option<Bytes>,
    began: Now,
    /// How many endpoints there were to try.
    endpoints: usize,
    /// The endpoints that have not been tried yet.
    untried: VecDeque<Arc<str>>,
    progress: Progress,
}

/// What an exchange is waiting on.
#[derive(Clone, Debug)]
pub(super) enum Place {
    /// Queued for a connection to this endpoint.
    Waiting(Arc<str>),
    /// Sent on this upstream connection.
    Asking(ConnectionId),
}

/// The progress of a response.
#[derive(Debug)]
enum Progress {
    Due,
    /// The endpoint has sent its headers. They are forwarded with the first body byte, because etcd's proxy
    /// also delays a watch's headers until its first event.
    Head(Head),
    /// The headers have been forwarded, and the body is being streamed to the client.
    Body,
}

impl Proxy {
    /// Begins a request of a client.
    pub(super) fn begin(&mut self, now: Now, id: ConnectionId, stream: StreamId, request: Request) {
        let monotonic = now.monotonic;
        let begun = self.front.begin(&request, &self.endpoints, &self.metrics, monotonic);
        let origin = match begun {
            Begun::Respond(response) => return self.respond(now, id, stream, response),
            Begun::Forward(origin) => origin,
        };
        self.metrics.incoming(&request.method);
        let untried: VecDeque<_> = self.endpoints.available(monotonic).cloned().collect();
        let Some(first) = untried.front() else {
            self.metrics.dropped(&request.method, Dropped::ZeroEndpoints);
            let response = error(503, "zero endpoints currently available");
            return self.respond(now, id, stream, with_origin(response, origin.as_ref()));
        };
        let held = self.held_bytes.saturating_add(request.bytes());
        if self.exchanges.len() >= self.options.connections_max || held > HELD_BYTES_MAX {
            let response = error(503, "too many requests are in flight");
            return self.respond(now, id, stream, with_origin(response, origin.as_ref()));
        }
        let Some(client) = self.clients.connections.get_mut(&id) else { return };
        self.exchanges_begun += 1;
        let exchange = ExchangeId(self.exchanges_begun);
        client.calls.insert(stream, exchange);
        let remote = fields::address(&client.remote);
        let entry = Exchange {
            client: id,
            stream,
            place: Place::Waiting(first.clone()),
            headers: fields::of_request(&request, remote.as_deref(), refresh::authority(first)),
            method: request.method,
            path: request.path,
            query: request.query,
            body: request.body,
            origin,
            began: now,
            endpoints: untried.len(),
            untried,
            progress: Progress::Due,
        };
        self.held_bytes += entry.bytes();
        self.exchanges.insert(exchange, entry);
        self.try_next(now, exchange);
    }

    /// Turns to the next endpoint, or gives up.
    fn try_next(&mut self, now: Now, id: ExchangeId) {
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        match exchange.untried.pop_front() {
            Some(url) => self.try_endpoint(now, id, url),
            None => self.give_up(now, id),
        }
    }

    fn try_endpoint(&mut self, now: Now, id: ExchangeId, url: Arc<str>) {
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        exchange.place = Place::Waiting(url.clone());
        match self.lines.take(&url, id) {
            Some(connection) => self.ask(now, connection, id),
            None => self.dial_for(now, &url),
        }
    }

    /// Opens as many connections to an endpoint as its queued exchanges need.
    pub(super) fn dial_for(&mut self, now: Now, url: &Arc<str>) {
        while self.lines.wants_dial(url) {
            let upstream = Upstream::dialing(url.clone(), Task::Dialing, now.monotonic);
            self.dial(upstream);
        }
    }

    /// Sends a request on a connection that is free.
    pub(super) fn ask(&mut self, now: Now, connection: ConnectionId, id: ExchangeId) {
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        let Some(upstream) = self.upstreams.get_mut(&connection) else { return };
        exchange.place = Place::Asking(connection);
        upstream.task = Task::Exchange(id);
        upstream.moved = now.monotonic;
        upstream.wire.ask(Question {
            method: &exchange.method,
            path: &exchange.path,
            query: exchange.query.as_deref(),
            headers: &exchange.headers,
            body: &exchange.body,
        });
        self.settle_upstream(connection);
    }

    /// A connection broke, or could not be opened, before its endpoint answered in full.
    pub(super) fn on_exchange_failed(&mut self, now: Now, id: ExchangeId, upstream: &Upstream) {
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        match exchange.progress {
            Progress::Due if upstream.was_stale() => {
                // The endpoint had closed this pooled connection, so its other idle ones are probably dead
                // too.
                let url = upstream.url.clone();
                for idle in self.lines.release(|other| *other != *url) {
                    self.close_upstream(idle);
                }
                self.try_endpoint(now, id, url);
            }
            Progress::Due => {
                self.metrics.dropped(&exchange.method, Dropped::SendingFailed);
                self.endpoints.fail(&upstream.url, now.monotonic);
                self.try_next(now, id);
            }
            Progress::Head(_) => self.give_up(now, id),
            Progress::Body => {
                let Some(exchange) = self.remove_exchange(id) else { return };
                if let Some(protocol) = self.client_protocol(exchange.client) {
                    protocol.abort(exchange.stream);
                }
                self.look_after(now, exchange.client);
            }
        }
    }

    /// Responds with 502, because no endpoint has given a usable response.
    fn give_up(&mut self, now: Now, id: ExchangeId) {
        let Some(exchange) = self.remove_exchange(id) else { return };
        self.metrics.dropped(&exchange.method, Dropped::NoAnswer);
        let count = exchange.endpoints;
        let path = String::from_utf8_lossy(&exchange.path);
        let line = format!("no response from {count} endpoint(s) to a request for {path:?}");
        self.actions.push_back(Action::Log(Level::Warn, line));
        let response = error(502, &format!("unable to get response from {count} endpoint(s)"));
        let response = with_origin(response, exchange.origin.as_ref());
        self.respond(now, exchange.client, exchange.stream, response);
    }

    /// Handles a part of an endpoint's response.
    pub(super) fn on_answer(&mut self, now: Now, id: ExchangeId, event: Event) {
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        match event {
            Event::Head(head) => {
                let took = now.monotonic.since(exchange.began.monotonic);
                self.metrics.handled(&exchange.method, head.status, took);
                self.held_bytes -= exchange.bytes();
                exchange.forget_request();
                self.held_bytes += exchange.bytes();
                exchange.progress = Progress::Head(head);
            }
            Event::Data(bytes) => self.on_answer_data(now, id, bytes),
            Event::End => self.on_answer_end(now, id),
        }
    }

    fn on_answer_data(&mut self, now: Now, id: ExchangeId, bytes: Bytes) {
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        let (client, stream) = (exchange.client, exchange.stream);
        let protocol = self.clients.connections.get_mut(&client).and_then(Connection::protocol);
        let Some(protocol) = protocol else { return };
        if let Progress::Head(head) = std::mem::replace(&mut exchange.progress, Progress::Body) {
            let body = head.length.map_or(Body::Stream, Body::Sized);
            protocol.respond(now, stream, exchange.answer(&head, body));
        }
        protocol.data(stream, bytes);
        if protocol.backlog(stream) >= BACKLOG_BYTES_MAX {
            self.pause(id);
        }
        self.look_after(now, client);
    }

    /// Completes the response. The upstream connection has already been reused or closed.
    fn on_answer_end(&mut self, now: Now, id: ExchangeId) {
        let Some(mut exchange) = self.remove_exchange(id) else { return };
        let Some(protocol) = self.client_protocol(exchange.client) else { return };
        match std::mem::replace(&mut exchange.progress, Progress::Due) {
            Progress::Head(head) => {
                let body = match head.length {
                    Some(length) if exchange.method == Method::Head => Body::Sized(length),
                    None if exchange.method == Method::Head => Body::Untold,
                    _ => Body::Full(Bytes::new()),
                };
                protocol.respond(now, exchange.stream, exchange.answer(&head, body));
            }
            _ => protocol.end(exchange.stream, Vec::new()),
        }
        self.look_after(now, exchange.client);
    }

    /// Drops an exchange that the client has abandoned, and closes its upstream connection.
    pub(super) fn cancel(&mut self, id: ExchangeId) {
        if let Some(exchange) = self.remove_exchange(id)
            && let Place::Asking(connection) = exchange.place
        {
            self.close_upstream(connection);
        }
    }

    /// Removes an exchange from the table, its queue and its client.
    fn remove_exchange(&mut self, id: ExchangeId) -> Option<Exchange> {
        let exchange = self.exchanges.remove(&id)?;
        self.held_bytes -= exchange.bytes();
        self.paused.remove(&(exchange.client, id));
        if let Place::Waiting(url) = &exchange.place {
            self.lines.leave(url, id);
        }
        if let Some(client) = self.clients.connections.get_mut(&exchange.client) {
            client.calls.remove(&exchange.stream);
        }
        Some(exchange)
    }
}

impl Exchange {
    /// The size of the request, which is kept for retries until an endpoint starts to respond.
    pub(super) fn bytes(&self) -> usize {
        let query_bytes = self.query.as_ref().map_or(0, Bytes::len);
        self.path.len() + query_bytes + self.headers.bytes() + self.body.len()
    }

    /// Frees the request, because a watch may stay open indefinitely. Only the start of the path is kept, for
    /// log lines.
    fn forget_request(&mut self) {
        const LOGGED_BYTES: usize = 256;
        let path = &self.path[..self.path.len().min(LOGGED_BYTES)];
        self.path = Bytes::copy_from_slice(path);
        (self.query, self.body, self.headers) = (None, Bytes::new(), Headers::default());
    }

    fn answer(&self, head: &Head, body: Body) -> Response {
        let forwarded = Some(Box::new(fields::of_answer(&head.headers)));
        let response = Response { forwarded, body, ..Response::new(head.status, Bytes::new()) };
        with_origin(response, self.origin.as_ref())
    }
}
