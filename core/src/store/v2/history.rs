//! The window of past events that a watch can begin in.
//!
//! There is one slot for each recent index (1,000 in etcd), so an index addresses its slot directly. A TTL
//! refresh has a slot, but is not delivered to watchers. An index that changed no visible node, such as that
//! of a membership change, has an empty slot.
//!
//! A thousand events of 10 MB each would take 10 GB, which deleting keys would not free. So the window is
//! also limited in bytes. A watch that starts before it gets the usual error that the history was cleared.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::rc::Rc;

use bytes::Bytes;

use super::request::{Action, Error, ErrorKind, Event, Watch};
use crate::limits::{V2_HISTORY_BYTES_MAX, V2_HISTORY_EVENTS};

/// The last events.
///
/// # Invariants
/// - Slots are of consecutive indices, the first of them `oldest`.
/// - There are at most `capacity`, and more than one only while their keys and values take no more than
///   [`V2_HISTORY_BYTES_MAX`], which `bytes` counts.
#[derive(Clone, Debug)]
pub(super) struct History {
    capacity: usize,
    oldest: u64,
    slots: VecDeque<Option<Rc<Event>>>,
    bytes: usize,
}

impl Default for History {
    fn default() -> Self {
        Self { capacity: V2_HISTORY_EVENTS, oldest: 0, slots: VecDeque::new(), bytes: 0 }
    }
}

impl History {
    /// Sets the number of slots, and drops the oldest ones that exceed it or the byte limit.
    pub(super) fn keep(&mut self, capacity: usize) {
        assert!(capacity > 0, "the present event is kept");
        self.capacity = capacity;
        while self.slots.len() > capacity {
            self.forget();
        }
        self.trim(V2_HISTORY_BYTES_MAX);
    }

    /// Drops the oldest slots until the rest fit in `bytes_max`, or only one is left.
    pub(super) fn trim(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max && self.slots.len() > 1 {
            self.forget();
        }
    }

    /// Whether the events that both windows hold are equal. A member may keep fewer than another.
    pub(super) fn ends_like(&self, other: &Self) -> bool {
        let mut pairs = self.slots.iter().rev().zip(other.slots.iter().rev());
        self.end() == other.end() && pairs.all(|(mine, theirs)| mine == theirs)
    }

    /// The number of empty slots: the indexes in the window that changed no visible node.
    pub(super) fn empty_slots(&self) -> u64 {
        self.slots.iter().filter(|slot| slot.is_none()).count() as u64
    }

    fn forget(&mut self) {
        if let Some(slot) = self.slots.pop_front() {
            self.oldest += 1;
            self.bytes -= slot.as_deref().map_or(0, event_bytes);
        }
    }

    /// Appends the slot for the next index, and enforces the byte limit.
    pub(super) fn push(&mut self, index: u64, event: Option<Rc<Event>>) {
        self.load(index, event);
        self.trim(V2_HISTORY_BYTES_MAX);
    }

    /// Appends a slot from a checkpoint, ignoring the byte limit because later items may refer to any of its
    /// slots. Call [`Self::keep`] after loading.
    pub(super) fn load(&mut self, index: u64, event: Option<Rc<Event>>) {
        if self.slots.is_empty() {
            self.oldest = index;
        }
        assert_eq!(index, self.end(), "every index has one slot");
        if self.slots.len() == self.capacity {
            self.forget();
        }
        self.bytes += event.as_deref().map_or(0, event_bytes);
        self.slots.push_back(event);
        assert!(self.slots.len() <= self.capacity, "the window is bounded");
    }

    /// The first event at or after `since` that matches the watch, if there is one yet.
    ///
    /// Hidden keys are not left out here, and the removal of a directory matches by plain string
    /// prefix: a watch on `/dirty` finds the removal of `/dir`. Both as in etcd.
    ///
    /// # Errors
    /// If `since` precedes the window. The error reports `index`, the store's current index.
    pub(super) fn find(
        &self,
        watch: &Watch,
        since: u64,
        index: u64,
    ) -> Result<Option<&Rc<Event>>, Error> {
        if since < self.oldest {
            let cause = format!("the requested history has been cleared [{}/{since}]", self.oldest);
            return Err(Error { kind: ErrorKind::EventIndexCleared, cause: cause.into(), index });
        }
        let skipped = usize::try_from(since - self.oldest).unwrap_or(usize::MAX);
        let later = self.slots.iter().skip(skipped).flatten();
        Ok(later.into_iter().find(|event| !event.refresh && concerns(event, watch)))
    }

    /// The value that the event at an index gave to its node.
    pub(super) fn value_at(&self, index: u64) -> Option<Bytes> {
        let place = usize::try_from(index.checked_sub(self.oldest)?).ok()?;
        self.slots.get(place)?.as_ref()?.node.value.clone()
    }

    /// The newest slots whose events fit in `bytes_max`, but at least one, each with its index.
    pub(super) fn newest(&self, bytes_max: usize) -> VecDeque<(u64, Option<Rc<Event>>)> {
        let mut bytes = 0_usize;
        let fits = self.slots.iter().rev().take_while(|slot| {
            let had_room = bytes <= bytes_max;
            bytes = bytes.saturating_add(slot.as_deref().map_or(0, event_bytes));
            had_room && bytes <= bytes_max
        });
        let count = fits.count().max(1).min(self.slots.len());
        let skipped = self.slots.len() - count;
        (self.oldest..).zip(self.slots.iter().cloned()).skip(skipped).collect()
    }

    /// The index after the last slot.
    fn end(&self) -> u64 {
        self.oldest + self.slots.len() as u64
    }
}

/// The size of an event's key and values.
fn event_bytes(event: &Event) -> usize {
    let views = [Some(&event.node), event.previous.as_deref()];
    let values = views.into_iter().flatten().filter_map(|view| view.value.as_ref());
    event.node.path.as_bytes().len() + values.map(Bytes::len).sum::<usize>()
}

fn concerns(event: &Event, watch: &Watch) -> bool {
    let key = event.node.path.as_bytes();
    let watched = watch.path.as_bytes();
    if key == watched {
        return true;
    }
    if watch.recursive && (watch.path.is_root() || is_below(key, watched)) {
        return true;
    }
    let removal = matches!(event.action, Action::Delete | Action::Expire);
    removal && event.node.directory && watched.starts_with(key)
}

/// Whether `key` lies below the directory `above`, which is not the root.
pub(super) fn is_below(key: &[u8], above: &[u8]) -> bool {
    key.strip_prefix(above).is_some_and(|rest| rest.first() == Some(&b'/'))
}
