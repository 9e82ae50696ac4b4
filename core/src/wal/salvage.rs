//! Reads what is intact of a damaged WAL.
//!
//! A record's header has its own checksum and names its own position, so records can be found after damage.
//! An entry is *released* (passed to the caller) only if it continues the checkpoint (the Raft snapshot on
//! disk) without a gap, and an intact header says that it is committed. Damage in the part of the WAL that
//! the checkpoint covers costs nothing.

#![deny(clippy::indexing_slicing, clippy::expect_used, clippy::panic)]
#![deny(clippy::arithmetic_side_effects, clippy::as_conversions)]

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;

use super::cursor::Cursor;
use super::record::{self, BadSegment, RECORD_HEADER_BYTES, RecordHeader, SegmentHeader, wide};
use super::recovery::segment_of;
use super::survey::header_at;
use super::{Found, Identity, RecoveryError, Tail};
use crate::disk::{DiskRead, File};
use crate::raft::{Entry, Index, Position};

/// Returns exactly the bytes that were asked for, with zeros for those that cannot be read.
pub(crate) type Reader<'a> = &'a mut dyn FnMut(DiskRead) -> Bytes;

/// What a scan of all segments has found, beside the committed entries.
#[derive(Debug)]
pub(crate) struct Scan {
    /// The identity in the newest intact segment header.
    pub(crate) identity: Option<Identity>,
    /// The last entry that was released. Initially the checkpoint's position.
    released: Position,
    /// The entries not yet known to be committed. They follow `released` without a gap.
    pub(crate) held: VecDeque<Entry>,
    /// The log's entry at the checkpoint's index has a different term than the checkpoint, so the entries
    /// after it must be discarded.
    is_astray: bool,
    base: Position,
    /// The number and the checksum of the last intact header.
    pub(crate) newest: (u64, u32),
    /// The last entry of the log, according to that header.
    pub(crate) last: Index,
    /// Whether non-zero bytes that are not a record follow the record of the last intact header.
    pub(crate) has_remains: bool,
    /// The first damaged place of each segment.
    pub(crate) damage: Vec<Tail>,
    tear: Option<Tear>,
}

/// The state of the scan just before a lost record that no later one proves to have been synced. Normal
/// recovery would end the log there, as at a torn tail.
#[derive(Debug)]
struct Tear {
    /// The number of the last record before the lost one.
    record: u64,
    released: Position,
    held: VecDeque<Entry>,
}

impl Scan {
    /// Passes the committed entries after `checkpoint` to `apply`, in order.
    pub(crate) fn run(
        found: &[Found],
        checkpoint: Position,
        read: Reader<'_>,
        apply: &mut dyn FnMut(&Entry),
    ) -> Result<Self, RecoveryError> {
        let mut segments: Vec<(u64, u64)> = found.iter().filter_map(segment_of).collect();
        segments.sort_unstable();
        let mut scan = Self {
            identity: None,
            released: checkpoint,
            held: VecDeque::new(),
            is_astray: false,
            base: Position::default(),
            newest: (0, 0),
            last: Index(0),
            has_remains: false,
            damage: Vec::new(),
            tear: None,
        };
        // After recovery drops an unsynced tail, the next segment reuses its record numbers. So the
        // first record number of each segment limits those of the older ones.
        let (mut usable, mut limit) = (Vec::new(), u64::MAX);
        for (segment, length) in segments.into_iter().rev() {
            let file = File::Segment(segment);
            let wanted = Identity::HEADER_BYTES.saturating_add(wide(RECORD_HEADER_BYTES));
            let front = read(DiskRead { file, offset: 0, length: wanted.min(length) });
            match SegmentHeader::decode(&front).map(|header| header.identity) {
                Ok(own) => {
                    let known = *scan.identity.get_or_insert(own);
                    if (known.cluster, known.member) != (own.cluster, own.member) {
                        scan.note(segment, 0, "the segment belongs to another cluster or member");
                        continue;
                    }
                }
                Err(BadSegment::LaterVersion) => return Err(RecoveryError::Version(file)),
                Err(BadSegment::Corrupt(reason)) => scan.note(segment, 0, reason),
            }
            usable.push((Cursor::new(segment, length), limit));
            let first = front.get(record::SEGMENT_HEADER_BYTES..).map(RecordHeader::decode);
            if let Some(Ok((first, _))) = first
                && first.segment == segment
            {
                limit = limit.min(first.sequence);
            }
        }
        for (cursor, limit) in usable.into_iter().rev() {
            scan.segment(cursor, limit, read, apply);
        }
        Ok(scan)
    }

    /// Restores the entries that were discarded only because of a torn tail, since the member may have
    /// acknowledged them. Records up to `synced` are known to have been durable.
    pub(crate) fn ignore_torn_tail(&mut self, synced: u64) {
        let Some(Tear { record, released, held }) = self.tear.take() else { return };
        if synced <= record && released == self.released && self.held.is_empty() {
            self.last = held.back().map_or(self.last, |entry| entry.index.max(self.last));
            // The lost record may have replaced the restored entries.
            self.has_remains |= !held.is_empty();
            self.held = held;
        }
    }

