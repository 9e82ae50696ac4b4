//! WebSockets (RFC 6455), as in etcd's gateway. The request body stays open, so a web page can cancel and
//! create watches on one connection.
//!
//! Each incoming message is one JSON document of the request, and each line of the response is one outgoing
//! message. A connection carries one call, which starts with the first message, and closes when the call
//! ends.

mod frame;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use quorra_core::time::{Instant, Now};
use sha1::{Digest, Sha1};

use self::frame::{Frame, Kind, Reason};
use crate::http::{
    Body, Event, Headers, LazyBody, Limits, Method, Protocol, Request, Response, StreamId,
};

/// The GUID that is hashed with the client's key for `Sec-WebSocket-Accept` (section 1.3).
const ACCEPTED: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The only version there is.
const VERSION: &[u8] = b"13";
const UPGRADE: &[u8] = b"websocket";
/// An internal header that marks a WebSocket call. A client cannot forge it, because the name is invalid in
/// HTTP.
const MARK: &str = ":websocket";
/// The stream ID of the connection's only call.
const CALL: StreamId = StreamId(1);
/// The limit on input that is buffered but not delivered yet.
const INPUT_BYTES_MAX: usize = 64 << 10;
/// How many frames that complete no message, such as pings, are read before yielding to other connections.
const FRAMES_PER_TURN: usize = 256;
/// After a larger frame, the input buffer is released instead of reused.
const LITTLE_BYTES: usize = 8 << 10;
/// The response is pulled in pieces of about this size.
const PIECE_BYTES: usize = 64 << 10;

/// Whether this request came over a WebSocket, so that more messages may follow.
#[must_use]
pub fn carries(request: &Request) -> bool {
    request.headers.first(MARK).is_some()
}

/// Whether this is a valid WebSocket upgrade request for a gateway path.
#[must_use]
pub fn is_wanted(method: &Method, path: &[u8], headers: &Headers) -> bool {
    let names = |field: &str, name: &[u8]| {
        let mut all = headers.all(field).flat_map(|value| value.split(|byte| *byte == b','));
        all.any(|value| value.trim_ascii().eq_ignore_ascii_case(name))
    };
    *method == Method::Get
        && (path.starts_with(b"/v3/") || path.starts_with(b"/v3beta/"))
        && names("upgrade", UPGRADE)
        && names("connection", b"upgrade")
        && headers.first("sec-websocket-version") == Some(VERSION)
        && headers.first("sec-websocket-key").is_some()
}

/// The server's side of one connection.
#[derive(Debug)]
pub struct Connection {
    limits: Limits,
    input: BytesMut,
    /// All input has been parsed, and contains no complete message yet.
    is_exhausted: bool,
    output: BytesMut,
    /// The request without its body, kept until the first message supplies that body.
    head: Option<Box<Request>>,
    /// The fragments of an incomplete message.
    message: Option<BytesMut>,
    message_bytes_max: usize,
    answer: Sending,
    /// Only a part of the response's current line has been sent, so the next frame continues its message.
    is_within_line: bool,
    /// Delivery of messages is paused.
    is_held: bool,
    /// The memory budget. Reading pauses while the buffered input exceeds it.
    room: usize,
}

/// The state of the response.
#[derive(Debug)]
enum Sending {
    /// The response has not started. Holds the request's size.
    Due(usize),
    Lazy(Box<dyn LazyBody>),
    Stream,
    Pulled,
    /// The body is requested from its producer piece by piece, and the producer has no data at the moment.
    Asleep,
    /// The response is complete, or the connection is closing.
    Over,
}

impl Connection {
    /// Completes the upgrade of a request that passed [`is_wanted`]. `input` and `output` are the HTTP
    /// connection's unread and unsent bytes.
    #[must_use]
    pub fn new(request: Request, limits: Limits, input: BytesMut, mut output: BytesMut) -> Self {
        let token = token(&request.headers);
        let key = request.headers.first("sec-websocket-key").unwrap_or_default();
        let accepted =
            STANDARD.encode(Sha1::new().chain_update(key).chain_update(ACCEPTED).finalize());
        // A browser that offers subprotocols requires the server to select one.
        let chosen = match protocols(&request.headers).next() {
            Some(b"Bearer") => "Sec-WebSocket-Protocol: Bearer\r\n",
            _ => "",
        };
        let head = format!(
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
             Sec-WebSocket-Accept: {accepted}\r\n{chosen}\r\n"
        );
        output.extend_from_slice(head.as_bytes());
        let mut headers = Headers::default();
        headers.push(MARK.as_bytes(), b"");
        for name in ["host", "origin", "referer", "sec-fetch-site"] {
            if let Some(value) = request.headers.first(name) {
                headers.push(name.as_bytes(), value);
            }
        }
        if let Some(token) = token {
            headers.push(b"authorization", &[b"Bearer ", token].concat());
        }
        let message_bytes_max = limits.body_bytes(&request.path);
        let head = Request { method: Method::Post, headers, ..request };
        Self {
            limits,
            input,
            is_exhausted: false,
            output,
            head: Some(Box::new(head)),
            message: None,
            message_bytes_max,
            answer: Sending::Due(0),
            is_within_line: false,
            is_held: false,
            room: limits.room,
        }
    }

