//! One client's connection: its protocol, once that is known, and the calls that wait on it.
//! What a call is is up to the machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use quorra_core::replica::Asker;
use quorra_core::time::{Duration, Instant, Now};

use crate::api::front::Sites;
use crate::http::{Limits, Protocol, StreamId, give_back};
use crate::machine::{ConnectionId, Listener, Security};
use crate::{http1, http2, peer, websocket};

/// How long a client may take nothing of what waits for it.
const STALL_MAX: Duration = Duration::from_secs(60);
/// How long whoever connects to a peer listener may take to say anything. Clients may take as long
/// as they like: idle connections are theirs to keep.
const PEER_SILENCE_MAX: Duration = Duration::from_secs(10);

/// How a client begins that speaks TLS: with a handshake record (RFC 8446, 5.1).
const TLS_RECORD: u8 = 22;

/// An accepted connection that does not speak our peer protocol.
#[derive(Debug)]
pub(crate) struct Connection<C> {
    pub(crate) listener: Listener,
    /// Where from.
    pub(crate) remote: Box<str>,
    pub(crate) security: Security,
    pub(crate) calls: BTreeMap<StreamId, C>,
    pub(crate) half_closed: bool,
    /// The driver was told to stop reading.
    pub(super) paused: bool,
    /// It stands in the queue of those that have more to do.
    pub(super) queued: bool,
    /// It stands in the queue of those that have room for more of an answer.
    pub(crate) pullable: bool,
    /// It stands in the list of those that have output.
    pub(super) writable: bool,
    /// The driver was told to close it: only its output matters.
    pub(crate) closing: bool,
    /// What it held when it was counted last.
    pub(crate) held_bytes: usize,
    /// What its requests held then that are being answered.
    pub(crate) due_bytes: usize,
    /// What its calls hold that stay, or grow.
    pub(crate) calls_bytes: usize,
    /// It stands in the queue of those that wait for room.
    pub(super) waits: bool,
    /// It could use more room than it has.
    pub(super) wants_room: bool,
    /// Passwords in a row that were wrong.
    wrong_passwords: u32,
    /// For when a timer is set.
    pub(super) timer: Option<Instant>,
    /// Who may open a WebSocket, until the protocol is known.
    sites: Option<Arc<Sites>>,
    state: Spoken,
    opened: Instant,
    /// When output was taken last, or began to wait; none while none waits.
    taken: Option<Instant>,
}

#[derive(Debug)]
enum Spoken {
    /// The first bytes decide.
    Sniffing(BytesMut),
    Http1(Box<http1::Connection>),
    Http2(Box<http2::Connection>),
    WebSocket(Box<websocket::Connection>),
}

/// What the first bytes have told.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Sniffed {
    /// HTTP, or not known yet.
    Stays,
    /// Another member: these bytes are the beginning.
    Peer(BytesMut),
    /// TLS, which is not spoken here: a line for the log. It is answered as HTTP that makes no
    /// sense.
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

    /// The same, but only these sites may open a WebSocket.
    pub(crate) fn for_sites(self, sites: Arc<Sites>) -> Self {
        Self { sites: Some(sites), ..self }
    }

    /// Who waits when its client is asked for a password.
    pub(crate) fn asker(&self, id: ConnectionId) -> Asker {
        Asker { connection: id.0, wrong: self.wrong_passwords }
    }

    /// A password was right, or wrong.
    pub(crate) fn remember_login(&mut self, right: bool) {
        self.wrong_passwords = if right { 0 } else { self.wrong_passwords.saturating_add(1) };
    }

    /// These bytes came in; so much may be held now.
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
            // Behind TLS, etcd's port for everything leaves HTTP/2 to Go's general server.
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

    /// That much of the output was taken; more is made where something waits for room.
    pub(crate) fn written(&mut self, now: Now, bytes: usize) {
        if let Some(protocol) = self.protocol() {
            let output = protocol.output();
            output.advance(bytes.min(output.len()));
            protocol.pump();
            give_back(protocol.output());
        }
        self.taken = (!self.output().is_empty()).then_some(now.monotonic);
    }

    /// There is output, perhaps since just now.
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

    /// Whether its reader has taken nothing, or a member has said nothing, for too long.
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
    /// Whoever had once read a large value kept a buffer of that size for as long as he stayed.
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
