//! Recognizes a link that passes only small packets, as with a wrong MTU.
//!
//! A large write that a follower forwards over such a link never reaches the leader's log, so no replication
//! lag reveals the problem. But the connection for entries and large writes times out, while the *control*
//! connection, which carries small messages such as heartbeats, still works.

use quorra_core::identity::MemberId;
use quorra_core::time::{Duration, Instant};

use super::Links;
use super::channel::Role;
use crate::machine::ConnectionId;
use crate::peer::handshake::Lane;

/// The control connection counts as working if it has received something within this time: two ping
/// intervals.
const CONTROL_SILENCE_MAX: Duration = Duration::from_secs(2);

impl Links {
    /// The peer of a connection that has timed out, if only its large messages fail to arrive.
    pub(super) fn blocked_peer(&self, now: Instant, silent: ConnectionId) -> Option<MemberId> {
        let Role::Incoming(id, Lane::Entries) = self.connections.get(&silent)?.role else {
            return None;
        };
        let control = self.connections.get(self.peers.get(&id)?.incoming.get(&Lane::Control)?)?;
        (now.since(control.heard) < CONTROL_SILENCE_MAX).then_some(id)
    }

    /// The next peer whose link was found to be blocked.
    pub(crate) fn next_blocked(&mut self) -> Option<MemberId> {
        self.blocked.pop()
    }
}
