//! From bytes to frames: everything about a frame that can be judged without knowing its stream.

use quorra_core::time::{Duration, Instant};

use super::PREFACE;
use super::frame::{self, END_HEADERS, END_STREAM, ErrorCode, Kind, PAYLOAD_BYTES_MAX};
use super::head::HeadReader;
use super::hpack;

/// The limit on frames without request data per second (RFC 9113, 10.5). Exceeding it causes
/// `ENHANCE_YOUR_CALM`.
const EMPTY_FRAMES_MAX: usize = 100_000;

/// This many header bytes are charged as one empty frame.
const FIELDS_BYTES_PER_FRAME: usize = 4_096;
/// The fixed cost of a frame, in the unit of `Reader::work`.
const FRAME_WORK: usize = 256;

/// The size limit of a cached header block, both encoded and decoded.
const RECENT_BYTES_MAX: usize = 1 << 10;

/// A connection error: the code and the debug text for GOAWAY.
#[derive(Debug)]
pub(super) struct Fault(pub(super) ErrorCode, pub(super) &'static str);

/// A frame, or the frames of one header block.
#[derive(Debug)]
pub(super) enum Frame<'a> {
    /// A request begins, or ends with trailers.
    Headers { stream: u32, fields: HeadReader, end: bool },
    /// Part of a body; `frame_bytes` counts against windows and includes padding.
    Data { stream: u32, bytes: &'a [u8], frame_bytes: u32, end: bool },
    /// The peer has canceled the stream.
    Reset { stream: u32 },
    /// To be acknowledged.
    Settings(Settings),
    /// To be answered.
    Ping([u8; 8]),
    /// More room on a stream, or on the connection (stream 0).
    WindowUpdate { stream: u32, bytes: i64 },
    /// An ignored frame, or part of an incomplete header block.
    Other,
}

/// The peer's settings that matter here. Its frame size and push settings do not: this server sends only
/// frames of a size that every peer must accept, and never pushes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Settings {
    /// The peer has set the size of its HPACK table.
    pub(super) table_changes: bool,
    /// The window with which streams begin.
    pub(super) window_initial: Option<i64>,
}

/// A header block that is not complete (RFC 9113, 4.3).
#[derive(Debug)]
struct Block {
    stream: u32,
    end: bool,
    bytes: Vec<u8>,
}

/// Caches the last header block, if it was small and did not change the HPACK table. A client that calls one
/// method repeatedly sends the same bytes each time.
#[derive(Debug, Default)]
struct Recent {
    block: Vec<u8>,
    /// The decoded fields, cached once the block has arrived twice in a row.
    fields: Option<HeadReader>,
}

/// Reads frames, and counts those that carry nothing.
#[derive(Debug)]
pub(super) struct Reader {
    fields_bytes_max: usize,
    greeted: bool,
    decoder: hpack::Decoder,
    block: Option<Block>,
    recent: Recent,
    /// The start of the current one-second period, and the empty frames counted in it.
    empty_frames: (Instant, usize),
    /// The parsing cost since the last reset, measured in header bytes.
    pub(super) work: usize,
}

impl Reader {
    /// Creates a reader that limits header blocks to `fields_bytes_max`.
    pub(super) fn new(fields_bytes_max: usize, now: Instant) -> Self {
        Self {
            fields_bytes_max,
            greeted: false,
            decoder: hpack::Decoder::default(),
            block: None,
            recent: Recent::default(),
            empty_frames: (now, 0),
            work: 0,
        }
    }

    /// The buffered size of an incomplete header block.
    pub(super) fn held_bytes(&self) -> usize {
        self.block.as_ref().map_or(0, |block| block.bytes.len())
    }

