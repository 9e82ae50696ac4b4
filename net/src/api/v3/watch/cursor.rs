//! One watch.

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

/// How a watch stands to the present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The replica does not know of it.
    New,
    /// It reads what happened before it began, or lags far behind: many revisions at a time.
    Behind,
    /// It hears of each revision as it comes.
    Live,
    /// What it wanted is compacted. Its id stays taken until the client cancels it.
    Ended,
}

/// # Invariants
/// - Everything before `next` was told; and, while there is no `start`, everything that is shown.
#[derive(Debug)]
pub(super) struct Cursor {
    /// Shared with the store.
    interval: Arc<Interval>,
    pub(super) options: Options,
    stage: Stage,
    /// It had an event since it was last looked whether it had.
    pub(super) had_event: bool,
    /// The start revision of the request. Progress is not reported below it, as in etcd.
    requested: i64,
    next: i64,
    /// There is something to read from here on.
    start: Option<i64>,
}

/// Revisions that a live watch may lag before it reads many at a time.
const LAG_MAX: i64 = 1_000;

impl Cursor {
    /// From `start` on; zero is the next revision.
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

    /// What the keys of its interval take.
    pub(super) fn interval_bytes(&self) -> usize {
        self.interval.bytes()
    }

    /// Whether the replica has not said yet that it knows of it.
    pub(super) fn is_new(&self) -> bool {
        self.stage == Stage::New
    }

    /// The replica knows of it, when `newest` is the newest revision. Whether there is something to
    /// read.
    pub(super) fn open(&mut self, newest: i64) -> bool {
        if self.next == 0 || (Bug::EarlyWatch.is_planted() && self.next > newest) {
            self.next = newest + 1;
        }
        self.start = (self.next <= newest).then_some(self.next);
        self.stage = if self.start.is_some() { Stage::Behind } else { Stage::Live };
        self.start.is_some()
    }

    /// Something may have changed for it from this revision on. Whether it now has something to
    /// read, and had nothing before.
    pub(super) fn hit(&mut self, revision: i64, store: &Store) -> bool {
        if self.stage != Stage::Live || self.start.is_some() {
            return false;
        }
        let told_before = if Bug::DoubledEvents.is_planted() { 0 } else { self.next };
        // A compaction cancels a watch that has yet to read, so it must not wait for nothing.
        self.start = store.first_unread(&self.interval, revision.max(told_before));
        self.start.is_some()
    }

    /// Tells what was not heard, as far as there is room. Whether there is more.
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
        // Who wants long answers in parts gets long ones.
        let bytes = if self.options.fragment { bytes_max } else { *bytes };
        events.read(wanted, store, *format, bytes, visits);
        self.had_event |= !events.is_empty();
        view.statistics.requests.events.add(events.len() as u64);
        let (mut next, fragment_bytes) = (events.next, self.options.fragment.then_some(bytes_max));
        page.put_events(id, self.stage == Stage::Behind, fragment_bytes);
        if page.events.dropped_bytes.is_some() {
            // The stream sends it before anything else, so it counts as delivered.
            let (interval, options) = (self.interval.clone(), self.options);
            let selection = Selection { interval, options, format: page.format, fragment_bytes };
            let header = Header { revision: next, ..page.header };
            let answer = WatchAnswer { header, watch_id: id, ..WatchAnswer::default() };
            let revision = view.backlog.revisions.borrow_mut().share(next, store);
            page.large = Some(Box::new(LargeResponse::new(revision, selection, answer)));
            self.had_event = true;
            next += 1;
        }
        self.read_up_to(next, page.header.revision);
        self.start.is_some()
    }

    /// Everything before `next` was read, while `shown` is the newest revision that can be.
    fn read_up_to(&mut self, next: i64, shown: i64) {
        self.next = next;
        self.start = (next <= shown && !Bug::LostEvents.is_planted()).then_some(next);
        self.stage = match self.start {
            None => Stage::Live,
            Some(start) if shown - start > LAG_MAX => Stage::Behind,
            Some(_) => self.stage,
        };
    }

    /// Whether it hears of each revision as it comes, and of the next one.
    pub(super) fn is_live(&self, shown: i64) -> bool {
        self.stage == Stage::Live
            && self.requested <= shown
            && (self.start.is_some() || self.next <= shown + 1)
    }

    /// The same, and it has heard everything.
    pub(super) fn is_up_to_date(&self, shown: i64) -> bool {
        self.is_live(shown) && self.start.is_none()
    }
}
