//! Graceful shutdown: the member stops accepting requests, finishes those in flight, and then
//! transfers leadership.
//!
//! The order matters. A leader accepts no writes during a transfer, so those in flight finish
//! first. Their time is limited, because the cluster may be unavailable.

use quorra_core::replica::{self, StopReason};
use quorra_core::time::{Duration, Instant, Now};

use super::account::Origin;
use super::{Action, ConnectionId, Host, Level};
use crate::clients::Server;

/// How long requests that are under way may take.
const FINISH_TIME: Duration = Duration::from_millis(400);
/// How often the host checks whether they have finished.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// The phase of the shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// No shutdown was requested.
    NotYet,
    /// Requests that were begun are answered.
    Finishing {
        /// When the host stops waiting for them.
        until: Instant,
        /// When the host next checks whether they have finished.
        look: Instant,
    },
    /// The replica was told to stop, and transfers leadership if it is the leader.
    HandingOver,
}

impl Ending {
    /// When the event loop must wake up to continue the shutdown.
    pub(super) fn deadline(self) -> Option<Instant> {
        match self {
            Self::Finishing { until, look } => Some(until.min(look)),
            Self::NotYet | Self::HandingOver => None,
        }
    }
}

impl Host {
    /// Begins the shutdown.
    pub(super) fn on_stop(&mut self, now: Now) {
        if self.ending != Ending::NotYet {
            return;
        }
        let until = now.monotonic + FINISH_TIME;
        self.ending = Ending::Finishing { until, look: now.monotonic };
        let connections: Vec<ConnectionId> = self.clients.connections.keys().copied().collect();
        for id in connections {
            let calls =
                self.clients.connections.get(&id).into_iter().flat_map(|it| it.calls.keys());
            for stream in calls.copied().collect::<Vec<_>>() {
                self.tell(now, id, stream, |call, view| call.call.on_stop(view));
            }
            if let Some(protocol) =
                self.clients.connections.get_mut(&id).and_then(|it| it.protocol())
            {
                protocol.shut_down();
                self.settle(now, id);
            }
        }
    }

    /// Whether the member is shutting down, and accepts no new clients.
    pub(super) fn is_ending(&self) -> bool {
        self.ending != Ending::NotYet
    }

    /// Stops the replica once no request is in flight, or `FINISH_TIME` has passed.
    pub(super) fn end_if_idle(&mut self, now: Now) {
        let Ending::Finishing { until, .. } = self.ending else { return };
        if now.monotonic < until && self.is_busy() {
            self.ending = Ending::Finishing { until, look: now.monotonic + LOOK_INTERVAL };
            return;
        }
        self.ending = Ending::HandingOver;
        self.step(now, replica::Input::Stop);
    }

    /// Whether a request, unsent output or the cleanup of an ended call is pending. Watches do not
    /// count, because their next event may never come.
    fn is_busy(&mut self) -> bool {
        !self.left.is_empty()
            || self.clients.connections.values_mut().any(|connection| {
                let requests = connection.calls.values().flat_map(|call| call.requests.iter());
                let waits = requests.into_iter().any(|pending| !pending.is_watch);
                waits || !connection.output().is_empty()
            })
    }

    /// Logs that this member was removed, since it may not exit at once.
    pub(super) fn tell_removal(&mut self) {
        if self.replica.membership().removed.contains(&self.replica.id()) {
            let line = "this member was removed from the cluster. It no longer serves clients, \
                        and exits when the other members do not need its vote any more";
            self.log(Level::Warn, line.to_owned());
        }
    }

    /// Stops the host. The driver is told to write the pending responses first.
    pub(super) fn stop(&mut self, now: Now, reason: StopReason) {
        for connection in self.clients.connections.values_mut() {
            let origin = Origin(&connection.security, &connection.remote, &self.replica);
            connection
                .calls
                .values_mut()
                .for_each(|it| it.account.audit(now, None, origin, &mut self.audit));
        }
        self.audit.iter_mut().for_each(|log| log.mark(now.wall, "stop"));
        self.stopped = true;
        self.name_writable();
        self.actions.push_back(Action::Stop(reason));
    }
}
