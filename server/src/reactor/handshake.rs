//! A connection on a TLS listener that has not been passed to the reactor yet.

use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::time::Instant;

use quorra_net::host::{Identity, Listener, Security};
use quorra_net::tls::Filter;

use super::listeners::Secure;
use super::socket::Socket;
use crate::transport::tls;

/// The first byte that a TLS client sends: the type of a handshake record (RFC 8446, 5.1).
const HANDSHAKE_RECORD: u8 = 22;
/// The response of Go's HTTPS server to a plain HTTP request.
const PLAIN_ANSWER: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
/// The most input to discard from a refused connection, so that an endless sender cannot occupy the thread.
const DROPPED_BYTES_MAX: usize = 256 << 10;
/// The prefixes by which Go's server recognizes a plain HTTP request.
const HTTP_BEGINNINGS: [&[u8]; 5] = [b"GET /", b"HEAD ", b"POST ", b"PUT /", b"OPTIO"];

/// A connection during its TLS handshake.
#[derive(Debug)]
pub(super) struct Handshake {
    pub(super) socket: Socket,
    /// The index in `HandshakeThread::listeners` of the listener that accepted the connection.
    pub(super) listener: usize,
    pub(super) remote: String,
    /// The deadline at which the connection is dropped.
    pub(super) until: Instant,
    stage: Stage,
    hello_records: tls::HelloRecords,
    /// Whether the server has produced a response to the `ClientHello`.
    answered: bool,
    /// Application data received so far: after the handshake, or from the start on a plaintext connection.
    early: Vec<u8>,
}

#[derive(Debug)]
enum Stage {
    /// No bytes have arrived yet.
    Silent,
    /// The handshake is under way.
    Shaking(Box<Filter>),
    /// The handshake is complete. The check of the source address may still be pending.
    Shaken(Box<Filter>),
    /// The client uses plaintext, and the listener allows that.
    Plain,
    /// The connection was refused. Counts the bytes discarded since, up to `DROPPED_BYTES_MAX`.
    Leaving(usize),
}

/// An accepted connection that is ready for the reactor.
#[derive(Debug)]
pub(super) struct NewConnection {
    pub(super) socket: Socket,
    /// The TLS state; `None` for a plaintext connection.
    pub(super) filter: Option<Box<Filter>>,
    pub(super) listener: Listener,
    pub(super) remote: String,
    pub(super) security: Security,
    /// Application data that has already been read from the socket.
    pub(super) early: Vec<u8>,
}

/// The result of advancing a handshake.
#[derive(Debug)]
pub(super) enum Progress {
    /// The connection is waiting for its socket, or for the check of its source address.
    Waits,
    /// The handshake is complete.
    Done,
    /// The client uses plaintext, and the listener allows that.
    Plain,
    /// The connection was refused for this reason. It lingers so that the client can read the error.
    Refused(String),
    /// The connection ends without a log message: it sent nothing, like a TCP probe, or was already refused.
    Silent,
    /// The connection was closed or failed during the handshake, for this reason.
    Gone(String),
}

impl Handshake {
    /// Wraps a connection that was just accepted.
    pub(super) fn new(socket: Socket, listener: usize, remote: String, until: Instant) -> Self {
        let (stage, answered, early) = (Stage::Silent, false, Vec::new());
        let hello_records = tls::HelloRecords::default();
        Self { socket, listener, remote, until, stage, hello_records, answered, early }
    }

