//! The server side of HTTP/1.1, without I/O. The client side is in [`client`].
//!
//! A connection serves one request at a time. Pipelined requests stay unparsed in a bounded input buffer
//! until the previous response is complete, so responses are always in order.
//!
//! A request with ambiguous framing is refused, and the connection is closed: see `head`.

mod answer;
mod body;
pub mod client;
mod date;
mod head;
mod write;

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use quorra_core::time::{Duration, Instant, Now};

use self::answer::{Answering, Content};
use self::body::Progress;
use self::date::Date;
use self::head::{BadRequest, Framing, Head};
use self::write::{Delimiter, HeadLine};
use crate::api::front::Sites;
use crate::http::{Body, Event, Limits, Method, Protocol, Request, Response, StreamId, give_back};
use crate::websocket;

/// The limit on pipelined input that is buffered while a request is being served.
const INPUT_BYTES_MAX: usize = 64 << 10;
/// A lazy body (one that is encoded while it is sent) is encoded in pieces of about this size, whenever the
/// output holds fewer bytes than this.
const PIECE_BYTES: usize = 64 << 10;
/// How long a head may take from its first byte to its last.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the sender of a body may pause.
const BODY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long a body may take in all.
const BODY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long input is still read and discarded after a refusal. Closing with unread input would reset the
/// connection, and the client might lose the response.
const LINGER: Duration = Duration::from_millis(500);

/// The server's side of one connection.
#[derive(Debug)]
pub struct Connection {
    limits: Limits,
    secure: bool,
    /// The origins that may open a WebSocket. None allows all.
    sites: Option<Arc<Sites>>,
    input: BytesMut,
    /// How much of the input was searched for the end of a head.
    scanned: usize,
    /// All input has been parsed, and contains no complete request yet.
    is_exhausted: bool,
    output: BytesMut,
    /// The bytes still to be written of the chunk that `announce` has begun.
    chunk_remaining: usize,
    state: RequestPhase,
    streams: u32,
    /// The deadline for the client's input, or the end of lingering.
    deadline: Option<Instant>,
    /// No request follows the present one.
    closing: bool,
    /// The client has half-closed the connection. Its complete requests still get responses.
    ended: bool,
    date: Date,
    /// The memory budget. Reading pauses while an incomplete request exceeds it.
    room: usize,
}

#[derive(Debug)]
enum RequestPhase {
    /// Between requests, or inside a head.
    Head,
    /// Inside a body.
    Body(Box<Incoming>),
    /// A request was delivered, and its response is pending or being sent.
    Answer(Answering),
    /// This request upgrades the connection to a WebSocket: see [`Connection::upgraded`].
    Upgraded(Box<Request>),
    /// Refused: input is dropped until the deadline.
    Linger,
    /// The connection can be closed.
    Done,
}

#[derive(Debug)]
struct Incoming {
    head: Head,
    body: body::Body,
    started: Instant,
}

impl Connection {
    /// A connection that has just been opened, or detected as HTTP/1.
    #[must_use]
    pub fn new(limits: Limits, secure: bool) -> Self {
        Self {
            limits,
            secure,
            sites: None,
            input: BytesMut::new(),
            scanned: 0,
            is_exhausted: false,
            output: BytesMut::new(),
            chunk_remaining: 0,
            state: RequestPhase::Head,
            streams: 0,
            deadline: None,
            closing: false,
            ended: false,
            date: Date::default(),
            room: limits.room,
        }
    }

    /// Restricts WebSocket upgrades to these sites.
    pub(crate) fn for_sites(self, sites: Option<Arc<Sites>>) -> Self {
        Self { sites, ..self }
    }

    fn may_upgrade(&self, head: &Head) -> bool {
        let request = Request::new(Method::Get, head.path.clone(), head.headers.clone());
        let request = Request { secure: self.secure, ..request };
        self.sites.as_ref().is_none_or(|sites| sites.allow_upgrade(&request))
    }

    fn refuse(&mut self, now: Now, refusal: BadRequest) {
        write::put_refusal(&mut self.output, refusal);
        self.linger(now);
    }

    fn linger(&mut self, now: Now) {
        self.input = BytesMut::new();
        self.state = RequestPhase::Linger;
        self.deadline = Some(now.monotonic + LINGER);
    }

