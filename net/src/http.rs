//! The request and response types that HTTP/1.1, HTTP/2, JSON and gRPC share, and the interface of
//! a connection's protocol state machine.
//!
//! The invariant: a [`Protocol`] buffers no more than its limits allow, whatever its peer sends or
//! fails to read. The connection is not read while [`Protocol::is_full`] is true.

use bytes::{Bytes, BytesMut};
use quorra_core::limits;
use quorra_core::time::{Duration, Instant, Now};

/// A request method; HTTP's are case-sensitive (RFC 9110, 9.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Method {
    /// GET
    Get,
    /// HEAD
    Head,
    /// PUT
    Put,
    /// POST
    Post,
    /// DELETE
    Delete,
    /// OPTIONS
    Options,
    /// PATCH
    Patch,
    /// Any other token.
    Other(Bytes),
}

impl Method {
    /// The method that a token names.
    #[must_use]
    pub fn of(token: &[u8]) -> Self {
        match token {
            b"GET" => Self::Get,
            b"HEAD" => Self::Head,
            b"PUT" => Self::Put,
            b"POST" => Self::Post,
            b"DELETE" => Self::Delete,
            b"OPTIONS" => Self::Options,
            b"PATCH" => Self::Patch,
            other => Self::Other(Bytes::copy_from_slice(other)),
        }
    }

    /// Its token.
    #[must_use]
    pub fn token(&self) -> &[u8] {
        match self {
            Self::Get => b"GET",
            Self::Head => b"HEAD",
            Self::Put => b"PUT",
            Self::Post => b"POST",
            Self::Delete => b"DELETE",
            Self::Options => b"OPTIONS",
            Self::Patch => b"PATCH",
            Self::Other(token) => token,
        }
    }
}

/// Header fields in the order of their arrival. Names compare without case.
///
/// All names and values lie in one block, so that a request's fields cost two allocations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers {
    text: Vec<u8>,
    /// For each field where its name ends and where its value ends; it starts where the one
    /// before it ends.
    ends: Vec<(u32, u32)>,
    /// One bit for each name length in use, modulo 32. Most lookups are for absent fields and end here.
    name_lengths: u32,
}

fn length_bit(name: &[u8]) -> u32 {
    1 << (name.len() % 32)
}

impl Headers {
    /// No fields yet, with room for `bytes` of text in `fields` fields.
    #[must_use]
    pub fn with_capacity(fields: usize, bytes: usize) -> Self {
        Self { text: Vec::with_capacity(bytes), ends: Vec::with_capacity(fields), name_lengths: 0 }
    }

    /// Appends a field. False, and nothing appended, if the text would pass 4 GiB.
    pub fn push(&mut self, name: &[u8], value: &[u8]) -> bool {
        let name_end = self.text.len().saturating_add(name.len());
        let value_end = name_end.saturating_add(value.len());
        let (Ok(name_end), Ok(value_end)) = (u32::try_from(name_end), u32::try_from(value_end))
        else {
            return false;
        };
        self.text.extend_from_slice(name);
        self.text.extend_from_slice(value);
        self.name_lengths |= length_bit(name);
        self.ends.push((name_end, value_end));
        true
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The value of the field at this place.
    #[must_use]
    pub fn value(&self, place: usize) -> Option<&[u8]> {
        let (name_end, value_end) = self.ends.get(place)?;
        self.text.get(*name_end as usize..*value_end as usize)
    }

    /// The value of the first field of that name.
    #[inline]
    #[must_use]
    pub fn first(&self, name: &str) -> Option<&[u8]> {
        if self.name_lengths & length_bit(name.as_bytes()) == 0 {
            return None;
        }
        self.iter()
            .find(|(field, _)| field.eq_ignore_ascii_case(name.as_bytes()))
            .map(|(_, value)| value)
    }

    /// The values of all fields of that name.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> + 'a {
        self.iter()
            .filter(move |(field, _)| field.eq_ignore_ascii_case(name.as_bytes()))
            .map(|(_, value)| value)
    }

    /// What they hold in memory, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.text.capacity() + self.ends.capacity() * size_of::<(u32, u32)>()
    }

    /// All fields, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        let mut start = 0;
        self.ends.iter().map(move |(name_end, value_end)| {
            let (name_end, value_end) = (*name_end as usize, *value_end as usize);
            let field = (&self.text[start..name_end], &self.text[name_end..value_end]);
            start = value_end;
            field
        })
    }
}

