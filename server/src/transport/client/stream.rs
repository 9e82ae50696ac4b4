//! A blocking TCP or Unix socket connection, with TLS if the URL requires it.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use socket2::{Domain, Type};

use super::ClientError;
use crate::transport::tls::{self, ClientSession, ClientTls, ClientTlsOptions};
use crate::transport::urls::{Scheme, Url};

/// The minimum socket timeout, because the OS treats zero as no timeout.
const LEAST_TIME: Duration = Duration::from_millis(1);

/// An open connection.
#[derive(Debug)]
pub(super) struct Stream {
    socket: Socket,
    tls: Option<Box<ClientSession>>,
}

/// A blocking socket: no read or write lasts longer than to the deadline.
#[derive(Debug)]
pub(crate) struct Socket {
    pub(crate) carrier: Carrier,
    pub(crate) deadline: Option<Instant>,
}

/// The underlying socket.
#[derive(Debug)]
pub(crate) enum Carrier {
    /// TCP.
    Tcp(TcpStream),
    /// A unix socket.
    Unix(UnixStream),
}

impl Read for Socket {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let left = remaining(self.deadline)?;
        match &mut self.carrier {
            Carrier::Tcp(stream) => stream.set_read_timeout(left).and_then(|()| stream.read(bytes)),
            Carrier::Unix(stream) => {
                stream.set_read_timeout(left).and_then(|()| stream.read(bytes))
            }
        }
        .map_err(timed_out)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let left = remaining(self.deadline)?;
        match &mut self.carrier {
            Carrier::Tcp(stream) => {
                stream.set_write_timeout(left).and_then(|()| stream.write(bytes))
            }
            Carrier::Unix(stream) => {
                stream.set_write_timeout(left).and_then(|()| stream.write(bytes))
            }
        }
        .map_err(timed_out)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Stream {
    /// Connects to the URL, trying each of its addresses. Without a deadline, the OS's timeout applies.
    /// Without `tls`, the system's CAs are trusted.
    pub(super) fn connect(
        url: &Url,
        tls: Option<&ClientTls>,
        deadline: Option<Instant>,
    ) -> Result<Self, ClientError> {
        Self::connect_from(None, url, tls, deadline)
    }

    /// Like `connect`, from the local address `source`. With `None`, the OS chooses.
    pub(super) fn connect_from(
        source: Option<IpAddr>,
        url: &Url,
        tls: Option<&ClientTls>,
        deadline: Option<Instant>,
    ) -> Result<Self, ClientError> {
        let carrier = match url.scheme {
            Scheme::Http | Scheme::Https => Carrier::Tcp(connect_tcp(source, url, deadline)?),
            Scheme::Unix | Scheme::Unixs => {
                let stream = UnixStream::connect(&url.address);
                Carrier::Unix(stream.map_err(|error| dial_error(&url.address, error))?)
            }
        };
        let mut socket = Socket { carrier, deadline };
        let tls = shake_hands(&mut socket, tls, url);
        Ok(Self { tls: tls.map_err(|error| dial_error(&url.address, error))?, socket })
    }

    /// Begins TLS with a server that a proxy has opened a tunnel to.
    pub(super) fn secure(
        &mut self,
        url: &Url,
        deadline: Option<Instant>,
    ) -> Result<(), ClientError> {
        if self.tls.is_some() {
            return Err(ClientError::Malformed(
                "an https URL can be reached only through an http:// proxy",
            ));
        }
        self.socket.deadline = deadline;
        let session = shake_hands(&mut self.socket, None, url);
        self.tls = session.map_err(|error| dial_error(&url.address, error))?;
        Ok(())
    }

    /// Whether a server has left an idle connection alone: it was neither closed nor written to.
    pub(super) fn is_idle(&self) -> bool {
        // The standard library cannot peek at a Unix socket, so those are never reused.
        let Carrier::Tcp(stream) = &self.socket.carrier else { return false };
        is_quiet(stream)
    }

    /// Reads the available bytes, waiting until the deadline at most.
    pub(super) fn read(
        &mut self,
        bytes: &mut [u8],
        deadline: Option<Instant>,
    ) -> io::Result<usize> {
        self.socket.deadline = deadline;
        match &mut self.tls {
            None => self.socket.read(bytes),
            Some(session) => rustls::Stream::new(&mut **session, &mut self.socket)
                .read(bytes)
                .map_err(tls::readable),
        }
    }

    /// Writes all of it before the deadline.
    pub(super) fn write_all(&mut self, bytes: &[u8], deadline: Option<Instant>) -> io::Result<()> {
        self.socket.deadline = deadline;
        match &mut self.tls {
            None => self.socket.write_all(bytes),
            Some(session) => {
                let mut stream = rustls::Stream::new(&mut **session, &mut self.socket);
                let written = stream.write_all(bytes).and_then(|()| stream.flush());
                written.map_err(tls::readable)
            }
        }
    }
}

/// Whether the other side has neither closed the connection nor written to it.
pub(super) fn is_quiet(stream: &TcpStream) -> bool {
    let peeked = stream.set_nonblocking(true).and_then(|()| stream.peek(&mut [0]));
    stream.set_nonblocking(false).is_ok()
        && peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

fn dial_error(target: &str, error: io::Error) -> ClientError {
    ClientError::Dial(target.to_string(), error)
}

/// Connects to a host, trying its addresses in turn. The time until the deadline is divided evenly among the
/// untried addresses. Without a deadline, the OS's timeout applies to each.
pub(crate) fn connect_tcp(
    source: Option<IpAddr>,
    url: &Url,
    deadline: Option<Instant>,
) -> Result<TcpStream, ClientError> {
    let nowhere = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    let mut last = dial_error(&url.address, nowhere);
    let addresses = url.resolve().map_err(|error| dial_error(&url.address, error))?;
    for (tried, address) in addresses.iter().enumerate() {
        let share = u32::try_from(addresses.len() - tried).unwrap_or(u32::MAX);
        let connected = remaining(deadline).and_then(|left| {
            connect_address(source, *address, left.map(|left| (left / share).max(LEAST_TIME)))
        });
        match connected {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => last = dial_error(&address.to_string(), error),
        }
    }
    Err(last)
}

/// Connects to `address` from the local address `source`, which is ignored if its IP version differs.
fn connect_address(
    source: Option<IpAddr>,
    address: SocketAddr,
    timeout: Option<Duration>,
) -> io::Result<TcpStream> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if let Some(source) = source.filter(|source| source.is_ipv4() == address.is_ipv4()) {
        socket.bind(&SocketAddr::new(source, 0).into())?;
    }
    match timeout {
        Some(timeout) => socket.connect_timeout(&address.into(), timeout)?,
        None => socket.connect(&address.into())?,
    }
    Ok(socket.into())
}

/// The whole handshake with the server at a URL; none if the URL does not ask for TLS.
pub(crate) fn shake_hands(
    socket: &mut Socket,
    tls: Option<&ClientTls>,
    url: &Url,
) -> io::Result<Option<Box<ClientSession>>> {
    let host = match url.scheme {
        Scheme::Http | Scheme::Unix => return Ok(None),
        Scheme::Https => url.host(),
        // A socket path is not a host name, and the server is local.
        Scheme::Unixs => "localhost",
    };
    let mut session = match tls {
        Some(tls) => tls.begin(host)?,
        None => {
            ClientTls::new(ClientTlsOptions::default()).map_err(io::Error::other)?.begin(host)?
        }
    };
    while session.is_handshaking() {
        if let Err(error) = session.complete_io(socket) {
            // Flush the pending records, best effort, so that the server receives the TLS alert.
            while session.wants_write() && session.write_tls(socket).is_ok_and(|count| count > 0) {}
            return Err(tls::readable(error));
        }
    }
    Ok(Some(Box::new(session)))
}

/// The time left until the deadline. `None` means no limit.
fn remaining(deadline: Option<Instant>) -> io::Result<Option<Duration>> {
    let Some(deadline) = deadline else { return Ok(None) };
    match deadline.checked_duration_since(Instant::now()) {
        Some(left) if !left.is_zero() => Ok(Some(left)),
        _ => Err(io::Error::new(io::ErrorKind::TimedOut, "timed out")),
    }
}

/// Maps `WouldBlock`, which is how the OS reports a timeout on a blocking socket, to `TimedOut`.
fn timed_out(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::WouldBlock => io::Error::new(io::ErrorKind::TimedOut, "timed out"),
        _ => error,
    }
}
