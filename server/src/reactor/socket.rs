//! Non-blocking TCP and unix sockets.

use std::io::{self, IoSlice, Read, Write};
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use mio::event::Source;
use mio::net::{TcpStream, UnixStream};
use rustix::net::{RecvFlags, recv, sockopt};

use crate::system::os;

/// The idle time before the first TCP keepalive probe, and the interval between probes, as in etcd.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Limits unsent data in the kernel's send buffer. By default, each client that does not read would make the
/// member produce megabytes of output that no memory budget counts.
const UNSENT_BYTES_MAX: u32 = 256 << 10;

/// A socket of either kind.
#[derive(Debug)]
pub(super) enum Socket {
    /// A TCP socket with `TCP_NODELAY`.
    Tcp(TcpStream),
    /// A unix socket.
    Unix(UnixStream),
}

impl Socket {
    /// Sets the socket options of an accepted or dialed connection.
    pub(super) fn tcp(stream: TcpStream) -> Self {
        // These calls fail on a connection that is already broken. The first read reports that.
        let _gone = stream
            .set_nodelay(true)
            .and_then(|()| keep_alive(&stream))
            .and_then(|()| os::limit_unsent(&stream, UNSENT_BYTES_MAX));
        Self::Tcp(stream)
    }

    pub(super) fn source(&mut self) -> &mut dyn Source {
        match self {
            Self::Tcp(stream) => stream,
            Self::Unix(stream) => stream,
        }
    }

    pub(super) fn shutdown_write(&self) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.shutdown(Shutdown::Write),
            Self::Unix(stream) => stream.shutdown(Shutdown::Write),
        }
    }
}

/// Enables TCP keepalive. A watch can be idle for days, so a client that vanished without closing its
/// connection would otherwise keep its slot.
fn keep_alive(stream: &TcpStream) -> io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?)
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(stream) => stream.as_fd(),
            Self::Unix(stream) => stream.as_fd(),
        }
    }
}

// `read` and `write` bypass libc, whose wrappers add thread-cancellation overhead to every call.
impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(recv(&*self, buffer, RecvFlags::empty())?.0)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        os::send(&*self, bytes)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.write_vectored(pieces),
            Self::Unix(stream) => stream.write_vectored(pieces),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use socket2::SockRef;

    use super::*;

    /// Without `UNSENT_BYTES_MAX`, the member would write 4 MB into the socket of each stalled watcher, and
    /// delay the watchers that read.
    #[test]
    fn little_is_written_for_who_does_not_read() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        SockRef::from(&listener).set_recv_buffer_size(64 << 10).expect("it takes an option");
        let stream = std::net::TcpStream::connect(listener.local_addr().expect("it is bound"));
        let stream = stream.expect("somebody listens");
        stream.set_nonblocking(true).expect("it takes an option");
        let mut socket = Socket::tcp(TcpStream::from_std(stream));
        let written: usize = std::iter::from_fn(|| socket.write(&[0; 8 << 10]).ok()).sum();
        assert!((1..2 * UNSENT_BYTES_MAX as usize).contains(&written), "{written} bytes");
    }
}