    /// Takes the next frame off the input; none if it is not complete.
    pub(super) fn next<'a>(
        &mut self,
        now: Instant,
        input: &mut &'a [u8],
    ) -> Result<Option<Frame<'a>>, Fault> {
        if !self.greeted && !self.greeting(input)? {
            return Ok(None);
        }
        let Some(head) = frame::Head::parse(input) else { return Ok(None) };
        if head.bytes > PAYLOAD_BYTES_MAX {
            return Err(Fault(ErrorCode::FrameSize, "frame is too large"));
        }
        let end = frame::HEAD_BYTES + head.bytes;
        let Some(payload) = input.get(frame::HEAD_BYTES..end) else { return Ok(None) };
        *input = &input[end..];
        self.frame(now, head, payload).map(Some)
    }

    /// Takes the preface off the input, once it is all there (RFC 9113, 3.4).
    fn greeting(&mut self, input: &mut &[u8]) -> Result<bool, Fault> {
        let seen = input.len().min(PREFACE.len());
        if input[..seen] != PREFACE[..seen] {
            return Err(Fault(ErrorCode::Protocol, "no HTTP/2 preface"));
        }
        self.greeted = seen == PREFACE.len();
        if self.greeted {
            *input = &input[seen..];
        }
        Ok(self.greeted)
    }

    fn frame<'a>(
        &mut self,
        now: Instant,
        head: frame::Head,
        payload: &'a [u8],
    ) -> Result<Frame<'a>, Fault> {
        // Nothing may stand between the frames of a header block (RFC 9113, 4.3).
        if self.block.is_some() != (head.kind == Kind::Continuation) {
            return Err(Fault(ErrorCode::Protocol, "header block is interrupted"));
        }
        let on_stream = matches!(
            head.kind,
            Kind::Data | Kind::Headers | Kind::Priority | Kind::Reset | Kind::Continuation
        );
        let on_connection = matches!(head.kind, Kind::Settings | Kind::Ping | Kind::GoAway);
        if (on_stream && head.stream == 0) || (on_connection && head.stream != 0) {
            return Err(Fault(ErrorCode::Protocol, "frame on the wrong stream"));
        }
        let frame = match head.kind {
            Kind::Data => data(&head, payload)?,
            Kind::Headers => self.headers(&head, payload)?,
            Kind::Continuation => self.continuation(&head, payload)?,
            Kind::Reset if payload.len() == 4 => Frame::Reset { stream: head.stream },
            Kind::Reset => return Err(Fault(ErrorCode::FrameSize, "RST_STREAM length is not 4")),
            Kind::Settings => settings(&head, payload)?,
            Kind::Ping => ping(&head, payload)?,
            Kind::WindowUpdate => window_update(&head, payload)?,
            Kind::PushPromise => {
                return Err(Fault(ErrorCode::Protocol, "PUSH_PROMISE from a client"));
            }
            Kind::GoAway | Kind::Priority | Kind::Unknown => Frame::Other,
        };
        self.work += FRAME_WORK;
        match &frame {
            // Charge the decoded size, because a few bytes can expand to many fields.
            Frame::Headers { fields, .. } => {
                let bytes = fields.bytes() + self.decoder.take_remembered_bytes();
                self.work += bytes;
                self.count_empty(now, bytes / FIELDS_BYTES_PER_FRAME)?;
            }
            Frame::Data { bytes, end, .. } if *end || !bytes.is_empty() => {}
            _ => self.count_empty(now, 1)?,
        }
        Ok(frame)
    }

    /// Charges `frames` against the rate limit on empty frames.
    pub(super) fn count_empty(&mut self, now: Instant, frames: usize) -> Result<(), Fault> {
        let (since, count) = &mut self.empty_frames;
        if now.since(*since) >= Duration::from_secs(1) {
            (*since, *count) = (now, 0);
        }
        *count += frames;
        if *count > EMPTY_FRAMES_MAX {
            return Err(Fault(ErrorCode::EnhanceYourCalm, "too many empty frames"));
        }
        Ok(())
    }

    fn headers<'a>(&mut self, head: &frame::Head, payload: &[u8]) -> Result<Frame<'a>, Fault> {
        const PRIORITY_BYTES: usize = 5;
        let mut block = unpadded(head, payload)?;
        if head.has(frame::PRIORITY) {
            let short = Fault(ErrorCode::FrameSize, "priority field is truncated");
            block = block.get(PRIORITY_BYTES..).ok_or(short)?;
        }
        let end = head.has(END_STREAM);
        if head.has(END_HEADERS) {
            return self.block(head.stream, end, block);
        }
        self.block = Some(Block { stream: head.stream, end, bytes: block.to_vec() });
        Ok(Frame::Other)
    }

    fn continuation<'a>(&mut self, head: &frame::Head, payload: &[u8]) -> Result<Frame<'a>, Fault> {
        let mut block = self.block.take().expect("checked before dispatch");
        if block.stream != head.stream {
            return Err(Fault(ErrorCode::Protocol, "header block is interrupted"));
        }
        block.bytes.extend_from_slice(payload);
        if block.bytes.len() > self.fields_bytes_max {
            return Err(Fault(ErrorCode::EnhanceYourCalm, "header block is too large"));
        }
        if head.has(END_HEADERS) {
            return self.block(block.stream, block.end, &block.bytes);
        }
        self.block = Some(block);
        Ok(Frame::Other)
    }

    /// Decodes a header block. Even that of a refused stream is needed to keep the HPACK table in sync.
    fn block<'a>(&mut self, stream: u32, end: bool, block: &[u8]) -> Result<Frame<'a>, Fault> {
        let is_repeated = self.recent.block == block;
        if is_repeated && let Some(fields) = &self.recent.fields {
            return Ok(Frame::Headers { stream, fields: fields.clone(), end });
        }
        let generation = self.decoder.generation();
        let mut fields = HeadReader::new(self.fields_bytes_max);
        let decoded = self.decoder.decode(block, |name, value, known_bytes| {
            fields.field(name, value, known_bytes);
        });
        decoded.map_err(|malformed| Fault(ErrorCode::Compression, malformed.text()))?;
        let is_small = block.len().max(fields.bytes()) <= RECENT_BYTES_MAX;
        let is_kept = is_small && self.decoder.generation() == generation;
        self.recent.fields = (is_kept && is_repeated).then(|| fields.clone());
        self.recent.block.clear();
        if is_kept {
            self.recent.block.extend_from_slice(block);
        }
        Ok(Frame::Headers { stream, fields, end })
    }
}