    fn next_head(&mut self, now: Now) -> Result<Option<Event>, BadRequest> {
        // Scan only up to the limit, so that the error does not depend on how the input was split.
        let within = &self.input[..self.input.len().min(self.limits.head_bytes)];
        let Some(end) = head::find_end(within, &mut self.scanned)? else {
            if self.input.len() >= self.limits.head_bytes {
                return Err(BadRequest::HEAD_TOO_LARGE);
            }
            if self.input.is_empty() {
                self.deadline = None;
            } else if self.deadline.is_none() {
                self.deadline = Some(now.monotonic + HEAD_TIMEOUT);
            }
            return Ok(None);
        };
        let head = head::parse(&self.input[..end])?;
        self.input.advance(end);
        if self.limits.sockets
            && !self.ended
            && !self.closing
            && head.framing == Framing::Length(0)
            && websocket::is_wanted(&head.method, &head.path, &head.headers)
            && self.may_upgrade(&head)
        {
            self.deadline = None;
            self.state = RequestPhase::Upgraded(Box::new(self.request(head, Bytes::new())));
            return Ok(None);
        }
        let limit = self.limits.body_bytes(&head.path);
        let body = body::Body::new(head.framing, limit);
        self.next_body(now, Incoming { head, body, started: now.monotonic }, true)
    }

    /// Takes the WebSocket connection, if the client has requested an upgrade.
    #[inline]
    pub fn upgraded(&mut self) -> Option<websocket::Connection> {
        // This runs before every use of a connection, so the common case must not move the state.
        let RequestPhase::Upgraded(_) = self.state else { return None };
        self.upgrade()
    }

    #[cold]
    fn upgrade(&mut self) -> Option<websocket::Connection> {
        let upgraded = std::mem::replace(&mut self.state, RequestPhase::Done);
        let RequestPhase::Upgraded(request) = upgraded else { return None };
        let limits = Limits { room: self.room, ..self.limits };
        let (input, output) = (std::mem::take(&mut self.input), std::mem::take(&mut self.output));
        Some(websocket::Connection::new(*request, limits, input, output))
    }

    fn next_body(
        &mut self,
        now: Now,
        mut incoming: Incoming,
        first: bool,
    ) -> Result<Option<Event>, BadRequest> {
        let had = self.input.len();
        match incoming.body.advance(&mut self.input)? {
            Progress::Complete => Ok(Some(self.hand_out(incoming, false))),
            Progress::Oversized => Ok(Some(self.hand_out(incoming, true))),
            Progress::Partial => {
                if first && incoming.head.expects_continue && had == 0 {
                    self.output.extend_from_slice(b"HTTP/1.1 100 Continue\r\n\r\n");
                }
                if first || self.input.len() < had {
                    let pause_end = now.monotonic + BODY_PAUSE_MAX;
                    self.deadline = Some(pause_end.min(incoming.started + BODY_TIMEOUT));
                }
                self.state = RequestPhase::Body(Box::new(incoming));
                Ok(None)
            }
        }
    }

    fn hand_out(&mut self, incoming: Incoming, oversized: bool) -> Event {
        let Incoming { head, body, .. } = incoming;
        let body = if oversized { Bytes::new() } else { body.into_bytes().freeze() };
        let (old, keep_alive) = (head.old, head.keep_alive);
        let request = Box::new(Request { oversized, ..self.request(head, body) });
        give_back(&mut self.input);
        self.deadline = None;
        self.streams = self.streams.wrapping_add(1);
        self.state = RequestPhase::Answer(Answering {
            head_only: request.method == Method::Head,
            old,
            keep_alive: keep_alive && !oversized && !self.closing,
            unread: oversized,
            content: Content::Due(request.bytes()),
        });
        Event::Request(StreamId(self.streams), request)
    }

    fn request(&self, Head { method, path, query, headers, .. }: Head, body: Bytes) -> Request {
        Request { query, body, secure: self.secure, ..Request::new(method, path, headers) }
    }

    fn answer(&mut self, stream: StreamId) -> &mut Answering {
        assert_eq!(stream.0, self.streams, "only the present request is answered");
        match &mut self.state {
            RequestPhase::Answer(answer) => answer,
            state => panic!("an answer to no request, in state {state:?}"),
        }
    }

    /// The response body of `stream`, if that is the current request.
    fn content(&mut self, stream: StreamId) -> Option<&mut Content> {
        match &mut self.state {
            RequestPhase::Answer(answer) if stream.0 == self.streams => Some(&mut answer.content),
            _ => None,
        }
    }

    /// The buffered bytes of undelivered requests.
    fn requests_bytes(&self) -> usize {
        match &self.state {
            RequestPhase::Body(incoming) => self.input.len() + incoming.bytes(),
            _ => self.input.len(),
        }
    }

    /// Restarts the client's timeouts, because the server caused the delay by not reading.
    fn begin_anew(&mut self, now: Now) {
        let time = match &mut self.state {
            RequestPhase::Head => HEAD_TIMEOUT,
            RequestPhase::Body(incoming) => {
                incoming.started = now.monotonic;
                BODY_PAUSE_MAX
            }
            RequestPhase::Answer(_)
            | RequestPhase::Upgraded(_)
            | RequestPhase::Linger
            | RequestPhase::Done => return,
        };
        self.deadline = Some(now.monotonic + time);
    }

