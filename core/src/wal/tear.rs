//! Decides whether an interrupted write can explain an invalid record.
//!
//! A record is written over zeros that are already durable, and a disk writes each sector atomically. So a
//! torn record has a sector of zeros where it should have data. Any other invalid record was written
//! completely and damaged afterwards, and the member may have acknowledged it. etcd uses a similar test, but
//! cannot tell a missing sector from zeros that a client has written.

#![deny(clippy::indexing_slicing, clippy::expect_used, clippy::panic)]
#![deny(clippy::arithmetic_side_effects, clippy::as_conversions)]

use super::record::{ALIGNMENT, RECORD_HEADER_BYTES, RecordHeader, wide};

const SECTOR_BYTES: usize = 512;
/// Where the last two fields of a header begin.
const COMMIT_INDEX_AT: usize = 96;
const FLAGS_AT: usize = 104;

/// Whether `bytes`, which begin at this `offset` of `segment`, may hold no valid header because none was
/// written there, or only a part of one.
pub(super) fn explains_header(bytes: &[u8], segment: u64, offset: u64) -> bool {
    let claimed = RecordHeader::decode_unchecked(bytes).unwrap_or_default();
    // Damage to unused space loses nothing, so there must be a sign that a record began here.
    let has_begun = bytes.get(..ALIGNMENT).is_some_and(|front| !is_zero(front))
        || (claimed.segment, claimed.offset) == (segment, offset);
    let boundary = bytes_to_boundary(offset);
    if !has_begun || bytes.get(..boundary).is_some_and(is_zero) {
        return true;
    }
    // Otherwise the write must have ended within the header, and left only zeros after that point.
    let ends_by = |at: usize| bytes.get(at..SECTOR_BYTES.min(bytes.len())).is_none_or(is_zero);
    if claimed.entries > 0 && u64::from(claimed.length) > wide(RECORD_HEADER_BYTES) {
        return ends_by(FLAGS_AT);
    }
    // An intact record without entries can end in zeros (its commit index and flags), so those do not prove
    // a torn write. If flipping one bit makes the header valid, it counts as torn only if that bit lies in
    // the second sector, and that sector is all zeros.
    match RecordHeader::flipped_byte(bytes) {
        Some(at) => at >= boundary && ends_by(boundary),
        None => ends_by(COMMIT_INDEX_AT),
    }
}

/// Whether the record at the start of `bytes` has more sectors of zeros than it was written with.
pub(super) fn lacks_sector(header: &RecordHeader, bytes: &[u8]) -> bool {
    let length = usize::try_from(header.length).unwrap_or(usize::MAX);
    zero_sectors(bytes.get(..length).unwrap_or(bytes), header.offset) > header.zero_sectors
}

/// The number of sectors in which a record at this `offset` has only zeros, not counting its header.
pub(super) fn zero_sectors(record: &[u8], offset: u64) -> u64 {
    let body = record.get(RECORD_HEADER_BYTES..).unwrap_or_default();
    let sectors = sectors(body, offset.saturating_add(wide(RECORD_HEADER_BYTES)));
    wide(sectors.filter(|it| !it.is_empty() && is_zero(it)).count())
}

/// Splits `bytes`, which begin at this `offset` of their file, at the boundaries of sectors.
fn sectors(bytes: &[u8], offset: u64) -> impl Iterator<Item = &[u8]> {
    let (first, rest) = bytes.split_at(bytes_to_boundary(offset).min(bytes.len()));
    core::iter::once(first).chain(rest.chunks(SECTOR_BYTES))
}

fn bytes_to_boundary(offset: u64) -> usize {
    SECTOR_BYTES.saturating_sub(usize::try_from(offset).map_or(0, |it| it % SECTOR_BYTES))
}

/// `bytes` must not be longer than a sector.
fn is_zero(bytes: &[u8]) -> bool {
    [0; SECTOR_BYTES].starts_with(bytes)
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "a test may panic")]
mod tests {
    use alloc::vec::Vec;

    use bytes::BytesMut;

    use super::*;
    use crate::identity::MemberId;
    use crate::raft::{HardState, Index, Term};
    use crate::wal::record;

    /// Votes without entries at every position in a sector, each with its offset and followed by zeros.
    fn votes() -> impl Iterator<Item = (u64, Vec<u8>)> {
        let hard_state = HardState { term: Term(2), vote: Some(MemberId(3)) };
        let kinds = [(0, false), (0, true), (4, false), (300, false), (300, true)];
        (512..1_024).step_by(ALIGNMENT).flat_map(move |offset| {
            kinds.map(|(commit, reset)| {
                let header = RecordHeader {
                    segment: 1,
                    offset,
                    sequence: 2,
                    hard_state,
                    previous_index: Index(commit),
                    commit_index: Index(commit),
                    reset,
                    ..RecordHeader::default()
                };
                let mut bytes = BytesMut::new();
                record::encode(&mut bytes, header, &[]);
                bytes.resize(2 * SECTOR_BYTES, 0);
                (offset, bytes.to_vec())
            })
        })
    }

    #[test]
    fn a_flipped_bit_in_a_vote_is_a_tear_only_if_it_empties_a_sector() {
        for (offset, intact) in votes() {
            let boundary = bytes_to_boundary(offset);
            let flips = [(0, 1), (5, 8), (20, 16), (56, 2), (64, 1), (96, 4), (104, 1), (111, 128)];
            for (at, bit) in flips {
                let mut bytes = intact.clone();
                bytes[at] ^= bit;
                let is_emptied = at >= boundary && bytes[boundary..].iter().all(|it| *it == 0);
                assert_eq!(explains_header(&bytes, 1, offset), is_emptied, "{at} at {offset}");
            }
        }
    }

    #[test]
    fn a_vote_that_lacks_either_sector_is_torn() {
        for (offset, intact) in votes() {
            let boundary = bytes_to_boundary(offset);
            for missing in [0..boundary, boundary..intact.len()] {
                let mut bytes = intact.clone();
                bytes[missing.clone()].fill(0);
                assert!(
                    bytes == intact || explains_header(&bytes, 1, offset),
                    "{missing:?} at {offset}"
                );
            }
        }
    }
}