    fn note(&mut self, segment: u64, offset: u64, reason: &'static str) {
        let file = File::Segment(segment);
        if self.damage.iter().all(|known| known.file != file) {
            self.damage.push(Tail { file, offset, reason });
        }
    }

    /// Reads the records of one segment whose numbers are below `limit`.
    fn segment(
        &mut self,
        mut cursor: Cursor,
        limit: u64,
        read: Reader<'_>,
        apply: &mut dyn FnMut(&Entry),
    ) {
        cursor.advance(Identity::HEADER_BYTES);
        // Where the last record with an intact header ends, or where the first record begins.
        let mut end = cursor.offset;
        while cursor.left() > 0 && self.newest.0.saturating_add(1) < limit {
            let bytes = window(&mut cursor, wide(RECORD_HEADER_BYTES), read);
            let Some((header, checksum)) = header_at(&cursor, &bytes) else {
                let words = bytes.chunks(record::ALIGNMENT);
                let zeros = words.take_while(|word| word.iter().all(|byte| *byte == 0)).count();
                if zeros == 0 {
                    self.has_remains = true;
                    self.note(cursor.segment, cursor.offset, "a record's header is not intact");
                }
                cursor.advance(wide(zeros.max(1).saturating_mul(record::ALIGNMENT)));
                continue;
            };
            if header.sequence >= limit {
                return;
            }
            let bytes = window(&mut cursor, u64::from(header.length), read);
            let mut entries = Vec::new();
            if let Err(reason) = record::decode_entries_into(&header, &bytes, &mut entries) {
                self.note(cursor.segment, cursor.offset, reason);
            }
            self.accept(&header, entries, self.has_lost_no_entries(&header, end));
            (self.newest, self.has_remains) = ((header.sequence, checksum), false);
            while let Some(entry) = self.held.pop_front_if(|it| it.index <= header.commit_index) {
                self.released = Position { term: entry.term, index: entry.index };
                apply(&entry);
            }
            cursor.advance(u64::from(header.length));
            end = cursor.offset;
        }
    }

    /// Whether the gap from the offset `start` to this record has room only for the headers of the records that
    /// are missing. That proves that they had no entries.
    fn has_lost_no_entries(&self, header: &RecordHeader, start: u64) -> bool {
        let missing = header.sequence.saturating_sub(self.newest.0).saturating_sub(1);
        // Of several records that are missing at a segment's start, some may belong to the previous segment.
        let are_all_in_gap = missing == 1 || missing > 1 && start > Identity::HEADER_BYTES;
        let headers = missing.saturating_mul(wide(RECORD_HEADER_BYTES));
        are_all_in_gap && header.offset.saturating_sub(start) == headers
    }

    /// `entries` are those of the record that come before its first damaged one.
    fn accept(&mut self, header: &RecordHeader, entries: Vec<Entry>, has_lost_no_entries: bool) {
        let follows = (header.sequence.saturating_sub(1), header.previous_checksum) == self.newest;
        self.tear.take_if(|tear| tear.record < header.durable_before);
        if !follows && self.tear.is_none() && header.durable_before <= self.newest.0 {
            let (record, released) = (self.newest.0, self.released);
            self.tear = Some(Tear { record, released, held: self.held.clone() });
        }
        // A lost record may have overwritten held entries. But only a later term overwrites an entry, so all
        // of them are still valid if the last one has the member's current term.
        let is_current = self.held.back().is_some_and(|last| last.term == header.hard_state.term);
        if header.reset || header.base != self.base {
            (self.base, self.is_astray) = (header.base, false);
            self.held.clear();
        } else if !follows && !is_current && !has_lost_no_entries {
            self.held.clear();
        }
        if header.entries > 0 || !follows {
            while self.held.pop_back_if(|last| last.index > header.previous_index).is_some() {}
        }
        self.last = Index(header.previous_index.0.saturating_add(u64::from(header.entries)));
        for entry in entries {
            let (term, index) = (self.released.term, self.released.index);
            let end = self.held.back().map_or(index, |last| last.index);
            if entry.index == index {
                // Term zero means that the checkpoint's header is lost, so there is no term to compare.
                self.is_astray = entry.term != term && term.0 != 0;
            } else if entry.index.0.checked_sub(1) == Some(end.0) && !self.is_astray {
                self.held.push_back(entry);
            }
        }
    }
}

/// At least `least` bytes from the cursor on, or all that the file has left.
fn window(cursor: &mut Cursor, least: u64, read: Reader<'_>) -> Bytes {
    cursor.window(least.min(cursor.left())).unwrap_or_else(|wanted| {
        let bytes = read(wanted);
        cursor.ask(wanted);
        cursor.give(Some(bytes.clone()));
        bytes
    })
}
