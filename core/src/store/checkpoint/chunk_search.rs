//! Finds the intact chunks of a damaged checkpoint, and the sections that each damaged region may belong to.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use bytes::{Buf, Bytes};
use crc32c::{crc32c, crc32c_append};

use super::{FRONT_BYTES, kind};
use crate::limits::CHECKPOINT_CHUNK_BYTES_MAX;

/// The parts of a checkpoint, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Section {
    Header,
    Format,
    Users,
    Metadata,
    Leases,
    V3,
    V2,
    Trailer,
}

impl Section {
    fn of(kind: u8) -> Option<Self> {
        Some(match kind {
            kind::HEADER => Self::Header,
            kind::LEVEL | kind::SWEPT => Self::Format,
            kind::V3_AUTH => Self::Users,
            kind::AUTHORS
            | kind::IMPORT
            | kind::CLIENT_LIMITS
            | kind::LINEAGE
            | kind::BACKUP
            | kind::TERM_MARKS => Self::Metadata,
            kind::LEASES => Self::Leases,
            kind::V3 | kind::V3_REST => Self::V3,
            kind::V2 => Self::V2,
            kind::TRAILER => Self::Trailer,
            _ => return None,
        })
    }
}

pub(super) enum Part {
    /// An intact chunk's kind and content.
    Chunk(u8, Bytes),
    Damage(RangeInclusive<Section>),
}

/// The unverified length, checksum and kind at the start of a chunk.
struct Front {
    end: usize,
    checksum: u32,
    kind: u8,
}

impl Front {
    fn at(file: &[u8], offset: usize) -> Option<Self> {
        let mut bytes = file.get(offset..=offset + FRONT_BYTES)?;
        let (length, checksum) = (bytes.get_u32_le() as usize, bytes.get_u32_le());
        let end = offset + FRONT_BYTES + length;
        (1..=CHECKPOINT_CHUNK_BYTES_MAX).contains(&length).then(|| Self {
            end,
            checksum,
            kind: bytes[0],
        })
    }

    /// Whether the checksum matches, if the chunk has this kind.
    fn fits(&self, file: &[u8], offset: usize, kind: u8) -> bool {
        let content = file.get(offset + FRONT_BYTES + 1..self.end);
        content.is_some_and(|content| crc32c_append(crc32c(&[kind]), content) == self.checksum)
    }
}

/// The intact chunk at an offset. Its kind may be one that this version does not know.
fn intact(file: &[u8], offset: usize) -> Option<Front> {
    Front::at(file, offset).filter(|front| front.fits(file, offset, front.kind))
}

/// Scans byte by byte for the next intact chunk.
///
/// A client's value can imitate a chunk. So that it cannot forge users and roles, the scan accepts no chunk
/// of the sections that precede the leases.
fn search(file: &[u8], start: usize, least: Section) -> Option<usize> {
    let least = Some(least.max(Section::Leases));
    let plausible = |offset| Front::at(file, offset).filter(|it| Section::of(it.kind) >= least);
    (start..file.len()).find(|&offset| {
        plausible(offset).is_some_and(|it| it.end == file.len() || plausible(it.end).is_some())
            && intact(file, offset).is_some()
    })
}

/// The parts of a file, in order. The last one is the trailer, or damage that includes it.
pub(super) fn parts(file: &Bytes) -> Vec<Part> {
    let (mut parts, mut offset, mut section) = (Vec::new(), 0, Section::Header);
    while section < Section::Trailer {
        let follows = |front: &Front| Section::of(front.kind).is_none_or(|own| own >= section);
        if let Some(Front { end, kind, .. }) = intact(file, offset).filter(follows) {
            parts.push(Part::Chunk(kind, file.slice(offset + FRONT_BYTES + 1..end)));
            (offset, section) = (end, Section::of(kind).unwrap_or(section));
            continue;
        }
        let front = Front::at(file, offset);
        // The damaged byte may be the chunk's kind, so prefer a kind for which the checksum matches.
        let claimed = front.as_ref().and_then(|front| {
            let mut kinds = (0..=u8::MAX).filter(|kind| Section::of(*kind).is_some());
            Section::of(kinds.find(|kind| front.fits(file, offset, *kind)).unwrap_or(front.kind))
        });
        let adjacent = front.map(|front| front.end).filter(|end| intact(file, *end).is_some());
        let next = adjacent.or_else(|| search(file, offset + 1, section));
        let last = next.and_then(|next| Section::of(file[next + FRONT_BYTES]));
        let last = last.unwrap_or(Section::Trailer).max(section);
        parts.push(Part::Damage(match claimed.filter(|it| (section..=last).contains(it)) {
            Some(only) if adjacent.is_some() => only..=only,
            first => first.unwrap_or(section)..=last,
        }));
        let Some(next) = next else { break };
        offset = next;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_term_marks_cost_no_users_or_keys() {
        let kinds = [kind::HEADER, kind::TERM_MARKS, kind::V3, kind::TRAILER];
        let mut chunks = kinds.map(|kind| {
            [&2_u32.to_le_bytes()[..], &crc32c(&[kind, 0]).to_le_bytes(), &[kind, 0]].concat()
        });
        chunks[1][FRONT_BYTES + 1] ^= 1;
        let found = parts(&chunks.concat().into());
        assert!(
            matches!(&found[1], Part::Damage(it) if *it == (Section::Metadata..=Section::Metadata))
        );
    }
}
