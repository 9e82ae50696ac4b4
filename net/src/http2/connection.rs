//! The state machine of one HTTP/2 connection.
//!
//! A request is *delivered* when `next_event` returns it. Requests are sorted into *classes*, such as writes
//! and lists of keys, each with its own limits. A *pulled* body is requested from its producer one *piece* at
//! a time, when there is room to send it. A stream's *inbox* holds the gRPC messages that its call cannot
//! take yet.

mod answers;
mod bodies;
mod check;
mod large;
mod messages;
mod windows;

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf, Bytes, BytesMut};
use quorra_core::time::{Instant, Now};

use self::answers::Unsent;
use self::large::{Large, StallCheck};
use super::class::Class;
use super::echo::Echo;
use super::frame::{self, ErrorCode};
use super::head::{Head, HeadReader};
use super::incoming::event_bytes;
use super::keepalive::{Due, Keepalive};
use super::reader::{Fault, Frame, Reader, Settings};
use super::sender::{self, Outgoing, Sender};
use super::stream::{BodyWindow, ReceiveWindow, Stream};
use crate::api::v3::http_api;
use crate::http::{Event, Limits, Protocol, Response, StreamId, give_back};

/// The connection's receive window. It is always replenished: backpressure uses the streams' windows.
const CONNECTION_WINDOW: u32 = 64 << 20;
/// The limit on bytes of incomplete or undelivered requests, beyond which requests are refused. It is raised
/// if the largest allowed request needs more.
const HELD_BYTES_MAX: usize = 64 << 20;
/// While more response bytes of a class than this are unsent, further requests of that class are deferred.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// The assumed size of a response that has not been produced yet.
const DUE_BYTES: usize = 16 << 10;
/// Small responses go first, but after this many of their bytes a large response may send a frame.
const PASSING_BYTES_MAX: usize = 64 << 10;
/// Reading pauses when more events than this are queued. Five bytes on the wire can become an event of
/// hundreds.
const EVENTS_MAX: usize = 1_024;

/// The limit on `Reader::work` per read, a few hundred microseconds. The remaining input waits until other
/// connections have been served.
const WORK_MAX: usize = 1 << 20;

/// The smallest piece requested from a pulled body. Bytes that exceed the window are buffered.
const PIECE_BYTES_MIN: usize = 4 << 10;
/// Above this many buffered bytes of pulled bodies, more is pulled only if the connection can send it at
/// once. Watch events thus neither wait for large responses nor pile up here.
const PIECES_BYTES_MAX: usize = 256 << 10;
/// Pulling stops entirely at this multiple of `PIECES_BYTES_MAX`. The margin keeps one large piece, such as
/// an event with its previous key-value pair, from blocking all other streams.
const PIECES_PART: usize = 16;

/// Appends a stream to a queue.
///
/// Closed streams stay queued until they are popped, which may never happen while a window is closed, so they
/// are purged when the queue is twice as long as the stream table.
fn line_up(queue: &mut VecDeque<u32>, id: u32, streams: &BTreeMap<u32, Box<Stream>>) {
    if queue.len() > 2 * streams.len() {
        queue.retain(|id| streams.contains_key(id));
    }
    queue.push_back(id);
}

/// The connection's bookkeeping for the requests of one [`Class`].
#[derive(Debug, Default)]
struct Share {
    /// Deferred requests, in arrival order.
    late: VecDeque<Event>,
    large: Large,
    /// The number and size of the delivered requests that have no response yet.
    due: usize,
    due_bytes: usize,
}

