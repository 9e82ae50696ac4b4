//! One watch stream with any number of requests in flight, and what each of its messages must be.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorra_net::proto::{
    Event, EventType, FilterType, WatchCreateRequest, WatchRequest, WatchRequestKind, WatchResponse,
};

use super::ledger::{Ledger, Sent};
use super::response::one_of;
use super::store::{COMPACTED, Store, contains};
use crate::check::{Verdict, Violation, require};

/// The ID in a refusal, and in the response to a progress request.
const NO_WATCH: i64 = -1;

struct Watch {
    request: WatchCreateRequest,
    sent: Sent,
    /// The first revision that was not delivered.
    next: i64,
    /// It began in the past, so a message may have several revisions.
    replays: bool,
    is_compacted: bool,
    notifications: u64,
    last_message: u64,
}

/// A response that a request is owed.
struct Owed {
    response: WatchResponse,
    sent: Sent,
    creates: Option<WatchCreateRequest>,
}

#[derive(Default)]
pub(super) struct WatchStream {
    /// `--watch-progress-notify-interval`
    interval: u64,
    /// The IDs that are in use once the member has read all requests.
    taken: BTreeSet<i64>,
    next_id: i64,
    owed: VecDeque<Owed>,
    watches: BTreeMap<i64, Watch>,
    /// The member may drop progress requests, or answer several at once.
    progress_requests: VecDeque<Sent>,
    awaits_progress: bool,
}

impl WatchStream {
    pub(super) fn new(interval: u64) -> Self {
        Self { interval, ..Self::default() }
    }

    pub(super) fn watchers(&self) -> usize {
        self.watches.len()
    }

    pub(super) fn on_request(&mut self, request: WatchRequest, sent: Sent) {
        let (mut response, mut creates) = (WatchResponse::default(), None);
        match request.request {
            Some(WatchRequestKind::Create(mut create)) => {
                if create.key.is_empty() {
                    create.key = "\0".into();
                }
                response.created = true;
                match self.take_id(&create) {
                    Ok(id) => (response.watch_id, creates) = (id, Some(create)),
                    Err(reason) => {
                        (response.watch_id, response.canceled) = (NO_WATCH, true);
                        response.cancel_reason = reason.into();
                    }
                }
            }
            Some(WatchRequestKind::Cancel(cancel)) if self.taken.remove(&cancel.watch_id) => {
                (response.watch_id, response.canceled) = (cancel.watch_id, true);
            }
            Some(WatchRequestKind::Progress(_)) if !self.taken.is_empty() => {
                self.awaits_progress = true;
                return self.progress_requests.push_back(sent);
            }
            _ => return,
        }
        self.owed.push_back(Owed { response, sent, creates });
    }

    fn take_id(&mut self, create: &WatchCreateRequest) -> Result<i64, &'static str> {
        if create.start_revision < 0 {
            return Err(COMPACTED.1);
        }
        if !contains(&create.key, &create.range_end, &create.key) {
            return Err("mvcc: watcher range is empty");
        }
        if create.watch_id != 0 {
            let id = self.taken.insert(create.watch_id).then_some(create.watch_id);
            return id.ok_or("mvcc: duplicate watch ID provided on the WatchStream");
        }
        while !self.taken.insert(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }

    pub(super) fn on_response(&mut self, response: &WatchResponse, ledger: &Ledger) -> Verdict {
        let unexpected = || Violation(format!("no request explains {response:?}"));
        if response.created || (response.canceled && response.compact_revision == 0) {
            let owed = self.owed.pop_front().ok_or_else(unexpected)?;
            return self.on_owed(owed, response, ledger);
        }
        if response.watch_id == NO_WATCH {
            let sent = self.progress_requests.pop_front().ok_or_else(unexpected)?;
            self.awaits_progress = false;
            return self
                .watches
                .values_mut()
                .try_for_each(|it| it.on_progress(response, sent, ledger));
        }
        let watch = self.watches.get_mut(&response.watch_id).filter(|it| !it.is_compacted);
        let watch = watch.ok_or_else(unexpected)?;
        watch.last_message = ledger.now;
        if response.canceled {
            return watch.on_compacted(response, ledger);
        }
        if !response.events.is_empty() {
            return watch.on_events(response, ledger);
        }
        let is_due = watch.notifications <= (ledger.now - watch.sent.time) / self.interval;
        require(watch.request.progress_notify && is_due, || unexpected().0)?;
        watch.notifications += 1;
        watch.on_progress(response, watch.sent, ledger)
    }

