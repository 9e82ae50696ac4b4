//! Commands that wait to be proposed or forwarded (are *parked*), and the window that limits how many are
//! sent at once. A command's *counter* is its sequence number at this member.
//!
//! Sending a command copies it several times. So only a window of bytes is in flight, from submission
//! to apply, and the rest stays parked. Small and large commands have a window each, because they take
//! different connections, and a small one must not wait for large ones.

use alloc::collections::BTreeMap;

use bytes::Bytes;

use crate::limits;
use crate::raft::EntryKind;

/// A command's share of a window.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Charge {
    epoch: u64,
    bytes: usize,
}

#[derive(Default)]
struct Queue {
    /// Keyed by command counter.
    parked: BTreeMap<u64, (EntryKind, Bytes)>,
    in_flight_bytes: usize,
}

/// The parked commands, and the windows of those in flight.
pub(crate) struct Outbox {
    /// For small and for large commands.
    queues: [Queue; 2],
    window_bytes: usize,
    /// Incremented by `reopen`. A charge from an earlier epoch no longer counts toward a window.
    epoch: u64,
}

fn queue_of(bytes: usize) -> usize {
    usize::from(bytes > limits::SMALL_COMMAND_BYTES_MAX)
}

impl Outbox {
    pub(super) fn new(window_bytes: usize) -> Self {
        Self { queues: Default::default(), window_bytes, epoch: 0 }
    }

    /// Keeps a command until a leader can take it.
    pub(super) fn park(&mut self, counter: u64, kind: EntryKind, payload: Bytes) {
        self.queues[queue_of(payload.len())].parked.insert(counter, (kind, payload));
    }

    /// Takes the oldest command from this counter on whose window has room.
    pub(super) fn unpark(&mut self, from: u64) -> Option<(u64, EntryKind, Bytes)> {
        let open = self.queues.iter().filter(|it| it.in_flight_bytes < self.window_bytes);
        let counter = open.filter_map(|it| Some(*it.parked.range(from..).next()?.0)).min()?;
        self.remove(counter).map(|(kind, payload)| (counter, kind, payload))
    }

    pub(super) fn remove(&mut self, counter: u64) -> Option<(EntryKind, Bytes)> {
        self.queues.iter_mut().find_map(|it| it.parked.remove(&counter))
    }

    pub(super) fn is_parked(&self, counter: u64) -> bool {
        self.queues.iter().any(|it| it.parked.contains_key(&counter))
    }

    pub(super) fn has_parked(&self) -> bool {
        self.queues.iter().any(|it| !it.parked.is_empty())
    }

    /// Whether a command of this size has to wait for room. Raft already limits a leader's uncommitted
    /// entries, so on the leader a full window delays a command only if others are parked before it.
    pub(super) fn is_full(&self, bytes: usize, leads: bool) -> bool {
        let queue = &self.queues[queue_of(bytes)];
        queue.in_flight_bytes >= self.window_bytes && !(leads && queue.parked.is_empty())
    }

    pub(super) fn charge(&mut self, bytes: usize) -> Charge {
        self.queues[queue_of(bytes)].in_flight_bytes += bytes;
        Charge { epoch: self.epoch, bytes }
    }

    pub(super) fn refund(&mut self, Charge { epoch, bytes }: Charge) {
        if epoch == self.epoch {
            self.queues[queue_of(bytes)].in_flight_bytes -= bytes;
        }
    }

    /// Resets the windows after a leader change, a lost connection to the leader, or a snapshot installation.
    ///
    /// The commands in flight may then never be applied here, so they must not block the parked ones.
    pub(crate) fn reopen(&mut self) {
        self.epoch += 1;
        self.queues.iter_mut().for_each(|it| it.in_flight_bytes = 0);
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.window_bytes);
    }
}
