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
    // A short write can end inside a sector, and leaves only zeros after that point. Flags are usually
    // zero, so in a record without entries the commit index must be missing too.
    let has_entries = claimed.entries > 0 && u64::from(claimed.length) > wide(RECORD_HEADER_BYTES);
    let end = if has_entries { FLAGS_AT } else { COMMIT_INDEX_AT };
    let is_short = bytes.get(end..SECTOR_BYTES.min(bytes.len())).is_none_or(is_zero);
    let count = if bytes_to_boundary(offset) < RECORD_HEADER_BYTES { 2 } else { 1 };
    !has_begun || is_short || sectors(bytes, offset).take(count).any(is_zero)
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
