//! The answer to a watch that is behind: many revisions in one, however little room its stream has.
//!
//! A gRPC message begins with its length. So the events are chosen first, as records that are shared with
//! the store, and encoded as the client takes them. **A batch holds whole revisions, and is sent to its
//! end** whatever is compacted or cancelled meanwhile, unless the stream itself ends.
//!
//! etcd bounds such an answer by its revisions alone. Here its bytes have a bound too, and so has the
//! number of batches: a watch that gets none hears the same events in shorter answers.

use std::collections::VecDeque;

use bytes::BytesMut;
use quorra_core::store::v3::{Change, Reached, Record};

use super::reading::{REVISIONS_MAX, Wanted};
use crate::api::View;
use crate::proto::{self, WatchAnswer};
use crate::statistics::Counted;

/// Batches that a member sends at a time. Each may keep records alive that were compacted.
const BATCHES_MAX: usize = 4;
/// What the events of one batch take when they are encoded.
const BYTES_MAX: usize = 16 << 20;
/// Changes in one batch, with those that are filtered out: they are looked at in one go.
const CHANGES_MAX: usize = 2_000;

/// What is not sent yet of one answer.
#[derive(Debug)]
pub(super) struct Batch {
    answer: WatchAnswer,
    /// A message that would reach this length goes in fragments.
    bytes_max: usize,
    events: VecDeque<Event>,
    /// So many of them belong to a message that has begun.
    announced: usize,
    /// The first revision behind it.
    pub(super) next: i64,
    _counted: Counted,
}

#[derive(Debug)]
struct Event {
    revision: i64,
    record: Record,
    is_removal: bool,
    previous: Option<Record>,
    /// When it is encoded.
    bytes: usize,
}

impl Batch {
    /// As many revisions as fit and as `visits` allow, which are taken off. None, at no cost in visits,
    /// if the first revision does not fit or was told in part, or if there are too many batches.
    pub(super) fn gather(
        wanted: Wanted<'_>,
        answer: WatchAnswer,
        bytes_max: Option<usize>,
        visits: &mut usize,
        view: View<'_>,
    ) -> Option<Self> {
        let Wanted { interval, options, from: (from, 0) } = wanted else { return None };
        let _counted = view.statistics.requests.watch_batches.count_below(BATCHES_MAX)?;
        let store = view.replica.state().v3();
        let (mut events, mut next, mut visits_left) = (VecDeque::new(), from, *visits);
        let (mut revisions, mut changes, mut total_bytes) = (0, 0, 0);
        'all: while visits_left > 0 && next <= store.shown_revision() && revisions < REVISIONS_MAX {
            match store.next_change(interval, next, &mut visits_left) {
                Reached::Change(revision) => next = revision,
                Reached::Nothing(revision) => {
                    next = revision;
                    continue;
                }
            }
            let before = events.len();
            for change in store.changes(interval, next, 0) {
                let Change { revision, record, is_removal } = change;
                if !(if is_removal { options.no_removals } else { options.no_puts }) {
                    let previous = options.previous.then(|| store.previous(change)).flatten();
                    let bytes = proto::event_bytes(change, previous.as_ref());
                    let record = record.clone();
                    events.push_back(Event { revision, record, is_removal, previous, bytes });
                    total_bytes += bytes;
                }
                changes += 1;
                if changes > CHANGES_MAX || total_bytes > BYTES_MAX {
                    events.truncate(before);
                    break 'all;
                }
            }
            revisions += usize::from(events.len() > before);
            next += 1;
        }
        if next == from {
            return None;
        }
        *visits = visits_left;
        let bytes_max = bytes_max.unwrap_or(usize::MAX);
        Some(Self { answer, bytes_max, events, announced: 0, next, _counted })
    }

    /// How many events are left.
    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    /// Appends events until `out` has so many bytes. The rest, if there is one.
    pub(super) fn put(mut self, out: &mut BytesMut, bytes: usize) -> Option<Self> {
        while !self.events.is_empty() {
            if out.len() >= bytes {
                return Some(self);
            }
            if self.announced == 0 {
                self.begin_message(out);
            }
            let Event { revision, record, is_removal, previous, .. } = self.events.pop_front()?;
            let change = Change { revision, record: &record, is_removal };
            proto::put_event(out, change, previous.as_ref());
            self.announced -= 1;
        }
        None
    }

    /// A message is filled as far as the next event does not reach the bound, with one at least.
    fn begin_message(&mut self, out: &mut BytesMut) {
        let (room, mut bytes) = (self.bytes_max.saturating_sub(self.answer.bytes()), 0);
        for event in &self.events {
            if self.announced > 0 && bytes + event.bytes >= room {
                break;
            }
            self.announced += 1;
            bytes += event.bytes;
        }
        let fragment = self.announced < self.events.len();
        WatchAnswer { fragment, ..self.answer }.put_head(out, bytes);
    }
}
