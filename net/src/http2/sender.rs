//! What the server sends: frames in the output, as far as the peer's windows allow.
//!
//! A response body is either complete from the start, *lazy* (encoded while it is sent), *streamed* (its
//! producer pushes pieces at any time) or *pulled* (its producer is asked for a piece when there is room).

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};

use super::STREAM_BYTES;
use super::class::Class;
use super::frame::{self, END_HEADERS, END_STREAM, ErrorCode, PAYLOAD_BYTES_MAX, WINDOW_DEFAULT};
use super::hpack;
use crate::grpc;
use crate::http::{Headers, LazyBody, give_back};

/// Above this output size, response data stays in its stream.
pub(super) const OUTPUT_BYTES_TARGET: usize = 256 << 10;
/// How much of a lazy body is encoded at a time.
pub(super) const LAZY_BYTES: usize = 64 << 10;

/// The connection's output and its window.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) output: BytesMut,
    /// The connection's send window (RFC 9113, 5.2).
    pub(super) window: i64,
    /// The window with which the peer's streams begin.
    pub(super) window_initial: i64,
    /// The total payload of the DATA frames sent so far.
    pub(super) data_bytes: u64,
    /// The next header block must set the dynamic table's size to zero (RFC 7541, 4.2).
    table_given_up: bool,
    /// A reused buffer for encoding one header block.
    block: BytesMut,
}

impl Default for Sender {
    fn default() -> Self {
        Self {
            output: BytesMut::new(),
            window: WINDOW_DEFAULT,
            window_initial: WINDOW_DEFAULT,
            data_bytes: 0,
            table_given_up: false,
            block: BytesMut::new(),
        }
    }
}

impl Sender {
    /// Handles a new HPACK table size from the peer. The encoder uses no table, but a peer that has reduced
    /// the size expects a size update.
    pub(super) fn give_up_table(&mut self) {
        self.table_given_up = true;
    }

    /// Whether a body of so many bytes goes out as one frame, at once.
    pub(super) fn has_room(&self, bytes: usize, window: i64) -> bool {
        bytes <= PAYLOAD_BYTES_MAX
            && bytes as i64 <= window.min(self.window)
            && self.output.len() < OUTPUT_BYTES_TARGET
    }

