//! Fuzzes the reader of etcd's WAL, which Quorra uses when it takes over an etcd data directory.

use crc32c::crc32c_append;
use quorra::restore::etcd::fuzzing::committed_entries;
use quorra_core::codec::Write;

use crate::pieces;

/// Reads the input as a raw segment, and again as a list of records with valid framing.
pub fn run(bytes: &[u8]) {
    for segment in [bytes, &segment(bytes)] {
        let as_last = committed_entries(segment, true);
        if let Ok(Some(indexes)) = &as_last {
            assert!(indexes.windows(2).all(|pair| pair[0] + 1 == pair[1]), "no entry is skipped");
        }
        if let Ok(entries) = committed_entries(segment, false) {
            assert_eq!(as_last, Ok(entries), "an intact segment is read completely");
            let cut = &segment[..segment.len() / 2];
            assert!(committed_entries(cut, true).is_ok(), "a crash may cut the last segment");
        }
    }
}

/// Builds a segment with valid framing and checksums. Each length-prefixed block of the input gives the type
/// and the content of one record.
#[must_use]
pub fn segment(blocks: &[u8]) -> Vec<u8> {
    let (mut segment, mut checksum) = (Vec::new(), 0);
    for block in pieces::blocks(blocks) {
        let Some((kind, content)) = block.split_first() else { continue };
        checksum = crc32c_append(checksum, content);
        let mut record = vec![1 << 3, kind % 8, 2 << 3];
        record.put_varint(checksum.into());
        record.put_byte(3 << 3 | 2);
        record.put_block(content);
        segment.put_u64(record.len() as u64);
        segment.put_bytes(&record);
    }
    segment
}