    /// Whether evicting the connection wastes no work: the server has not responded yet, or has refused it.
    pub(super) fn is_idle(&self) -> bool {
        !self.answered || self.is_leaving()
    }

    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.stage, Stage::Leaving(_))
    }

    /// The source IP address; `None` for a unix socket.
    pub(super) fn address(&self) -> Option<IpAddr> {
        address(&self.remote)
    }

    /// The certificate names that the source address must match, once the handshake is complete.
    pub(super) fn names_of_origin(&self, secure: &Secure) -> Option<Identity> {
        match &self.stage {
            Stage::Shaken(filter) => secure.tls.names_of_origin(filter),
            _ => None,
        }
    }

    /// Drives the handshake until it completes, fails, or the socket would block.
    pub(super) fn advance(&mut self, secure: &Secure, buffer: &mut [u8]) -> Progress {
        loop {
            if let Some(progress) = self.speak() {
                return progress;
            }
            match self.socket.read(buffer) {
                Ok(0) => return self.ended(),
                Ok(count) => {
                    if let Some(progress) = self.receive(secure, &buffer[..count]) {
                        return progress;
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Progress::Waits,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) if matches!(self.stage, Stage::Silent) => return Progress::Silent,
                Err(error) => return Progress::Gone(error.to_string()),
            }
        }
    }

    /// Writes pending handshake output. Returns `None` if the next step is to read.
    fn speak(&mut self) -> Option<Progress> {
        let filter = match &mut self.stage {
            Stage::Shaking(filter) => filter,
            Stage::Silent | Stage::Leaving(_) => return None,
            Stage::Shaken(_) | Stage::Plain => return Some(Progress::Waits),
        };
        self.answered |= filter.has_output();
        if let Err(error) = flush(filter, &mut self.socket) {
            return Some(match error.kind() {
                io::ErrorKind::WouldBlock => Progress::Waits,
                _ => Progress::Gone(error.to_string()),
            });
        }
        if filter.is_handshaking() {
            return None;
        }
        let shaking = std::mem::replace(&mut self.stage, Stage::Silent);
        if let Stage::Shaking(filter) = shaking {
            self.stage = Stage::Shaken(filter);
        }
        Some(Progress::Done)
    }

    fn ended(&self) -> Progress {
        match &self.stage {
            Stage::Silent | Stage::Leaving(_) => Progress::Silent,
            Stage::Shaking(_) | Stage::Shaken(_) | Stage::Plain => Progress::Gone(
                "EOF: the other side closed the connection during the TLS handshake".into(),
            ),
        }
    }

    /// Processes received bytes. Returns `None` if `advance` should continue.
    fn receive(&mut self, secure: &Secure, bytes: &[u8]) -> Option<Progress> {
        if let Stage::Leaving(dropped) = &mut self.stage {
            *dropped = dropped.saturating_add(bytes.len());
            return (*dropped > DROPPED_BYTES_MAX).then_some(Progress::Silent);
        }
        if matches!(self.stage, Stage::Silent) {
            if bytes[0] != HANDSHAKE_RECORD {
                return Some(self.receive_plain(secure, bytes));
            }
            match secure.tls.begin() {
                Ok(filter) => self.stage = Stage::Shaking(Box::new(filter)),
                Err(error) => return Some(Progress::Gone(tls::reason(&error))),
            }
        }
        let Stage::Shaking(filter) = &mut self.stage else { return None };
        let error = filter.receive(&self.hello_records.pass(bytes), &mut self.early).err()?;
        // Sending the TLS alert is best effort.
        let _unread = flush(filter, &mut self.socket);
        self.leave();
        Some(Progress::Refused(tls::reason(&error)))
    }

    fn receive_plain(&mut self, secure: &Secure, bytes: &[u8]) -> Progress {
        if secure.takes_plain {
            self.stage = Stage::Plain;
            self.early.extend_from_slice(bytes);
            return Progress::Plain;
        }
        let is_http = HTTP_BEGINNINGS.iter().any(|beginning| bytes.starts_with(beginning));
        if is_http {
            let _unread = self.socket.write(PLAIN_ANSWER);
        }
        self.leave();
        Progress::Refused(match is_http {
            true => "tls: client sent an HTTP request to an HTTPS server".into(),
            false => "tls: first record does not look like a TLS handshake".into(),
        })
    }

    fn leave(&mut self) {
        self.stage = Stage::Leaving(0);
        // The shutdown fails if the client has already disconnected, which is harmless.
        let _gone = self.socket.shutdown_write();
    }

    /// Converts the connection for the reactor to take over.
    pub(super) fn into_new_connection(self, listener: Listener, secure: &Secure) -> NewConnection {
        let filter = match self.stage {
            Stage::Shaken(filter) => Some(filter),
            _ => None,
        };
        let security = match &filter {
            Some(filter) => secure.tls.security(filter),
            None => Security::Plain,
        };
        let (socket, remote, early) = (self.socket, self.remote, self.early);
        NewConnection { socket, filter, listener, remote, security, early }
    }
}

/// Extracts the IP address from `ip:port`; `None` for a unix socket.
pub(super) fn address(remote: &str) -> Option<IpAddr> {
    remote.parse::<std::net::SocketAddr>().ok().map(|remote| remote.ip())
}

/// Writes all pending ciphertext.
fn flush(filter: &mut Filter, socket: &mut Socket) -> io::Result<()> {
    while filter.has_output() {
        match filter.write_to(socket) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            written => {
                written?;
            }
        }
    }
    Ok(())
}
