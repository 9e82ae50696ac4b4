//! The WAL's segment files, and the preallocation of space in them.
//!
//! ```text
//! |header|records ......|zeros......|      |header|zeros......|
//! 0      64             used        length 0      64          length
//!         the current segment              the next one, when the current is nearly full
//! ```
//!
//! The *bulk lane*, the disk queue for work other than WAL appends, *prepares* (preallocates) space by
//! writing zeros, and the space is usable once they are durable. A segment grows to its full size in steps, a
//! limited distance ahead of the writer, so that preallocation never saturates the disk. A batch larger than
//! a segment gets an oversized segment of its own.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use super::record::{SEGMENT_HEADER_BYTES, SegmentHeader};
use super::{Extent, Identity};
use crate::disk::{DiskOp, File};
use crate::limits::ZEROS_AHEAD_BYTES;
use crate::raft::Index;

const HEADER: u64 = SEGMENT_HEADER_BYTES as u64;

/// A segment that holds records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) sequence: u64,
    /// Where the next record goes, or where the last one ends.
    pub(super) used: u64,
    /// The durable length of the file, including the preallocated zeros.
    pub(super) length: u64,
    /// The highest index of an entry in it that was not overwritten; zero if there is none.
    pub(super) highest: Index,
    /// The sequence of its first record.
    pub(super) first_record: u64,
}

/// A preallocation that was submitted to the bulk lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Preparation {
    Extend { segment: u64, length: u64 },
    Create { length: u64 },
}

/// All segments, oldest first.
///
/// # Invariants
/// - Sequences have no gaps, and only the last segment is appended to.
/// - Every segment holds at least one record; the one prepared as the next holds none.
/// - At most one preparation is under way.
#[derive(Clone, Debug)]
pub(super) struct Segments {
    identity: Identity,
    segment_bytes: u64,
    pub(super) ahead: u64,
    held: VecDeque<Segment>,
    /// Whether the last held segment takes appends; after a recovery none does.
    open: bool,
    /// The sequence that the next segment gets.
    next_sequence: u64,
    /// The prepared length of the next segment.
    next: Option<u64>,
    under_way: Option<Preparation>,
    /// The current segment is closed as soon as there is a next one.
    leaving: bool,
    /// Segments without a valid record that an earlier run left after the log's end, in ascending
    /// order. They are removed newest first, so that a crash between two removals leaves no gap.
    abandoned: Vec<u64>,
}

impl Segments {
    pub(super) fn new(
        identity: Identity,
        segment_bytes: u64,
        held: VecDeque<Segment>,
        abandoned: Vec<u64>,
    ) -> Self {
        assert!(segment_bytes > 8 * HEADER, "a segment holds more than its header");
        let ahead = ZEROS_AHEAD_BYTES.min(segment_bytes / 4);
        let next_sequence = held.back().map_or(1, |segment| segment.sequence + 1);
        let under_way = None;
        Self {
            identity,
            segment_bytes,
            ahead,
            held,
            open: false,
            next_sequence,
            next: None,
            under_way,
            leaving: false,
            abandoned,
        }
    }

    pub(super) fn identity(&self) -> Identity {
        self.identity
    }

    fn current(&self) -> Option<&Segment> {
        self.held.back().filter(|_| self.open)
    }

    fn room_current(&self) -> u64 {
        self.current().map_or(0, |segment| segment.length - segment.used)
    }

    fn room_next(&self) -> u64 {
        self.next.map_or(0, |length| length - HEADER)
    }

    /// The largest append that fits now.
    pub(super) fn room(&self) -> u64 {
        self.room_current().max(self.room_next())
    }

    /// Operations that prepare more space, unless some are under way or there is enough.
    pub(super) fn prepare(&mut self, wanted: u64) -> Vec<DiskOp> {
        let fits = self.room() >= wanted;
        let enough = fits && self.room_current() + self.room_next() >= self.ahead;
        let leaves = fits && self.leaving;
        if self.under_way.is_some() || (enough && !leaves) {
            return Vec::new();
        }
        let preparation = if leaves { self.plan_next(wanted) } else { self.plan(wanted) };
        self.under_way = Some(preparation);
        self.operations(preparation)
    }

