//! WAL recovery: a state machine that requests file reads and returns the recovered entries.
//!
//! The log continues a *checkpoint*, which is a Raft snapshot on disk.
//!
//! Each segment is decoded until a record does not continue the checksum chain. The rest of that
//! segment is only searched for headers, whose `durable_before` *promises* that earlier records were
//! synced. The chain may resume in the next segment, if an earlier recovery dropped a tail at this
//! point. In the end, an unreadable record is corruption if any header promised it, and otherwise part
//! of the unsynced tail. The caller must also check `Recovery::damaged_tail` before it drops that tail.
//!
//! Recovery writes nothing, so repeating it gives the same result.

#![deny(clippy::indexing_slicing, clippy::expect_used, clippy::panic)]
#![deny(clippy::arithmetic_side_effects, clippy::as_conversions)]

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;

use super::covered::Covered;
use super::cursor::{Cursor, Phase};
use super::places::{Places, Written};
use super::record::{
    self, BadSegment, NUMBER_MAX, RECORD_HEADER_BYTES, RecordHeader, SEGMENT_HEADER_BYTES,
    SegmentHeader, wide,
};
use super::replay::{End, Replay};
use super::segments::{self, Segment, Segments};
use super::writer::Newest;
use super::{DAMAGED_TAIL, Found, Identity, Mark, RecoveryError, Wal, tear};
use crate::disk::{DiskOp, DiskRead, File};
use crate::identity::Incarnation;
use crate::raft::{Entry, HardState, Index, Position};

const SEGMENT_HEADER: u64 = 64;
const RECORD_HEADER: u64 = 112;
const _: () = assert!(SEGMENT_HEADER_BYTES == 64 && RECORD_HEADER_BYTES == 112);

/// The result of one recovery step.
#[derive(Debug)]
pub enum Step {
    /// Read this part of a file, and pass it to the next [`Recovery::next`].
    Read(DiskRead),
    /// The next consecutive committed entries after the checkpoint. The next step needs no input.
    Committed(Vec<Entry>),
    /// Recovery is complete.
    Done(Box<Recovered>),
}

/// A log that was read back.
#[derive(Debug)]
pub struct Recovered {
    /// The writer that continues the log. Call `prepare` before the first append.
    pub wal: Wal,
    /// The newest term and vote.
    pub hard_state: HardState,
    /// The last entry, or the checkpoint's if the log has none after it.
    pub last: Position,
    /// The most up-to-date entry that the log ever held, even if a leader has overwritten it.
    pub newest: Position,
    /// Known to be committed. At least the checkpoint's index.
    pub commit_index: Index,
    /// The entries after `commit_index`. They may or may not be committed.
    pub uncommitted: Vec<Entry>,
    /// Records that were written but not synced before the crash, if any.
    pub dropped: Option<Tail>,
    /// Writes that repeat the newest records, which are not proven to have been synced. They must be
    /// durable before the member acknowledges anything in those records.
    pub unproven: Vec<DiskOp>,
}

/// The start of invalid data in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    /// The affected file.
    pub file: File,
    /// The offset of the first invalid byte.
    pub offset: u64,
    /// The check that failed there.
    pub reason: &'static str,
}

/// Where and why the chain of valid records ended.
#[derive(Clone, Copy, Debug)]
struct Stop {
    segment: u64,
    offset: u64,
    reason: &'static str,
}

/// The result of advancing within a segment.
enum Progress {
    /// Continue at this cursor.
    At(Cursor),
    /// Continue at this cursor after the read.
    Wants(Cursor, DiskRead),
    /// The segment is read.
    Ended,
}

/// A WAL recovery in progress. It must not be used after [`Step::Done`] or an error.
#[derive(Debug)]
pub struct Recovery {
    waiting: VecDeque<(u64, u64)>,
    listed: Vec<u64>,
    cursor: Option<Cursor>,
    replay: Replay,
    incarnation: Incarnation,
    segment_bytes: u64,
    identity: Option<Identity>,
    held: VecDeque<Segment>,
    places: Places,
    newest: Newest,
    /// The records after the newest `durable_before`: each one's number, and the write that repeats it.
    unproven: VecDeque<(u64, DiskOp)>,
    stop: Option<Stop>,
    promised: u64,
    /// Where the valid records end in the segment that is being searched.
    searched: Option<Stop>,
    /// The same for the first segment that has non-zero bytes after `stop`.
    leftover: Option<Stop>,
    /// See [`Self::damaged_tail`].
    damaged: Option<Tail>,
    /// See [`Self::dropped_hard_state`].
    dropped_hard_state: Option<HardState>,
    /// See [`Self::upcoming`].
    upcoming: Option<DiskRead>,
    /// The search for the oldest segments that need not be read. When it ends, its result is in `skipped`.
    covered: Option<Covered>,
    skipped: Vec<u64>,
}

