//! Splits a fuzz input into network reads or length-prefixed blocks.

use bytes::Bytes;
use quorra_core::codec::Reader;
use quorra_core::random::Random;

/// Derives a seed from the input (FNV-1a), so that the input alone reproduces a run.
pub(crate) fn seed(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// The bytes in pieces as a network might deliver them; none is empty.
pub(crate) fn split(bytes: &[u8]) -> Vec<&[u8]> {
    let mut random = Random::new(seed(bytes));
    // Vary the maximum piece size, so that some inputs arrive byte by byte and others in large pieces.
    let most = 1 << random.below(8);
    let (mut pieces, mut rest) = (Vec::new(), bytes);
    while !rest.is_empty() {
        let length = usize::try_from(1 + random.below(most)).expect("at most 128");
        let (piece, behind) = rest.split_at(length.min(rest.len()));
        pieces.push(piece);
        rest = behind;
    }
    pieces
}

/// Splits the input into blocks with a varint length prefix. A malformed remainder becomes the last block.
pub(crate) fn blocks(bytes: &[u8]) -> Vec<Bytes> {
    let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
    let mut blocks = Vec::new();
    while reader.remaining() > 0 {
        let mut ahead = reader.clone();
        match ahead.block() {
            Ok(block) => {
                blocks.push(block);
                reader = ahead;
            }
            Err(_) => blocks.extend(reader.bytes(reader.remaining())),
        }
    }
    blocks
}
