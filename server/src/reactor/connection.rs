//! One connection of the reactor: its socket and its readiness.
//!
//! The *host* is the protocol logic that the event loop drives, and does no I/O itself. A *turn* is one
//! iteration of that loop.
//!
//! Polling is edge-triggered, so the kernel reports readiness only once. It is remembered here until the
//! socket returns `WouldBlock`, or a read or write is short.

use std::io::{self, Read, Write};

use mio::event::Event;
use mio::{Interest, Registry, Token};
use quorra_core::time::Now;
use quorra_net::host::{ConnectionId, Machine};
use quorra_net::tls::{self, Filter};

use super::socket::Socket;

/// The most bytes that one connection reads in a turn.
const RECEIVED_BYTES_MAX: usize = 64 << 10;

/// The bytes that one connection may write in a turn before others are served.
const SENT_BYTES_MAX: usize = 256 << 10;

/// Where a connection is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Bytes go both ways.
    Open,
    /// The host is done with it: what is left of its output is written, nothing more is read.
    Closing,
    /// All output is written. Input is read and discarded, because closing now could reset the connection
    /// before the other side has read the response (RFC 9112, 9.6).
    Lingering,
}

/// Read buffers, shared by all connections.
#[derive(Debug)]
pub(super) struct Buffers {
    wire: Vec<u8>,
    plaintext: Vec<u8>,
}

impl Default for Buffers {
    fn default() -> Self {
        Self { wire: vec![0; RECEIVED_BYTES_MAX], plaintext: Vec::new() }
    }
}

/// The result of a read.
#[derive(Debug)]
pub(super) enum Received<'a> {
    /// The bytes that were read.
    Bytes(&'a [u8]),
    /// Nothing for now.
    Nothing,
    /// The other side has closed its sending direction.
    End,
    /// The connection is broken.
    Broken,
    /// A TLS protocol error, or a fatal alert from the other side.
    Refused(rustls::Error),
}

/// The result of writing the host's output.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Sent {
    /// All output was written.
    All,
    /// The socket's send buffer is full.
    Blocked,
    /// Output remains, but the connection has reached its limit for this turn.
    More,
    /// The connection is broken.
    Broken,
}

/// A connection that the host knows.
#[derive(Debug)]
pub(super) struct Connection {
    socket: Socket,
    /// The TLS state; `None` for a plaintext connection.
    filter: Option<Box<Filter>>,
    /// The remote address or URL, for logging TLS errors. Empty without TLS.
    remote: String,
    pub(super) phase: Phase,
    /// Whether this is a peer connection. Peers are served before clients.
    pub(super) peer: bool,
    /// Whether the connection is in a ready queue.
    pub(super) queued: bool,
    /// Whether the host has paused reading.
    pub(super) paused: bool,
    /// Whether the host has output for it.
    pub(super) has_output: bool,
    /// Whether any bytes were written since `end_closing` last checked for a stall.
    pub(super) has_moved: bool,
    /// How many bytes [`Self::send`] wrote the last time that it found the socket writable.
    sent: usize,
    readable: bool,
    writable: bool,
    /// The poller has reported a read hangup, so reading continues until EOF, even after a short read.
    ending: bool,
    /// Whether EOF or a TLS `close_notify` has been read.
    pub(super) ended: bool,
}

impl Connection {
    /// An open connection, registered under its own id.
    pub(super) fn open(
        mut socket: Socket,
        secured: Option<(Box<Filter>, String)>,
        id: ConnectionId,
        peer: bool,
        registry: &Registry,
    ) -> io::Result<Self> {
        let interests = Interest::READABLE | Interest::WRITABLE;
        registry.register(socket.source(), token(id), interests)?;
        let (filter, remote) = secured.unzip();
        Ok(Self {
            socket,
            has_output: filter.as_ref().is_some_and(|filter| filter.has_output()),
            has_moved: false,
            filter,
            remote: remote.unwrap_or_default(),
            phase: Phase::Open,
            peer,
            queued: false,
            paused: false,
            sent: 0,
            readable: false,
            writable: true,
            ending: false,
            ended: false,
        })
    }

    /// Records the readiness in a poll event. Returns false if the connection is broken.
    pub(super) fn on_event(&mut self, event: &Event) -> bool {
        self.readable |= event.is_readable();
        self.writable |= event.is_writable();
        if event.is_read_closed() {
            self.readable = true;
            self.ending = true;
        }
        !event.is_error()
    }

    /// Whether a read or write could make progress now.
    pub(super) fn is_ready(&self) -> bool {
        self.wants_read() || (self.has_output && self.writable)
    }

    /// Whether it is a client that is being sent a long response.
    pub(super) fn is_bulk(&self) -> bool {
        !self.peer && self.sent >= SENT_BYTES_MAX / 2
    }

