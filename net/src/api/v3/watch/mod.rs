//! `Watch`: one stream of a client's, with all its watches.
//!
//! **A watch is a cursor** (module `cursor`): a key interval, and the next revision that its client
//! has not seen. An idle watch causes no work. The replica reports which watches have new events,
//! and these are read from the store when the client's stream has room. Only the short control
//! responses are queued, and no more requests are read while many of those wait.
//!
//! Control responses are sent first, then events, then the progress of the whole stream. So no
//! event precedes its watch's create response, and a progress notification follows all events up to
//! its revision.

mod cursor;
mod large;
mod options;
mod page;
mod reading;
mod shared;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use quorra_core::plant::Bug;
use quorra_core::replica::{self, Credential, Failure, Read, Reply, Response as Content};
use quorra_core::store::v3::auth::Refusal;
use quorra_core::store::v3::{Hit, Interval};
use quorra_core::time::{Duration, Instant};

use self::cursor::Cursor;
use self::large::LargeResponse;
use self::options::Options;
use self::page::Page;
pub(crate) use self::shared::SharedEvents;
use super::format::{Format, of_member};
use super::stream::Stream;
use super::{authorization, errors};
use crate::api::{Begun, Exchange, Left, Outcome, Preparation, View};
use crate::grpc::TOO_MANY_REQUESTS;
use crate::http::Request;
use crate::proto::{self, Header, WatchAnswer, WatchRequestKind};
use crate::statistics::BacklogShare;

/// The number of queued responses at which no further request is read.
const ANSWERS_MAX: usize = 64;
/// The most progress notifications that are queued, and the most watches that one batch checks for them.
const NOTICES_MAX: usize = 1_000;
/// The pause between two such batches.
const NOTICES_PAUSE: Duration = Duration::from_millis(100);
/// How long a member that cannot reach a leader serves a new stream before it sends the client to another
/// endpoint. Until then it can still deliver older events.
const CUT_OFF_STAY: Duration = Duration::from_millis(500);
/// The memory of a watch here and in the store, without its keys.
const WATCH_BYTES: usize = 512;
/// The watch ID in a response that concerns no watch, or all of them.
const NO_WATCH: i64 = -1;
/// The watch ID with which a client lets the server choose one.
const ANY_ID: i64 = 0;

/// etcd's cancel reasons for a refused watch.
mod reasons {
    pub(super) const DUPLICATE: &str = "mvcc: duplicate watch ID provided on the WatchStream";
    pub(super) const EMPTY: &str = "mvcc: watcher range is empty";
    pub(super) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
}

/// A stream of watches.
///
/// # Invariants
/// - A watch with events to read is in `awake` exactly once. The ID of a removed watch may still be there.
/// - A watch that is not *live* (caught up with the store) is in `late`. Live ones may still be there.
#[derive(Debug)]
struct Watches {
    stream: Stream,
    /// The client's credential.
    credential: Credential,
    cursors: BTreeMap<i64, Cursor>,
    /// The total size of the keys of the watched intervals.
    interval_bytes: usize,
    /// The next automatically assigned watch ID.
    next_id: i64,
    /// The stream has an open request at the replica, to which further watches are added.
    is_known: bool,
    /// Requests that arrived in one batch, and wait for the watch that is being opened, so that
    /// they take effect in order.
    requests: VecDeque<proto::WatchRequest>,
    /// The size of the message that contained `requests`.
    requests_bytes: usize,
    /// The replica was asked for this watch, and has not answered.
    opening: Option<i64>,
    /// Queued responses without events, in order.
    answers: VecDeque<WatchAnswer>,
    awake: VecDeque<i64>,
    backlog: BacklogShare,
    late: BTreeSet<i64>,
    /// A progress request awaits its response.
    is_asked: bool,
    notices: Notices,
    /// The revision that is being sent in slices. All other messages wait for its end.
    large: Option<Box<LargeResponse>>,
    preparation: Preparation,
    /// When the stream ends, if the member is still cut off then.
    leaves_at: Option<Instant>,
    /// The compact revision when the stream began.
    compacted: i64,
}

/// The schedule of periodic progress notifications.
#[derive(Debug)]
struct Notices {
    interval: Duration,
    next: Instant,
    /// The last watch that was checked, while a round is incomplete.
    last: Option<i64>,
}

