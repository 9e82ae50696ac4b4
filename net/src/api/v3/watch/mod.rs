//! `Watch`: one stream of a client's, with all its watches.
//!
//! **A watch is a cursor** (module `cursor`): what it watches, and the next revision that its client
//! has not seen. While nothing happens it costs nothing. The replica tells where there is something
//! to read; it is read from the store, and written, when the client's stream has room. So nothing
//! queues but the short answers to requests, and no more requests are taken while many of those wait.
//!
//! The order of what is said: answers to requests first, then events, then how far all watches have
//! come. So a watch hears nothing before it is created, and whoever is told a revision without events
//! has heard everything up to it.

mod cursor;
mod large;
mod options;
mod page;
mod reading;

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
use super::format::{Format, of_member};
use super::stream::Stream;
use super::{errors, rights};
use crate::api::{Begun, Exchange, Left, Outcome, Preparation, View};
use crate::grpc::TOO_MANY_REQUESTS;
use crate::http::Request;
use crate::proto::{self, Header, WatchAnswer, WatchRequestKind};
use crate::statistics::BacklogShare;

/// Answers that may wait before no further request is taken.
const ANSWERS_MAX: usize = 64;
/// Notices of progress that may wait before no more are made, and watches that are looked at for them
/// in one go.
const NOTICES_MAX: usize = 1_000;
/// How long the next ones wait then.
const NOTICES_PAUSE: Duration = Duration::from_millis(100);
/// How long a member that is cut off serves a new stream that could move. It can still send older events.
const CUT_OFF_STAY: Duration = Duration::from_millis(500);
/// What a watch takes beside its keys: here and in the store.
const WATCH_BYTES: usize = 512;
/// The id of no watch, or of all.
const NO_WATCH: i64 = -1;
/// The id that a client wants who does not mind.
const ANY_ID: i64 = 0;

/// What etcd says of a watch that it refuses.
mod reasons {
    pub(super) const DUPLICATE: &str = "mvcc: duplicate watch ID provided on the WatchStream";
    pub(super) const EMPTY: &str = "mvcc: watcher range is empty";
    pub(super) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
}

/// A stream of watches.
///
/// # Invariants
/// - A cursor is in `awake` once while it has something to read. (One that was forgotten may still
///   be there.)
/// - A cursor that is not live is in `late`. (Other cursors may still be there.)
#[derive(Debug)]
struct Watches {
    stream: Stream,
    /// What the client shows of who he is.
    credential: Credential,
    cursors: BTreeMap<i64, Cursor>,
    /// What the keys of their intervals take.
    interval_bytes: usize,
    /// The next id that is given to a watch that wants none.
    next_id: i64,
    /// The replica knows of this stream: watches are added to what was asked.
    is_known: bool,
    /// Requests that came with others, and wait for the watch that is being opened: each finds done what was asked
    /// before it.
    requests: VecDeque<proto::WatchRequest>,
    /// How long the text was in which those came.
    requests_bytes: usize,
    /// The replica was asked for this watch, and has not answered.
    opening: Option<i64>,
    /// Short answers, in order.
    answers: VecDeque<WatchAnswer>,
    awake: VecDeque<i64>,
    backlog: BacklogShare,
    late: BTreeSet<i64>,
    /// The client wants to know how far all watches have come.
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

/// When watches are told how far they have come that had no event.
#[derive(Debug)]
struct Notices {
    interval: Duration,
    next: Instant,
    /// The watches up to this one were looked at, and there are more.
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
    // As etcd spreads them, but by no chance.
    let interval = view.options.v3.progress_interval;
    let percent = u32::try_from(view.asker.connection % 11).expect("it is below 11");
    let interval = interval + interval * percent / 100;
    let next = view.now.monotonic + interval;
    let leaves = stream.is_redirectable() && view.replica.is_cut_off();
    let mut watches = Watches {
        leaves_at: leaves.then(|| view.now.monotonic + CUT_OFF_STAY),
        compacted: view.replica.state().v3().compact_revision(),
        stream,
        credential: rights::credential(format, &request.headers, view),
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
                // Clients keep all their watches on one stream, and would give them all up with it.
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
            // As the end of the body (etcd): what was asked before it goes on.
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
        // A wrong state is shown to nobody; all are woken once it is right.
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
            // What others have read is told without another look, but not without any work.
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

    /// The Go client resumes a watch behind its last event, which a compaction may have passed. A
    /// progress notification lets it resume at the present revision instead.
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

    /// The replica has answered for a watch: what was asked behind it has its turn.
    fn go_on(&mut self, id: i64, outcome: Outcome, view: View<'_>) -> Outcome {
        let was_opening = self.opening.take_if(|opening| *opening == id).is_some();
        match was_opening && !self.requests.is_empty() {
            true => outcome.then(self.take_requests(view)),
            false => outcome,
        }
    }

    /// Takes what the client has asked for, up to the next watch.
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
            // A body may have brought thousands, and the stream may last for ever.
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
        let question = replica::Request::Read(Read::V3Watch { number: id, interval });
        // Who watches counts also when users are switched on later.
        let question = Box::new(rights::by_client(&self.credential, question));
        if self.is_known { Outcome::Add(question) } else { Outcome::Ask(question) }
    }

    fn free_id(&mut self) -> i64 {
        while self.cursors.contains_key(&self.next_id) && !Bug::TakenWatchId.is_planted() {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// The replica knows of a watch: it begins, when `newest` is the newest revision.
    fn open(&mut self, id: i64, newest: i64, view: View<'_>) {
        // One that was cancelled and begun anew, before the replica had caught up, is told twice.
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

    /// The client may not read what this one watches: it is refused, or ends.
    fn deny(&mut self, id: i64, refusal: Refusal, view: View<'_>) -> Outcome {
        self.refuse(id, errors::denied_watch(refusal), view)
    }

    fn refuse(&mut self, id: i64, cancel_reason: &'static str, view: View<'_>) -> Outcome {
        let Some(over) = self.forget(id) else { return Outcome::Wait };
        let (header, created) = (of_member(view), over.is_new());
        if created && id.checked_add(1) == Some(self.next_id) {
            // Nobody has heard of it: the next watch gets it (etcd).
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

    /// The client wants to know how far all watches have come. Whoever still reads his past is not
    /// waited for: there is no answer then (etcd).
    fn progress(&mut self, view: View<'_>) -> Outcome {
        let shown = view.replica.state().v3().shown_revision();
        if self.cursors.is_empty() || !self.are_live(shown) {
            return Outcome::Wait;
        }
        self.is_asked = true;
        self.stream.speak()
    }

    /// Whether all watches hear of each revision as it comes. Looks at few of them: who asks this
    /// again and again may have a hundred thousand.
    fn are_live(&mut self, shown: i64) -> bool {
        while let Some(id) = self.late.first().filter(|_| !Bug::EarlyProgress.is_planted()) {
            if self.cursors.get(id).is_some_and(|cursor| !cursor.is_live(shown)) {
                return false;
            }
            self.late.pop_first();
        }
        true
    }

    /// Tells watches that want it, and had no event, how far they have come.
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

    /// These have something to read.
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

/// What a request wants watched; none if that is nothing. No key at all is the first of all keys.
/// They are copied, or they would keep the whole request.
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