    fn close(&mut self, reason: Reason) {
        if !matches!(self.answer, Sending::Over) {
            let code = (reason as u16).to_be_bytes();
            frame::put(&mut self.output, Kind::Close, true, &code);
        }
        self.answer = Sending::Over;
        self.input = BytesMut::new();
        self.message = None;
    }

    /// The answer is complete.
    fn finish(&mut self) {
        if std::mem::take(&mut self.is_within_line) {
            frame::put(&mut self.output, Kind::Continuation, true, &[]);
        }
        self.close(Reason::Done);
    }

    /// Sends more of the response. Each line is one message, which may span several frames.
    fn say(&mut self, bytes: &[u8]) {
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (text, ends) = match line.strip_suffix(b"\n") {
                Some(text) => (text, true),
                None => (line, false),
            };
            let kind = if self.is_within_line { Kind::Continuation } else { Kind::Message };
            frame::put(&mut self.output, kind, ends, text);
            self.is_within_line = !ends;
        }
    }

    /// Handles a frame, and returns the message that it completes, if any.
    fn on_frame(
        &mut self,
        Frame { kind, is_final, payload }: Frame,
    ) -> Result<Option<Bytes>, Reason> {
        let message = match (kind, self.message.take()) {
            (Kind::Message, None) => payload,
            (Kind::Continuation, Some(mut message)) => {
                if message.len() + payload.len() > self.message_bytes_max {
                    return Err(Reason::TooLong);
                }
                message.extend_from_slice(&payload);
                message
            }
            (Kind::Message | Kind::Continuation, _) => return Err(Reason::Protocol),
            (Kind::Close, _) => return Err(Reason::Done),
            (control, message) => {
                self.message = message;
                if control == Kind::Ping {
                    frame::put(&mut self.output, Kind::Pong, true, &payload);
                }
                return Ok(None);
            }
        };
        if !is_final {
            self.message = Some(message);
            return Ok(None);
        }
        Ok(Some(message.freeze()))
    }

    fn reads(&self) -> bool {
        let is_over = matches!(self.answer, Sending::Over);
        !is_over && !self.is_held && self.output.len() < self.limits.output_bytes
    }

    fn waiting_bytes(&self) -> usize {
        self.input.len() + self.message.as_ref().map_or(0, BytesMut::len)
    }
}

impl Protocol for Connection {
    fn receive(&mut self, _now: Now, bytes: &[u8]) {
        if !matches!(self.answer, Sending::Over) {
            self.input.extend_from_slice(bytes);
            self.is_exhausted = false;
        }
    }

    fn next_event(&mut self, _now: Now) -> Option<Event> {
        let mut frames = 0..FRAMES_PER_TURN;
        while self.reads() {
            frames.next()?;
            let taken = frame::take(&mut self.input, self.message_bytes_max);
            if matches!(&taken, Ok(Some(frame)) if frame.payload.len() > LITTLE_BYTES) {
                // Otherwise an idle connection would keep the buffer of its longest message.
                self.input = BytesMut::from(&self.input[..]);
            }
            let told = match taken {
                Ok(Some(frame)) => self.on_frame(frame),
                Ok(None) => break,
                Err(reason) => Err(reason),
            };
            match told {
                Ok(None) => {}
                // Ignore blank messages, like the whitespace between the documents of an HTTP body.
                Ok(Some(blank)) if blank.trim_ascii().is_empty() => {}
                Ok(Some(body)) => {
                    return Some(match self.head.take() {
                        Some(head) => {
                            let request = Request { body, ..*head };
                            self.answer = Sending::Due(request.bytes());
                            Event::Request(CALL, Box::new(request))
                        }
                        None => Event::Message(CALL, body),
                    });
                }
                Err(reason) => self.close(reason),
            }
        }
        self.is_exhausted = self.reads();
        None
    }