    /// Whether it should be read from.
    pub(super) fn wants_read(&self) -> bool {
        let wanted = match self.phase {
            Phase::Open => !self.paused,
            Phase::Closing => false,
            Phase::Lingering => true,
        };
        let ended_inside = || self.filter.as_ref().is_some_and(|filter| filter.has_ended());
        wanted && !self.ended && (self.readable || ended_inside())
    }

    /// Reads once.
    pub(super) fn receive<'a>(&mut self, buffers: &'a mut Buffers) -> Received<'a> {
        let room = match &self.filter {
            None => RECEIVED_BYTES_MAX,
            Some(filter) if filter.has_ended() => {
                self.ended = true;
                return Received::End;
            }
            Some(_) => tls::RECEIVED_BYTES_MAX,
        };
        loop {
            match self.socket.read(&mut buffers.wire[..room]) {
                Ok(0) => {
                    self.ended = true;
                    // TLS ends with `close_notify`. An EOF without it may have truncated the data.
                    let cut = self.filter.is_some();
                    return if cut { Received::Broken } else { Received::End };
                }
                Ok(count) => {
                    // A short read has emptied the socket, so the next byte causes a new poll event.
                    self.readable = count == room || self.ending;
                    return self.decrypt(buffers, count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.readable = false;
                    return Received::Nothing;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return Received::Broken,
            }
        }
    }

    /// The remote address or URL of a TLS connection.
    pub(super) fn remote(&self) -> &str {
        &self.remote
    }

    pub(super) fn tls(&self) -> Option<&Filter> {
        self.filter.as_deref()
    }

    /// Decrypts the `count` bytes just read. Returns them unchanged without TLS, or while lingering.
    fn decrypt<'a>(&mut self, buffers: &'a mut Buffers, count: usize) -> Received<'a> {
        let wire = &buffers.wire[..count];
        let Some(filter) = self.filter.as_mut().filter(|_| self.phase == Phase::Open) else {
            return Received::Bytes(wire);
        };
        buffers.plaintext.clear();
        let outcome = filter.receive(wire, &mut buffers.plaintext);
        self.has_output |= filter.has_output();
        match outcome {
            Err(error) => {
                // Sending the TLS alert is best effort.
                let _unread = filter.write_to(&mut self.socket);
                Received::Refused(error)
            }
            Ok(()) if buffers.plaintext.is_empty() => Received::Nothing,
            Ok(()) => Received::Bytes(&buffers.plaintext),
        }
    }

    /// Writes the host's output straight from the host's buffer.
    pub(super) fn send(&mut self, host: &mut impl Machine, id: ConnectionId, now: Now) -> Sent {
        if self.writable {
            self.sent = 0;
        }
        if self.filter.is_some() {
            return self.send_encrypted(host, id, now);
        }
        loop {
            let output = host.output(id);
            self.has_output = !output.is_empty();
            if !self.has_output {
                return Sent::All;
            }
            if !self.writable {
                return Sent::Blocked;
            }
            if self.sent >= SENT_BYTES_MAX {
                return Sent::More;
            }
            match self.socket.write(output) {
                Ok(count) => {
                    self.writable = count == output.len();
                    self.has_moved = true;
                    self.sent += count;
                    host.written(now, id, count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return Sent::Broken,
            }
        }
    }

    /// Encrypts and writes the host's output. Pending ciphertext is flushed before more plaintext is taken,
    /// so that backpressure reaches the host.
    fn send_encrypted(&mut self, host: &mut impl Machine, id: ConnectionId, now: Now) -> Sent {
        let Some(filter) = &mut self.filter else { return Sent::All };
        self.has_output = true;
        loop {
            while filter.has_output() {
                if !self.writable {
                    return Sent::Blocked;
                }
                match filter.write_to(&mut self.socket) {
                    Ok(count) => {
                        self.has_moved = true;
                        self.sent += count;
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        self.writable = false;
                    }
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(_) => return Sent::Broken,
                }
            }
            let output = host.output(id);
            if output.is_empty() {
                if self.phase == Phase::Closing && !filter.is_closed() {
                    filter.close();
                    continue;
                }
                self.has_output = false;
                return Sent::All;
            }
            if self.sent >= SENT_BYTES_MAX {
                return Sent::More;
            }
            let count = filter.send(output);
            host.written(now, id, count);
        }
    }

    /// Shuts down the sending direction. Returns false if no more input can arrive, so lingering is needless.
    pub(super) fn linger(&mut self) -> bool {
        self.phase = Phase::Lingering;
        !self.ended && self.socket.shutdown_write().is_ok()
    }
}

/// A connection's ID is its poll token. IDs are never reused, so a late event cannot reach another
/// connection.
pub(super) fn token(id: ConnectionId) -> Token {
    Token(usize::try_from(id.0).expect("fewer connections than addresses"))
}