fn unpadded<'a>(head: &frame::Head, payload: &'a [u8]) -> Result<&'a [u8], Fault> {
    let padding = Fault(ErrorCode::Protocol, "padding is longer than its frame");
    frame::without_padding(head, payload).ok_or(padding)
}

fn data<'a>(head: &frame::Head, payload: &'a [u8]) -> Result<Frame<'a>, Fault> {
    Ok(Frame::Data {
        stream: head.stream,
        bytes: unpadded(head, payload)?,
        frame_bytes: head.bytes as u32,
        end: head.has(END_STREAM),
    })
}

fn settings<'a>(head: &frame::Head, payload: &[u8]) -> Result<Frame<'a>, Fault> {
    const TABLE_SIZE: u16 = 0x1;
    const WINDOW_INITIAL: u16 = 0x4;
    if head.has(frame::ACK) {
        return Ok(Frame::Other);
    }
    if !payload.len().is_multiple_of(6) {
        return Err(Fault(ErrorCode::FrameSize, "SETTINGS length is not a multiple of 6"));
    }
    let mut settings = Settings::default();
    for setting in payload.as_chunks::<6>().0 {
        let name = u16::from_be_bytes([setting[0], setting[1]]);
        let value = u32::from_be_bytes([setting[2], setting[3], setting[4], setting[5]]);
        match name {
            TABLE_SIZE => settings.table_changes = true,
            WINDOW_INITIAL => settings.window_initial = Some(i64::from(value)),
            _ => {}
        }
    }
    if settings.window_initial.is_some_and(|window| window > frame::WINDOW_MAX) {
        return Err(Fault(ErrorCode::FlowControl, "window is too large"));
    }
    Ok(Frame::Settings(settings))
}

fn ping<'a>(head: &frame::Head, payload: &[u8]) -> Result<Frame<'a>, Fault> {
    let payload = <[u8; 8]>::try_from(payload)
        .map_err(|_| Fault(ErrorCode::FrameSize, "PING length is not 8"))?;
    Ok(if head.has(frame::ACK) { Frame::Other } else { Frame::Ping(payload) })
}

fn window_update<'a>(head: &frame::Head, payload: &[u8]) -> Result<Frame<'a>, Fault> {
    let bytes = <[u8; 4]>::try_from(payload)
        .map_err(|_| Fault(ErrorCode::FrameSize, "WINDOW_UPDATE length is not 4"))?;
    let bytes = i64::from(u32::from_be_bytes(bytes) & 0x7fff_ffff);
    Ok(Frame::WindowUpdate { stream: head.stream, bytes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http2::head::Head;

    #[test]
    fn a_block_that_comes_again_is_read_by_the_table_as_it_is_then() {
        let mut reader = Reader::new(1 << 20, Instant(0));
        // Decodes `GET /` plus these bytes three times, and returns the field `a` of each.
        let mut thrice = |more: &[u8]| {
            [(); 3].map(|()| {
                let frame = reader.block(1, true, &[b"\x82\x86\x84", more].concat());
                let Ok(Frame::Headers { fields, .. }) = frame else { panic!("{frame:?}") };
                let Head::Request(request) = fields.finish(false) else { panic!("a request") };
                request.headers.first("a").expect("it was sent")[0]
            })
        };
        let entry = |age: u8| [0x80 | (62 + age)];
        assert_eq!(&thrice(b"\x40\x01a\x01x"), b"xxx");
        assert_eq!(&thrice(&entry(0)), b"xxx");
        assert_eq!(&thrice(b"\x40\x01a\x01y"), b"yyy");
        assert_eq!(&thrice(&entry(0)), b"yyy");
        assert_eq!(&thrice(&entry(2)), b"yyy", "each of the three was remembered");
        assert_eq!(&thrice(&entry(3)), b"xxx");
    }
}