    fn plan(&self, wanted: u64) -> Preparation {
        let grown = |length: u64| (length + self.ahead).min(self.segment_bytes);
        if let Some(length) = self.next {
            let length = grown(length).max(HEADER + wanted).max(length);
            return Preparation::Extend { segment: self.next_sequence, length };
        }
        match self.current() {
            Some(current)
                if current.length < self.segment_bytes
                    && current.used + wanted <= self.segment_bytes =>
            {
                let length = grown(current.length).max(current.used + wanted);
                Preparation::Extend { segment: current.sequence, length }
            }
            _ => self.plan_next(wanted),
        }
    }

    fn plan_next(&self, wanted: u64) -> Preparation {
        Preparation::Create { length: HEADER + self.ahead.max(wanted) }
    }

    fn operations(&self, preparation: Preparation) -> Vec<DiskOp> {
        match preparation {
            Preparation::Extend { segment, length } => {
                let present = match self.current() {
                    Some(current) if current.sequence == segment => current.length,
                    _ => self.next.unwrap_or(HEADER),
                };
                assert!(length > present, "an extension makes a segment longer");
                let file = File::Segment(segment);
                vec![DiskOp::Zero { file, offset: present, length: length - present }]
            }
            Preparation::Create { length } => self.creation(length),
        }
    }

    fn creation(&self, length: u64) -> Vec<DiskOp> {
        let (file, mut operations) = (File::Segment(self.next_sequence), self.header_operations());
        let zeros = DiskOp::Zero { file, offset: HEADER, length: length - HEADER };
        operations.extend([zeros, DiskOp::Publish(file)]);
        operations
    }

    /// Creates the next segment under its temporary name, and writes its header.
    fn header_operations(&self) -> Vec<DiskOp> {
        let file = File::Segment(self.next_sequence);
        let header = SegmentHeader { identity: self.identity, sequence: self.next_sequence };
        let abandoned = self.abandoned.iter().rev();
        let mut operations: Vec<DiskOp> =
            abandoned.map(|sequence| DiskOp::Remove(File::Segment(*sequence))).collect();
        operations.extend([
            DiskOp::Create(file),
            DiskOp::Write { file, offset: 0, bytes: header.encode() },
        ]);
        operations
    }

    /// Begins a segment with room for exactly `space` bytes. The caller fills and publishes it.
    pub(super) fn begin_exact(&mut self, space: u64) -> Vec<DiskOp> {
        assert!(self.room() == 0 && self.under_way.is_none(), "no space is prepared yet");
        let operations = self.header_operations();
        self.next = Some(HEADER + space);
        self.abandoned.clear();
        operations
    }

    /// The current segment takes no more records.
    pub(super) fn close(&mut self) {
        self.open = false;
    }

    /// The segment that is being prepared, and the length that it gets.
    pub(super) fn preparing(&self) -> Option<Extent> {
        self.under_way.map(|preparation| match preparation {
            Preparation::Extend { segment, length } => Extent { segment, length },
            Preparation::Create { length } => Extent { segment: self.next_sequence, length },
        })
    }

    pub(super) fn prepared(&mut self) {
        match self.under_way.take() {
            Some(Preparation::Create { length }) => {
                assert!(self.next.is_none(), "one segment is prepared at a time");
                self.next = Some(length);
                self.abandoned.clear();
                if self.leaving {
                    self.leave();
                }
            }
            Some(Preparation::Extend { segment, length }) if segment == self.next_sequence => {
                self.next = Some(length);
            }
            Some(Preparation::Extend { segment, length }) => {
                let extended = self.held.iter_mut().rev().find(|held| held.sequence == segment);
                if let Some(extended) = extended {
                    extended.length = length;
                }
            }
            None => panic!("only what was asked for can be prepared"),
        }
    }