    /// Ends a connection that has no further input and no pending response.
    fn give_up(&mut self) {
        self.deadline = None;
        self.state = RequestPhase::Done;
    }

    /// Whether the present request is the last one.
    fn is_last(&self) -> bool {
        self.closing || (self.ended && self.input.is_empty())
    }

    /// After a complete response, waits for the next request, closes, or lingers if input is unread.
    fn finish(&mut self, now: Option<Now>) {
        let RequestPhase::Answer(answer) = &self.state else { return };
        let unread = answer.unread;
        self.state = if answer.keep_alive && !self.is_last() {
            RequestPhase::Head
        } else {
            RequestPhase::Done
        };
        if let (true, Some(now)) = (unread, now) {
            self.linger(now);
        }
    }
}

impl Incoming {
    fn bytes(&self) -> usize {
        let Head { path, query, headers, .. } = &self.head;
        path.len() + query.as_ref().map_or(0, Bytes::len) + headers.bytes() + self.body.len()
    }
}

impl Protocol for Connection {
    fn receive(&mut self, _now: Now, bytes: &[u8]) {
        if !matches!(self.state, RequestPhase::Linger | RequestPhase::Done) {
            self.input.extend_from_slice(bytes);
            self.is_exhausted = false;
        }
    }

    fn next_event(&mut self, now: Now) -> Option<Event> {
        if self.output.len() >= self.limits.output_bytes {
            return None;
        }
        if matches!(self.state, RequestPhase::Answer(_)) {
            return None;
        }
        let found = match std::mem::replace(&mut self.state, RequestPhase::Head) {
            RequestPhase::Head => self.next_head(now),
            RequestPhase::Body(incoming) => self.next_body(now, *incoming, false),
            state => {
                self.state = state;
                Ok(None)
            }
        };
        let event = found.unwrap_or_else(|refusal| {
            self.refuse(now, refusal);
            None
        });
        if matches!(self.state, RequestPhase::Head | RequestPhase::Body(_)) {
            self.is_exhausted = true;
            if self.ended {
                // The input has ended, so no further request can be completed.
                self.give_up();
            }
        }
        event
    }

    fn has_event(&self) -> bool {
        let reads = matches!(self.state, RequestPhase::Head | RequestPhase::Body(_));
        let has_input = !self.input.is_empty() && !self.is_exhausted;
        let has_room = self.output.len() < self.limits.output_bytes;
        (reads && has_input && has_room) || matches!(self.state, RequestPhase::Upgraded(_))
    }

    fn respond(&mut self, now: Now, stream: StreamId, response: Response) {
        let last = self.is_last();
        let answer = self.answer(stream);
        answer.keep_alive &= !last;
        let delimiter = answer.delimiter(response.status, &response.body);
        let (connection, head_only) = (answer.connection(), answer.head_only);
        let date = self.date.at(now.wall);
        let (headers, forwarded) = (&response.headers, response.forwarded.as_deref());
        HeadLine { status: response.status, headers, forwarded, delimiter, date, connection }
            .write(&mut self.output);
        if head_only || delimiter == Delimiter::None {
            return self.finish(Some(now));
        }
        match response.body {
            Body::Full(bytes) => {
                self.output.extend_from_slice(&bytes);
                self.finish(Some(now));
            }
            Body::Lazy(lazy) => {
                self.answer(stream).content = Content::Lazy(lazy, delimiter);
                self.pump();
            }
            Body::Stream | Body::Sized(_) => {
                self.answer(stream).content = Content::Stream(delimiter);
            }
            Body::Pulled => self.answer(stream).content = Content::Pulled(delimiter),
            Body::Untold => unreachable!("it has no delimiter"),
        }
    }

    fn next_pull(&mut self) -> Option<(StreamId, usize)> {
        let RequestPhase::Answer(Answering { content: Content::Pulled(_), .. }) = self.state else {
            return None;
        };
        let waiting = self.output.len();
        (waiting < PIECE_BYTES / 2).then(|| (StreamId(self.streams), PIECE_BYTES - waiting))
    }

    fn sleep(&mut self, stream: StreamId) {
        if let Some(content) = self.content(stream)
            && let Content::Pulled(delimiter) = *content
        {
            *content = Content::Asleep(delimiter);
        }
    }

    fn wake(&mut self, stream: StreamId) {
        if let Some(content) = self.content(stream)
            && let Content::Asleep(delimiter) | Content::Stream(delimiter) = *content
        {
            *content = Content::Pulled(delimiter);
        }
    }

    fn announce(&mut self, stream: StreamId, bytes: usize) {
        let delimiter = self.content(stream).and_then(|content| content.delimiter());
        if delimiter == Some(Delimiter::Chunked) && bytes > 0 {
            write::put_chunk_size(&mut self.output, bytes);
            self.chunk_remaining = bytes;
        }
    }

