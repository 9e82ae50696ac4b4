//! How a member goes: no more is taken in, what was begun is answered, and then the replica hands
//! leadership over.
//!
//! The order matters. A leader that hands over takes no more writes, so those that are under way
//! finish first; they have a moment for that, because some wait for a cluster that does not answer.

use quorra_core::replica::{self, StopReason};
use quorra_core::time::{Duration, Instant, Now};

use super::account::Origin;
use super::{Action, ConnectionId, Host, Level};
use crate::clients::Server;

/// How long requests that are under way may take.
const FINISH_TIME: Duration = Duration::from_millis(400);
/// How often it is looked whether they have finished.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// How far a member is that was asked to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// It was not asked.
    NotYet,
    /// Requests that were begun are answered.
    Finishing {
        /// By then.
        until: Instant,
        /// When it is looked whether they are.
        look: Instant,
    },
    /// The replica has heard of it.
    HandingOver,
}

impl Ending {
    /// When a flush is wanted.
    pub(super) fn deadline(self) -> Option<Instant> {
        match self {
            Self::Finishing { until, look } => Some(until.min(look)),
            Self::NotYet | Self::HandingOver => None,
        }
    }
}

impl Host {
    /// The operating system asks the member to go.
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

    /// Whether the member is on its way out: clients are not taken any more.
    pub(super) fn is_ending(&self) -> bool {
        self.ending != Ending::NotYet
    }

    /// Tells the replica once nothing is under way, or for too long.
    pub(super) fn end_if_idle(&mut self, now: Now) {
        let Ending::Finishing { until, .. } = self.ending else { return };
        if now.monotonic < until && self.is_busy() {
            self.ending = Ending::Finishing { until, look: now.monotonic + LOOK_INTERVAL };
            return;
        }
        self.ending = Ending::HandingOver;
        self.step(now, replica::Input::Stop);
    }

    /// Whether somebody waits for an answer that will come, or something is left to be done for somebody
    /// who has gone. A watcher's may not.
    fn is_busy(&mut self) -> bool {
        !self.left.is_empty()
            || self.clients.connections.values_mut().any(|connection| {
                let questions = connection.calls.values().flat_map(|call| call.questions.iter());
                let waits = questions.into_iter().any(|question| !question.is_watch);
                waits || !connection.output().is_empty()
            })
    }

    /// A member that was removed may have to wait.
    pub(super) fn tell_removal(&mut self) {
        if self.replica.membership().removed.contains(&self.replica.id()) {
            let line = "this member was removed from the cluster. It no longer serves clients, \
                        and exits when the other members do not need its vote any more";
            self.log(Level::Warn, line.to_owned());
        }
    }

    /// The member is at its end. What was answered is written before.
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
