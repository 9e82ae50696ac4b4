//! Calls that wait for something to happen, and who has to go when they are too many.
//!
//! A watch may wait for ever, and nobody can ask it to move (see `budget`). So such calls have a bound
//! of their own, in bytes, for all clients together. When it is reached, connections go whose watches
//! hold more than half of an equal share, those that came last first. So whoever has few finds room at
//! any time, and whoever has many keeps them when a greedy client comes. Of a v2 event, which watchers
//! share, only its place in a queue counts here: the rest does in the [`Backlog`](crate::api::Backlog).

use quorra_core::limits::{BACKLOG_BYTES_MAX, OPEN_CALLS_BYTES_MAX};
use quorra_core::time::Now;

use super::waiting::Waiting;
use super::{ConnectionId, Host, Level};
use crate::clients::Server;
use crate::http::StreamId;

/// What such a call takes beside its path: here, in its connection and in the store.
pub(super) const CALL_BYTES: usize = 1 << 10;
/// What is to be free again when somebody had to go.
const FREED_BYTES: usize = OPEN_CALLS_BYTES_MAX / 16;

impl Waiting {
    /// For how much it counts now.
    pub(super) fn weight(&self) -> usize {
        self.call.held_bytes() + if self.stays { self.bytes } else { 0 }
    }

    /// Counts what it holds now in the sums of its connection and of all. What has grown counts whether
    /// or not its client has taken any of the answer: who takes nothing can make a stream of watches as
    /// large as anybody.
    pub(super) fn weigh(&mut self, sums: [&mut usize; 2]) {
        let after = self.weight();
        let before = std::mem::replace(&mut self.counted_bytes, after);
        for bytes in sums {
            *bytes = *bytes + after - before;
        }
    }
}

impl Host {
    /// A call goes on when something happens. May be said again.
    pub(super) fn keep_call(&mut self, id: ConnectionId, stream: StreamId) {
        let Some(connection) = self.clients.connections.get_mut(&id) else { return };
        let Some(call) = connection.calls.get_mut(&stream).filter(|call| !call.stays) else {
            return;
        };
        call.stays = true;
        call.weigh([&mut connection.calls_bytes, &mut self.calls_bytes]);
    }

    /// Sends those away who do not take their events, if too many of these wait.
    pub(super) fn limit_backlog(&mut self, now: Now) {
        let store = self.replica.state().v3();
        let (revisions, is_short) =
            (self.backlog.revisions.get_mut(), self.clients.budget.is_short);
        if let Some(revision) = revisions.maintain(now.monotonic, store, is_short) {
            let line = format!(
                "aborted the watch responses for revision {revision}, because their clients read \
                 too slowly after a compaction or a snapshot installation"
            );
            self.complain(now, "slow watchers", line);
        }
        if self.backlog.bytes() <= BACKLOG_BYTES_MAX {
            return;
        }
        for id in self.backlog.laggards() {
            self.give_up_watcher(now, id);
            if self.backlog.bytes() <= BACKLOG_BYTES_MAX {
                return;
            }
        }
    }

    /// Sends greedy clients away if such calls hold too much.
    pub(super) fn limit_calls(&mut self, now: Now) {
        if self.calls_bytes <= OPEN_CALLS_BYTES_MAX {
            return;
        }
        let holders = self.clients.connections.values().filter(|it| it.calls_bytes > 0).count();
        let share = self.calls_bytes / holders;
        let mut excess = self.calls_bytes - (OPEN_CALLS_BYTES_MAX - FREED_BYTES);
        let mut leaving: Vec<ConnectionId> = Vec::new();
        self.clients.connections.sort_unstable_keys();
        for (id, connection) in self.clients.connections.iter().rev() {
            if connection.calls_bytes > share / 2 {
                leaving.push(*id);
                excess = excess.saturating_sub(connection.calls_bytes);
            }
            if excess == 0 {
                break;
            }
        }
        let count = leaving.len();
        self.log(
            Level::Warn,
            format!(
                "closed {count} connections with the most or largest watches, because the memory \
                 for watches is exhausted"
            ),
        );
        leaving.into_iter().for_each(|id| self.close_at_once(now, id));
    }
}