/// The server's side of an HTTP/2 connection.
///
/// # Invariants
/// - A stream is in the table from its headers until both sides have ended it.
/// - A stream is in `ready` or `ready_large` at most once, exactly if its `ready` flag is set.
/// - `held_bytes` is the sum of all streams' buffered input, all queued events, and the unused receive window
///   granted beyond the initial one.
/// - A stream whose `pulled` flag is set is in `pulled` once. Other IDs in that queue are skipped.
/// - A call's messages are delivered in order: while its inbox has messages, new ones are appended there.
#[derive(Debug)]
pub struct Connection {
    limits: Limits,
    secure: bool,
    /// Unparsed input, which may end with an incomplete frame or preface.
    pending: BytesMut,
    /// Parsing stopped at `WORK_MAX`, so `pending` may contain complete frames.
    is_behind: bool,
    /// The peer will send no more.
    ended: bool,
    reader: Reader,
    /// Boxed because the oldest stream is usually removed first, which shifts the rest of its B-tree node.
    streams: BTreeMap<u32, Box<Stream>>,
    last_stream: u32,
    events: VecDeque<Event>,
    shares: [Share; Class::COUNT],
    /// The number of deferred requests of all classes.
    late: usize,
    /// Streams whose inbox can be delivered again.
    resumed: VecDeque<u32>,
    /// How many streams have an inbox.
    inboxes: usize,
    sender: Sender,
    pub(super) ready: VecDeque<u32>,
    /// Like `ready`, for lists and other large responses.
    ready_large: VecDeque<u32>,
    /// What the streams of `ready` have sent since the last frame of a large response.
    passed_bytes: usize,
    /// Streams with a pulled body that are ready for its next piece.
    pulled: VecDeque<u32>,
    unsent: Unsent,
    held_bytes: usize,
    held_bytes_max: usize,
    /// The memory budget. No window is granted that would take `held_bytes` above it.
    room: usize,
    /// Streams that wait for memory to receive more of their bodies, oldest first.
    hungry: VecDeque<u32>,
    receiving: ReceiveWindow,
    stall_check: Option<StallCheck>,
    keepalive: Keepalive,
    echo: Echo,
    going: bool,
    done: bool,
}

impl Connection {
    /// A connection that begins now. Its first bytes are the preface.
    #[must_use]
    pub fn new(limits: Limits, secure: bool, now: Now) -> Self {
        let mut sender = Sender::default();
        let fields_bytes = u32::try_from(limits.head_bytes).unwrap_or(u32::MAX);
        frame::put_settings(
            &mut sender.output,
            limits.streams_max,
            BodyWindow::INITIAL,
            fields_bytes,
        );
        let more = CONNECTION_WINDOW - frame::WINDOW_DEFAULT as u32;
        frame::put_window_update(&mut sender.output, 0, more);
        Self {
            limits,
            secure,
            pending: BytesMut::new(),
            is_behind: false,
            ended: false,
            reader: Reader::new(limits.head_bytes, now.monotonic),
            streams: BTreeMap::new(),
            last_stream: 0,
            events: VecDeque::new(),
            shares: Default::default(),
            late: 0,
            resumed: VecDeque::new(),
            inboxes: 0,
            sender,
            ready: VecDeque::new(),
            pulled: VecDeque::new(),
            unsent: Unsent::default(),
            ready_large: VecDeque::new(),
            passed_bytes: 0,
            held_bytes: 0,
            held_bytes_max: HELD_BYTES_MAX.max(limits.longest_body() + (8 << 20)),
            room: limits.room,
            hungry: VecDeque::new(),
            receiving: ReceiveWindow::new(CONNECTION_WINDOW),
            stall_check: None,
            keepalive: Keepalive::new(limits.pings, now.monotonic),
            echo: Echo::default(),
            going: false,
            done: false,
        }
    }

    /// Processes complete frames, up to `WORK_MAX`. Returns the number of bytes consumed.
    fn read(&mut self, now: Instant, input: &[u8]) -> Result<usize, Fault> {
        let mut rest = input;
        self.reader.work = 0;
        self.is_behind = false;
        while let Some(frame) = self.reader.next(now, &mut rest)? {
            match frame {
                Frame::Headers { stream, fields, end } => self.on_headers(stream, fields, end)?,
                Frame::Data { stream, bytes, frame_bytes, end } => {
                    self.on_data(stream, bytes, frame_bytes, end)?;
                }
                Frame::Reset { stream } => self.on_reset(stream)?,
                Frame::Settings(settings) => self.on_settings(now, settings)?,
                Frame::Ping(payload) => self.on_ping(now, payload)?,
                Frame::WindowUpdate { stream: 0, bytes } => self.on_window_update(bytes)?,
                Frame::WindowUpdate { stream, bytes } => self.on_stream_window(stream, bytes)?,
                Frame::Other => {}
            }
            if self.reader.work >= WORK_MAX {
                self.is_behind = true;
                break;
            }
        }
        Ok(input.len() - rest.len())
    }

