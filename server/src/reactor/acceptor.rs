//! Collects incoming connections from the plaintext listeners and from the TLS handshake threads.

use std::io;

use mio::Token;
use quorra_core::time::{Duration, Instant};
use quorra_net::host::Security;

use super::handshake::NewConnection;
use super::handshakes::Handshakes;
use super::listeners::{ACCEPTED_MAX, Listening};
use super::waiter::{TIMER, Waiter};

/// How long accepting pauses when file descriptors or memory run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Listeners have this token and those below it; connections count up from zero.
const FIRST_LISTENER: usize = TIMER.0 - 1;

/// All listeners of a reactor.
#[derive(Debug)]
pub(super) struct Acceptor {
    /// The listeners without TLS.
    listeners: Vec<Listening>,
    handshakes: Handshakes,
    /// No accepting before this time.
    accept_after: Instant,
}

impl Acceptor {
    /// Starts accepting. `handshakes_max` limits concurrent TLS handshakes, separately for peers and clients.
    pub(super) fn open(
        listeners: Vec<Listening>,
        handshakes_max: usize,
        waiter: &Waiter,
    ) -> io::Result<Self> {
        let (secure, mut listeners): (Vec<_>, Vec<_>) =
            listeners.into_iter().partition(|listening| listening.secure().is_some());
        for (position, listener) in listeners.iter_mut().enumerate() {
            listener.register(waiter.poll.registry(), Token(FIRST_LISTENER - position))?;
        }
        let handshakes = Handshakes::start(secure, handshakes_max, &waiter.waker)?;
        Ok(Self { listeners, handshakes, accept_after: Instant::default() })
    }

    /// Marks a listener as readable. Returns false if the token does not belong to a listener.
    pub(super) fn on_event(&mut self, token: Token) -> bool {
        let position = FIRST_LISTENER.checked_sub(token.0);
        let listener = position.and_then(|position| self.listeners.get_mut(position));
        listener.map(Listening::on_event).is_some()
    }

    /// The earliest time to accept again; `None` if no plaintext listener is readable.
    pub(super) fn resume_at(&self) -> Option<Instant> {
        self.listeners.iter().any(Listening::is_ready).then_some(self.accept_after)
    }

    /// Returns all connections from the handshake threads, and up to `most` from the plaintext listeners.
    pub(super) fn new_connections(&mut self, now: Instant, most: usize) -> Vec<NewConnection> {
        let mut new_connections: Vec<_> = std::iter::from_fn(|| self.handshakes.next()).collect();
        if now < self.accept_after {
            return new_connections;
        }
        let mut left = most;
        for listening in &mut self.listeners {
            let listener = listening.kind();
            let (accepted, error) = listening.accept(left.min(ACCEPTED_MAX));
            left -= accepted.len();
            new_connections.extend(accepted.into_iter().map(|(socket, remote)| NewConnection {
                socket,
                filter: None,
                listener,
                remote,
                security: Security::Plain,
                early: Vec::new(),
            }));
            if let Some(error) = error {
                log::warn!(
                    error:% = error;
                    "cannot accept connections; retrying. Check the open file limit"
                );
                self.accept_after = now + ACCEPT_PAUSE;
            }
        }
        new_connections
    }
}
