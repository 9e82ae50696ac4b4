//! The sockets that accept connections.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mio::event::Source;
use mio::net::{TcpListener, UnixListener};
use mio::{Interest, Registry, Token};
use quorra_net::host::Listener;
use socket2::{Domain, SockRef, Type};

use super::socket::Socket;
use crate::transport::tls::{ClientTls, ServerTls};
use crate::transport::urls::{Scheme, Url};

/// The most connections that one listener accepts per event-loop iteration, so that others are served too.
pub(super) const ACCEPTED_MAX: usize = 128;
/// The listen backlog. The kernel may cap it at a lower value.
const WAITING_MAX: i32 = 4096;
/// The receive buffer of a peer connection. Linux doubles this, which fits all the data that a snapshot
/// transfer may have in flight.
const PEER_RECEIVE_BYTES: usize = 8 << 20;
/// What Go calls the far end of a unix socket, which has no name.
const UNNAMED: &str = "@";

/// A reactor's listeners, connection limits and dialing options.
#[derive(Debug)]
pub struct Network {
    /// Where to accept connections.
    pub listeners: Vec<Listening>,
    /// The limit on concurrent TLS handshakes, applied separately to peers and to clients.
    pub handshakes_max: usize,
    /// The limit on open connections, including those that linger after their last response.
    pub connections_max: usize,
    /// The timeout for connecting to a peer, across all its addresses, and separately for the TLS handshake.
    pub dial_timeout: Duration,
    /// The address from which peers are dialed; none leaves it to the system.
    pub dial_source: Option<IpAddr>,
    /// The TLS configuration for dialing peers; `None` trusts the system's CAs.
    pub dial_tls: Option<ClientTls>,
}

/// A listening socket. Polling is edge-triggered, so it stays ready until `accept` returns `WouldBlock`.
#[derive(Debug)]
pub struct Listening {
    socket: Server,
    kind: Listener,
    secure: Option<Secure>,
    ready: bool,
}

/// The TLS configuration of a listener.
#[derive(Debug)]
pub struct Secure {
    /// Its certificates.
    pub tls: Arc<ServerTls>,
    /// Whether the listener also accepts plaintext. A connection's first byte shows whether it uses TLS.
    pub takes_plain: bool,
}

#[derive(Debug)]
enum Server {
    Tcp(TcpListener),
    /// The path is that of the socket file, which is removed on drop.
    Unix(UnixListener, PathBuf),
}

impl Server {
    fn source(&mut self) -> &mut dyn Source {
        match self {
            Self::Tcp(listener) => listener,
            Self::Unix(listener, _) => listener,
        }
    }

    fn accept(&self) -> io::Result<(Socket, String)> {
        match self {
            Self::Tcp(listener) => {
                listener.accept().map(|(stream, remote)| (Socket::tcp(stream), name_of(remote)))
            }
            Self::Unix(listener, _) => {
                listener.accept().map(|(stream, _)| (Socket::Unix(stream), UNNAMED.to_string()))
            }
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            // The file may already have been removed.
            let _absent = fs::remove_file(path);
        }
    }
}

impl Listening {
    /// Listens at a URL. The error is a message for the operator.
    pub fn bind(url: &Url, kind: Listener, secure: Option<Secure>) -> Result<Self, String> {
        Self::bind_with(url, kind, secure, false)
    }

    /// Listens at a URL, with `SO_REUSEPORT` on a TCP socket if `reuse_port` is set.
    pub(crate) fn bind_with(
        url: &Url,
        kind: Listener,
        secure: Option<Secure>,
        reuse_port: bool,
    ) -> Result<Self, String> {
        let socket = match url.scheme {
            Scheme::Http | Scheme::Https => {
                let address = url.bind_address()?;
                bind_tcp(address, reuse_port)
                    .map(Server::Tcp)
                    .map_err(|error| format!("listen tcp {address}: bind: {error}"))?
            }
            Scheme::Unix | Scheme::Unixs => bind_unix(Path::new(&url.address))
                .map_err(|error| format!("listen unix {}: bind: {error}", url.address))?,
        };
        if let (Server::Tcp(listener), Listener::Peer) = (&socket, kind) {
            // A failure is ignored, because it only reduces throughput.
            _ = enlarge_receive_buffer(listener);
        }
        Ok(Self { socket, kind, secure, ready: false })
    }

    /// What the socket is for.
    pub(crate) fn kind(&self) -> Listener {
        self.kind
    }

    /// Its TLS, if it has one.
    pub(super) fn secure(&self) -> Option<&Secure> {
        self.secure.as_ref()
    }

