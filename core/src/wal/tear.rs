//! Decides whether an interrupted write can explain an unreadable record.
//!
//! A record is written over zeros that are already durable, and a disk writes each sector atomically. So a
//! torn record has a sector in which its part is still all zeros. A record without such a sector was written
//! completely and damaged afterwards, and the member may have acknowledged it. etcd uses the same test.

#![deny(clippy::indexing_slicing, clippy::expect_used, clippy::panic)]
#![deny(clippy::arithmetic_side_effects, clippy::as_conversions)]

const SECTOR_BYTES: usize = 512;

/// Whether the part of `bytes` in some sector is all zeros. The bytes begin at this `offset` of their file.
pub(super) fn has_unwritten_sector(bytes: &[u8], offset: u64) -> bool {
    let used = usize::try_from(offset).map_or(0, |offset| offset % SECTOR_BYTES);
    let (first, rest) = bytes.split_at(SECTOR_BYTES.saturating_sub(used).min(bytes.len()));
    rest.chunks(SECTOR_BYTES).chain([first]).any(|part| part.iter().all(|byte| *byte == 0))
}
