//! Messages and their prefixes.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::error::MessageError;
use super::gzip;

/// The size of a message's prefix: the compression flag and the length.
pub const PREFIX_BYTES: usize = 5;
/// The buffer of an incomplete message grows by up to this multiple of the bytes received. Mere doubling
/// would copy a large message twice more.
const GROWTH: usize = 8;

/// Appends the prefix of a message of this length.
///
/// A length of 4 GiB or more is clamped. That is harmless: no client accepts even half as much, so it fails
/// the call when it reads the prefix.
pub fn put_prefix(out: &mut BytesMut, bytes: usize) {
    out.put_u8(0);
    out.put_u32(u32::try_from(bytes).unwrap_or(u32::MAX));
}

/// Cuts a stream of bytes into messages.
///
/// A message that comes in one piece is copied once, into a block of its own.
#[derive(Debug, Default)]
pub struct MessageReader {
    pending: BytesMut,
    /// The client may compress its messages.
    packed: bool,
    unpacked_bytes: usize,
}

impl MessageReader {
    /// A reader that also accepts gzip-compressed messages.
    #[must_use]
    pub fn packed() -> Self {
        Self { packed: true, ..Self::default() }
    }

    /// Returns and resets the decompression work: its input bytes plus its output bytes.
    pub fn take_unpacked_bytes(&mut self) -> usize {
        std::mem::take(&mut self.unpacked_bytes)
    }

    /// Bytes that wait for the rest of their message.
    #[must_use]
    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// The bytes still needed to complete the current message. Zero between messages.
    #[must_use]
    pub fn missing_bytes(&self) -> usize {
        let whole = match self.pending.first_chunk::<PREFIX_BYTES>() {
            Some([_, a, b, c, d]) => PREFIX_BYTES + u32::from_be_bytes([*a, *b, *c, *d]) as usize,
            None if self.pending.is_empty() => 0,
            None => PREFIX_BYTES,
        };
        whole.saturating_sub(self.pending.len())
    }

    /// Consumes `bytes`, and calls `message` for each message that they complete.
    ///
    /// # Errors
    /// The call's messages cannot be read any further.
    pub fn read(
        &mut self,
        mut bytes: &[u8],
        bytes_max: usize,
        mut message: impl FnMut(Bytes),
    ) -> Result<(), MessageError> {
        while self.pending.is_empty() {
            let Some(prefix) = Prefix::read(bytes, bytes_max, self.packed)? else { break };
            let Some(whole) = bytes.get(PREFIX_BYTES..prefix.end()) else { break };
            message(match prefix.packed {
                true => self.unpack(whole, bytes_max)?,
                false => Bytes::copy_from_slice(whole),
            });
            bytes = &bytes[prefix.end()..];
        }
        if bytes.is_empty() {
            return Ok(());
        }
        if self.pending.capacity() - self.pending.len() < bytes.len() {
            self.pending.reserve(self.missing_bytes().min(GROWTH * self.pending.len()));
        }
        self.pending.extend_from_slice(bytes);
        let gathered = self.pending.len();
        while let Some(prefix) = Prefix::read(&self.pending, bytes_max, self.packed)? {
            if self.pending.len() < prefix.end() {
                // Do not allocate for the declared length: a client can claim a large one with only five
                // bytes.
                break;
            }
            let mut whole = self.pending.split_to(prefix.end());
            whole.advance(PREFIX_BYTES);
            message(match prefix.packed {
                true => self.unpack(&whole, bytes_max)?,
                false => whole.freeze(),
            });
        }
        if self.pending.len() < gathered {
            // Copy the remainder, or it would keep the earlier messages' buffer alive for the whole call.
            self.pending = BytesMut::from(&self.pending[..]);
        }
        Ok(())
    }

    fn unpack(&mut self, whole: &[u8], bytes_max: usize) -> Result<Bytes, MessageError> {
        let unpacked = gzip::unpack(whole, bytes_max);
        self.unpacked_bytes += whole.len() + unpacked.as_ref().map_or(bytes_max, Bytes::len);
        unpacked
    }
}

/// A message's decoded prefix.
struct Prefix {
    packed: bool,
    bytes: usize,
}

impl Prefix {
    /// Decodes the prefix at the start of `bytes`. None if the prefix is incomplete.
    fn read(bytes: &[u8], bytes_max: usize, packs: bool) -> Result<Option<Self>, MessageError> {
        let Some([flag, length @ ..]) = bytes.first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        let bytes = u32::from_be_bytes(*length) as usize;
        if bytes > bytes_max {
            return Err(MessageError::TooLong { bytes, bytes_max });
        }
        match *flag {
            0 => Ok(Some(Self { packed: false, bytes })),
            1 if packs => Ok(Some(Self { packed: true, bytes })),
            1 => Err(MessageError::Compressed),
            flag => Err(MessageError::Flag(flag)),
        }
    }

    /// Where its message ends.
    fn end(&self) -> usize {
        PREFIX_BYTES + self.bytes
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::grpc::{Code, Status};

    proptest! {
        #[test]
        fn any_split_gives_the_same_messages(
            messages in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 0..8),
            cuts in prop::collection::vec(1usize..40, 0..20),
        ) {
            let mut stream = BytesMut::new();
            for message in &messages {
                put_prefix(&mut stream, message.len());
                stream.put_slice(message);
            }
            let (mut reader, mut read) = (MessageReader::default(), Vec::new());
            let mut rest = &stream[..];
            for cut in cuts {
                let (head, tail) = rest.split_at(cut.min(rest.len()));
                prop_assert_eq!(reader.read(head, 60, |message| read.push(message.to_vec())), Ok(()));
                rest = tail;
            }
            prop_assert_eq!(reader.read(rest, 60, |message| read.push(message.to_vec())), Ok(()));
            prop_assert_eq!(read, messages);
            prop_assert_eq!(reader.pending_bytes(), 0);
        }
    }

    #[test]
    fn a_message_is_compressed_or_not() {
        let refusal = |flag| MessageReader::default().read(&[flag, 0, 0, 0, 0], 8, |_| {}).err();
        assert_eq!(refusal(0), None);
        assert_eq!(refusal(1), Some(MessageError::Compressed));
        let text = "grpc: received unexpected payload format 255";
        assert_eq!(refusal(255).map(Status::from), Some(Status::new(Code::Internal, text)));
    }

    #[test]
    fn a_long_message_is_refused_at_its_prefix() {
        let refused = MessageReader::default().read(&[0, 0, 0, 0, 9], 8, |_| {});
        assert_eq!(refused, Err(MessageError::TooLong { bytes: 9, bytes_max: 8 }));
        assert_eq!(
            Status::from(MessageError::TooLong { bytes: 2_200_010, bytes_max: 2_097_152 }).message,
            "grpc: received message larger than max (2200010 vs. 2097152)",
        );
    }

    /// Regression test: each stream kept the buffer of its longest message outside the memory budget, so one
    /// client could exhaust the member's memory.
    #[test]
    fn a_message_that_was_read_leaves_nothing_behind() {
        for behind in [0, 1, PREFIX_BYTES + 1] {
            let framed = [&[0, 0, 1, 0, 0][..], &[7; 1 << 16]].concat();
            let (mut reader, mut messages) = (MessageReader::default(), Vec::new());
            for piece in [&framed[..], &framed[..behind]].concat().chunks(10_000) {
                reader.read(piece, 1 << 16, |message| messages.push(message)).expect("it is whole");
            }
            assert!(messages[0].is_unique());
            assert_eq!(reader.pending_bytes(), behind);
        }
    }
}
