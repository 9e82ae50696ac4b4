//! Decompression of gzip messages, the only compression that etcd supports.
//!
//! Compression is chosen per message, and clients accept both forms. Responses are never compressed: that
//! would take longer than all other work for a response, and would stall the event loop.

use std::cell::Cell;
use std::io::{self, Read};

use bytes::Bytes;
use flate2::read::GzDecoder;

use super::error::MessageError;
use crate::http::Request;

/// Its name in `grpc-encoding`.
pub const NAME: &str = "gzip";
/// How far the consumed input may exceed the output. This limits the CPU spent on input that decompresses to
/// nothing.
const BARREN_BYTES_MAX: usize = 64 << 10;

/// Whether this is a gRPC call with `grpc-encoding: gzip`.
#[must_use]
pub fn is_spoken_by(request: &Request) -> bool {
    request.rpc && request.headers.first("grpc-encoding") == Some(NAME.as_bytes())
}

/// Decompresses a message. Fails if the result exceeds `bytes_max`.
pub(super) fn unpack(packed: &[u8], bytes_max: usize) -> Result<Bytes, MessageError> {
    let allowed = Cell::new(BARREN_BYTES_MAX);
    let mut decoder = GzDecoder::new(Rationed { rest: packed, allowed: &allowed });
    let (mut message, mut piece) = (Vec::new(), [0; 8 << 10]);
    loop {
        let bytes = decoder.read(&mut piece).map_err(|_| MessageError::Damaged)?;
        if bytes == 0 {
            return Ok(message.into());
        }
        if message.len() + bytes > bytes_max {
            return Err(MessageError::UnpackedTooLong { bytes_max });
        }
        message.extend_from_slice(&piece[..bytes]);
        allowed.update(|allowed| allowed + bytes);
    }
}

/// A reader that fails when its byte allowance is used up.
struct Rationed<'a> {
    rest: &'a [u8],
    allowed: &'a Cell<usize>,
}

impl Read for Rationed<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let most = out.len().min(self.allowed.get());
        if most == 0 && !self.rest.is_empty() {
            return Err(io::Error::other("this unpacks to nothing"));
        }
        let bytes = self.rest.read(&mut out[..most])?;
        self.allowed.update(|allowed| allowed - bytes);
        Ok(bytes)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io::Write;

    use bytes::{BufMut, BytesMut};
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::super::{MessageReader, PREFIX_BYTES, put_prefix};
    use super::*;

    /// Compresses and frames a message, as a client would.
    pub(crate) fn packed(message: &[u8]) -> Bytes {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(message).expect("memory takes all");
        framed(&encoder.finish().expect("memory takes all"))
    }

    fn framed(packed: &[u8]) -> Bytes {
        let mut out = BytesMut::new();
        put_prefix(&mut out, packed.len());
        out[0] = 1;
        out.put_slice(packed);
        out.freeze()
    }

    fn read(bytes: &[u8], most: usize) -> Result<Vec<Bytes>, MessageError> {
        let mut read = Vec::new();
        MessageReader::packed().read(bytes, most, |message| read.push(message)).map(|()| read)
    }

    #[test]
    fn packed_messages_and_plain_ones_may_follow_each_other() {
        let random: Vec<u8> = (0..300_000_u32).map(|n| (n.wrapping_mul(n) >> 7) as u8).collect();
        let mut plain = BytesMut::new();
        put_prefix(&mut plain, 3);
        plain.put_slice(b"two");
        let all = [packed(b"one"), plain.freeze(), packed(&random), packed(b"")].concat();
        let (mut reader, mut read) = (MessageReader::packed(), Vec::new());
        for piece in all.chunks(977) {
            assert_eq!(reader.read(piece, 300_000, |message| read.push(message)), Ok(()));
        }
        assert_eq!(read, [&b"one"[..], b"two", &random, b""]);
        assert!(reader.take_unpacked_bytes() > 300_000);
    }

    #[test]
    fn few_bytes_neither_fill_the_memory_nor_take_long() {
        let zeros = packed(&[0; 60_000]);
        assert_eq!(read(&zeros, 60_000).map(|read| read.len()), Ok(1));
        let refused = read(&zeros, 59_999);
        assert_eq!(refused, Err(MessageError::UnpackedTooLong { bytes_max: 59_999 }));
        for place in [PREFIX_BYTES, zeros.len() - 1] {
            let mut damaged = zeros.to_vec();
            damaged[place] ^= 1;
            assert_eq!(read(&damaged, 60_000), Err(MessageError::Damaged), "{place}");
        }
        // A gzip header, followed by many empty stored blocks.
        let head = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
        let barren = framed(&[&head[..], &[0, 0, 0, 0xff, 0xff].repeat(200_000)].concat());
        assert_eq!(read(&barren, 2_000_000), Err(MessageError::Damaged));
    }
}