    pub(super) fn prepare_failed(&mut self) {
        assert!(self.under_way.is_some(), "only what was asked for can fail");
        self.under_way = None;
    }

    /// Takes `space` bytes for records that begin with number `first_record`: in the current
    /// segment if they fit, else in the next one.
    pub(super) fn take(&mut self, space: u64, first_record: u64) -> (u64, u64) {
        assert!(space <= self.room(), "an append stays within durable, prepared space");
        if self.room_current() < space {
            self.switch(first_record);
        }
        let current = self.held.back_mut().expect("there is room only in a segment");
        let offset = current.used;
        current.used += space;
        assert!(current.used <= current.length, "an append stays within its segment");
        (current.sequence, offset)
    }

    fn switch(&mut self, first_record: u64) {
        let length = self.next.take().expect("the next segment is prepared before it is needed");
        let sequence = self.next_sequence;
        let highest = Index(0);
        self.held.push_back(Segment { sequence, used: HEADER, length, highest, first_record });
        self.open = true;
        self.next_sequence += 1;
    }

    /// The current segment takes no more records as soon as the next one is prepared.
    pub(super) fn leave(&mut self) {
        self.leaving = self.open && self.next.is_none();
        self.open &= self.leaving;
    }

    /// Whether the next append goes to a new segment.
    pub(super) fn is_closed(&self) -> bool {
        !self.open
    }

    /// Entries up to `last` were written to the last segment, from `first` on.
    pub(super) fn note(&mut self, first: Index, last: Index) {
        note(&mut self.held, first, last);
    }

    /// Marks the entries of all segments as obsolete, after a log reset.
    pub(super) fn clear(&mut self) {
        self.held.iter_mut().for_each(|segment| segment.highest = Index(0));
    }

    /// Removes the oldest segment if it has no entry above `keep_from` and the next segment holds a durable
    /// record.
    ///
    /// Every record repeats the term, the vote and the position of the last log reset, so these survive.
    pub(super) fn cut_one(&mut self, keep_from: Index, durable: u64) -> Option<u64> {
        let (oldest, follower) = (self.held.front()?, self.held.get(1)?);
        let removable = oldest.highest <= keep_from && follower.first_record <= durable;
        assert!(oldest.first_record < follower.first_record, "every segment holds a record");
        removable.then(|| self.held.pop_front().map_or(0, |segment| segment.sequence))
    }

    /// The newest segment that holds a record; zero if there is none.
    pub(super) fn newest(&self) -> u64 {
        self.held.back().map_or(0, |segment| segment.sequence)
    }

    /// The offset at which the records of `segment` end.
    pub(super) fn used(&self, segment: u64) -> Option<u64> {
        self.held.iter().rev().find(|held| held.sequence == segment).map(|held| held.used)
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        for (before, after) in self.held.iter().zip(self.held.iter().skip(1)) {
            assert!(before.sequence + 1 == after.sequence, "sequences have no gaps");
            assert!(before.first_record < after.first_record, "every segment holds a record");
        }
        for segment in &self.held {
            assert!(HEADER < segment.used, "every segment holds a record");
            assert!(segment.used <= segment.length, "records lie within prepared space");
        }
        assert!(self.newest() < self.next_sequence, "a new segment is the newest");
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.held.iter().map(|segment| segment.length).sum::<u64>() + self.next.unwrap_or(0)
    }
}

/// Records that the entries `first..=last` were written to the last segment of `held`. They overwrite
/// all earlier entries from `first` on.
pub(super) fn note(held: &mut VecDeque<Segment>, first: Index, last: Index) {
    for segment in held.iter_mut() {
        segment.highest = segment.highest.min(first.previous());
    }
    if let Some(newest) = held.back_mut() {
        newest.highest = last;
    }
}