/// A complete request. For a gRPC call, `body` is the first message without its prefix. It is empty
/// if `is_conversation` is true.
#[derive(Clone, Debug)]
pub struct Request {
    /// What to do.
    pub method: Method,
    /// The path as it came: percent-encoded, without the query.
    pub path: Bytes,
    /// The query string, still percent-encoded.
    pub query: Option<Bytes>,
    /// The fields; for HTTP/2 without pseudo-headers, `:authority` as `host`.
    pub headers: Headers,
    /// The decoded body.
    pub body: Bytes,
    /// The body was longer than [`Limits::body_bytes`] and is not given; an HTTP/1.1 connection
    /// closes after the answer.
    pub oversized: bool,
    /// Whether it came over TLS.
    pub secure: bool,
    /// A gRPC call: more messages may follow, each to [`crate::api::Exchange::on_message`].
    pub rpc: bool,
}

impl Request {
    /// A request without TLS, query or body that is not a gRPC call.
    #[must_use]
    pub fn new(method: Method, path: impl Into<Bytes>, headers: Headers) -> Self {
        Self {
            method,
            path: path.into(),
            query: None,
            headers,
            body: Bytes::new(),
            oversized: false,
            secure: false,
            rpc: false,
        }
    }

    /// The size of the decoded request. A few bytes of HPACK may expand to a megabyte of fields.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let query_bytes = self.query.as_ref().map_or(0, Bytes::len);
        self.path.len() + query_bytes + self.headers.bytes() + self.body.len()
    }

    /// Whether this is a bidirectional stream, which starts before its first message.
    ///
    /// Its client may stay idle indefinitely, and must still learn that its deadline has passed or
    /// that there is no leader.
    #[must_use]
    pub fn is_conversation(&self) -> bool {
        const CONVERSATIONS: [&[u8]; 4] = [
            b"/etcdserverpb.Watch/Watch",
            b"/etcdserverpb.Lease/LeaseKeepAlive",
            b"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            b"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
        ];
        self.rpc && CONVERSATIONS.contains(&&self.path[..])
    }
}

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The header fields, except content-length, transfer-encoding, date and connection, which the protocol
    /// adds.
    pub headers: Vec<(&'static str, Bytes)>,
    /// Further header fields, which a proxy passes on from the upstream server.
    pub forwarded: Option<Box<Headers>>,
    /// The body, or the way in which it will be produced.
    pub body: Body,
    /// Fields that are sent after the body, in HTTP/2 only. They carry gRPC's status.
    pub trailers: Vec<(&'static str, Bytes)>,
}

impl Response {
    /// An answer with a whole body and no fields yet.
    #[must_use]
    pub fn new(status: u16, body: impl Into<Bytes>) -> Self {
        Self {
            status,
            headers: Vec::new(),
            forwarded: None,
            body: Body::Full(body.into()),
            trailers: Vec::new(),
        }
    }

    /// The same with a field added.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<Bytes>) -> Self {
        self.headers.push((name, value.into()));
        self
    }
}

/// The bytes of a response.
#[derive(Debug)]
pub enum Body {
    /// The complete body.
    Full(Bytes),
    /// A body that is encoded as the connection drains.
    Lazy(Box<dyn LazyBody>),
    /// A body that is pushed later in pieces: [`Protocol::data`], then [`Protocol::end`].
    Stream,
    /// A streamed body whose pieces are requested when there is room: see [`Protocol::next_pull`].
    Pulled,
    /// Neither the body nor its length is sent (HEAD).
    Untold,
    /// A streamed body of exactly this length.
    Sized(u64),
}

/// A large body that is encoded while it is sent.
pub trait LazyBody: std::fmt::Debug {
    /// The exact number of bytes still to come, where it is known beforehand.
    fn remaining(&self) -> Option<u64>;
    /// What it holds in memory until it is sent.
    fn held_bytes(&self) -> usize {
        0
    }
    /// Appends about `wanted` bytes. Returns false once the body is complete.
    fn fill(&mut self, out: &mut BytesMut, wanted: usize) -> bool;
}

/// Shrinks a large buffer that is now nearly empty, because its connection may stay idle indefinitely.
pub(crate) fn give_back(buffer: &mut BytesMut) {
    const LITTLE_BYTES: usize = 8 << 10;
    // Unlike `capacity`, `try_reclaim` also sees the consumed space at the front.
    if buffer.len() <= LITTLE_BYTES && buffer.try_reclaim(2 * LITTLE_BYTES) {
        *buffer = BytesMut::from(&buffer[..]);
    }
}