    pub(super) fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(self.socket.source(), token, Interest::READABLE)
    }

    /// Marks the listener as readable.
    pub(super) fn on_event(&mut self) {
        self.ready = true;
    }

    /// Whether connections may be waiting to be accepted.
    pub(super) fn is_ready(&self) -> bool {
        self.ready
    }

    /// Accepts up to `most` connections. Returns them with their remote addresses, and any error that stopped
    /// it.
    ///
    /// The listener stays ready after an error, such as a lack of file descriptors, so that the remaining
    /// connections are accepted later.
    pub(super) fn accept(&mut self, most: usize) -> (Vec<(Socket, String)>, Option<io::Error>) {
        let mut accepted = Vec::new();
        while self.ready && accepted.len() < most {
            match self.socket.accept() {
                Ok(connection) => accepted.push(connection),
                Err(error) => match error.kind() {
                    io::ErrorKind::WouldBlock => self.ready = false,
                    // These errors do not affect the other pending connections.
                    io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted => {}
                    _ => return (accepted, Some(error)),
                },
            }
        }
        (accepted, None)
    }
}

/// As in Go, either wildcard address (`0.0.0.0` or `::`) listens on both IPv4 and IPv6, where available.
fn bind_tcp(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return bind_one(address, reuse_port);
    }
    bind_one((Ipv6Addr::UNSPECIFIED, address.port()).into(), reuse_port)
        .or_else(|_| bind_one((Ipv4Addr::UNSPECIFIED, address.port()).into(), reuse_port))
}

fn bind_one(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.set_reuse_address(true)?;
    if reuse_port {
        socket.set_reuse_port(true)?;
    }
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())?;
    socket.listen(WAITING_MAX)?;
    Ok(TcpListener::from_std(socket.into()))
}

/// Gives the accepted connections a large receive buffer from the start.
///
/// Linux enlarges a buffer only after a round trip has delivered more than the earlier ones. With large
/// segments that may never happen, and a distant member then receives about 60 KB per round trip. Setting a
/// size turns that tuning off, so a scratch socket first shows whether the system grants enough.
fn enlarge_receive_buffer(listener: &TcpListener) -> io::Result<()> {
    let scratch =
        socket2::Socket::new(Domain::for_address(listener.local_addr()?), Type::STREAM, None)?;
    scratch.set_recv_buffer_size(PEER_RECEIVE_BYTES)?;
    if scratch.recv_buffer_size()? >= PEER_RECEIVE_BYTES {
        SockRef::from(listener).set_recv_buffer_size(PEER_RECEIVE_BYTES)?;
    }
    Ok(())
}

/// Formats a remote address. An IPv4-mapped address from a dual-stack listener is converted to IPv4, so that
/// it matches the address in a certificate.
fn name_of(remote: SocketAddr) -> String {
    SocketAddr::new(remote.ip().to_canonical(), remote.port()).to_string()
}

/// Binds a unix socket. Replaces a stale socket file, but not one on which a process still listens.
fn bind_unix(path: &Path) -> io::Result<Server> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
    if is_socket && UnixStream::connect(path).is_err() {
        fs::remove_file(path)?;
    }
    UnixListener::bind(path).map(|listener| Server::Unix(listener, path.to_path_buf()))
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    /// With a listen backlog of 128, further clients in a burst would wait a second for their SYN to be
    /// retransmitted.
    #[test]
    fn a_burst_of_connections_may_wait() {
        let allowed = fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
        let listener =
            bind_tcp((Ipv4Addr::LOCALHOST, 0).into(), false).expect("loopback has a port");
        let address = listener.local_addr().expect("it is bound");
        for _ in 0..allowed.trim().parse::<u32>().unwrap_or(128).min(300) {
            TcpStream::connect_timeout(&address, Duration::from_secs(10)).expect("there is room");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn only_peers_get_a_large_receive_buffer_and_only_if_the_system_allows_it() {
        let [client, peer] = [Listener::Client, Listener::Peer].map(|kind| {
            let url = Url::parse("http://127.0.0.1:0").expect("it is valid");
            let listening = Listening::bind(&url, kind, None).expect("a port is free");
            let Server::Tcp(listener) = &listening.socket else { panic!("{listening:?}") };
            SockRef::from(listener).recv_buffer_size().expect("it has a buffer")
        });
        let scratch = socket2::Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        assert_eq!(scratch.recv_buffer_size().ok(), Some(client));
        scratch.set_recv_buffer_size(PEER_RECEIVE_BYTES).expect("the size is capped silently");
        let granted = scratch.recv_buffer_size().expect("it has a buffer");
        assert_eq!(peer, if granted >= PEER_RECEIVE_BYTES { granted } else { client });
    }

    #[test]
    fn a_port_is_shared_only_if_both_listeners_reuse_it() {
        for (first, second) in [(true, true), (true, false), (false, true)] {
            let listener = bind_tcp((Ipv4Addr::LOCALHOST, 0).into(), first).expect("a free port");
            let address = listener.local_addr().expect("it is bound");
            assert_eq!(bind_tcp(address, second).is_ok(), first && second, "{first} {second}");
        }
    }
}