    fn on_owed(&mut self, owed: Owed, response: &WatchResponse, ledger: &Ledger) -> Verdict {
        let header = ledger.header_since(owed.sent, response.header.as_ref());
        one_of(response, [WatchResponse { header, ..owed.response }])?;
        self.watches.remove(&response.watch_id);
        if let Some(request) = owed.creates {
            let (start, current) = (request.start_revision, revision(response));
            let next = if start == 0 { current + 1 } else { start };
            let watch = Watch {
                request,
                sent: owed.sent,
                next,
                replays: next <= current,
                is_compacted: false,
                notifications: 0,
                last_message: ledger.now,
            };
            self.watches.insert(response.watch_id, watch);
        }
        Ok(())
    }

    /// The member is idle, and the stream's last request, sent while it was idle too, asked for progress.
    pub(super) fn check_complete(&self, ledger: &Ledger) -> Verdict {
        one_of(&None, [self.owed.front().map(|owed| &owed.response)])?;
        let store = &ledger.newest().v3;
        for (id, watch) in self.watches.iter().filter(|(_, it)| !it.is_compacted) {
            watch.check_delivered(ledger, store.revision())?;
            // An interval with an event is skipped, and each may be 10 % longer.
            let silent_since =
                watch.last_message.max(ledger.first_time_of(watch.request.start_revision));
            let is_late = ledger.now - silent_since > self.interval * 5 / 2;
            require(!(watch.request.progress_notify && is_late), || {
                format!("watch {id} gets no progress notification")
            })?;
        }
        let are_synced = self.watches.values().all(|it| it.is_synced(store.revision()));
        require(self.watches.is_empty() || !are_synced || !self.awaits_progress, || {
            "a progress request gets no response".into()
        })
    }
}

impl Watch {
    fn is_synced(&self, revision: i64) -> bool {
        !self.is_compacted && self.request.start_revision <= revision
    }

    /// The events of its keys up to a revision that were not delivered, before filters.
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

    fn check_delivered(&self, ledger: &Ledger, last: i64) -> Verdict {
        let missed = self.expected(ledger, last)?;
        require(missed.is_empty(), || {
            format!("{:?} misses revision {}", self.request, modified(&missed[0]))
        })
    }

    fn on_events(&mut self, response: &WatchResponse, ledger: &Ledger) -> Verdict {
        let store = &ledger.newest().v3;
        let last = if self.replays { revision(response) } else { modified(&response.events[0]) };
        let last = last.min(store.revision());
        let mut events = self.expected(ledger, last)?;
        for (event, received) in events.iter_mut().zip(&response.events) {
            event
                .prev_kv
                .take_if(|_| received.prev_kv.is_none() && modified(received) <= store.compacted());
        }
        self.next = last + 1;
        one_of(response, [WatchResponse { header: ledger.header(last), events, ..empty(response) }])
    }

    fn on_progress(&mut self, response: &WatchResponse, sent: Sent, ledger: &Ledger) -> Verdict {
        // The member reports how far events can be read, which a long delete holds back.
        let last = revision(response).clamp(sent.watchable, ledger.newest().v3.revision());
        one_of(response, [WatchResponse { header: ledger.header(last), ..empty(response) }])?;
        require(self.is_synced(last) && self.next <= last + 1, || {
            format!("progress {last} is wrong for {:?} at revision {}", self.request, self.next)
        })?;
        self.check_delivered(ledger, last)?;
        self.next = last + 1;
        Ok(())
    }

    fn on_compacted(&mut self, response: &WatchResponse, ledger: &Ledger) -> Verdict {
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

fn revision(response: &WatchResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}

fn modified(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