    /// Processes the buffered input.
    fn read_pending(&mut self, now: Instant) -> Result<(), Fault> {
        let mut pending = std::mem::take(&mut self.pending);
        let read = self.read(now, &pending)?;
        pending.advance(read);
        give_back(&mut pending);
        self.pending = pending;
        Ok(())
    }

    /// Sends pending data after a read, or GOAWAY if the read has failed.
    fn after_reading(&mut self, read: Result<(), Fault>) {
        match read {
            Ok(()) if self.ended && !self.is_behind => self.end_input(),
            Ok(()) => self.pump(),
            Err(fault) => self.fail(fault),
        }
    }

    /// Handles the end of input. Incomplete requests are dropped. Complete ones get responses, as far as the
    /// current windows allow.
    fn end_input(&mut self) {
        self.shut_down();
        let unfinished = |stream: &Stream| !stream.told && stream.incoming.is_unfinished();
        self.forget_all(unfinished);
        self.pump();
    }

    fn forget_all(&mut self, wanted: impl Fn(&Stream) -> bool) {
        let streams = self.streams.iter().filter(|(_, stream)| wanted(stream));
        let ids: Vec<u32> = streams.map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| self.forget(id));
    }

    /// A new request, or a client's trailers.
    fn on_headers(&mut self, id: u32, fields: HeadReader, end: bool) -> Result<(), Fault> {
        if id <= self.last_stream {
            if !end && self.streams.contains_key(&id) {
                return Err(Fault(ErrorCode::Protocol, "trailers do not end their stream"));
            }
            self.on_end(id);
            return Ok(());
        }
        if id.is_multiple_of(2) {
            return Err(Fault(ErrorCode::Protocol, "client stream ID is not odd"));
        }
        self.last_stream = id;
        let full = self.streams.len() >= self.limits.streams_max as usize || self.is_crowded();
        if self.going || full {
            self.sender.reset(id, ErrorCode::RefusedStream);
        } else {
            self.open(id, fields.finish(self.secure), end);
        }
        Ok(())
    }

    /// A new stream.
    fn open(&mut self, id: u32, head: Head, end: bool) {
        let window = self.sender.window_initial;
        match head {
            Head::Request(request) => {
                let bytes_max = self.limits.body_bytes(&request.path);
                self.insert(id, Stream::new(request, bytes_max, window));
                self.begin_conversation(id);
                if end {
                    self.on_end(id);
                }
            }
            Head::Malformed => self.sender.reset(id, ErrorCode::Protocol),
            Head::Refused(refusal) => {
                self.insert(id, Stream::refused(!end, window));
                self.answer(id, refusal);
            }
        }
    }

    fn insert(&mut self, id: u32, stream: Stream) {
        self.held_bytes += stream.held_bytes();
        self.streams.insert(id, Box::new(stream));
    }

    fn on_reset(&mut self, id: u32) -> Result<(), Fault> {
        if id > self.last_stream {
            return Err(Fault(ErrorCode::Protocol, "reset of an idle stream"));
        }
        self.forget(id);
        Ok(())
    }

    /// Sends `RST_STREAM` and drops the stream.
    fn reset(&mut self, id: u32, error: ErrorCode) {
        self.sender.reset(id, error);
        self.forget(id);
    }

    /// Drops a stream that will not be answered.
    fn forget(&mut self, id: u32) {
        let Some(stream) = self.streams.remove(&id) else { return };
        self.held_bytes -= stream.held_bytes();
        let share = &mut self.shares[stream.class as usize];
        share.due -= usize::from(stream.due_bytes > 0);
        share.due_bytes -= stream.due_bytes;
        self.inboxes -= usize::from(stream.inbox.is_some());
        if let Some(outgoing) = &stream.outgoing {
            self.unsent.remove(outgoing);
        }
        self.release_place(id, &stream);
        if stream.told {
            self.tell_cancelled(id);
        }
    }

    fn tell_cancelled(&mut self, id: u32) {
        let event = Event::Cancelled(StreamId(id));
        self.held_bytes += event_bytes(&event);
        self.events.push_back(event);
    }

    fn on_settings(&mut self, now: Instant, settings: Settings) -> Result<(), Fault> {
        if settings.table_changes {
            self.sender.give_up_table();
        }
        if let Some(window) = settings.window_initial {
            // This updates every stream, so it counts once per stream against the rate limit on empty frames.
            self.reader.count_empty(now, self.streams.len())?;
            self.on_window_initial(window)?;
        }
        frame::put_settings_ack(&mut self.sender.output);
        Ok(())
    }

    fn on_ping(&mut self, now: Instant, payload: [u8; 8]) -> Result<(), Fault> {
        self.echo.on_ping(now, payload, &mut self.sender);
        if self.keepalive.on_ping(now, !self.streams.is_empty()) {
            return Err(Fault(ErrorCode::EnhanceYourCalm, "too_many_pings"));
        }
        Ok(())
    }

    /// Sends GOAWAY for a connection error, and drops all streams.
    fn fail(&mut self, Fault(error, text): Fault) {
        frame::put_go_away(&mut self.sender.output, self.last_stream, error, text.as_bytes());
        self.stop();
    }

    fn stop(&mut self) {
        self.done = true;
        self.forget_all(|_| true);
        self.ready.clear();
        self.ready_large.clear();
        self.pulled.clear();
        self.pending = BytesMut::new();
        self.is_behind = false;
    }

    /// Whether another request of this class may start, given the size of the unsent responses. Responses
    /// that have not been produced yet count too, or all requests would start before the first one exists.
    fn may_begin(&self, class: usize) -> bool {
        let share = &self.shares[class];
        let waiting_bytes = self.unsent.bytes[class] + share.due_bytes + share.due * DUE_BYTES;
        waiting_bytes <= WAITING_BYTES_MAX.min(self.room) && share.large.has_room()
    }

    /// A class whose first deferred request may start now.
    fn resumable(&self) -> Option<usize> {
        if self.late == 0 {
            return None;
        }
        (0..Class::COUNT)
            .find(|class| !self.shares[*class].late.is_empty() && self.may_begin(*class))
    }

    /// Whether so much input is buffered that requests must be refused.
    pub(super) fn is_crowded(&self) -> bool {
        let events = self.events.len() + self.late;
        let many_wait = events > EVENTS_MAX && self.held_bytes > self.room;
        many_wait || self.held_bytes > self.held_bytes_max
    }

    /// Whether a queued event should still be delivered. Its stream may have closed meanwhile.
    fn is_current(&self, event: &Event) -> bool {
        let stream = |id| self.streams.get(id);
        match event {
            Event::Request(StreamId(id), _) => stream(id).is_some_and(|it| it.outgoing.is_none()),
            Event::Message(StreamId(id), _) | Event::End(StreamId(id)) => {
                stream(id).is_some_and(|it| it.told || it.late)
            }
            Event::Cancelled(_) => true,
        }
    }
}