/// Begins a stream.
pub(super) fn begin(stream: Stream, request: &Request, view: View<'_>) -> Begun {
    if view.replica.is_stalled() {
        return stream.refuse(view);
    }
    let format = stream.format;
    let requests = match format.read_all(&request.body) {
        Ok(requests) => VecDeque::from(requests),
        Err(status) => return (stream.end(Err(status), view), None),
    };
    stream.count_received(requests.len(), &request.body, view);
    // Up to 10% of jitter as in etcd, but derived from the connection ID to stay deterministic.
    let interval = view.options.v3.progress_interval;
    let percent = u32::try_from(view.asker.connection % 11).expect("it is below 11");
    let interval = interval + interval * percent / 100;
    let next = view.now.monotonic + interval;
    let leaves = stream.is_redirectable() && view.replica.is_cut_off();
    let mut watches = Watches {
        leaves_at: leaves.then(|| view.now.monotonic + CUT_OFF_STAY),
        compacted: view.replica.state().v3().compact_revision(),
        stream,
        credential: authorization::credential(format, &request.headers, view),
        cursors: BTreeMap::new(),
        interval_bytes: 0,
        next_id: 0,
        is_known: false,
        requests,
        requests_bytes: request.body.len(),
        opening: None,
        answers: VecDeque::new(),
        awake: VecDeque::new(),
        backlog: BacklogShare::default(),
        late: BTreeSet::new(),
        is_asked: false,
        notices: Notices { interval, next, last: None },
        large: None,
        preparation: Preparation::default(),
    };
    (watches.take_requests(view), Some(Box::new(watches)))
}

impl Exchange for Watches {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        self.is_known |= reply.outcome.as_ref().is_ok_and(Content::is_open);
        match reply.outcome {
            Ok(Content::V3Watching(id)) => {
                self.open(id, reply.header.revision, view);
                self.report_backlog(view);
                let spoken = self.stream.speak();
                self.go_on(id, spoken, view)
            }
            Ok(Content::V3Hits(hits)) => self.wake(&hits, view),
            Ok(Content::V3WatchDenied { number, refusal }) => {
                let denied = self.deny(number, refusal, view);
                self.go_on(number, denied, view)
            }
            Ok(other) => unreachable!("{other:?} does not answer a watch"),
            Err(failure) => match self.opening.filter(|_| failure == Failure::TooManyRequests) {
                // Refuse only this watch. Ending the stream would cost the client all its other watches too.
                Some(id) => {
                    let refused = self.refuse(id, TOO_MANY_REQUESTS, view);
                    self.go_on(id, refused, view)
                }
                None => self.stream.end(Err(errors::of_replica(failure)), view),
            },
        }
    }

    fn on_message(&mut self, message: Bytes, view: View<'_>) -> Outcome {
        match self.stream.format.read_more(&message) {
            Ok(requests) => {
                self.stream.count_received(requests.len(), &message, view);
                self.requests.extend(requests);
                self.requests_bytes = message.len();
            }
            // As in etcd, invalid JSON counts as the end of the body. Existing watches continue.
            Err(_) if self.stream.format == Format::Json => {}
            Err(status) => return self.stream.end(Err(status), view),
        }
        self.take_requests(view)
    }

    fn takes_messages(&self) -> bool {
        self.answers.len() < ANSWERS_MAX && self.opening.is_none()
    }

    fn watches(&self) -> Option<u64> {
        Some(self.cursors.len() as u64)
    }

    fn held_bytes(&self) -> usize {
        let answers_bytes = self.answers.len() * size_of::<WatchAnswer>();
        let requests_bytes = match self.requests.len() {
            0 => 0,
            waiting => waiting * size_of::<proto::WatchRequest>() + self.requests_bytes,
        };
        self.cursors.len() * WATCH_BYTES + self.interval_bytes + answers_bytes + requests_bytes
    }

    fn on_pull(&mut self, bytes: usize, view: View<'_>) -> Outcome {
        if let Some(large) = self.large.take() {
            return self.send_slice(large, bytes, view);
        }
        // The state must not be served while it is fenced (diverged, or being replaced by a snapshot). All
        // watches are woken afterwards.
        if view.replica.is_fenced() {
            return Outcome::Wait;
        }
        let shown = view.replica.state().v3().shown_revision();
        let header = Header { revision: shown, ..of_member(view) };
        let mut page = Page::new(self.stream.format, header, bytes);
        while page.has_room() {
            if let Some(answer) = self.answers.pop_front() {
                page.put(&answer, &[]);
                continue;
            }
            let Some(id) = self.awake.pop_front() else { break };
            let Some(cursor) = self.cursors.get_mut(&id) else { continue };
            // Events that are already encoded for another watch need no store visit, but still cost
            // work.
            page.visits -= 1;
            let has_more = cursor.tell(id, &mut page, view);
            if !cursor.is_live(shown) {
                self.late.insert(id);
            }
            if has_more {
                self.awake.push_back(id);
            }
        }
        self.large = page.large.take();
        self.preparation.measured_bytes = page.events.dropped_bytes.unwrap_or(0);
        let events = std::mem::take(&mut page.events);
        view.backlog.encoded.borrow_mut().offer(events, page.format, shown);
        let has_said_all = self.has_said_all();
        let may_tell = has_said_all || Bug::EarlyProgress.is_planted();
        if may_tell && std::mem::take(&mut self.is_asked) && self.are_live(shown) {
            page.put(&WatchAnswer { header, watch_id: NO_WATCH, ..WatchAnswer::default() }, &[]);
        }
        let (messages, out) = page.finish();
        self.stream.count_sent(messages, &out, view);
        self.report_backlog(view);
        match (has_said_all, out.is_empty()) {
            (true, true) => Outcome::Wait,
            (true, false) => Outcome::Said(out),
            (false, _) => Outcome::Data(out),
        }
    }

    fn take_preparation(&mut self) -> Preparation {
        std::mem::take(&mut self.preparation)
    }

    fn on_stall(&mut self, view: View<'_>) -> Outcome {
        let moves = self.stream.is_redirectable() && view.replica.is_cut_off();
        if !moves && !view.replica.is_stalled() {
            return Outcome::Wait;
        }
        self.last_progress(view).then(self.stream.send_away(view))
    }

    fn on_stop(&mut self, view: View<'_>) -> Outcome {
        self.stream.stop(view)
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        self.awake.clear();
        self.large = None;
        self.report_backlog(view);
        self.stream.left(view)
    }

    fn deadline(&self) -> Option<Instant> {
        self.stream.deadline().into_iter().chain([self.notices.next]).chain(self.leaves_at).min()
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        if let Err(status) = self.stream.look(view) {
            return self.stream.end(Err(status), view);
        }
        let now = view.now.monotonic;
        if self.leaves_at.take_if(|at| *at <= now).is_some() && view.replica.is_cut_off() {
            if self.has_said_all() {
                return self.stream.send_away(view);
            }
            self.leaves_at = Some(now + CUT_OFF_STAY);
        }
        if self.notices.next > view.now.monotonic {
            return Outcome::Wait;
        }
        self.notice(view)
    }
}

