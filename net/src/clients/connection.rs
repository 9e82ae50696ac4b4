//! One client connection: its protocol, once detected, and its open calls. Its owner, a member or a proxy,
//! defines the type of a call.
//!
//! A *call* is a client's RPC or HTTP request. The *driver* does the socket I/O. All connections share a
//! memory *budget*, and a connection's *room* is the number of bytes that the budget lets it buffer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use quorra_core::replica::Asker;
use quorra_core::time::{Duration, Instant, Now};

use crate::api::front::Sites;
use crate::http::{Limits, Protocol, StreamId, give_back};
use crate::machine::{ConnectionId, Listener, Security};
use crate::{http1, http2, peer, websocket};

/// How long a client may read none of its pending output before it is disconnected.
const STALL_MAX: Duration = Duration::from_secs(60);
/// How long a new connection to a peer listener may take to send its first byte. Client connections
/// may stay idle indefinitely.
const PEER_SILENCE_MAX: Duration = Duration::from_secs(10);

/// The first byte from a TLS client: the type of a handshake record (RFC 8446, 5.1).
const TLS_RECORD: u8 = 22;

/// An accepted connection that does not speak our peer protocol.
#[derive(Debug)]
pub(crate) struct Connection<C> {
    pub(crate) listener: Listener,
    /// The remote address.
    pub(crate) remote: Box<str>,
    pub(crate) security: Security,
    pub(crate) calls: BTreeMap<StreamId, C>,
    pub(crate) half_closed: bool,
    /// The driver was told to stop reading.
    pub(super) paused: bool,
    /// The connection is in `Clients::ready`, because it has unprocessed events or input.
    pub(super) queued: bool,
    /// The connection is in `Clients::pullable`: it has room for more of a response that is produced on
    /// demand.
    pub(crate) pullable: bool,
    /// The connection is in `Clients::writable`, because the driver has yet to be told of its output.
    pub(super) writable: bool,
    /// The driver was told to close it: only its output matters.
    pub(crate) closing: bool,
    /// Its buffered bytes, as the budget last counted them.
    pub(crate) held_bytes: usize,
    /// The size of its requests that are being served, as the budget last counted it.
    pub(crate) due_bytes: usize,
    /// The memory of its long-lived or growing calls, such as watches.
    pub(crate) calls_bytes: usize,
    /// It is in the budget's queue of connections that wait for room.
    pub(super) waits: bool,
    /// It could use more room than it has.
    pub(super) wants_room: bool,
    /// The number of consecutive failed logins.
    wrong_passwords: u32,
    /// The time of its entry in `Clients::timers`.
    pub(super) timer: Option<Instant>,
    /// The origins that may open a WebSocket. Kept only until the protocol is detected.
    sites: Option<Arc<Sites>>,
    state: Spoken,
    opened: Instant,
    /// When output was last written, or became pending. None while there is no output.
    taken: Option<Instant>,
}

#[derive(Debug)]
enum Spoken {
    /// The protocol is not detected yet. Holds the bytes received so far.
    Sniffing(BytesMut),
    Http1(Box<http1::Connection>),
    Http2(Box<http2::Connection>),
    WebSocket(Box<websocket::Connection>),
}

/// The result of protocol detection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Sniffed {
    /// HTTP, or not known yet.
    Stays,
    /// The peer protocol, with the bytes received so far.
    Peer(BytesMut),
    /// A TLS handshake on a plaintext listener, with a line for the log. It is treated as malformed
    /// HTTP.
    Tls(String),
}

impl<C> Connection<C> {
    pub(crate) fn new(listener: Listener, remote: &str, security: Security, now: Now) -> Self {
        Self {
            listener,
            remote: remote.into(),
            security,
            calls: BTreeMap::new(),
            half_closed: false,
            paused: false,
            queued: false,
            pullable: false,
            writable: false,
            closing: false,
            held_bytes: 0,
            due_bytes: 0,
            calls_bytes: 0,
            waits: false,
            wants_room: false,
            wrong_passwords: 0,
            timer: None,
            sites: None,
            state: Spoken::Sniffing(BytesMut::new()),
            opened: now.monotonic,
            taken: None,
        }
    }