    fn data(&mut self, stream: StreamId, bytes: Bytes) {
        let delimiter = self.content(stream).and_then(|content| content.delimiter());
        match delimiter {
            Some(Delimiter::Chunked) if self.chunk_remaining > 0 => {
                let remaining = self.chunk_remaining.checked_sub(bytes.len());
                self.chunk_remaining = remaining.expect("a message is as long as announced");
                self.output.extend_from_slice(&bytes);
                if self.chunk_remaining == 0 {
                    self.output.extend_from_slice(b"\r\n");
                }
            }
            // One chunk per line, as in etcd: some clients assume one JSON document per chunk.
            Some(Delimiter::Chunked) => bytes
                .split_inclusive(|byte| *byte == b'\n')
                .for_each(|line| write::put_chunk(&mut self.output, line)),
            Some(_) => self.output.extend_from_slice(&bytes),
            None => {}
        }
    }

    fn end(&mut self, stream: StreamId, _trailers: Vec<(&'static str, Bytes)>) {
        let Some(content) = self.content(stream) else { return };
        if content.delimiter() == Some(Delimiter::Chunked) {
            write::put_last_chunk(&mut self.output);
        }
        self.finish(None);
    }

    fn abort(&mut self, stream: StreamId) {
        if stream.0 == self.streams && matches!(self.state, RequestPhase::Answer(_)) {
            self.state = RequestPhase::Done;
        }
    }

    fn pump(&mut self) {
        let RequestPhase::Answer(Answering { content: Content::Lazy(lazy, delimiter), .. }) =
            &mut self.state
        else {
            return;
        };
        let mut more = true;
        while more && self.output.len() < PIECE_BYTES {
            more = match delimiter {
                Delimiter::Chunked => {
                    let mut piece = BytesMut::with_capacity(PIECE_BYTES);
                    let more = lazy.fill(&mut piece, PIECE_BYTES);
                    write::put_chunk(&mut self.output, &piece);
                    more
                }
                _ => lazy.fill(&mut self.output, PIECE_BYTES),
            };
        }
        if !more {
            if *delimiter == Delimiter::Chunked {
                write::put_last_chunk(&mut self.output);
            }
            self.finish(None);
        }
    }

    fn output(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    fn backlog(&self, _stream: StreamId) -> usize {
        match &self.state {
            RequestPhase::Answer(Answering { content: Content::Stream(_), .. }) => {
                self.output.len()
            }
            _ => 0,
        }
    }

    fn held_bytes(&self) -> usize {
        let lazy = match &self.state {
            RequestPhase::Answer(Answering { content: Content::Lazy(lazy, _), .. }) => {
                lazy.held_bytes()
            }
            _ => 0,
        };
        self.requests_bytes() + self.output.len() + lazy
    }

    fn due_bytes(&self) -> usize {
        match self.state {
            RequestPhase::Answer(Answering { content: Content::Due(bytes), .. }) => bytes,
            _ => 0,
        }
    }

    fn allow(&mut self, now: Now, bytes: usize) {
        let waited = self.wants_room();
        self.room = bytes;
        if waited && !self.wants_room() {
            self.begin_anew(now);
        }
    }

    fn wants_room(&self) -> bool {
        matches!(self.state, RequestPhase::Head | RequestPhase::Body(_))
            && self.requests_bytes() > self.room
    }

    fn is_full(&self) -> bool {
        let waits =
            matches!(self.state, RequestPhase::Answer(_)) && self.input.len() >= INPUT_BYTES_MAX;
        waits || self.wants_room() || self.output.len() >= self.limits.output_bytes
    }

    fn is_done(&self) -> bool {
        matches!(self.state, RequestPhase::Done)
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn expire(&mut self, now: Now) {
        if self.deadline.is_none_or(|deadline| deadline > now.monotonic) {
            return;
        }
        match self.state {
            RequestPhase::Linger => {
                self.deadline = None;
                self.state = RequestPhase::Done;
            }
            RequestPhase::Head | RequestPhase::Body(_) if self.wants_room() => self.begin_anew(now),
            RequestPhase::Head | RequestPhase::Body(_) => self.refuse(now, BadRequest::TIMEOUT),
            RequestPhase::Answer(_) | RequestPhase::Upgraded(_) | RequestPhase::Done => {
                self.deadline = None;
            }
        }
    }

    fn half_closed(&mut self) {
        self.ended = true;
        if self.input.is_empty() && !matches!(self.state, RequestPhase::Answer(_)) {
            self.give_up();
        }
    }

    fn shut_down(&mut self) {
        self.closing = true;
        if matches!(self.state, RequestPhase::Head) && self.input.is_empty() {
            self.state = RequestPhase::Done;
        }
    }
}

#[cfg(test)]
mod tests;