impl Recovery {
    /// Starts from the listing of the data directory and the newest intact checkpoint, or `(0, 0)` if
    /// there is none. New segments will carry `incarnation`.
    ///
    /// # Errors
    /// When a segment is missing or there is none.
    pub fn new(
        found: &[Found],
        checkpoint: Position,
        incarnation: Incarnation,
        segment_bytes: u64,
    ) -> Result<Self, RecoveryError> {
        let mut waiting: Vec<(u64, u64)> = found.iter().filter_map(segment_of).collect();
        waiting.sort_unstable();
        for (before, after) in waiting.iter().zip(waiting.iter().skip(1)) {
            let reason = match after.0.checked_sub(before.0) {
                Some(1) => continue,
                Some(0) | None => "the segment is listed twice",
                Some(_) => "the previous segment is missing",
            };
            return Err(corrupt(after.0, 0, reason));
        }
        let Some((newest, _)) = waiting.last() else { return Err(RecoveryError::NoLog) };
        if *newest > NUMBER_MAX {
            return Err(corrupt(*newest, 0, "the segment's sequence number is out of range"));
        }
        Ok(Self {
            listed: waiting.iter().map(|(sequence, _)| *sequence).collect(),
            waiting: waiting.into(),
            cursor: None,
            replay: Replay::new(checkpoint),
            incarnation,
            segment_bytes,
            identity: None,
            held: VecDeque::new(),
            places: Places::default(),
            newest: Newest::default(),
            unproven: VecDeque::new(),
            stop: None,
            promised: 0,
            searched: None,
            leftover: None,
            damaged: None,
            dropped_hard_state: None,
            upcoming: None,
            covered: None,
            skipped: Vec::new(),
        })
    }

    /// Skips the oldest segments that the checkpoint covers. Only segments before that of `mark`, the newest
    /// record known to be durable, can be skipped.
    pub(crate) fn skip_covered(&mut self, checkpoint: Position, mark: Mark) {
        let durable = self.listed.iter().copied().filter(|segment| *segment < mark.segment);
        self.covered = Some(Covered::new(checkpoint, durable.collect()));
    }

    /// After [`Step::Done`]: the term and vote of the last intact header in the dropped tail. The member may
    /// have acted on them, if that tail was synced and then damaged.
    pub(crate) fn dropped_hard_state(&self) -> Option<HardState> {
        self.dropped_hard_state
    }

    /// After [`Step::Done`]: the dropped tail, if it begins with a record that was written completely and
    /// damaged afterwards. The member may have acknowledged that record.
    pub(crate) fn damaged_tail(&self) -> Option<Tail> {
        self.damaged
    }

    /// After [`Step::Committed`]: the read that the next step asks for, if there is one.
    #[must_use]
    pub fn upcoming(&self) -> Option<DiskRead> {
        self.upcoming
    }

    /// Continues with the bytes that the last step requested. Pass `None` on the first call, after
    /// [`Step::Committed`], and if the read failed.
    ///
    /// # Errors
    /// When the log cannot be used.
    pub fn next(&mut self, mut bytes: Option<Bytes>) -> Result<Step, RecoveryError> {
        self.upcoming = None;
        if let Some(read) = self.covered.as_mut().and_then(|it| it.next(bytes.take().as_deref())) {
            return Ok(Step::Read(read));
        }
        if let Some(covered) = self.covered.take() {
            self.skipped = covered.finish();
            self.waiting.drain(..self.skipped.len());
            self.listed.drain(..self.skipped.len());
        }
        if let Some(cursor) = &mut self.cursor
            && !cursor.give(bytes)
        {
            return Err(RecoveryError::Unreadable(File::Segment(cursor.segment)));
        }
        loop {
            let Some(cursor) = self.cursor.take() else {
                match self.waiting.pop_front() {
                    Some((segment, length)) => self.cursor = Some(Cursor::new(segment, length)),
                    None => return self.finish(),
                }
                continue;
            };
            match self.advance(cursor)? {
                Progress::At(cursor) => self.cursor = Some(cursor),
                Progress::Ended => {}
                Progress::Wants(cursor, read) => return self.pause(cursor, read),
            }
        }
    }

