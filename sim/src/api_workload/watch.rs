//! One v3 watch: the events, progress notifications and compaction that it must get.

use prost::Message;
use quorra_net::proto::{Event, EventType, FilterType, WatchCreateRequest, WatchResponse};

use super::ledger::{Ledger, Sent};
use super::response::one_of;
use super::store::{Store, contains};
use crate::check::{Verdict, Violation, require};

/// `--max-request-bytes` plus gRPC's overhead: the size limit for a watch that asks for fragments.
const FRAGMENT_BYTES: usize = (64 + 512) << 10;
/// The maximum number of revisions in one response.
const REVISIONS_MAX: usize = 1_000;

pub(super) struct Watch {
    pub(super) request: WatchCreateRequest,
    pub(super) sent: Sent,
    /// The first revision that was not delivered.
    pub(super) next: i64,
    /// The watch began at an existing revision, so one message may cover several revisions.
    pub(super) replays: bool,
    pub(super) is_compacted: bool,
    pub(super) notifications: u64,
    pub(super) last_message: u64,
    /// The events of the fragments that it has received so far.
    pub(super) fragments: Vec<Event>,
}

impl Watch {
    pub(super) fn is_synced(&self, revision: i64) -> bool {
        !self.is_compacted && self.request.start_revision <= revision
    }

    /// The undelivered events for the watched keys up to revision `last`, ignoring the watch's filters.
    fn pending<'a>(&'a self, store: &'a Store, last: i64) -> impl Iterator<Item = &'a Event> {
        let WatchCreateRequest { key, range_end, .. } = &self.request;
        let events = (self.next..=last).flat_map(|revision| &store.at(revision).events);
        events.filter(|event| event.kv.as_ref().is_some_and(|kv| contains(key, range_end, &kv.key)))
    }

    fn expected(&self, ledger: &Ledger, last: i64) -> Result<Vec<Event>, Violation> {
        let compacted = ledger.since(self.sent)[0].v3.compacted();
        require(self.next >= compacted, || {
            format!("{:?} starts at a compacted revision", self.request)
        })?;
        let events = self.pending(&ledger.newest().v3, last).filter(|event| {
            let filter =
                if event.kind == EventType::PUT { FilterType::NOPUT } else { FilterType::NODELETE };
            !self.request.filters.contains(&filter)
        });
        let mut events = Vec::from_iter(events.cloned());
        for event in
            events.iter_mut().filter(|it| !self.request.prev_kv || modified(it) <= compacted)
        {
            event.prev_kv = None;
        }
        Ok(events)
    }

    pub(super) fn check_delivered(&self, ledger: &Ledger, last: i64) -> Verdict {
        let missed = self.expected(ledger, last)?;
        require(missed.is_empty(), || {
            format!("{:?} misses revision {}", self.request, modified(&missed[0]))
        })
    }

    pub(super) fn on_events(&mut self, response: &WatchResponse, ledger: &Ledger) -> Verdict {
        let fits = response.encoded_len() < FRAGMENT_BYTES;
        require(if self.request.fragment { fits } else { !response.fragment }, || {
            format!("{:?} gets a wrong fragment of {} bytes", self.request, response.encoded_len())
        })?;
        if !response.fragment && self.fragments.is_empty() {
            return self.on_revisions(response, ledger);
        }
        self.fragments.extend_from_slice(&response.events);
        if response.fragment {
            return Ok(());
        }
        let whole =
            WatchResponse { events: std::mem::take(&mut self.fragments), ..response.clone() };
        require(whole.encoded_len() + 100 >= FRAGMENT_BYTES, || {
            "a short response is split".into()
        })?;
        self.on_revisions(&whole, ledger)
    }

    fn on_revisions(&mut self, response: &WatchResponse, ledger: &Ledger) -> Verdict {
        let store = &ledger.newest().v3;
        let last = if self.replays { revision(response) } else { modified(&response.events[0]) };
        let shown = last.min(store.revision());
        // As in etcd, a full response has the newest revision in its header, although more events follow.
        let mut revisions = response.events.chunk_by(|a, b| modified(a) == modified(b));
        let full = revisions.nth(REVISIONS_MAX - 1).map(|events| modified(&events[0]));
        let last = full.map_or(shown, |it| it.min(shown));
        let mut events = self.expected(ledger, last)?;
        for (event, received) in events.iter_mut().zip(&response.events) {
            event
                .prev_kv
                .take_if(|_| received.prev_kv.is_none() && modified(received) <= store.compacted());
        }
        self.next = last + 1;
        one_of(
            response,
            [WatchResponse { header: ledger.header(shown), events, ..empty(response) }],
        )
    }

    pub(super) fn on_progress(
        &mut self,
        response: &WatchResponse,
        sent: Sent,
        ledger: &Ledger,
    ) -> Verdict {
        // The member reports the newest revision whose events can be read. That lags behind the store's
        // revision while a large delete is being applied.
        let last = revision(response).clamp(sent.watchable, ledger.newest().v3.revision());
        one_of(response, [WatchResponse { header: ledger.header(last), ..empty(response) }])?;
        require(self.is_synced(last) && self.next <= last + 1, || {
            format!("progress {last} is wrong for {:?} at revision {}", self.request, self.next)
        })?;
        self.check_delivered(ledger, last)?;
        self.next = last + 1;
        Ok(())
    }

    pub(super) fn on_compacted(&mut self, response: &WatchResponse, ledger: &Ledger) -> Verdict {
        self.is_compacted = true;
        let allowed = ledger.since(self.sent).iter().map(|state| WatchResponse {
            header: ledger.header(0),
            canceled: true,
            compact_revision: state.v3.compacted(),
            ..empty(response)
        });
        one_of(response, allowed)?;
        let last = response.compact_revision - 1;
        let is_behind = self.replays || self.pending(&ledger.newest().v3, last).next().is_some();
        require(self.next <= last && is_behind, || {
            format!(
                "{:?} at revision {} loses nothing to compaction {}",
                self.request,
                self.next,
                last + 1
            )
        })
    }
}

/// A response for the same watch with no other field.
fn empty(response: &WatchResponse) -> WatchResponse {
    WatchResponse { watch_id: response.watch_id, ..Default::default() }
}

pub(super) fn revision(response: &WatchResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}

pub(super) fn modified(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