impl Watches {
    fn has_said_all(&self) -> bool {
        self.answers.is_empty() && self.awake.is_empty() && self.large.is_none()
    }

    /// Sends a final progress notification before the client is sent to another member.
    ///
    /// The Go client resumes a watch after its last event, whose revision may be compacted by now. The
    /// notification lets it resume at the current revision instead.
    fn last_progress(&mut self, view: View<'_>) -> Outcome {
        let store = view.replica.state().v3();
        let is_needed = self.stream.is_redirectable()
            && !self.cursors.is_empty()
            && store.compact_revision() != self.compacted;
        if !is_needed || !self.has_said_all() || self.opening.is_some() {
            return Outcome::Wait;
        }
        self.is_asked = true;
        match self.on_pull(view.room, view) {
            Outcome::Said(notification) => Outcome::Data(notification),
            _ => Outcome::Wait,
        }
    }

    /// Continues a large response, even if its watch was canceled in the meantime.
    fn send_slice(
        &mut self,
        mut large: Box<LargeResponse>,
        bytes: usize,
        view: View<'_>,
    ) -> Outcome {
        let slice = match view.replica.raft().fenced_at() {
            Some(_) => Err(large.interrupted("the member's state differs from the majority's")),
            None => large.next_slice(bytes),
        };
        match slice {
            Ok(slice) => {
                self.stream.count_sent(slice.begins_message.into(), &slice.bytes, view);
                view.statistics.requests.events.add(slice.events as u64);
                self.stream.is_within_message = large.is_within_message();
                self.preparation = slice.preparation;
                self.large = (!large.is_complete()).then_some(large);
                Outcome::Data(slice.bytes)
            }
            Err(status) => self.stream.end(Err(status), view),
        }
    }

