//! Finds free TCP ports for members that must know each other's URLs before they listen.

use std::io;
use std::net::SocketAddr;

use socket2::{Domain, Socket, Type};

/// A port on which nothing listens yet. Until this is dropped, Linux does not give it out as a free port.
#[derive(Debug)]
pub(crate) struct Reservation {
    pub(crate) address: SocketAddr,
    _socket: Option<Socket>,
}

impl Reservation {
    /// Port 0 stands for a free port.
    pub(crate) fn new(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(Self { address, _socket: crate::system::os::keep_bound(socket) })
    }
}
