//! One watch, and its position in the history.

use std::sync::Arc;

use quorra_core::limits;
use quorra_core::plant::Bug;
use quorra_core::store::v3::{Interval, Store};

use super::large::{LargeResponse, Selection};
use super::options::Options;
use super::page::Page;
use super::reading::Wanted;
use crate::api::View;
use crate::proto::{Header, WatchAnswer};

/// How far a watch has caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The replica has not registered it yet.
    New,
    /// It replays revisions from before its creation, or lags far behind, and so reads many revisions at a
    /// time.
    Behind,
    /// It is synced, and gets each revision as that is applied.
    Live,
    /// Its next revision was compacted. Its ID stays in use until the client cancels it.
    Ended,
}

/// # Invariants
/// - All events before revision `next` were sent. If the watch is live and `start` is `None`, so were all
///   events up to the newest revision that watches may read.
#[derive(Debug)]
pub(super) struct Cursor {
    /// Shared with the store.
    interval: Arc<Interval>,
    pub(super) options: Options,
    stage: Stage,
    /// It has had an event since the last round of progress notifications.
    pub(super) had_event: bool,
    /// The start revision of the request. Progress is not reported below it, as in etcd.
    requested: i64,
    next: i64,
    /// The first revision that may have unsent events. None if there is nothing to read.
    start: Option<i64>,
}

/// Revisions that a live watch may lag before it reads many at a time.
const LAG_MAX: i64 = 1_000;

impl Cursor {
    /// Creates a watch that begins at revision `start`. Zero means the store's next revision.
    pub(super) fn new(interval: Arc<Interval>, options: Options, start: i64) -> Self {
        let stage = Stage::New;
        Self {
            interval,
            options,
            stage,
            had_event: false,
            requested: start,
            next: start,
            start: None,
        }
    }

    /// The size of the keys of its interval.
    pub(super) fn interval_bytes(&self) -> usize {
        self.interval.bytes()
    }

    /// Whether the replica has not confirmed the watch yet.
    pub(super) fn is_new(&self) -> bool {
        self.stage == Stage::New
    }

    /// Starts a watch that the replica has registered at revision `newest`. Returns whether it has
    /// history to read.
    pub(super) fn open(&mut self, newest: i64) -> bool {
        if self.next == 0 || (Bug::EarlyWatch.is_planted() && self.next > newest) {
            self.next = newest + 1;
        }
        self.start = (self.next <= newest).then_some(self.next);
        self.stage = if self.start.is_some() { Stage::Behind } else { Stage::Live };
        self.start.is_some()
    }

    /// Notes that the watched keys may have changed from `revision` on. Returns whether that woke
    /// an idle watch.
    pub(super) fn hit(&mut self, revision: i64, store: &Store) -> bool {
        if self.stage != Stage::Live || self.start.is_some() {
            return false;
        }
        let told_before = if Bug::DoubledEvents.is_planted() { 0 } else { self.next };
        // A compaction cancels a watch with unread revisions, so skip those that have no event for it.
        self.start = store.first_unread(&self.interval, revision.max(told_before));
        self.start.is_some()
    }

    /// Appends unsent events to the page, as far as there is room. Returns whether more remain.
    pub(super) fn tell(&mut self, id: i64, page: &mut Page, view: View<'_>) -> bool {
        let Some(from) = self.start else { return false };
        let store = view.replica.state().v3();
        let compact_revision = store.compact_revision();
        let is_lost = match self.stage {
            Stage::Live => !store.is_whole_from(from),
            _ => from < compact_revision,
        };
        if is_lost {
            (self.stage, self.start) = (Stage::Ended, None);
            let header = Header { revision: 0, ..page.header };
            let canceled = true;
            page.put(
                &WatchAnswer {
                    header,
                    watch_id: id,
                    canceled,
                    compact_revision,
                    ..WatchAnswer::default()
                },
                &[],
            );
            return false;
        }
        let wanted = Wanted { interval: &self.interval, options: self.options, from };
        let bytes_max = view.options.request_bytes_max + limits::REQUEST_OVERHEAD_BYTES;
        let Page { events, format, bytes, visits, .. } = page;
        // A watch that accepts fragments reads up to the maximum message size at once.
        let bytes = if self.options.fragment { bytes_max } else { *bytes };
        if events.is_unused()
            && let Some(shared) = view.backlog.encoded.borrow_mut().take(wanted, *format, bytes)
        {
            *events = shared;
        }
        events.read(wanted, store, *format, bytes, visits);
        self.had_event |= !events.is_empty();
        view.statistics.requests.events.add(events.len() as u64);
        let (mut next, fragment_bytes) = (events.next, self.options.fragment.then_some(bytes_max));
        page.put_events(id, self.stage == Stage::Behind, fragment_bytes);
        if page.events.dropped_bytes.is_some() {
            // Revision `next` is too large to encode at once. The stream sends it in parts before anything
            // else, so the cursor can already move past it.
            let (interval, options) = (self.interval.clone(), self.options);
            let selection = Selection { interval, options, format: page.format, fragment_bytes };
            let header = Header { revision: next, ..page.header };
            let answer = WatchAnswer { header, watch_id: id, ..WatchAnswer::default() };
            let revision = view.backlog.revisions.borrow_mut().share(next, store);
            page.large = Some(Box::new(LargeResponse::new(revision, selection, answer)));
            self.had_event = true;
            next += 1;
        }
        let shown = page.header.revision;
        if self.stage == Stage::Live && next <= shown {
            // The page is full. Skip the revisions without events, as in `hit`.
            next = store.first_unread(&self.interval, next).unwrap_or(shown + 1);
        }
        self.read_up_to(next, shown);
        self.start.is_some()
    }

    /// Records that all revisions before `next` were read. `shown` is the newest visible revision.
    fn read_up_to(&mut self, next: i64, shown: i64) {
        self.next = next;
        self.start = (next <= shown && !Bug::LostEvents.is_planted()).then_some(next);
        self.stage = match self.start {
            None => Stage::Live,
            Some(start) if shown - start > LAG_MAX => Stage::Behind,
            Some(_) => self.stage,
        };
    }

    /// Whether the watch is synced, and does not start at a future revision.
    pub(super) fn is_live(&self, shown: i64) -> bool {
        self.stage == Stage::Live
            && self.requested <= shown
            && (self.start.is_some() || self.next <= shown + 1)
    }

    /// Whether the watch is live and has no unsent events.
    pub(super) fn is_up_to_date(&self, shown: i64) -> bool {
        self.is_live(shown) && self.start.is_none()
    }
}
