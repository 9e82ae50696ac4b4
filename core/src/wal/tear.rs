//! Decides whether an interrupted write can explain an invalid record.
//!
//! A record is written over zeros that are already durable, and a disk writes each sector atomically. So a
//! torn record is invalid because one of its sectors is still all zeros. Any other invalid record was written
//! completely and damaged afterwards, and the member may have acknowledged it. etcd uses the same test.

#![deny(clippy::indexing_slicing, clippy::expect_used, clippy::panic)]
#![deny(clippy::arithmetic_side_effects, clippy::as_conversions)]

use core::ops::Range;

use bytes::Bytes;

use super::record::{self, RECORD_HEADER_BYTES, RecordHeader};

const SECTOR_BYTES: usize = 512;
/// Where a header has its commit index. Only its flags follow, which are usually zero.
const COMMIT_INDEX_AT: usize = 96;

/// Whether a header may be invalid because it was never written, or only in part. `bytes` begin with the
/// header, at this `offset` of their file.
pub(super) fn explains_header(bytes: &[u8], offset: u64) -> bool {
    // One flipped bit in unused space does not show that a record was there.
    let set_bits: u32 = bytes.iter().take(RECORD_HEADER_BYTES).map(|byte| byte.count_ones()).sum();
    // A short write can end inside a sector, and leaves only zeros after that point.
    let is_short = bytes.get(COMMIT_INDEX_AT..SECTOR_BYTES.min(bytes.len())).is_none_or(is_zero);
    set_bits <= 1 || is_short || has_unwritten_sector(bytes, offset, 0..RECORD_HEADER_BYTES)
}

/// The same for the entries after a valid header. Only invalid parts count, because an intact value may hold
/// any number of zeros.
pub(super) fn explains_entries(header: &RecordHeader, bytes: &Bytes) -> bool {
    let mut parts = record::invalid_parts(header, bytes).into_iter();
    parts.any(|part| has_unwritten_sector(bytes, header.offset, part))
}

/// Whether a sector that overlaps this `part` of `bytes` is all zeros. What precedes `bytes` in their first
/// sector is ignored, because an earlier write has put it there.
fn has_unwritten_sector(bytes: &[u8], offset: u64, part: Range<usize>) -> bool {
    let before = usize::try_from(offset).map_or(0, |offset| offset % SECTOR_BYTES);
    let sectors = part.start.saturating_add(before) / SECTOR_BYTES
        ..part.end.saturating_add(before).div_ceil(SECTOR_BYTES);
    let start_of = |sector: usize| sector.saturating_mul(SECTOR_BYTES).saturating_sub(before);
    let range_of =
        |sector: usize| start_of(sector)..start_of(sector.saturating_add(1)).min(bytes.len());
    sectors.map(range_of).any(|range| bytes.get(range).is_some_and(is_zero))
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