    /// Returns the entries known to be committed before requesting another read, so that they do not
    /// pile up in memory.
    fn pause(&mut self, mut cursor: Cursor, read: DiskRead) -> Result<Step, RecoveryError> {
        let committed = self.release(cursor.segment, cursor.offset)?;
        if committed.is_empty() {
            cursor.ask(read);
            self.cursor = Some(cursor);
            return Ok(Step::Read(read));
        }
        (self.cursor, self.upcoming) = (Some(cursor), Some(read));
        Ok(Step::Committed(committed))
    }

    fn release(&mut self, segment: u64, offset: u64) -> Result<Vec<Entry>, RecoveryError> {
        self.replay.release().map_err(|reason| corrupt(segment, offset, reason))
    }

    fn advance(&mut self, cursor: Cursor) -> Result<Progress, RecoveryError> {
        match cursor.phase {
            Phase::Header => self.read_header(cursor),
            Phase::Records => self.read_record(cursor),
            Phase::Search => Ok(self.search(cursor)),
        }
    }

    fn read_header(&mut self, mut cursor: Cursor) -> Result<Progress, RecoveryError> {
        let segment = cursor.segment;
        let bytes = match cursor.window(SEGMENT_HEADER.min(cursor.length)) {
            Ok(bytes) => bytes,
            Err(read) => return Ok(Progress::Wants(cursor, read)),
        };
        let header = SegmentHeader::decode(&bytes).map_err(|bad| match bad {
            BadSegment::Corrupt(reason) => corrupt(segment, 0, reason),
            BadSegment::LaterVersion => RecoveryError::Version(File::Segment(segment)),
        })?;
        if header.sequence != segment {
            return Err(corrupt(segment, 0, "the segment's header does not match its file name"));
        }
        let known = self.identity.get_or_insert(header.identity);
        if (known.cluster, known.member) != (header.identity.cluster, header.identity.member) {
            return Err(corrupt(segment, 0, "the segment belongs to another cluster or member"));
        }
        cursor.advance(SEGMENT_HEADER);
        cursor.phase = Phase::Records;
        Ok(Progress::At(cursor))
    }

    fn read_record(&mut self, cursor: Cursor) -> Result<Progress, RecoveryError> {
        if cursor.left() < RECORD_HEADER {
            return Ok(self.stop(cursor, "the file ends unexpectedly"));
        }
        let bytes = match cursor.window(RECORD_HEADER) {
            Ok(bytes) => bytes,
            Err(read) => return Ok(Progress::Wants(cursor, read)),
        };
        let (header, checksum) = match self.next_header(&cursor, &bytes) {
            Ok(next) => next,
            Err(reason) => {
                if is_damaged_header(&cursor, &bytes) {
                    self.note_damage(&cursor);
                }
                return Ok(self.stop(cursor, reason));
            }
        };
        let bytes = match cursor.window(u64::from(header.length)) {
            Ok(bytes) => bytes,
            Err(read) => return Ok(Progress::Wants(cursor, read)),
        };
        match record::decode_entries(&header, &bytes) {
            Ok(entries) => {
                self.hold_unproven(&cursor, &header, &bytes);
                self.accept(cursor, &header, checksum, entries)
            }
            Err(reason) => {
                if !tear::lacks_sector(&header, &bytes) {
                    self.note_damage(&cursor);
                }
                Ok(self.stop(cursor, reason))
            }
        }
    }

    fn note_damage(&mut self, cursor: &Cursor) {
        let file = File::Segment(cursor.segment);
        self.damaged.get_or_insert(Tail { file, offset: cursor.offset, reason: DAMAGED_TAIL });
    }

