//! WAL records, read from their bytes as `core/src/wal/record.rs` documents them. The checkers use this
//! to know what a disk holds without asking the code under test.

use std::ops::Range;

use quorra_core::identity::MemberId;
use quorra_core::raft::{HardState, Index, Term};

/// Where the first record of a segment begins.
pub(crate) const FIRST_OFFSET: u64 = 64;
const HEADER_BYTES: usize = 112;
const ROW_BYTES: usize = 17;

#[derive(Clone, Debug)]
pub(crate) struct Record {
    /// The record's byte range in the buffer that it was read from.
    pub(crate) place: Range<usize>,
    pub(crate) sequence: u64,
    /// The newest record that was synced when this one was written.
    pub(crate) durable_before: u64,
    pub(crate) hard_state: HardState,
    /// The index of the snapshot that has replaced the log, if one has.
    pub(crate) reset: Option<Index>,
    /// The index before the first entry.
    pub(crate) previous: Index,
    pub(crate) commit_index: Index,
    /// The terms of the record's entries.
    pub(crate) terms: Vec<Term>,
}

impl Record {
    /// The index at which the log ends after this record.
    pub(crate) fn last_index(&self) -> Index {
        Index(self.previous.0 + self.terms.len() as u64).max(self.reset.unwrap_or_default())
    }
}

/// Parses records from `start` on, and stops at the first bytes that are not a record.
pub(crate) fn read(bytes: &[u8], start: usize) -> impl Iterator<Item = Record> {
    std::iter::successors(read_one(bytes, start), |last| read_one(bytes, last.place.end))
}

fn read_one(bytes: &[u8], start: usize) -> Option<Record> {
    let record = bytes.get(start..).filter(|record| record.starts_with(b"QREC"))?;
    let short = |at: usize| Some(u32::from_le_bytes(*record.get(at..)?.first_chunk()?) as usize);
    let long = |at: usize| Some(u64::from_le_bytes(*record.get(at..)?.first_chunk()?));
    let length = short(8).filter(|length| (HEADER_BYTES..=record.len()).contains(length))?;
    let terms = (0..short(20)?).map(|row| long(HEADER_BYTES + row * ROW_BYTES + 8).map(Term));
    let vote = Some(MemberId(long(64)?)).filter(|vote| vote.0 != 0);
    Some(Record {
        place: start..start + length,
        sequence: long(40)?,
        durable_before: long(48)?,
        hard_state: HardState { term: Term(long(56)?), vote },
        reset: (long(104)? & 1 == 1).then_some(Index(long(80)?)),
        previous: Index(long(88)?),
        commit_index: Index(long(96)?),
        terms: terms.collect::<Option<_>>()?,
    })
}