impl Protocol for Connection {
    fn receive(&mut self, now: Now, bytes: &[u8]) {
        if self.done {
            return;
        }
        self.keepalive.on_input(now.monotonic);
        let read = if self.pending.is_empty() {
            self.read(now.monotonic, bytes).map(|read| {
                self.pending.extend_from_slice(&bytes[read..]);
            })
        } else {
            self.pending.extend_from_slice(bytes);
            self.read_pending(now.monotonic)
        };
        self.after_reading(read);
    }

    fn read_on(&mut self, now: Now) {
        if self.is_behind {
            let read = self.read_pending(now.monotonic);
            self.after_reading(read);
        }
    }

    fn next_event(&mut self, _now: Now) -> Option<Event> {
        loop {
            if let Some(message) = self.next_message() {
                return Some(message);
            }
            let late = self.resumable().and_then(|class| self.shares[class].late.pop_front());
            self.late -= usize::from(late.is_some());
            let event = late.or_else(|| self.events.pop_front())?;
            let current = self.is_current(&event);
            let class = match &event {
                Event::Request(_, request) if current => Some(Class::of(request)),
                _ => None,
            };
            if let Some(class) = class.filter(|class| !self.may_begin(*class as usize)) {
                self.put_off(class, event);
                continue;
            }
            let bytes = event_bytes(&event);
            self.held_bytes -= bytes;
            if !current || self.is_set_aside(&event) {
                continue;
            }
            if let Event::Request(StreamId(id), request) = &event {
                let stream = self.streams.get_mut(id).expect("a current request has a stream");
                stream.told = true;
                stream.class = class.unwrap_or_default();
                let was_late = std::mem::take(&mut stream.late);
                // Bidirectional streams and long polls may never get a response, so none is counted as
                // outstanding.
                if !request.is_conversation() && !http_api::is_waiting(request) {
                    stream.due_bytes = bytes;
                    let share = &mut self.shares[stream.class as usize];
                    share.due += 1;
                    share.due_bytes += bytes;
                }
                if was_late {
                    self.hold_messages(*id, false);
                }
            }
            return Some(event);
        }
    }

