//! Frames: length, checksum, kind, content.
//!
//! ```text
//! 0       4           8      9
//! | length | CRC-32C   | kind | content ...   length counts kind and content, so does the checksum
//! ```

#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::panic, clippy::as_conversions))]

use bytes::{Bytes, BytesMut};
use crc32c::crc32c;
use quorra_core::codec::{DecodeError, Write};
use quorra_core::limits;
use quorra_core::peer_key::KEY_BYTES;

/// The first bytes of a peer connection. No HTTP request starts with them.
pub const MAGIC: [u8; 8] = *b"\0quorra\n";
/// Magic and version.
pub(super) const PREFACE_BYTES: usize = MAGIC.len() + 4;

/// Whether the bytes received so far match [`MAGIC`].
#[must_use]
pub fn is_magic_so_far(bytes: &[u8]) -> bool {
    bytes.iter().zip(&MAGIC).all(|(byte, expected)| byte == expected)
}

/// Length and checksum.
pub const FRAME_HEADER_BYTES: usize = 8;
/// A handshake, with the URLs of its sender, or an answer to one.
const GREETING_BYTES_MAX: usize = 64 << 10;
/// A control message; the longest lists the contexts of read-index requests.
const CONTROL_BYTES_MAX: usize = 1 << 20;
/// The size limit of an append. It has a wide margin, because a small entry's header is longer than its
/// payload.
const APPEND_BYTES_MAX: usize = limits::APPEND_BYTES_MAX + 8 * limits::APPEND_BYTES_TARGET;
/// A snapshot chunk.
const CHUNK_BYTES_MAX: usize = limits::CHECKPOINT_CHUNK_BYTES + (1 << 10);
const VITALS_BYTES_MAX: usize = 4 << 10;
/// A forwarded command.
const FORWARD_BYTES_MAX: usize = limits::ENTRY_BYTES_MAX;

/// What a frame carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Opens a connection.
    Hello,
    /// Accepts a handshake.
    Welcome,
    /// Rejects a handshake.
    Refused,
    /// An empty keepalive frame.
    Ping,
    /// A small message, encoded with bincode.
    Control,
    /// Entries.
    Append,
    /// A part of a snapshot.
    Chunk,
    /// A client's command.
    Forward,
    /// Authenticates the sender of a hello.
    Proof,
    /// Gives a joining member a key with which it can authenticate itself until it has the cluster's shared
    /// key.
    Introduction,
    /// A member's statistics, for diagnostics.
    Vitals,
    /// Any kind that a later version has added. Members skip it once the handshake is over.
    Unknown,
    /// A term, and a client's command.
    ForwardInTerm,
}

const KINDS: [(Kind, u8, usize); 12] = [
    (Kind::Hello, 1, GREETING_BYTES_MAX),
    (Kind::Welcome, 2, GREETING_BYTES_MAX),
    (Kind::Refused, 3, GREETING_BYTES_MAX),
    (Kind::Ping, 4, 0),
    (Kind::Control, 5, CONTROL_BYTES_MAX),
    (Kind::Append, 6, APPEND_BYTES_MAX),
    (Kind::Chunk, 7, CHUNK_BYTES_MAX),
    (Kind::Forward, 8, FORWARD_BYTES_MAX),
    (Kind::Proof, 9, KEY_BYTES),
    (Kind::Introduction, 10, KEY_BYTES),
    (Kind::Vitals, 11, VITALS_BYTES_MAX),
    (Kind::ForwardInTerm, 12, size_of::<u64>() + FORWARD_BYTES_MAX),
];

impl Kind {
    pub(super) fn code(self) -> u8 {
        KINDS.iter().find(|(kind, ..)| *kind == self).map_or(0, |(_, code, _)| *code)
    }

    fn of_code(code: u8) -> (Self, usize) {
        let known = KINDS.iter().find(|(_, known, _)| *known == code);
        known.map_or((Self::Unknown, CONTROL_BYTES_MAX), |(kind, _, most)| (*kind, *most))
    }
}

/// A frame whose checksum has been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// What it carries.
    pub kind: Kind,
    /// Shares the memory of the connection's input.
    pub content: Bytes,
}

/// Appends a frame whose content `write` appends.
pub(super) fn put(out: &mut BytesMut, kind: Kind, write: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.put_bytes(&[0; FRAME_HEADER_BYTES]);
    out.put_byte(kind.code());
    write(out);
    let Some((header, body)) =
        out.get_mut(start..).and_then(|frame| frame.split_first_chunk_mut::<FRAME_HEADER_BYTES>())
    else {
        return;
    };
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    let checksum = crc32c(body);
    let word = u64::from(length) | u64::from(checksum) << 32;
    *header = word.to_le_bytes();
}

