//! Limits the memory of long-lived calls, such as watches.
//!
//! Module `budget` frees memory by closing connections that make no progress, but a watch may rightly be idle
//! forever. So such calls have their own limit in bytes, for all clients together. When it is exceeded,
//! connections that hold more than half of the average are closed, newest first. So a client with few watches
//! always finds room, and an established client with many keeps them when a greedy one arrives.
//!
//! Watchers share a v2 event, so only its queue slot counts here. The event itself counts in the
//! [`Backlog`](crate::api::Backlog).

use quorra_core::limits::{BACKLOG_BYTES_MAX, OPEN_CALLS_BYTES_MAX};
use quorra_core::time::Now;

use super::shortage::GRACE;
use super::waiting::Waiting;
use super::{ConnectionId, Host, Level};
use crate::clients::Server;
use crate::http::StreamId;

/// The memory of a long-lived call in the host, its connection and the store, without its path.
pub(super) const CALL_BYTES: usize = 1 << 10;
/// When the limit is exceeded, connections are closed until the total is this far below it.
const FREED_BYTES: usize = OPEN_CALLS_BYTES_MAX / 16;
/// The limit on client buffers, and separately on unsent v2 events, once `--memory-limit` has been rejecting
/// writes for `GRACE`.
const SHORT_BYTES_MAX: usize = if cfg!(test) { 256 << 10 } else { 4 << 20 };

impl Waiting {
    /// The bytes that the call counts against the limit.
    pub(super) fn weight(&self) -> usize {
        self.call.held_bytes() + if self.stays { self.bytes } else { 0 }
    }

    /// Updates the call's weight in the totals of its connection and of the host. Growth counts
    /// even if the client has read nothing, because such a client can still add watches to its
    /// stream.
    pub(super) fn weigh(&mut self, sums: [&mut usize; 2]) {
        let after = self.weight();
        let before = std::mem::replace(&mut self.counted_bytes, after);
        for bytes in sums {
            *bytes = *bytes + after - before;
        }
    }
}

impl Host {
    /// Marks a call as long-lived. Idempotent.
    pub(super) fn keep_call(&mut self, id: ConnectionId, stream: StreamId) {
        let Some(connection) = self.clients.connections.get_mut(&id) else { return };
        let Some(call) = connection.calls.get_mut(&stream).filter(|call| !call.stays) else {
            return;
        };
        call.stays = true;
        call.weigh([&mut connection.calls_bytes, &mut self.calls_bytes]);
    }

    /// Closes stalled connections if the memory of their buffers makes other reads wait, or may be the reason
    /// why `--memory-limit` rejects writes.
    pub(super) fn limit_buffers(&mut self, now: Now) {
        let (held_bytes, _) = self.clients.budget.bytes();
        let blocks_writes = self.shortage.is_lasting(now.monotonic) && held_bytes > SHORT_BYTES_MAX;
        self.clients.budget.shortage_patience = blocks_writes.then_some(GRACE);
        self.make_room(now, self.replica.state().v3().is_starved());
    }

    /// Drops slow watchers if their unsent events take too much memory.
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
        if let bytes @ 1.. = self.backlog.revisions.get_mut().take_freed_bytes() {
            self.replica.note_freed(bytes);
        }
        let is_lasting = self
            .shortage
            .has_lasting_backlog(now.monotonic, self.backlog.bytes() > SHORT_BYTES_MAX);
        let bytes_max = if is_lasting { SHORT_BYTES_MAX } else { BACKLOG_BYTES_MAX };
        if self.backlog.bytes() <= bytes_max {
            return;
        }
        for id in self.backlog.laggards() {
            self.give_up_watcher(now, id);
            if self.backlog.bytes() <= bytes_max {
                return;
            }
        }
    }

    /// Closes connections with many or large long-lived calls if the limit is exceeded.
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