    fn has_event(&self) -> bool {
        let may_begin = self.resumable().is_some();
        self.is_behind || may_begin || !self.events.is_empty() || !self.resumed.is_empty()
    }

    fn respond(&mut self, now: Now, StreamId(id): StreamId, response: Response) {
        self.answer(id, response);
        self.schedule_stall_check(now.monotonic);
    }

    fn next_pull(&mut self) -> Option<(StreamId, usize)> {
        // Even if other data is queued, a small piece is pulled, so that the stream gets its share. A piece
        // larger than the stream's window is buffered.
        let is_full = self.sender.output.len() >= sender::OUTPUT_BYTES_TARGET;
        let window = if is_full { 0 } else { self.sender.window };
        let (waiting, most) = (self.unsent.pieces_bytes, PIECES_BYTES_MAX.min(self.room));
        // While the connection's window is open, the buffered pieces are blocked only by their own streams'
        // windows, and should not hold up other streams.
        if waiting > most && (window <= 0 || waiting > PIECES_PART * most) {
            return None;
        }
        while let Some(id) = self.pulled.front().copied() {
            if let Some(stream) = self.streams.get(&id).filter(|stream| stream.pulled) {
                let room = usize::try_from(window.min(stream.window)).unwrap_or(0);
                return Some((StreamId(id), room.clamp(PIECE_BYTES_MIN, sender::LAZY_BYTES)));
            }
            self.pulled.pop_front();
        }
        None
    }

    fn sleep(&mut self, StreamId(id): StreamId) {
        self.give(id);
        let outgoing = self.streams.get_mut(&id).and_then(|stream| stream.outgoing.as_deref_mut());
        let Some(outgoing) = outgoing else { return };
        self.unsent.remove(outgoing);
        outgoing.sleep();
        self.unsent.add(outgoing);
    }

    fn wake(&mut self, StreamId(id): StreamId) {
        let outgoing = self.streams.get_mut(&id).and_then(|stream| stream.outgoing.as_deref_mut());
        let Some(outgoing) = outgoing else { return };
        self.unsent.remove(outgoing);
        let was_asleep = outgoing.wake();
        self.unsent.add(outgoing);
        if was_asleep {
            self.advance(id);
        }
    }

    fn hold(&mut self, StreamId(id): StreamId, is_held: bool) {
        self.hold_messages(id, is_held);
    }