    fn has_event(&self) -> bool {
        self.reads() && !self.is_exhausted && !self.input.is_empty()
    }

    fn respond(&mut self, _now: Now, _stream: StreamId, response: Response) {
        match response.body {
            Body::Full(bytes) => {
                self.say(&bytes);
                self.finish();
            }
            Body::Untold => self.finish(),
            Body::Lazy(lazy) => {
                self.answer = Sending::Lazy(lazy);
                self.pump();
            }
            Body::Stream | Body::Sized(_) => self.answer = Sending::Stream,
            Body::Pulled => self.answer = Sending::Pulled,
        }
    }

    fn next_pull(&mut self) -> Option<(StreamId, usize)> {
        let waiting = self.output.len();
        let has_room = matches!(self.answer, Sending::Pulled) && waiting < PIECE_BYTES / 2;
        has_room.then(|| (CALL, PIECE_BYTES - waiting))
    }

    fn sleep(&mut self, _stream: StreamId) {
        if let Sending::Pulled = self.answer {
            self.answer = Sending::Asleep;
        }
    }

    fn wake(&mut self, _stream: StreamId) {
        if let Sending::Asleep | Sending::Stream = self.answer {
            self.answer = Sending::Pulled;
        }
    }

    fn hold(&mut self, _stream: StreamId, is_held: bool) {
        self.is_held = is_held;
        self.is_exhausted &= is_held;
    }

    fn data(&mut self, _stream: StreamId, bytes: Bytes) {
        self.say(&bytes);
    }

    fn end(&mut self, _stream: StreamId, _trailers: Vec<(&'static str, Bytes)>) {
        self.finish();
    }

    fn abort(&mut self, _stream: StreamId) {
        self.close(Reason::Failed);
    }

    fn pump(&mut self) {
        while self.output.len() < PIECE_BYTES
            && let Sending::Lazy(lazy) = &mut self.answer
        {
            let mut piece = BytesMut::with_capacity(PIECE_BYTES);
            let more = lazy.fill(&mut piece, PIECE_BYTES);
            self.say(&piece);
            if !more {
                self.finish();
            }
        }
    }

    fn output(&mut self) -> &mut BytesMut {
        &mut self.output
    }

    fn backlog(&self, _stream: StreamId) -> usize {
        if let Sending::Stream = self.answer { self.output.len() } else { 0 }
    }

    fn held_bytes(&self) -> usize {
        let lazy = if let Sending::Lazy(lazy) = &self.answer { lazy.held_bytes() } else { 0 };
        let head = self.head.as_ref().map_or(0, |head| head.bytes());
        self.waiting_bytes() + head + self.output.len() + lazy
    }

    fn due_bytes(&self) -> usize {
        if let Sending::Due(bytes) = self.answer { bytes } else { 0 }
    }

    fn allow(&mut self, _now: Now, bytes: usize) {
        self.room = bytes;
    }

    fn wants_room(&self) -> bool {
        self.waiting_bytes() > self.room
    }

    fn is_full(&self) -> bool {
        let waits = (self.is_held || self.has_event()) && self.input.len() >= INPUT_BYTES_MAX;
        waits || self.wants_room() || self.output.len() >= self.limits.output_bytes
    }

    fn is_done(&self) -> bool {
        matches!(self.answer, Sending::Over)
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn expire(&mut self, _now: Now) {}

    fn half_closed(&mut self) {
        self.close(Reason::Done);
    }

    fn shut_down(&mut self) {
        self.close(Reason::GoingAway);
    }
}

fn protocols(headers: &Headers) -> impl Iterator<Item = &[u8]> {
    let all = headers.all("sec-websocket-protocol");
    all.flat_map(|value| value.split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// The auth token. A browser cannot set WebSocket headers, so it sends a `token` cookie or the subprotocols
/// `Bearer, TOKEN`.
fn token(headers: &Headers) -> Option<&[u8]> {
    let mut cookies = headers.all("cookie").flat_map(|value| value.split(|byte| *byte == b';'));
    let mut protocols = protocols(headers);
    let cookie = cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(b"token="));
    cookie.or_else(|| {
        let is_shown = protocols.next() == Some(b"Bearer");
        is_shown.then(|| protocols.next()).flatten()
    })
}

#[cfg(test)]
mod tests;
