//! Finds the oldest segments that a checkpoint (a Raft snapshot on disk) covers, from their headers alone.
//!
//! A member that crashes while it verifies a new checkpoint leaves about as much covered WAL as it has
//! data. Those segments are never needed again, so recovery skips them and the next `Wal::cut` removes
//! them. The remaining log is validated as if they were already removed. An invalid header ends the
//! search, so that recovery reads its segment and reports the damage.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::Identity;
use super::record::{RECORD_HEADER_BYTES, RecordHeader, SEGMENT_HEADER_BYTES, SegmentHeader, wide};
use crate::disk::{DiskRead, File};
use crate::raft::Position;

#[derive(Debug)]
pub(super) struct Covered {
    checkpoint: Position,
    /// The segments to look at, oldest first. All their records are known to be durable.
    candidates: VecDeque<u64>,
    identity: Option<Identity>,
    is_asked: bool,
    /// The segments at which recovery could begin, because the checkpoint covers everything before them.
    starts: Vec<u64>,
}

impl Covered {
    pub(super) fn new(checkpoint: Position, candidates: VecDeque<u64>) -> Self {
        Self { checkpoint, candidates, identity: None, is_asked: false, starts: Vec::new() }
    }

    /// Takes the bytes of the last read, and returns the next read to perform. None ends the search.
    pub(super) fn next(&mut self, bytes: Option<&[u8]>) -> Option<DiskRead> {
        if core::mem::replace(&mut self.is_asked, true) {
            let segment = self.candidates.pop_front()?;
            let start = self.may_start(segment, bytes?)?.then_some(segment)?;
            self.starts.push(start);
        }
        let length = wide(SEGMENT_HEADER_BYTES + RECORD_HEADER_BYTES);
        Some(DiskRead { file: File::Segment(*self.candidates.front()?), offset: 0, length })
    }

    fn may_start(&mut self, segment: u64, bytes: &[u8]) -> Option<bool> {
        let SegmentHeader { identity, sequence } = SegmentHeader::decode(bytes).ok()?;
        let (first, _) = RecordHeader::decode(bytes.get(SEGMENT_HEADER_BYTES..)?).ok()?;
        let known = self.identity.get_or_insert(identity);
        let belongs = (known.cluster, known.member) == (identity.cluster, identity.member)
            && (sequence, first.segment, first.offset)
                == (segment, segment, wide(SEGMENT_HEADER_BYTES));
        // Recovery must see the checkpoint's own entry, to compare its term. It must also see every
        // overwritten entry that is newer than the checkpoint, and only a later term overwrites one.
        let is_covered = first.previous_index < self.checkpoint.index
            && first.hard_state.term <= self.checkpoint.term;
        Some(belongs && is_covered)
    }

    /// The segments that need not be read, oldest first.
    pub(super) fn finish(mut self) -> Vec<u64> {
        self.starts.pop();
        self.starts
    }
}