    /// Restricts which sites may open a WebSocket on this connection.
    pub(crate) fn for_sites(self, sites: Arc<Sites>) -> Self {
        Self { sites: Some(sites), ..self }
    }

    /// Identifies this connection in the queue of password checks.
    pub(crate) fn asker(&self, id: ConnectionId) -> Asker {
        Asker { connection: id.0, wrong: self.wrong_passwords }
    }

    /// Records the result of a password check.
    pub(crate) fn remember_login(&mut self, right: bool) {
        self.wrong_passwords = if right { 0 } else { self.wrong_passwords.saturating_add(1) };
    }

    /// Takes received bytes. `room` is the connection's current buffer allowance.
    pub(crate) fn receive(
        &mut self,
        now: Now,
        limits: &Limits,
        room: usize,
        bytes: &[u8],
    ) -> Sniffed {
        let Spoken::Sniffing(seen) = &mut self.state else {
            if let Some(protocol) = self.protocol() {
                protocol.allow(now, room);
                protocol.receive(now, bytes);
            }
            return Sniffed::Stays;
        };
        seen.extend_from_slice(bytes);
        match self.listener {
            Listener::Peer if peer::is_magic_so_far(seen) => {
                return Sniffed::Peer(std::mem::take(seen));
            }
            Listener::Client | Listener::Rpc | Listener::Http | Listener::Metrics
                if seen.len() < http2::PREFACE.len() && http2::PREFACE.starts_with(seen) =>
            {
                return Sniffed::Stays;
            }
            _ => {}
        }
        let seen = std::mem::take(seen);
        let is_http2 = self.listener != Listener::Peer && seen.starts_with(http2::PREFACE);
        let (mut limits, secure) = (Limits { room, ..*limits }, self.security.is_secure());
        if secure && self.listener == Listener::Client {
            // With TLS, etcd's combined port uses Go's general HTTP/2 server, which does not limit
            // pings.
            limits.pings.interval_min = Duration::ZERO;
        }
        self.state = if is_http2 {
            Spoken::Http2(Box::new(http2::Connection::new(limits, secure, now)))
        } else {
            Spoken::Http1(Box::new(
                http1::Connection::new(limits, secure).for_sites(self.sites.take()),
            ))
        };
        if let Some(protocol) = self.protocol() {
            protocol.receive(now, &seen);
        }
        if seen.first() != Some(&TLS_RECORD) {
            return Sniffed::Stays;
        }
        Sniffed::Tls(format!(
            "rejected {}: it sent a TLS handshake to a listener without TLS. Use an http:// URL, \
             or configure TLS on this member",
            self.remote
        ))
    }

    /// The protocol, once it is known.
    pub(crate) fn protocol(&mut self) -> Option<&mut dyn Protocol> {
        if let Spoken::Http1(connection) = &mut self.state
            && let Some(next) = connection.upgraded()
        {
            self.state = Spoken::WebSocket(Box::new(next));
        }
        match &mut self.state {
            Spoken::Sniffing(_) => None,
            Spoken::Http1(connection) => Some(&mut **connection),
            Spoken::Http2(connection) => Some(&mut **connection),
            Spoken::WebSocket(connection) => Some(&mut **connection),
        }
    }

    /// Panics if an invariant of its protocol is broken.
    pub(crate) fn check(&self) {
        if let Spoken::Http2(connection) = &self.state {
            connection.check();
        }
    }

    pub(crate) fn output(&mut self) -> &[u8] {
        match self.protocol() {
            Some(protocol) => protocol.output(),
            None => &[],
        }
    }

    /// Removes written bytes from the output, and refills it with data that waited for room.
    pub(crate) fn written(&mut self, now: Now, bytes: usize) {
        if let Some(protocol) = self.protocol() {
            let output = protocol.output();
            output.advance(bytes.min(output.len()));
            protocol.pump();
            give_back(protocol.output());
        }
        self.taken = (!self.output().is_empty()).then_some(now.monotonic);
    }