    /// Appends a complete body and its trailers. The caller has checked `has_room`.
    pub(super) fn whole(&mut self, stream: u32, body: &[u8], trailers: &[(&'static str, Bytes)]) {
        if !body.is_empty() {
            self.data(stream, body, trailers.is_empty());
        }
        if !trailers.is_empty() {
            self.trailers(stream, trailers);
        }
    }

    /// Appends the head of an answer.
    pub(super) fn head(
        &mut self,
        stream: u32,
        status: u16,
        fields: &[(&'static str, Bytes)],
        forwarded: Option<&Headers>,
        content_bytes: Option<u64>,
        end: bool,
    ) {
        self.begin_block();
        hpack::encode_status(status, &mut self.block);
        for (name, value) in fields {
            hpack::encode_field(name, value, &mut self.block);
        }
        for (name, value) in forwarded.into_iter().flat_map(Headers::iter) {
            hpack::encode_field(name, value, &mut self.block);
        }
        if let Some(bytes) = content_bytes {
            hpack::encode_field("content-length", bytes.to_string().as_bytes(), &mut self.block);
        }
        self.put_block(stream, end);
    }

    /// Appends trailers; they end the stream.
    pub(super) fn trailers(&mut self, stream: u32, fields: &[(&'static str, Bytes)]) {
        self.begin_block();
        for (name, value) in fields {
            hpack::encode_field(name, value, &mut self.block);
        }
        self.put_block(stream, true);
    }

    fn begin_block(&mut self) {
        const TABLE_OF_NO_BYTES: u8 = 0x20;
        self.block.clear();
        if std::mem::take(&mut self.table_given_up) {
            self.block.put_u8(TABLE_OF_NO_BYTES);
        }
    }

    /// Appends the block, in as many frames as it takes (RFC 9113, 4.3).
    fn put_block(&mut self, stream: u32, end: bool) {
        const HEADERS: u8 = 1;
        const CONTINUATION: u8 = 9;
        let end = if end { END_STREAM } else { 0 };
        let (mut kind, mut flags) = (HEADERS, end);
        let mut rest = &self.block[..];
        loop {
            let (piece, behind) = rest.split_at(rest.len().min(PAYLOAD_BYTES_MAX));
            let last = if behind.is_empty() { END_HEADERS } else { 0 };
            frame::put_head(&mut self.output, piece.len(), kind, flags | last, stream);
            self.output.put_slice(piece);
            if behind.is_empty() {
                return;
            }
            (kind, flags, rest) = (CONTINUATION, 0, behind);
        }
    }

    /// Appends data; the caller has seen that the windows allow it.
    fn data(&mut self, stream: u32, bytes: &[u8], end: bool) {
        const DATA: u8 = 0;
        assert!(bytes.len() <= PAYLOAD_BYTES_MAX, "one frame");
        assert!(self.window >= bytes.len() as i64, "the connection's window allows it");
        frame::put_head(
            &mut self.output,
            bytes.len(),
            DATA,
            if end { END_STREAM } else { 0 },
            stream,
        );
        self.output.put_slice(bytes);
        self.window -= bytes.len() as i64;
        self.data_bytes += bytes.len() as u64;
    }

    /// Appends a reset.
    pub(super) fn reset(&mut self, stream: u32, error: ErrorCode) {
        frame::put_reset(&mut self.output, stream, error);
    }
}

/// Where more of a body comes from.
#[derive(Debug)]
enum Source {
    /// There is no more than what is queued.
    Ended,
    /// It is encoded when there is room.
    Lazy(Box<dyn LazyBody>),
    /// The producer pushes pieces at any time.
    Stream,
    /// The producer is asked for a piece when there is room for one.
    Pulled,
    /// A pulled body whose producer has no data at the moment.
    Asleep,
}

/// What became of an attempt to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Everything queued was sent, and the producer will push more or wake the stream.
    Idle,
    /// Everything queued was sent, and the next piece must be pulled.
    Wanting,
    /// There is more, and it may be sent.
    More,
    /// There is more, but the stream's window is used up.
    Blocked,
    /// The stream is over.
    Finished,
}

/// How long the message is that begins here, with its prefix.
fn message_bytes(messages: &[u8]) -> Option<usize> {
    let [_, length @ ..] = messages.first_chunk::<{ grpc::PREFIX_BYTES }>()?;
    Some(grpc::PREFIX_BYTES + u32::from_be_bytes(*length) as usize)
}

/// The body of an answer on its way out.
#[derive(Debug)]
pub(super) struct Outgoing {
    /// The class of its request.
    pub(super) class: Class,
    /// Pieces received from the producer.
    queue: VecDeque<Bytes>,
    /// What a lazy body has encoded.
    encoded: BytesMut,
    /// The total size of `queue` and `encoded`.
    bytes: usize,
    /// The bytes of the last gRPC message that the producer has yet to supply.
    missing: usize,
    source: Source,
    trailers: Vec<(&'static str, Bytes)>,
    /// The body started as a lazy one, whose records are encoded while they are sent.
    is_large: bool,
    /// The body is pulled piece by piece.
    is_pulled: bool,
    /// A frame has ended the stream.
    ended: bool,
}

impl Outgoing {
    fn from(source: Source, trailers: Vec<(&'static str, Bytes)>) -> Self {
        Self {
            class: Class::default(),
            queue: VecDeque::new(),
            encoded: BytesMut::new(),
            bytes: 0,
            missing: 0,
            is_large: matches!(source, Source::Lazy(_)),
            is_pulled: matches!(source, Source::Pulled),
            source,
            trailers,
            ended: false,
        }
    }

    /// A whole body.
    pub(super) fn full(body: Bytes, trailers: Vec<(&'static str, Bytes)>) -> Self {
        let mut outgoing = Self::from(Source::Ended, trailers);
        outgoing.push(body);
        outgoing
    }

    /// A lazy body.
    pub(super) fn lazy(body: Box<dyn LazyBody>, trailers: Vec<(&'static str, Bytes)>) -> Self {
        Self::from(Source::Lazy(body), trailers)
    }

    /// A body that is given later.
    pub(super) fn stream() -> Self {
        Self::from(Source::Stream, Vec::new())
    }

    /// A body that is asked for when there is room.
    pub(super) fn pulled() -> Self {
        Self::from(Source::Pulled, Vec::new())
    }

    /// More of a streamed body.
    pub(super) fn push(&mut self, piece: Bytes) {
        self.bytes += piece.len();
        if !piece.is_empty() {
            self.queue.push_back(piece);
        }
    }

    /// Queues gRPC messages. Each gets its own frame, as in etcd, because some clients assume one message per
    /// frame.
    pub(super) fn push_messages(&mut self, mut messages: Bytes) {
        while !messages.is_empty() {
            let length = match self.missing {
                0 => message_bytes(&messages).unwrap_or(messages.len()),
                missing => missing,
            };
            let piece = messages.split_to(length.min(messages.len()));
            self.missing = length - piece.len();
            self.push(piece);
        }
    }

    /// The streamed body is over.
    pub(super) fn end(&mut self, trailers: Vec<(&'static str, Bytes)>) {
        self.source = Source::Ended;
        self.trailers = trailers;
    }

    /// Stops pulling until [`Self::wake`].
    pub(super) fn sleep(&mut self) {
        if matches!(self.source, Source::Pulled) {
            self.source = Source::Asleep;
        }
    }

    /// Starts or resumes pulling. Returns whether the state has changed.
    pub(super) fn wake(&mut self) -> bool {
        let was_asleep = matches!(self.source, Source::Asleep | Source::Stream);
        if was_asleep {
            (self.source, self.is_pulled) = (Source::Pulled, true);
        }
        was_asleep
    }

    /// Whether the body started as a lazy one, which retains records that `bytes` does not count.
    pub(super) fn is_large(&self) -> bool {
        self.is_large
    }

    /// The bytes that a lazy body has yet to encode, if it knows them.
    pub(super) fn remaining(&self) -> Option<u64> {
        if let Source::Lazy(body) = &self.source { body.remaining() } else { None }
    }

    /// Whether the producer pushes pieces without backpressure.
    pub(super) fn is_pushed(&self) -> bool {
        matches!(self.source, Source::Stream)
    }

    /// Whether there is more to send.
    pub(super) fn waits(&self) -> bool {
        self.bytes > 0 || matches!(self.source, Source::Lazy(_) | Source::Pulled)
    }

    /// The memory charged while there is more to send: buffered data, a lazy body's state and the stream's
    /// overhead.
    pub(super) fn bytes(&self) -> usize {
        match &self.source {
            Source::Lazy(body) => STREAM_BYTES + self.bytes + body.held_bytes(),
            _ if self.waits() => STREAM_BYTES + self.bytes,
            _ => 0,
        }
    }

    /// The buffered bytes of a pulled body, or zero for any other.
    pub(super) fn pieces_bytes(&self) -> usize {
        if self.is_pulled { self.bytes } else { 0 }
    }

    /// Sends at most one frame of data, and the end if it is reached.
    pub(super) fn advance(
        &mut self,
        stream: u32,
        window: &mut i64,
        sender: &mut Sender,
    ) -> Progress {
        let room = (*window).min(sender.window).clamp(0, LAZY_BYTES as i64) as usize;
        if room == 0 && (self.bytes > 0 || matches!(self.source, Source::Lazy(_))) {
            return if *window <= 0 { Progress::Blocked } else { Progress::More };
        }
        self.encode(room);
        if self.bytes == 0 {
            return self.finish(stream, sender);
        }
        // An output that grew frame by frame would be copied several times.
        let frames = self.queue.len() + self.bytes / PAYLOAD_BYTES_MAX;
        let expected =
            (self.bytes + frames * frame::HEAD_BYTES).min((*window).min(sender.window) as usize);
        sender
            .output
            .reserve(expected.min(OUTPUT_BYTES_TARGET.saturating_sub(sender.output.len())));
        let room = room.min(PAYLOAD_BYTES_MAX);
        let sent = self.send(stream, room, sender);
        *window -= sent as i64;
        if *window <= 0 || sender.window <= 0 {
            // A small remainder may stay blocked indefinitely, and must not retain a large buffer.
            give_back(&mut self.encoded);
        }
        self.bytes -= sent;
        if self.bytes > 0 || matches!(self.source, Source::Lazy(_)) {
            return if *window <= 0 { Progress::Blocked } else { Progress::More };
        }
        self.finish(stream, sender)
    }

    /// Encodes more of a lazy body once its buffer is empty. It aims for only `room` bytes, so that a client
    /// that does not read cannot delay others.
    fn encode(&mut self, room: usize) {
        let Source::Lazy(body) = &mut self.source else { return };
        if self.bytes > 0 {
            return;
        }
        let more = body.fill(&mut self.encoded, room);
        self.bytes = self.encoded.len();
        if !more {
            self.source = Source::Ended;
        }
    }

    /// Sends up to `room` bytes as one frame.
    fn send(&mut self, stream: u32, room: usize, sender: &mut Sender) -> usize {
        let piece = self.take(room);
        // The last piece ends the stream, unless trailers do.
        let last = self.bytes == piece.len() && matches!(self.source, Source::Ended);
        self.ended = last && self.trailers.is_empty();
        sender.data(stream, &piece, self.ended);
        piece.len()
    }

    /// Takes up to `room` of the bytes that wait.
    fn take(&mut self, room: usize) -> Bytes {
        if !self.encoded.is_empty() {
            return self.encoded.split_to(room.min(self.encoded.len())).freeze();
        }
        let front = self.queue.front_mut().expect("bytes are encoded or queued");
        let piece = front.split_to(room.min(front.len()));
        if front.is_empty() {
            self.queue.pop_front();
        }
        piece
    }

    /// Called when the buffer is empty. Ends the stream if the body is complete.
    fn finish(&self, stream: u32, sender: &mut Sender) -> Progress {
        match self.source {
            Source::Stream | Source::Asleep => return Progress::Idle,
            Source::Pulled => return Progress::Wanting,
            Source::Lazy(_) => return Progress::More,
            Source::Ended if self.ended => {}
            Source::Ended if self.trailers.is_empty() => sender.data(stream, &[], true),
            Source::Ended => sender.trailers(stream, &self.trailers),
        }
        Progress::Finished
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client that reads one message per frame would otherwise see a watch event only when the next one
    /// arrives.
    #[test]
    fn each_message_of_a_call_has_a_frame_of_its_own() {
        let message = |length: u8| [&[0, 0, 0, 0, length][..], &vec![7; length.into()]].concat();
        let all = [message(3), message(0), message(9), message(1)].concat();
        for given in 1..=all.len() {
            let mut outgoing = Outgoing::from(Source::Pulled, Vec::new());
            let (first, second) = all.split_at(given);
            for part in [first, second] {
                outgoing.push_messages(Bytes::copy_from_slice(part));
            }
            let pieces: Vec<usize> = outgoing.queue.iter().map(Bytes::len).collect();
            assert_eq!((outgoing.bytes, pieces.iter().sum()), (all.len(), all.len()));
            if given == all.len() {
                assert_eq!(pieces, [8, 5, 14, 6]);
            }
            if given == 20 {
                assert_eq!(pieces, [8, 5, 7, 7, 6], "one came in two parts");
            }
        }
    }
}
