//! The proxy's client connections: their events, and backpressure on the endpoints.

use std::collections::VecDeque;

use quorra_core::time::Now;

use super::exchange::{BACKLOG_BYTES_MAX, Place};
use super::{Action, ExchangeId, Proxy};
use crate::clients::{Clients, Connection, Server, Sniffed};
use crate::http::{Event, Protocol, Response, StreamId};
use crate::machine::{ConnectionId, Level, Listener, Security};

impl Server for Proxy {
    type Call = ExchangeId;

    fn parts(&mut self) -> (&mut Clients<ExchangeId>, &mut VecDeque<Action>) {
        (&mut self.clients, &mut self.actions)
    }

    fn serve(&mut self, now: Now, id: ConnectionId, event: Event) -> usize {
        match event {
            Event::Request(stream, request) => self.begin(now, id, stream, *request),
            Event::Cancelled(stream) => self.abandon(now, id, stream),
            // Only gRPC calls have these events, and the proxy refuses gRPC.
            Event::Message(..) | Event::End(_) => {}
        }
        0
    }

    fn abandon(&mut self, _: Now, id: ConnectionId, stream: StreamId) {
        if let Some(exchange) = self.connection(id).and_then(|it| it.calls.remove(&stream)) {
            self.cancel(exchange);
        }
    }
}

impl Proxy {
    pub(super) fn on_accepted(
        &mut self,
        now: Now,
        id: ConnectionId,
        remote: &str,
        security: Security,
    ) {
        if self.clients.connections.len() >= self.options.connections_max || self.stopping {
            let line = format!("refused {remote}: too many connections");
            self.actions.push_back(Action::Log(Level::Warn, line));
            return self.close_at_once(now, id);
        }
        self.clients.accept(id, Connection::new(Listener::Client, remote, security, now));
    }

    pub(super) fn on_client_received(&mut self, now: Now, id: ConnectionId, bytes: &[u8]) {
        if let Some(Sniffed::Tls(line)) = self.clients.receive(now, id, bytes) {
            self.actions.push_back(Action::Log(Level::Warn, line));
        }
        self.advance(now, id);
    }

    /// Treats a half-close as a disconnect, as Go's server does. Otherwise an abandoned watch would never be
    /// noticed.
    pub(super) fn on_client_half_closed(&mut self, now: Now, id: ConnectionId) {
        let has_left = self.connection(id).is_some_and(|client| !client.calls.is_empty());
        self.on_input_ended(now, id, has_left);
    }

    pub(super) fn client_protocol(&mut self, id: ConnectionId) -> Option<&mut dyn Protocol> {
        self.connection(id).filter(|client| !client.closing)?.protocol()
    }

    /// Sends a response that the proxy has generated itself.
    pub(super) fn respond(
        &mut self,
        now: Now,
        id: ConnectionId,
        stream: StreamId,
        response: Response,
    ) {
        if let Some(protocol) = self.client_protocol(id) {
            protocol.respond(now, stream, response);
            self.look_after(now, id);
        }
    }

    /// Stops reading an endpoint whose client does not keep up.
    pub(super) fn pause(&mut self, id: ExchangeId) {
        let Some(exchange) = self.exchanges.get(&id) else { return };
        if let Place::Asking(connection) = exchange.place
            && let Some(upstream) = self.upstreams.get_mut(&connection)
            && !upstream.paused
        {
            upstream.paused = true;
            self.paused.insert((exchange.client, id));
            self.actions.push_back(Action::Pause(connection, true));
        }
    }

    /// Resumes reading from the endpoints of a client that has caught up.
    pub(super) fn resume(&mut self, client: ConnectionId) {
        let range = (client, ExchangeId(0))..=(client, ExchangeId(u64::MAX));
        let waiting: Vec<ExchangeId> = self.paused.range(range).map(|(_, id)| *id).collect();
        for id in waiting {
            let Some(exchange) = self.exchanges.get(&id) else { continue };
            let (stream, place) = (exchange.stream, exchange.place.clone());
            let backlog = self.client_protocol(client).map_or(0, |it| it.backlog(stream));
            if let Place::Asking(connection) = place
                && backlog < BACKLOG_BYTES_MAX / 2
            {
                self.paused.remove(&(client, id));
                if let Some(upstream) = self.upstreams.get_mut(&connection) {
                    upstream.paused = false;
                    self.actions.push_back(Action::Pause(connection, false));
                }
            }
        }
    }
}
