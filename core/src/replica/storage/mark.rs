//! What this member knows of its own log: its newest durable record, noted beside it.
//!
//! A log that was deleted, or cut, looks like one that never held more. So the newest record that
//! the disk is known to hold is written down about once a second, in place, by the bulk lane: no
//! write waits for it, and it may lag by that second. A start with less is refused (`recovery`).
//!
//! ```text
//! mark     slot (512) | slot (512)
//! slot     magic (8)  number of the note (8)  record (8)  segment (8)  index (8)  member (8)  CRC (4)
//! ```
//!
//! Notes go to the two slots in turn, so that one survives whatever a power cut does to the other.

use alloc::vec::Vec;

use bytes::Bytes;
use crc32c::crc32c;

use super::bulk_lane::{BulkLane, Purpose};
use crate::codec::{DecodeError, Reader, Write};
use crate::disk::{DiskOp, DiskRead, File};
use crate::format::MARK_MAGIC as MAGIC;
use crate::identity::MemberId;
use crate::raft::Index;
use crate::replica::Effects;
use crate::time::{Duration, Instant};
use crate::wal::Mark;

/// A sector: written at once or not at all.
const SLOT_BYTES: usize = 512;
/// How long at least lies between two notes.
const INTERVAL: Duration = Duration::from_secs(1);

/// What a start finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Remembered {
    /// Of the note, to go on counting.
    number: u64,
    pub(crate) mark: Mark,
    /// Whose log it is.
    pub(crate) member: Option<MemberId>,
}

impl Default for Remembered {
    /// There was a log.
    fn default() -> Self {
        Self { number: 0, mark: Mark { record: 0, segment: 1, last: Index(0) }, member: None }
    }
}

impl Remembered {
    /// Where it lies.
    pub(crate) const READ: DiskRead =
        DiskRead { file: File::Mark, offset: 0, length: 2 * SLOT_BYTES as u64 };

    /// The newer of the two notes; none if neither is whole, which no power cut explains.
    pub(crate) fn decode(bytes: &Bytes) -> Option<Self> {
        let (first, second) = bytes.split_at(bytes.len().min(SLOT_BYTES));
        let notes = [first, second].map(|slot| decode_slot(Bytes::copy_from_slice(slot)));
        notes.into_iter().flatten().max_by_key(|note| note.number)
    }

    fn encode(self) -> Bytes {
        let mut out = Vec::with_capacity(SLOT_BYTES);
        out.put_bytes(MAGIC);
        out.put_u64(self.number);
        out.put_u64(self.mark.record);
        out.put_u64(self.mark.segment);
        out.put_u64(self.mark.last.0);
        out.put_u64(self.member.unwrap_or_default().0);
        out.put_u32(crc32c(&out));
        out.resize(SLOT_BYTES, 0);
        out.into()
    }
}

fn decode_slot(slot: Bytes) -> Result<Remembered, DecodeError> {
    let mut reader = Reader::new(slot.clone());
    if reader.bytes(MAGIC.len())? != MAGIC[..] {
        return Err(reader.error("the record has an invalid magic number"));
    }
    let number = reader.u64()?;
    let mark = Mark { record: reader.u64()?, segment: reader.u64()?, last: Index(reader.u64()?) };
    let member = Some(MemberId(reader.u64()?)).filter(|member| *member != MemberId::default());
    let covered = slot.len() - reader.remaining();
    if crc32c(&slot[..covered]) != reader.u32()? {
        return Err(reader.error("the checksum of the record does not match"));
    }
    Ok(Remembered { number, mark, member })
}

/// Keeps the note up to date.
pub(crate) struct Notes {
    /// The newest note that was written, or is being written.
    newest: Remembered,
    is_there: bool,
    is_under_way: bool,
    next_at: Instant,
}

impl Notes {
    /// Goes on behind what a start found. The file may be there and tell too much, if the member was
    /// forced to start: then the first note corrects it.
    pub(crate) fn new(member: MemberId, found: Option<Remembered>) -> Self {
        let newest = Remembered { member: Some(member), ..found.unwrap_or_default() };
        Self { newest, is_there: found.is_some(), is_under_way: false, next_at: Instant(0) }
    }

    fn is_due(&self, mark: Mark) -> bool {
        !self.is_under_way && mark.record > 0 && mark != self.newest.mark
    }

    /// Notes the newest durable record if that is due.
    pub(crate) fn advance(
        &mut self,
        now: Instant,
        mark: Mark,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        if now >= self.next_at && self.is_due(mark) {
            self.next_at = now + INTERVAL;
            self.write(mark, bulk, effects);
        }
    }

    /// The same at once: the member goes.
    pub(crate) fn write(&mut self, mark: Mark, bulk: &mut BulkLane, effects: &mut Effects) {
        if !self.is_due(mark) {
            return;
        }
        self.newest = Remembered { number: self.newest.number + 1, mark, ..self.newest };
        let offset = self.newest.number % 2 * SLOT_BYTES as u64;
        let note = DiskOp::Write { file: File::Mark, offset, bytes: self.newest.encode() };
        let ops = if self.is_there {
            Vec::from([note])
        } else {
            let zeros =
                DiskOp::Zero { file: File::Mark, offset: 0, length: Remembered::READ.length };
            Vec::from([DiskOp::Create(File::Mark), zeros, note, DiskOp::Publish(File::Mark)])
        };
        self.is_under_way = true;
        bulk.submit(Purpose::Note, ops, effects);
    }

    /// The note is durable.
    pub(crate) fn written(&mut self) {
        (self.is_there, self.is_under_way) = (true, false);
    }

    /// There was no space for the file.
    pub(crate) fn failed(&mut self) {
        self.is_under_way = false;
        self.newest.mark = Mark::default();
    }

    /// When the next note is due.
    pub(crate) fn deadline(&self, mark: Mark) -> Option<Instant> {
        self.is_due(mark).then_some(self.next_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(number: u64) -> Remembered {
        let mark = Mark { record: 10 * number, segment: 1, last: Index(number) };
        Remembered { number, mark, member: Some(MemberId(5)) }
    }

    #[test]
    fn one_of_two_notes_is_enough() {
        let whole = [note(4).encode(), note(3).encode()].concat();
        assert_eq!(Remembered::decode(&whole.clone().into()), Some(note(4)));
        for (torn, expected) in [(20, note(3)), (SLOT_BYTES + 51, note(4))] {
            let mut bytes = whole.clone();
            bytes[torn] ^= 1;
            assert_eq!(Remembered::decode(&bytes.into()), Some(expected));
        }
        for length in [0, 8, 51, SLOT_BYTES - 1] {
            let cut = Bytes::copy_from_slice(&whole[..length]);
            assert_eq!(Remembered::decode(&cut), (length > 51).then(|| note(4)));
        }
    }
}