    /// Starts the stall timeout for pending output, unless it is running.
    pub(crate) fn output_waits(&mut self, now: Now) {
        self.taken.get_or_insert(now.monotonic);
    }

    /// When something is due, if anything is.
    pub(crate) fn deadline(&mut self) -> Option<Instant> {
        let stall = self.taken.map(|taken| taken + STALL_MAX);
        if matches!(self.state, Spoken::Sniffing(_)) {
            let peer = self.listener == Listener::Peer;
            return peer.then(|| self.opened + PEER_SILENCE_MAX);
        }
        let closing = self.closing;
        let own = self.protocol().filter(|_| !closing).and_then(|protocol| protocol.deadline());
        Instant::earliest(&[stall, own])
    }

    /// Whether the client has read nothing, or a new peer connection has sent nothing, for too long.
    pub(crate) fn has_stalled(&self, now: Now) -> bool {
        let silent = matches!(self.state, Spoken::Sniffing(_))
            && self.listener == Listener::Peer
            && self.opened + PEER_SILENCE_MAX <= now.monotonic;
        silent || self.taken.is_some_and(|taken| taken + STALL_MAX <= now.monotonic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::{Event, Response};

    fn sniff(listener: Listener, bytes: &[u8]) -> (Sniffed, &'static str) {
        let now = Now::default();
        let mut connection = Connection::<()>::new(listener, "test", Security::Plain, now);
        let mut sniffed = Sniffed::Stays;
        for byte in bytes {
            sniffed = connection.receive(now, &Limits::new(1_000), usize::MAX, &[*byte]);
            if sniffed != Sniffed::Stays {
                break;
            }
        }
        let state = match connection.state {
            Spoken::Sniffing(_) => "sniffing",
            Spoken::Http1(_) => "http1",
            Spoken::Http2(_) => "http2",
            Spoken::WebSocket(_) => "websocket",
        };
        (sniffed, state)
    }

    #[test]
    fn the_first_bytes_tell_the_protocol() {
        let client = Listener::Client;
        assert_eq!(sniff(client, b"").1, "sniffing");
        assert_eq!(sniff(client, b"PR").1, "sniffing");
        assert_eq!(sniff(client, b"PUT").1, "http1");
        assert_eq!(sniff(client, b"GET / ").1, "http1");
        assert_eq!(sniff(client, http2::PREFACE).1, "http2");
        assert_eq!(sniff(client, &peer::MAGIC).1, "http1", "peers have a listener of their own");
        assert_eq!(sniff(Listener::Peer, b"GET").1, "http1");
        for listener in [client, Listener::Peer] {
            let (sniffed, state) = sniff(listener, &[22, 3, 1]);
            assert!(matches!(sniffed, Sniffed::Tls(_)) && state == "http1", "{sniffed:?}");
        }
        let (sniffed, _) = sniff(Listener::Peer, &peer::MAGIC);
        assert_eq!(sniffed, Sniffed::Peer(BytesMut::from(&peer::MAGIC[..1])));
    }
    /// An idle connection must not keep a buffer as large as its largest response.
    #[test]
    fn a_long_answer_leaves_no_buffer_behind() {
        let now = Now::default();
        let mut connection = Connection::<()>::new(Listener::Client, "test", Security::Plain, now);
        let request = b"GET / HTTP/1.1\r\nHost: h\r\n\r\n";
        connection.receive(now, &Limits::new(1_000), usize::MAX, request);
        let protocol = connection.protocol().expect("it is HTTP");
        let Some(Event::Request(stream, _)) = protocol.next_event(now) else { panic!("whole") };
        protocol.respond(now, stream, Response::new(200, vec![b'x'; 900_000]));
        for taken in [890_000, 10_000, 1_000] {
            connection.written(now, taken);
        }
        let output = connection.protocol().expect("it is HTTP").output();
        assert!(output.is_empty() && !output.try_reclaim(64 << 10));
    }
}