    /// Keeps a record's bytes until a later record proves that it was synced.
    fn hold_unproven(&mut self, cursor: &Cursor, header: &RecordHeader, bytes: &Bytes) {
        while self.unproven.pop_front_if(|(record, _)| *record <= header.durable_before).is_some() {
        }
        let length = usize::try_from(header.length).unwrap_or(usize::MAX).min(bytes.len());
        let (file, offset) = (File::Segment(cursor.segment), cursor.offset);
        let again = DiskOp::Write { file, offset, bytes: bytes.slice(..length) };
        self.unproven.push_back((header.sequence, again));
    }

    /// The header at the cursor, if it is the next of the chain and its record fits the file.
    fn next_header(
        &self,
        cursor: &Cursor,
        bytes: &[u8],
    ) -> Result<(RecordHeader, u32), &'static str> {
        let (header, checksum) = RecordHeader::decode(bytes)?;
        if (header.segment, header.offset) != (cursor.segment, cursor.offset) {
            return Err("a record is not at the position at which it was written");
        }
        let length = u64::from(header.length);
        let aligned = length.is_multiple_of(wide(record::ALIGNMENT));
        if length < RECORD_HEADER || length > cursor.left() || !aligned {
            return Err("the length of a record does not fit its segment");
        }
        if header.durable_before >= header.sequence || header.sequence > NUMBER_MAX {
            return Err("a record has an invalid durability marker");
        }
        let newest = &self.newest;
        let follows = newest.sequence.checked_add(1) == Some(header.sequence)
            && newest.checksum == header.previous_checksum;
        let begins = newest.sequence == 0 && self.is_cut() && self.is_first(cursor);
        if follows || begins {
            Ok((header, checksum))
        } else {
            Err("a record does not follow the previous one")
        }
    }

    fn accept(
        &mut self,
        mut cursor: Cursor,
        header: &RecordHeader,
        checksum: u32,
        entries: Vec<Entry>,
    ) -> Result<Progress, RecoveryError> {
        let indexes = entries.first().map(|e| e.index).zip(entries.last().map(|e| e.index));
        let written = Written {
            segment: cursor.segment,
            offset: cursor.offset,
            length: u64::from(header.length),
            indexes,
        };
        self.replay
            .accept(header, entries)
            .map_err(|reason| corrupt(written.segment, written.offset, reason))?;
        cursor.advance(written.length);
        self.note(header, written, cursor.length);
        self.newest = Newest {
            sequence: header.sequence,
            checksum,
            durable: header.sequence,
            commit_index: header.commit_index,
            ..Newest::default()
        };
        self.stop = None;
        self.leftover = None;
        self.damaged = None;
        self.dropped_hard_state = None;
        Ok(Progress::At(cursor))
    }

    /// Rebuilds the writer's segment list and sparse index for a recovered record.
    fn note(&mut self, header: &RecordHeader, written: Written, length: u64) {
        if header.reset {
            self.places.clear(header.base.index);
            self.held.iter_mut().for_each(|segment| segment.highest = Index(0));
        }
        if self.held.back().is_none_or(|segment| segment.sequence != written.segment) {
            self.held.push_back(Segment {
                sequence: written.segment,
                used: SEGMENT_HEADER,
                length,
                highest: Index(0),
                first_record: header.sequence,
            });
        }
        if let Some(segment) = self.held.back_mut() {
            segment.used = written.offset.saturating_add(written.length);
        }
        if let Some((first, last)) = written.indexes {
            segments::note(&mut self.held, first, last);
        }
        self.places.note(written);
    }

    /// Ends the chain here. The rest of the segment is only searched for intact headers.
    fn stop(&mut self, mut cursor: Cursor, reason: &'static str) -> Progress {
        let (segment, offset) = (cursor.segment, cursor.offset);
        self.searched = Some(Stop { segment, offset, reason });
        self.stop = self.stop.or(self.searched);
        cursor.phase = Phase::Search;
        Progress::At(cursor)
    }

    fn search(&mut self, mut cursor: Cursor) -> Progress {
        if cursor.left() < RECORD_HEADER {
            return Progress::Ended;
        }
        let bytes = match cursor.window(RECORD_HEADER) {
            Ok(bytes) => bytes,
            Err(read) => return Progress::Wants(cursor, read),
        };
        let found = record::search(&bytes, cursor.segment, cursor.offset);
        self.promised = self.promised.max(found.promised);
        if found.any {
            self.leftover = self.leftover.or(self.searched);
        }
        self.dropped_hard_state = found.hard_state.or(self.dropped_hard_state);
        cursor.advance(wide(found.bytes));
        Progress::At(cursor)
    }

    /// Validates the log and builds the result, once all segments are read.
    fn finish(&mut self) -> Result<Step, RecoveryError> {
        let (segment, offset) = self.stop.map_or((0, 0), |stop| (stop.segment, stop.offset));
        self.check_promises()?;
        let committed = self.release(segment, offset)?;
        if !committed.is_empty() {
            return Ok(Step::Committed(committed));
        }
        let replay = mem::replace(&mut self.replay, Replay::new(Position::default()));
        let end = replay.end().map_err(|reason| corrupt(segment, offset, reason))?;
        let found = self.identity.ok_or(RecoveryError::NoLog)?;
        let identity = Identity { incarnation: self.incarnation, ..found };
        Ok(Step::Done(Box::new(self.recovered(end, identity))))
    }

    /// Whether the log's first segments were removed.
    fn is_cut(&self) -> bool {
        self.listed.first().is_some_and(|first| *first > 1)
    }

    /// Whether the cursor is at the first record of the oldest segment.
    fn is_first(&self, cursor: &Cursor) -> bool {
        self.listed.first() == Some(&cursor.segment) && cursor.offset == SEGMENT_HEADER
    }

    /// Fails if a record that is known to have been synced is unreadable.
    fn check_promises(&self) -> Result<(), RecoveryError> {
        let Some(stop) = self.stop else { return Ok(()) };
        if self.promised > self.newest.sequence {
            return Err(corrupt(stop.segment, stop.offset, stop.reason));
        }
        // A segment is removed only once a later one holds a durable record, so there must be one.
        if self.is_cut() && self.newest.sequence == 0 {
            return Err(corrupt(stop.segment, stop.offset, stop.reason));
        }
        Ok(())
    }

    fn recovered(&mut self, end: End, identity: Identity) -> Recovered {
        let last_held = self.held.back().map_or(0, |segment| segment.sequence);
        let abandoned = self.listed.iter().copied().filter(|listed| *listed > last_held).collect();
        if end.void {
            self.places.clear(end.last.index);
            self.held.iter_mut().for_each(|segment| segment.highest = Index(0));
        }
        let newest = Newest {
            hard_state: end.hard_state,
            base: end.base,
            last_index: end.last.index,
            reset: end.void,
            // The segments that the reset invalidates must stay until the reset is durable.
            voiding: if end.void { self.newest.sequence.saturating_add(1) } else { 0 },
            ..self.newest
        };
        let segments =
            Segments::new(identity, self.segment_bytes, mem::take(&mut self.held), abandoned);
        let dropped = self.leftover.map(|stop| Tail {
            file: File::Segment(stop.segment),
            offset: stop.offset,
            reason: stop.reason,
        });
        let mut wal = Wal::resume(segments, mem::take(&mut self.places), newest);
        wal.skipped = mem::take(&mut self.skipped);
        Recovered {
            wal,
            hard_state: end.hard_state,
            last: end.last,
            newest: end.newest,
            commit_index: end.commit_index,
            uncommitted: end.uncommitted,
            dropped,
            unproven: mem::take(&mut self.unproven).into_iter().map(|(_, write)| write).collect(),
        }
    }
}

/// Whether the bytes at the cursor are neither a header that was written there, nor what a torn write leaves.
fn is_damaged_header(cursor: &Cursor, bytes: &[u8]) -> bool {
    let position = (cursor.segment, cursor.offset);
    !RecordHeader::decode(bytes).is_ok_and(|(it, _)| (it.segment, it.offset) == position)
        && !tear::explains_header(bytes, cursor.segment, cursor.offset)
}

pub(super) fn segment_of(found: &Found) -> Option<(u64, u64)> {
    match found.file {
        File::Segment(sequence) => Some((sequence, found.length)),
        File::Checkpoint(_) | File::Origin | File::Mark | File::Repair | File::Outvoted(_) => None,
    }
}

fn corrupt(segment: u64, offset: u64, reason: &'static str) -> RecoveryError {
    RecoveryError::Corrupt { file: File::Segment(segment), offset, reason }
}
