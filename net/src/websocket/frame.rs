//! Encodes and decodes frames (RFC 6455, section 5).

#![cfg_attr(not(test), deny(clippy::indexing_slicing, clippy::panic, clippy::as_conversions))]

use bytes::{Buf, BufMut, BytesMut};

/// Whether a frame is the last one of its message.
const FINAL: u8 = 0x80;
/// Whether its payload is masked: every client's is, and no server's.
const MASKED: u8 = 0x80;
/// The longest payload of a control frame.
const CONTROL_BYTES_MAX: usize = 125;

/// What a frame is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// More of the message before it.
    Continuation,
    /// Starts a text or binary message. Both are treated alike, because the JSON parser rejects invalid
    /// content.
    Message,
    Close,
    Ping,
    Pong,
}

/// Why a connection is closed (section 7.4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    Done = 1000,
    GoingAway = 1001,
    Protocol = 1002,
    TooLong = 1009,
    Failed = 1011,
}

impl Kind {
    fn of(bits: u8) -> Result<Self, Reason> {
        match bits {
            0 => Ok(Self::Continuation),
            1 | 2 => Ok(Self::Message),
            8 => Ok(Self::Close),
            9 => Ok(Self::Ping),
            10 => Ok(Self::Pong),
            // Reserved, or a frame of an extension that was not agreed on.
            _ => Err(Reason::Protocol),
        }
    }

    fn bits(self) -> u8 {
        match self {
            Self::Continuation => 0,
            Self::Message => 1,
            Self::Close => 8,
            Self::Ping => 9,
            Self::Pong => 10,
        }
    }
}

/// A frame that a client has sent.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) kind: Kind,
    pub(super) is_final: bool,
    pub(super) payload: BytesMut,
}

/// Takes the next frame off the front of `input`, if it is all there.
///
/// # Errors
/// If the frame violates the protocol, or its payload is longer than `bytes_max`.
pub(super) fn take(input: &mut BytesMut, bytes_max: usize) -> Result<Option<Frame>, Reason> {
    let mut head = &input[..];
    let Ok(first) = head.try_get_u8() else { return Ok(None) };
    let Ok(second) = head.try_get_u8() else { return Ok(None) };
    let (kind, is_final) = (Kind::of(first & !FINAL)?, first & FINAL != 0);
    let length = match second & !MASKED {
        126 => head.try_get_u16().map(u64::from),
        127 => head.try_get_u64(),
        short => Ok(u64::from(short)),
    };
    let is_control = matches!(kind, Kind::Close | Kind::Ping | Kind::Pong);
    if second & MASKED == 0 || (is_control && !is_final) {
        return Err(Reason::Protocol);
    }
    let Ok(length) = length else { return Ok(None) };
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if is_control && length > CONTROL_BYTES_MAX {
        return Err(Reason::Protocol);
    }
    if length > bytes_max {
        return Err(Reason::TooLong);
    }
    let Ok(mask) = head.try_get_u32() else { return Ok(None) };
    if head.len() < length {
        return Ok(None);
    }
    input.advance(input.len().saturating_sub(head.len()));
    let mut payload = input.split_to(length);
    let mask = mask.to_be_bytes();
    payload.iter_mut().zip(mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
    Ok(Some(Frame { kind, is_final, payload }))
}

/// Appends a frame.
pub(super) fn put(out: &mut BytesMut, kind: Kind, is_final: bool, payload: &[u8]) {
    out.reserve(payload.len().saturating_add(10));
    out.put_u8(kind.bits() | if is_final { FINAL } else { 0 });
    match (u8::try_from(payload.len()), u16::try_from(payload.len())) {
        (Ok(length), _) if length < 126 => out.put_u8(length),
        (_, Ok(length)) => {
            out.put_u8(126);
            out.put_u16(length);
        }
        _ => {
            out.put_u8(127);
            out.put_u64(u64::try_from(payload.len()).unwrap_or(u64::MAX));
        }
    }
    out.put_slice(payload);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a masked frame, as a client sends it.
    fn masked(kind: Kind, is_final: bool, payload: &[u8]) -> BytesMut {
        let mut frame = BytesMut::new();
        put(&mut frame, kind, is_final, payload);
        let at = frame.len() - payload.len();
        frame[1] |= MASKED;
        let mask = [1, 2, 3, 4];
        let payload = payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask);
        let payload: Vec<u8> = payload.collect();
        [&frame[..at], &mask, &payload].concat().as_slice().into()
    }

    #[test]
    fn frames_of_every_length_come_whole_or_not_yet() {
        for length in [0, 1, 125, 126, 65_535, 65_536] {
            let payload = vec![b'x'; length];
            let frame = masked(Kind::Message, true, &payload);
            for cut in [0, 1, 2, 5, frame.len() - 1] {
                let mut part = BytesMut::from(&frame[..cut]);
                assert!(matches!(take(&mut part, 100_000), Ok(None)), "{length}, {cut}");
                assert_eq!(part.len(), cut, "nothing is taken of it");
            }
            let mut input = frame;
            input.put_u8(b'!');
            let taken = take(&mut input, 100_000).expect("a frame").expect("all of it");
            assert_eq!((taken.payload.as_ref(), &input[..]), (&payload[..], &b"!"[..]));
            assert!(taken.is_final);
        }
    }

    #[test]
    fn what_no_client_may_send_is_refused() {
        let rows = [
            (masked(Kind::Message, true, b"abc"), Reason::TooLong),
            (masked(Kind::Ping, false, b""), Reason::Protocol),
            (BytesMut::from(&[0x81, 0x01, b'x'][..]), Reason::Protocol),
            (BytesMut::from(&[0xc1, 0x80, 0, 0, 0, 0][..]), Reason::Protocol),
            (BytesMut::from(&[0x83, 0x80, 0, 0, 0, 0][..]), Reason::Protocol),
            (BytesMut::from(&[0x89, 0xfe, 0, 126][..]), Reason::Protocol),
            (BytesMut::from(&[&[0x81, 0xff][..], &[0xff; 8]].concat()[..]), Reason::TooLong),
        ];
        for (mut input, reason) in rows {
            assert_eq!(take(&mut input, 2).map(|_| ()), Err(reason), "{input:?}");
        }
    }
}
