//! Accounts for the v2 events that have not been sent to all their watchers yet.
//!
//! The watchers of a key share one copy of an event, so it counts once, until the last of them has
//! been sent it. If the total is too large, the connections with the most unread bytes are closed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::grants::Grants;
use super::kept_revisions::KeptRevisions;
use super::retries::Retries;
use super::v3::watch::SharedEvents;
use crate::machine::ConnectionId;

/// The events that have not been sent to all their watchers yet.
#[derive(Debug, Default)]
pub struct Backlog {
    ledger: Rc<RefCell<Ledger>>,
    /// The large revisions that v3 watches are receiving. They have a memory limit of their own.
    pub(crate) revisions: RefCell<KeptRevisions>,
    /// The v3 events that were encoded in this event-loop iteration.
    pub(crate) encoded: RefCell<SharedEvents>,
    /// Refused calls that their clients are about to repeat.
    pub(crate) retries: RefCell<Retries>,
    /// `Lock` and `Campaign` calls that have succeeded here.
    pub(crate) grants: RefCell<Grants>,
}

/// # Invariants
/// - Each [`Share`] is counted among the watchers of its event, and for its connection.
/// - `bytes` is the sum over `events`.
#[derive(Debug, Default)]
struct Ledger {
    /// By their index.
    events: BTreeMap<u64, Event>,
    /// The unread bytes of each connection. No entry is zero.
    connections: BTreeMap<ConnectionId, usize>,
    bytes: usize,
}

#[derive(Debug)]
struct Event {
    bytes: usize,
    watchers: usize,
}

/// Counts an event as queued for one watcher, until this value is dropped.
#[derive(Debug)]
pub(super) struct Share {
    ledger: Rc<RefCell<Ledger>>,
    connection: ConnectionId,
    index: u64,
}

impl Backlog {
    /// Records that the event at `index` is queued for a watcher on `connection`. `bytes` must not
    /// be zero.
    pub(super) fn share(&self, connection: ConnectionId, index: u64, bytes: usize) -> Share {
        let ledger = &mut *self.ledger.borrow_mut();
        let event = ledger.events.entry(index).or_insert_with(|| {
            ledger.bytes += bytes;
            Event { bytes, watchers: 0 }
        });
        event.watchers += 1;
        *ledger.connections.entry(connection).or_default() += event.bytes;
        Share { ledger: Rc::clone(&self.ledger), connection, index }
    }

    /// The total size of the queued events.
    pub(crate) fn bytes(&self) -> usize {
        self.ledger.borrow().bytes
    }

    /// The connections with queued events, those with the most unread bytes first. Ties go to the
    /// newest.
    pub(crate) fn laggards(&self) -> Vec<ConnectionId> {
        let mut all = Vec::from_iter(
            self.ledger.borrow().connections.iter().map(|(id, bytes)| (*bytes, *id)),
        );
        all.sort_unstable();
        all.into_iter().rev().map(|(_, id)| id).collect()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let ledger = &mut *self.ledger.borrow_mut();
        let event = ledger.events.get_mut(&self.index).expect("it stays while it is shared");
        let unread = ledger.connections.get_mut(&self.connection).expect("it has a share");
        *unread -= event.bytes;
        if *unread == 0 {
            ledger.connections.remove(&self.connection);
        }
        event.watchers -= 1;
        if event.watchers == 0 {
            ledger.bytes -= event.bytes;
            ledger.events.remove(&self.index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connections must be ranked by unread bytes, not by how long they have waited. Otherwise a client that
    /// requests many old events would evict all watchers that are in the middle of reading an event.
    #[test]
    fn who_has_most_left_to_read_goes_first() {
        let backlog = Backlog::default();
        let shares = [(0, 1, 5), (2, 1, 5), (4, 2, 4), (4, 3, 4), (6, 1, 5)]
            .map(|(id, index, bytes)| backlog.share(ConnectionId(id), index, bytes));
        assert_eq!(
            (backlog.bytes(), backlog.laggards()),
            (13, [4, 6, 2, 0].map(ConnectionId).into())
        );
        drop(shares);
        assert_eq!((backlog.bytes(), backlog.laggards()), (0, Vec::new()));
    }
}