/// What an HTTP connection allows its peer.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// A request's head; also all fields of a chunked body's trailer (Go: 1 MiB).
    pub head_bytes: usize,
    /// A request's body below `/v2/` (etcd's form limit).
    pub form_bytes: usize,
    /// The largest gRPC message: `--max-request-bytes` plus etcd's overhead. A JSON body may be 1.5
    /// times as large.
    pub message_bytes: usize,
    /// The amount of buffered output at which the connection is no longer read.
    pub output_bytes: usize,
    /// The maximum number of concurrent HTTP/2 streams. It is announced, and further streams are
    /// refused.
    pub streams_max: u32,
    /// Whether a client may upgrade to a WebSocket. False where requests are only forwarded.
    pub sockets: bool,
    /// HTTP/2's pings.
    pub pings: Pings,
    /// The connection's initial buffer allowance, in bytes: see [`Protocol::allow`].
    pub room: usize,
}

/// When an HTTP/2 connection may ping and is pinged, as etcd configures gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pings {
    /// The minimum interval between pings of a client with open streams
    /// (`--grpc-keepalive-min-time`). A client without streams must wait far longer. Zero disables
    /// the check.
    pub interval_min: Duration,
    /// A client that is silent for so long is pinged (`--grpc-keepalive-interval`).
    pub silence_max: Duration,
    /// The connection is closed if a ping is not acknowledged in this time (`--grpc-keepalive-timeout`).
    pub answer_time_max: Duration,
}

impl Pings {
    /// etcd's defaults.
    pub const DEFAULT: Self = Self {
        interval_min: Duration::from_secs(5),
        silence_max: Duration::from_secs(2 * 3600),
        answer_time_max: Duration::from_secs(20),
    };
}

impl Limits {
    /// The limits of a member with this `--max-request-bytes`.
    #[must_use]
    pub const fn new(request_bytes_max: usize) -> Self {
        Self {
            head_bytes: 1 << 20,
            form_bytes: limits::V2_BODY_BYTES_MAX,
            message_bytes: request_bytes_max.saturating_add(limits::REQUEST_OVERHEAD_BYTES),
            output_bytes: 1 << 20,
            streams_max: limits::STREAMS_MAX,
            sockets: true,
            pings: Pings::DEFAULT,
            room: usize::MAX,
        }
    }

    /// The longest body of any request.
    #[must_use]
    pub fn longest_body(&self) -> usize {
        self.form_bytes.max(self.body_bytes(b"/"))
    }

    /// How long the body of a request to this path may be.
    #[must_use]
    pub fn body_bytes(&self, path: &[u8]) -> usize {
        if path.starts_with(b"/v2/") {
            self.form_bytes
        } else {
            // Base64 has four bytes for three.
            self.message_bytes.saturating_mul(3) / 2
        }
    }
}

/// Identifies a request on its connection: the stream ID in HTTP/2, a counter in HTTP/1.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u32);

/// What came in on a connection.
#[derive(Debug)]
pub enum Event {
    /// A request: whole, or a gRPC call with its first message.
    Request(StreamId, Box<Request>),
    /// A further message of a gRPC call, without its prefix.
    Message(StreamId, Bytes),
    /// The client has sent its last message. Reported only for gRPC calls.
    End(StreamId),
    /// The client has canceled the request. Nothing more may be sent on this stream.
    Cancelled(StreamId),
}

impl Event {
    /// The length of the request body or message.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Request(_, request) => request.body.len(),
            Self::Message(_, message) => message.len(),
            Self::End(_) | Self::Cancelled(_) => 0,
        }
    }
}

/// The state of a protocol, which its driver checks after anything that may have changed it.
#[derive(Clone, Copy, Debug)]
pub struct Standing {
    /// [`Protocol::is_full`]
    pub is_full: bool,
    /// [`Protocol::is_done`]
    pub is_done: bool,
    /// Whether there is [`Protocol::output`].
    pub has_output: bool,
    /// Whether there is a [`Protocol::next_pull`].
    pub pulls: bool,
    /// [`Protocol::wants_room`]
    pub wants_room: bool,
    /// [`Protocol::held_bytes`]
    pub held_bytes: usize,
    /// [`Protocol::due_bytes`]
    pub due_bytes: usize,
}