    fn data(&mut self, StreamId(id): StreamId, bytes: Bytes) {
        self.give(id);
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let is_rpc = stream.rpc;
        let Some(outgoing) = &mut stream.outgoing else { return };
        self.unsent.remove(outgoing);
        if is_rpc {
            outgoing.push_messages(bytes);
        } else {
            outgoing.push(bytes);
        }
        self.unsent.add(outgoing);
        self.advance(id);
    }

    fn end(&mut self, StreamId(id): StreamId, trailers: Vec<(&'static str, Bytes)>) {
        self.end_with(id, trailers);
    }

    fn abort(&mut self, StreamId(id): StreamId) {
        self.reset(id, ErrorCode::Internal);
    }

    fn pump(&mut self) {
        while self.sender.window > 0 && self.sender.output.len() < sender::OUTPUT_BYTES_TARGET {
            let has_passed = self.passed_bytes >= PASSING_BYTES_MAX || self.ready.is_empty();
            let large = self.ready_large.pop_front_if(|_| has_passed);
            let Some(id) = large.or_else(|| self.ready.pop_front()) else { break };
            let before = self.sender.output.len();
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.ready = false;
                self.advance(id);
            }
            let sent = self.sender.output.len() - before;
            self.passed_bytes = if has_passed { 0 } else { self.passed_bytes + sent };
        }
        if self.ended && !self.is_behind && self.sender.output.is_empty() {
            // The remaining responses need a window update, which a half-closed client cannot send.
            let has_window = self.sender.window > 0;
            self.forget_all(|stream| {
                let can_go_on = stream.pulled && has_window;
                stream.outgoing.as_deref().is_some_and(Outgoing::waits) && !can_go_on
            });
        }
    }

    fn output(&mut self) -> &mut BytesMut {
        &mut self.sender.output
    }

    fn backlog(&self, StreamId(id): StreamId) -> usize {
        let outgoing = self.streams.get(&id).and_then(|stream| stream.outgoing.as_deref());
        let pushed = outgoing.filter(|outgoing| outgoing.is_pushed());
        pushed.map_or(0, |outgoing| self.sender.output.len() + outgoing.bytes())
    }

    fn held_bytes(&self) -> usize {
        let unread_bytes = self.pending.len() + self.reader.held_bytes();
        unread_bytes
            + self.held_bytes
            + self.unsent.bytes.iter().sum::<usize>()
            + self.sender.output.len()
    }

    fn due_bytes(&self) -> usize {
        self.shares.iter().map(|share| share.due_bytes).sum()
    }

    fn allow(&mut self, _now: Now, bytes: usize) {
        self.room = bytes;
        self.feed();
    }

    fn wants_room(&self) -> bool {
        !self.hungry.is_empty()
    }

    fn is_full(&self) -> bool {
        let is_behind = self.is_behind || (self.events.len() > EVENTS_MAX && self.has_event());
        is_behind || self.sender.output.len() >= self.limits.output_bytes
    }

    fn is_done(&self) -> bool {
        self.done || (self.going && self.streams.is_empty())
    }

    fn deadline(&self) -> Option<Instant> {
        let others = [self.echo.deadline(), self.stall_check.map(|check| check.at)];
        (!self.done).then(|| self.keepalive.deadline().or_earlier(&others))
    }

    fn expire(&mut self, now: Now) {
        self.echo.answer(now.monotonic, &mut self.sender);
        self.cancel_stalled(now.monotonic);
        match self.keepalive.expire(now.monotonic) {
            Due::Nothing => {}
            Due::Ping => frame::put_ping(&mut self.sender.output, 0, *b"quorra\0\0"),
            Due::Gone => self.stop(),
        }
    }

    fn half_closed(&mut self) {
        self.ended = true;
        if !self.is_behind && !self.done {
            self.end_input();
        }
    }

    fn shut_down(&mut self) {
        if !self.going && !self.done {
            self.going = true;
            let last = self.last_stream;
            frame::put_go_away(&mut self.sender.output, last, ErrorCode::NoError, &[]);
        }
    }
}
