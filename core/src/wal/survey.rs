//! Finds the newest record of a damaged WAL, which holds the member's term and vote.
//!
//! Recovery cannot read past damage, because it needs every entry. A record's header, however, has
//! its own checksum and names its own position, so the newest record can be found without the others.
//! It counts only if nothing but zeros follows it, and none of its sectors is lost: otherwise a newer vote
//! may have been there.

#![deny(clippy::indexing_slicing, clippy::expect_used, clippy::panic)]
#![deny(clippy::arithmetic_side_effects, clippy::as_conversions)]

use alloc::vec::Vec;

use bytes::Bytes;

use super::cursor::{Cursor, Phase};
use super::record::{self, BadSegment, RECORD_HEADER_BYTES, RecordHeader, SegmentHeader, wide};
use super::recovery::segment_of;
use super::{Found, Identity, tear};
use crate::disk::DiskRead;
use crate::identity::{ClusterId, MemberId};
use crate::raft::HardState;

const NOT_INTACT: &str = "the newest WAL record is not intact, so the member's vote is unknown";

/// What a survey needs next, or has found.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Surveyed {
    /// Give these bytes to the next call.
    Read(DiskRead),
    /// The newest record.
    Newest { hard_state: HardState, record: u64, segment: u64 },
}

/// A resumable search, from the newest segment backwards.
#[derive(Debug)]
pub(crate) struct Survey {
    owner: (ClusterId, MemberId),
    /// Segments and their lengths, the newest last.
    waiting: Vec<(u64, u64)>,
    cursor: Option<Cursor>,
    newest: Option<RecordHeader>,
    /// `newest` lacks a sector, or something that is not a record follows it.
    has_remains: bool,
}

impl Survey {
    /// Every segment must belong to `owner`, as far as its header can be read.
    pub(crate) fn new(found: &[Found], owner: (ClusterId, MemberId)) -> Self {
        let mut waiting: Vec<(u64, u64)> = found.iter().filter_map(segment_of).collect();
        waiting.sort_unstable();
        Self { owner, waiting, cursor: None, newest: None, has_remains: false }
    }

    /// Continues with the bytes that the last call asked for. An error says why the vote is unknown.
    pub(crate) fn next(&mut self, bytes: Option<Bytes>) -> Result<Surveyed, &'static str> {
        if self.cursor.as_mut().is_some_and(|cursor| !cursor.give(bytes)) {
            return Err("a WAL segment cannot be read");
        }
        loop {
            if let Some(mut cursor) = self.cursor.take()
                && let Some(read) = self.scan(&mut cursor)?
            {
                cursor.ask(read);
                self.cursor = Some(cursor);
                return Ok(Surveyed::Read(read));
            }
            if self.has_remains {
                return Err(NOT_INTACT);
            }
            let Some((segment, length)) = self.waiting.pop() else { break };
            // Once the newest record is found, only the headers of older segments matter.
            let wanted = if self.newest.is_some() { Identity::HEADER_BYTES } else { length };
            self.cursor = Some(Cursor::new(segment, length.min(wanted)));
        }
        let RecordHeader { hard_state, sequence, segment, .. } = self.newest.ok_or(NOT_INTACT)?;
        Ok(Surveyed::Newest { hard_state, record: sequence, segment })
    }

    /// Scans to the end of the segment, unless a read is needed first.
    fn scan(&mut self, cursor: &mut Cursor) -> Result<Option<DiskRead>, &'static str> {
        while cursor.left() > 0 {
            let bytes = match cursor.window(wide(RECORD_HEADER_BYTES).min(cursor.left())) {
                Ok(bytes) => bytes,
                Err(read) => return Ok(Some(read)),
            };
            if cursor.phase == Phase::Header {
                self.check_owner(&bytes)?;
                // The segment's header is zeroed. Whatever erased it may have erased newer records as well.
                self.has_remains |= self.newest.is_none() && bytes.iter().all(|byte| *byte == 0);
                cursor.advance(Identity::HEADER_BYTES);
                cursor.phase = Phase::Search;
                continue;
            }
            let Some((header, _)) = header_at(cursor, &bytes) else {
                cursor.advance(self.skip(&bytes));
                continue;
            };
            match cursor.window(u64::from(header.length)) {
                Ok(bytes) => {
                    // Versions before 0.5.0 write 0 for `zero_sectors`, so `lacks_sector` can be true for an
                    // intact record. A sector counts as lost only if the entries also fail to decode.
                    self.has_remains = tear::lacks_sector(&header, &bytes)
                        && record::decode_entries(&header, &bytes).is_err();
                }
                Err(read) => return Ok(Some(read)),
            }
            self.newest = Some(header);
            cursor.advance(u64::from(header.length));
        }
        Ok(None)
    }

    /// No record begins here. Returns how many bytes to skip.
    fn skip(&mut self, bytes: &[u8]) -> u64 {
        let words = bytes.chunks(record::ALIGNMENT);
        let zeros = words.take_while(|word| word.iter().all(|byte| *byte == 0)).count();
        self.has_remains |= zeros == 0;
        wide(zeros.max(1).saturating_mul(record::ALIGNMENT))
    }

    fn check_owner(&self, bytes: &[u8]) -> Result<(), &'static str> {
        match SegmentHeader::decode(bytes).map(|header| header.identity) {
            Ok(Identity { cluster, member, .. }) if (cluster, member) != self.owner => {
                Err("a WAL segment belongs to another cluster or member")
            }
            Err(BadSegment::LaterVersion) => Err("a WAL segment was written by a newer version"),
            Ok(_) | Err(BadSegment::Corrupt(_)) => Ok(()),
        }
    }
}

/// The header of a record that was written at the cursor and fits the file, and its checksum.
pub(super) fn header_at(cursor: &Cursor, bytes: &[u8]) -> Option<(RecordHeader, u32)> {
    let (header, checksum) = RecordHeader::decode(bytes).ok()?;
    let fits = (wide(RECORD_HEADER_BYTES)..=cursor.left()).contains(&u64::from(header.length));
    let is_in_place = (header.segment, header.offset) == (cursor.segment, cursor.offset);
    (is_in_place && fits).then_some((header, checksum))
}