/// Appends a ping. The connection is idle, so this also frees the buffer's spare capacity, which may be tens
/// of megabytes after a backlog.
pub(super) fn put_ping(out: &mut BytesMut) {
    *out = BytesMut::from(out.as_ref());
    put(out, Kind::Ping, |_| ());
}

/// Takes the first frame off `input`, if it is all there. `allowed` says which kinds may come.
///
/// # Errors
/// When the kind is not allowed, the length exceeds the kind's bound, or the checksum
/// does not hold. The connection must be closed then.
pub fn next(
    input: &mut BytesMut,
    allowed: impl Fn(Kind) -> bool,
) -> Result<Option<Frame>, DecodeError> {
    let error = |rule, offset| Err(DecodeError { rule, offset });
    let Some((header, rest)) = input.split_first_chunk::<FRAME_HEADER_BYTES>() else {
        return Ok(None);
    };
    let word = u64::from_le_bytes(*header);
    let length = usize::try_from(word & u64::from(u32::MAX)).unwrap_or(usize::MAX);
    let Some(code) = rest.first() else { return Ok(None) };
    let (kind, most) = Kind::of_code(*code);
    if !allowed(kind) {
        return error("the frame type is not allowed here", FRAME_HEADER_BYTES);
    }
    if length == 0 || length > most.saturating_add(1) {
        return error("the frame length is out of range", 0);
    }
    let Some(body) = rest.get(..length) else { return Ok(None) };
    if u64::from(crc32c(body)) != word >> 32 {
        return error("the checksum of a frame does not match", 4);
    }
    let frame = input.split_to(FRAME_HEADER_BYTES.saturating_add(length)).freeze();
    Ok(Some(Frame { kind, content: frame.slice(FRAME_HEADER_BYTES.saturating_add(1)..) }))
}

/// Recomputes the checksums of mutated frames, after an optional preface, so that the fuzzer's input reaches
/// the decoders.
#[must_use]
pub fn reseal(bytes: &[u8]) -> Vec<u8> {
    let preface = if bytes.starts_with(&MAGIC) { PREFACE_BYTES.min(bytes.len()) } else { 0 };
    let (preface, mut rest) = bytes.split_at(preface);
    let mut out = preface.to_vec();
    while let Some((header, behind)) = rest.split_first_chunk::<FRAME_HEADER_BYTES>() {
        let word = u64::from_le_bytes(*header) & u64::from(u32::MAX);
        let length = usize::try_from(word).unwrap_or(usize::MAX);
        let Some((body, after)) = behind.split_at_checked(length) else { break };
        out.put_u64(word | u64::from(crc32c(body)) << 32);
        out.put_bytes(body);
        rest = after;
    }
    out.put_bytes(rest);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(kind: Kind, content: &[u8]) -> BytesMut {
        let mut out = BytesMut::new();
        put(&mut out, kind, |out| out.put_bytes(content));
        out
    }

    /// An idle connection must shrink its output buffer. Otherwise a leader that has caught up a slow
    /// follower would keep the large buffer until they disconnect.
    #[test]
    fn an_idle_connection_gives_back_the_room_of_its_backlog() {
        let mut out = BytesMut::with_capacity(1 << 20);
        put_ping(&mut out);
        assert_eq!(out, framed(Kind::Ping, b""));
        assert!(out.capacity() < 1 << 10);
    }

    #[test]
    fn a_frame_comes_back_once_it_is_complete() {
        let whole = framed(Kind::Forward, b"abc");
        for length in 0..whole.len() {
            let mut part = BytesMut::from(&whole[..length]);
            assert_eq!(next(&mut part, |_| true), Ok(None));
        }
        let mut input = whole;
        let frame = next(&mut input, |_| true).expect("valid").expect("complete");
        assert_eq!((frame.kind, &frame.content[..]), (Kind::Forward, &b"abc"[..]));
        assert!(input.is_empty());
    }

    #[test]
    fn a_changed_bit_anywhere_is_noticed() {
        let whole = framed(Kind::Control, b"abcdef");
        for bit in 0..whole.len() * 8 {
            let mut changed = whole.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            let found = next(&mut changed, |_| true);
            assert!(!matches!(found, Ok(Some(_))), "bit {bit}: {found:?}");
        }
    }

    #[test]
    fn lengths_and_kinds_are_checked_before_the_content_is_there() {
        let mut long = framed(Kind::Ping, b"");
        long[0] = 2;
        assert!(next(&mut long, |_| true).is_err());
        let mut early = framed(Kind::Append, b"");
        assert!(next(&mut early, |kind| kind == Kind::Hello).is_err());
        let mut unknown = framed(Kind::Ping, b"");
        unknown[8] = 99;
        assert!(next(&mut unknown, |_| true).is_err());
    }
}