    /// Continues with the queued requests once the replica has replied for the watch being opened.
    fn go_on(&mut self, id: i64, outcome: Outcome, view: View<'_>) -> Outcome {
        let was_opening = self.opening.take_if(|opening| *opening == id).is_some();
        match was_opening && !self.requests.is_empty() {
            true => outcome.then(self.take_requests(view)),
            false => outcome,
        }
    }

    /// Processes queued requests, until one opens a watch and must wait for the replica.
    fn take_requests(&mut self, view: View<'_>) -> Outcome {
        let mut outcome = Outcome::Wait;
        while self.opening.is_none()
            && let Some(request) = self.requests.pop_front()
        {
            outcome = outcome.then(match request.request {
                Some(WatchRequestKind::Create(request)) => self.create(request, view),
                Some(WatchRequestKind::Cancel(request)) => self.cancel(request.watch_id, view),
                Some(WatchRequestKind::Progress(_)) => self.progress(view),
                None => Outcome::Wait,
            });
        }
        if self.requests.is_empty() {
            // Free the capacity: one body may hold thousands of requests, and the stream may last
            // forever.
            self.requests = VecDeque::new();
        }
        outcome
    }

    fn create(&mut self, request: proto::WatchCreateRequest, view: View<'_>) -> Outcome {
        let refused = |watches: &mut Self, cancel_reason| {
            let header = of_member(view);
            let (created, canceled, watch_id) = (true, true, NO_WATCH);
            let answer = WatchAnswer {
                header,
                watch_id,
                created,
                canceled,
                cancel_reason,
                ..WatchAnswer::default()
            };
            watches.say(answer)
        };
        if request.start_revision < 0 {
            return refused(self, reasons::COMPACTED);
        }
        let options = Options::of(&request);
        let Some(interval) = interval(&request.key, &request.range_end).map(Arc::new) else {
            return refused(self, reasons::EMPTY);
        };
        let is_taken = |id| id == NO_WATCH || (id != ANY_ID && self.cursors.contains_key(&id));
        if is_taken(request.watch_id) {
            return refused(self, reasons::DUPLICATE);
        }
        let id = if request.watch_id == ANY_ID { self.free_id() } else { request.watch_id };
        let cursor = Cursor::new(interval.clone(), options, request.start_revision);
        self.interval_bytes += cursor.interval_bytes();
        self.cursors.insert(id, cursor);
        self.late.insert(id);
        self.opening = Some(id);
        let replica_request = replica::Request::Read(Read::V3Watch { number: id, interval });
        // The credential is always attached, because authentication may be enabled later.
        let replica_request = Box::new(authorization::by_client(&self.credential, replica_request));
        if self.is_known { Outcome::Add(replica_request) } else { Outcome::Ask(replica_request) }
    }

