//! Distinguishes a peer whose process has exited from one whose link is only slow.
//!
//! When a peer closes the control connection (the one for heartbeats), it is dialed again at once as a
//! *probe*. It has exited if the probe is refused and the connections that it had dialed are closed too. The
//! second condition rules out a mere restart of a proxy in front of the peer.

use quorra_core::identity::MemberId;
use quorra_core::time::{Duration, Instant};

use super::Links;
use super::attempt::Attempt;
use super::channel::{Connection, Role};
use crate::machine::ConnectionId;
use crate::peer::handshake::Lane;

/// The maximum duration of a probe, and the minimum interval between probes.
const PROBE_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct ExitProbe {
    until: Instant,
    is_refused: bool,
    is_reported: bool,
}

impl Links {
    /// The other side has closed this connection, or has refused it.
    pub(super) fn probe_exit(&mut self, now: Instant, closed: &Connection) {
        let (Role::Incoming(id, _) | Role::Outgoing(id, _)) = closed.role else { return };
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let probe = &mut peer.exit_probe;
        if closed.role == Role::Outgoing(id, Lane::Control) {
            probe.is_refused = !closed.open;
            if closed.open && now >= probe.until {
                (probe.until, probe.is_reported) = (now + PROBE_TIME, false);
                peer.outgoing
                    .entry(Lane::Control)
                    .and_modify(|it| it.state = Attempt::Waiting(now));
            }
        }
        if probe.is_refused && !probe.is_reported && now < probe.until && peer.incoming.is_empty() {
            probe.is_reported = true;
            self.exited.push(id);
        }
    }

    /// The next peer that was found to have exited.
    pub(crate) fn next_exited(&mut self) -> Option<MemberId> {
        self.exited.pop()
    }

    /// Whether this is an incoming connection for log entries, on which a message has only partly arrived.
    pub(crate) fn is_within_entries(&self, connection: ConnectionId) -> bool {
        self.connections.get(&connection).is_some_and(|it| {
            matches!(it.role, Role::Incoming(_, Lane::Entries)) && !it.input.is_empty()
        })
    }
}