/// An HTTP connection's server side as a state machine: bytes in, events out; answers in, bytes
/// out. Anything wrong with the peer's bytes is answered by the protocol itself.
///
/// A driver calls [`Self::receive`], then [`Self::next_event`] until there is none, answers some,
/// and writes [`Self::output`]; after a write (and after answering) it calls [`Self::pump`].
pub trait Protocol {
    /// Takes received bytes, and buffers those that do not form an event yet.
    fn receive(&mut self, now: Now, bytes: &[u8]);

    /// Continues parsing input that was too much work for one call of [`Self::receive`]. Call it once per
    /// event-loop iteration while [`Self::has_event`] is true.
    fn read_on(&mut self, _now: Now) {}

    /// The next complete event that may be served. HTTP/1.1 yields a request only after the
    /// previous one has its response.
    fn next_event(&mut self, now: Now) -> Option<Event>;

    /// Whether [`Self::next_event`] may give something before more bytes come.
    fn has_event(&self) -> bool;

    /// Answers a stream: once, and not after [`Event::Cancelled`].
    fn respond(&mut self, now: Now, stream: StreamId, response: Response);

    /// The next stream whose [`Body::Pulled`] can take more data, and about how many bytes. A stream that is
    /// given data moves to the back of the queue.
    fn next_pull(&mut self) -> Option<(StreamId, usize)>;

    /// Suspends a [`Body::Pulled`] that has no data now. [`Self::next_pull`] skips it until
    /// [`Self::wake`].
    fn sleep(&mut self, stream: StreamId);

    /// Signals that a body has data again. A [`Body::Stream`] is pulled from now on.
    fn wake(&mut self, stream: StreamId);

    /// Pauses or resumes the delivery of a gRPC call's messages. While it is paused, they are
    /// buffered here under the stream's flow control.
    fn hold(&mut self, _stream: StreamId, _is_held: bool) {}

    /// Declares that the next pieces of a [`Body::Pulled`] form one message of exactly this length, unless
    /// the body is aborted. HTTP/1.1 then sends them as one chunk.
    fn announce(&mut self, _stream: StreamId, _bytes: usize) {}

    /// More of a [`Body::Stream`] or [`Body::Pulled`]; goes out at once.
    fn data(&mut self, stream: StreamId, bytes: Bytes);

    /// Ends a streamed body. A [`Body::Sized`] one must have been given all its bytes.
    fn end(&mut self, stream: StreamId, trailers: Vec<(&'static str, Bytes)>);

    /// Aborts a streamed body in a way that the client cannot mistake for its regular end.
    fn abort(&mut self, stream: StreamId);

    /// Makes more output where there is room: lazy bodies, data that waited for a window.
    fn pump(&mut self);

    /// What waits to be written; the driver takes written bytes off its front.
    fn output(&mut self) -> &mut BytesMut;

    /// The unsent bytes of a [`Body::Stream`], including the connection's output. Zero for other
    /// bodies, which are produced only when there is room.
    fn backlog(&self, stream: StreamId) -> usize;

    /// The buffered bytes of requests that have not become events yet, and of unsent responses.
    fn held_bytes(&self) -> usize;

    /// The bytes of requests that are being served and whose responses have not begun.
    fn due_bytes(&self) -> usize;

    /// Sets the buffer allowance. Once that much is buffered, the protocol stops reading or granting
    /// flow-control windows. Data for a window that was already granted may still arrive.
    fn allow(&mut self, now: Now, bytes: usize);

    /// Whether the client is blocked by the allowance from [`Self::allow`].
    fn wants_room(&self) -> bool;

    /// Returns the whole changing state in one call.
    fn standing(&mut self) -> Standing {
        Standing {
            is_full: self.is_full(),
            is_done: self.is_done(),
            has_output: !self.output().is_empty(),
            pulls: self.next_pull().is_some(),
            wants_room: self.wants_room(),
            held_bytes: self.held_bytes(),
            due_bytes: self.due_bytes(),
        }
    }

    /// Whether so much is buffered that the connection must not be read.
    fn is_full(&self) -> bool;

    /// Nothing more will be read or answered: close once the output is written.
    fn is_done(&self) -> bool;

    /// When the peer times out, for example with an incomplete request head or an unacknowledged
    /// ping. The connection then calls [`Self::expire`].
    fn deadline(&self) -> Option<Instant>;

    /// Handles the deadline: sends a response or a ping, and may end the connection.
    fn expire(&mut self, now: Now);

    /// The peer will send no more, but may still read. Complete requests are served before the
    /// connection ends, so the caller must poll for events afterwards.
    fn half_closed(&mut self);

    /// No more requests are taken; those begun are answered.
    fn shut_down(&mut self);
}