    fn free_id(&mut self) -> i64 {
        while self.cursors.contains_key(&self.next_id) && !Bug::TakenWatchId.is_planted() {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Starts a watch that the replica has registered at revision `newest`, and queues its create
    /// response.
    fn open(&mut self, id: i64, newest: i64, view: View<'_>) {
        // A watch that was canceled and recreated before the replica caught up is confirmed twice.
        let Some(cursor) = self.cursors.get_mut(&id).filter(|cursor| cursor.is_new()) else {
            return;
        };
        if cursor.open(newest) {
            self.awake.push_back(id);
        }
        if cursor.is_live(view.replica.state().v3().shown_revision()) {
            self.late.remove(&id);
        }
        let header = Header { revision: newest, ..of_member(view) };
        let answer = WatchAnswer { header, watch_id: id, created: true, ..WatchAnswer::default() };
        self.answers.push_back(answer);
    }

    fn cancel(&mut self, id: i64, view: View<'_>) -> Outcome {
        if self.forget(id).is_none() {
            return Outcome::Wait;
        }
        let header = of_member(view);
        let answer = WatchAnswer { header, watch_id: id, canceled: true, ..WatchAnswer::default() };
        let forget = Outcome::Add(Box::new(replica::Request::V3Unwatch(id)));
        Outcome::All(vec![forget, self.say(answer)])
    }

    fn forget(&mut self, id: i64) -> Option<Cursor> {
        let over = self.cursors.remove(&id)?;
        self.interval_bytes -= over.interval_bytes();
        self.late.remove(&id);
        assert!(
            self.late.len() <= self.cursors.len(),
            "a watch that is over leaves nothing behind"
        );
        Some(over)
    }

    /// Refuses or cancels a watch whose keys the client may not read.
    fn deny(&mut self, id: i64, refusal: Refusal, view: View<'_>) -> Outcome {
        self.refuse(id, errors::denied_watch(refusal), view)
    }

    fn refuse(&mut self, id: i64, cancel_reason: &'static str, view: View<'_>) -> Outcome {
        let Some(over) = self.forget(id) else { return Outcome::Wait };
        let (header, created) = (of_member(view), over.is_new());
        if created && id.checked_add(1) == Some(self.next_id) {
            // The client has never seen this ID, so the next watch gets it, as in etcd.
            self.next_id = id;
        }
        let (watch_id, canceled) = (if created { NO_WATCH } else { id }, true);
        self.say(WatchAnswer {
            header,
            watch_id,
            created,
            canceled,
            cancel_reason,
            ..WatchAnswer::default()
        })
    }

    /// Handles a progress request. As in etcd, there is no response if a watch is still catching up.
    fn progress(&mut self, view: View<'_>) -> Outcome {
        let shown = view.replica.state().v3().shown_revision();
        if self.cursors.is_empty() || !self.are_live(shown) {
            return Outcome::Wait;
        }
        self.is_asked = true;
        self.stream.speak()
    }

    /// Whether all watches are live. Only `late` is checked, because a client with a hundred
    /// thousand watches may request progress often.
    fn are_live(&mut self, shown: i64) -> bool {
        while let Some(id) = self.late.first().filter(|_| !Bug::EarlyProgress.is_planted()) {
            if self.cursors.get(id).is_some_and(|cursor| !cursor.is_live(shown)) {
                return false;
            }
            self.late.pop_first();
        }
        true
    }

    /// Queues progress notifications for the watches that want them and have had no event.
    fn notice(&mut self, view: View<'_>) -> Outcome {
        let header =
            Header { revision: view.replica.state().v3().shown_revision(), ..of_member(view) };
        let before = self.answers.len();
        let room = NOTICES_MAX.saturating_sub(before);
        let behind = self.notices.last.map_or(Bound::Unbounded, Bound::Excluded);
        let mut seen = 0;
        for (id, cursor) in self.cursors.range_mut((behind, Bound::Unbounded)).take(room) {
            (seen, self.notices.last) = (seen + 1, Some(*id));
            let had_event = std::mem::take(&mut cursor.had_event);
            if cursor.options.progress && !had_event && cursor.is_up_to_date(header.revision) {
                let answer = WatchAnswer { header, watch_id: *id, ..WatchAnswer::default() };
                self.answers.push_back(answer);
            }
        }
        let mut pause = NOTICES_PAUSE;
        if seen < room {
            (pause, self.notices.last) = (self.notices.interval, None);
        }
        self.notices.next = view.now.monotonic + pause;
        if self.answers.len() > before { self.stream.speak() } else { Outcome::Wait }
    }

    fn say(&mut self, answer: WatchAnswer) -> Outcome {
        self.answers.push_back(answer);
        self.stream.speak()
    }

    /// Wakes the watches that have new events.
    fn wake(&mut self, hits: &[Hit], view: View<'_>) -> Outcome {
        let store = view.replica.state().v3();
        for hit in hits {
            let cursor = self.cursors.get_mut(&hit.watcher.number);
            if cursor.is_some_and(|cursor| cursor.hit(hit.revision, store)) {
                self.awake.push_back(hit.watcher.number);
            }
        }
        self.report_backlog(view);
        if self.awake.is_empty() { Outcome::Wait } else { self.stream.speak() }
    }

    fn report_backlog(&mut self, view: View<'_>) {
        let all = &view.statistics.requests.watch_backlog;
        let behind = self.awake.len().max(usize::from(self.large.is_some()));
        all.set(&mut self.backlog, behind, view.now.monotonic);
    }
}

/// The interval of a create request, or none if it is empty. An empty key means the smallest key.
/// The keys are copied, so that they do not keep the whole request alive.
fn interval(key: &[u8], end: &[u8]) -> Option<Interval> {
    let copied = Bytes::copy_from_slice;
    let start = if key.is_empty() { Bytes::from_static(&[0]) } else { copied(key) };
    match end {
        [] => Some(Interval::Key(start)),
        [0] => Some(Interval::From(start)),
        end if end <= &start[..] => None,
        end => Some(Interval::Between(start, copied(end))),
    }
}
