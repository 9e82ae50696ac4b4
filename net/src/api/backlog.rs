//! Long values that wait for their watchers.
//!
//! All who watch a key share one value, however far each has read it. So it counts once, for as long as
//! anybody waits for it; and if that is too much, it is for those to go who have waited longest.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use crate::machine::ConnectionId;

/// The v2 events whose values wait for somebody.
#[derive(Debug, Default)]
pub struct Backlog(Rc<RefCell<Ledger>>);

/// # Invariants
/// - Each [`Share`] is in `shares`, and counted among the watchers of its event.
/// - `bytes` is the sum over `events`.
#[derive(Debug, Default)]
struct Ledger {
    /// By their index.
    events: BTreeMap<u64, Event>,
    /// By their numbers, which rise.
    shares: BTreeMap<u64, ConnectionId>,
    bytes: usize,
}

#[derive(Debug)]
struct Event {
    bytes: usize,
    watchers: usize,
}

/// One watcher waits for the values of an event, until this is dropped.
#[derive(Debug)]
pub(super) struct Share {
    ledger: Rc<RefCell<Ledger>>,
    number: u64,
    index: u64,
}

impl Backlog {
    /// A watcher on that connection begins to wait for the event of an index, whose values take so much.
    pub(super) fn share(&self, connection: ConnectionId, index: u64, bytes: usize) -> Share {
        let ledger = &mut *self.0.borrow_mut();
        let event = ledger.events.entry(index).or_insert_with(|| {
            ledger.bytes += bytes;
            Event { bytes, watchers: 0 }
        });
        event.watchers += 1;
        let number = ledger.shares.last_key_value().map_or(0, |(last, _)| last + 1);
        ledger.shares.insert(number, connection);
        Share { ledger: Rc::clone(&self.0), number, index }
    }

    /// What the values take that wait.
    pub(crate) fn bytes(&self) -> usize {
        self.0.borrow().bytes
    }

    /// The connection for which something has waited longest.
    pub(crate) fn furthest_behind(&self) -> Option<ConnectionId> {
        self.0.borrow().shares.values().next().copied()
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let ledger = &mut *self.ledger.borrow_mut();
        ledger.shares.remove(&self.number);
        let Entry::Occupied(mut event) = ledger.events.entry(self.index) else {
            unreachable!("an event stays while it is shared");
        };
        event.get_mut().watchers -= 1;
        if event.get().watchers == 0 {
            ledger.bytes -= event.remove().bytes;
        }
    }
}
