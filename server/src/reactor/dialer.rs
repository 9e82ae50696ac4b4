//! Opens connections to peers without blocking the event loop.
//!
//! DNS resolution can block indefinitely, so each attempt, including its TLS handshake, runs on its own
//! short-lived thread. Every attempt resolves the name again, so a member whose address has changed is found.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use mio::Waker;
use quorra_net::host::ConnectionId;
use quorra_net::tls::Filter;

use super::socket::Socket;
use crate::system::{os, threads};
use crate::transport::client::{self, Carrier};
use crate::transport::tls::{self, ClientTls};
use crate::transport::urls::{Scheme, Url};

/// The longest TCP connect timeout. It is slightly shorter than the time after which the member's protocol
/// logic (`Host`) abandons the attempt.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(4);
/// A connection fails if sent data stays unacknowledged for this many milliseconds. Otherwise, after a
/// network partition, the kernel would retransmit with growing backoff for about 15 minutes.
const UNACKNOWLEDGED_MS_MAX: u32 = 5_000;

/// A connection that an attempt has opened.
#[derive(Debug)]
pub(super) struct Dialed {
    pub(super) socket: Socket,
    pub(super) filter: Option<Box<Filter>>,
    /// Application data that arrived together with the TLS handshake.
    pub(super) early: Vec<u8>,
}

/// The result of an attempt to connect to a URL.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) id: ConnectionId,
    pub(super) url: String,
    pub(super) result: io::Result<Dialed>,
}

/// The attempts that are under way.
#[derive(Debug)]
pub(super) struct Dialer {
    under_way: BTreeSet<ConnectionId>,
    sender: Sender<Attempt>,
    receiver: Receiver<Attempt>,
    waker: Arc<Waker>,
    timeout: Duration,
    /// The local address to connect from; `None` lets the kernel choose.
    source: Option<IpAddr>,
    /// `None` trusts the system's CAs.
    tls: Option<ClientTls>,
}

impl Dialer {
    /// `timeout` limits connecting, across all addresses of a name, and separately the TLS handshake. `waker`
    /// wakes the reactor after each attempt.
    pub(super) fn new(
        waker: Arc<Waker>,
        timeout: Duration,
        source: Option<IpAddr>,
        tls: Option<ClientTls>,
    ) -> Self {
        let (sender, receiver) = channel();
        Self { under_way: BTreeSet::new(), sender, receiver, waker, timeout, source, tls }
    }

    /// Starts an attempt.
    pub(super) fn dial(&mut self, id: ConnectionId, url: String) {
        self.under_way.insert(id);
        let (sender, waker, source) = (self.sender.clone(), self.waker.clone(), self.source);
        let (timeout, tls, target) = (self.timeout, self.tls.clone(), url.clone());
        let attempt = move || {
            let result = connect(&target, timeout, source, tls.as_ref());
            // Both fail only when the reactor is gone.
            let _gone = sender.send(Attempt { id, url: target, result });
            let _gone = waker.wake();
        };
        let thread = threads::spawn("dialer", attempt);
        if let Err(error) = thread {
            let failed = Attempt { id, url, result: Err(error) };
            self.sender.send(failed).expect("the receiver is a field beside the sender");
            let _gone = self.waker.wake();
        }
    }

    /// Abandons an attempt, so that its result is discarded. Returns false if no attempt has that ID.
    pub(super) fn forget(&mut self, id: ConnectionId) -> bool {
        self.under_way.remove(&id)
    }

    /// The next finished attempt that was not abandoned.
    pub(super) fn next(&mut self) -> Option<Attempt> {
        loop {
            let attempt = self.receiver.try_recv().ok()?;
            if self.under_way.remove(&attempt.id) {
                return Some(attempt);
            }
        }
    }
}

fn connect(
    url: &str,
    timeout: Duration,
    source: Option<IpAddr>,
    tls: Option<&ClientTls>,
) -> io::Result<Dialed> {
    let url = Url::parse(url).map_err(io::Error::other)?;
    let carrier = match url.scheme {
        Scheme::Http | Scheme::Https => {
            let deadline = Instant::now() + timeout.min(CONNECT_TIME_MAX);
            let stream =
                client::connect_tcp(source, &url, Some(deadline)).map_err(io::Error::other)?;
            os::limit_unacknowledged(&stream, UNACKNOWLEDGED_MS_MAX)?;
            Carrier::Tcp(stream)
        }
        Scheme::Unix | Scheme::Unixs => Carrier::Unix(UnixStream::connect(&url.address)?),
    };
    let mut socket = client::Socket { carrier, deadline: Some(Instant::now() + timeout) };
    let session = client::shake_hands(&mut socket, tls, &url)?;
    let mut filter = session.map(|session| Box::new(Filter::new(*session)));
    let mut early = Vec::new();
    if let Some(filter) = &mut filter {
        filter.take_plaintext(&mut early).map_err(|error| io::Error::other(tls::reason(&error)))?;
    }
    let socket = match socket.carrier {
        Carrier::Tcp(stream) => {
            stream.set_nonblocking(true)?;
            Socket::tcp(mio::net::TcpStream::from_std(stream))
        }
        Carrier::Unix(stream) => {
            stream.set_nonblocking(true)?;
            Socket::Unix(mio::net::UnixStream::from_std(stream))
        }
    };
    Ok(Dialed { socket, filter, early })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_peer_sees_the_source_that_was_chosen() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        for (source, seen) in [("127.0.0.9", "127.0.0.9"), ("", "127.0.0.1"), ("::1", "127.0.0.1")]
        {
            let _open = connect(&url, CONNECT_TIME_MAX, source.parse().ok(), None).expect(source);
            let (_, remote) = listener.accept().expect("it has connected");
            assert_eq!(remote.ip().to_string(), seen);
        }
    }
}
