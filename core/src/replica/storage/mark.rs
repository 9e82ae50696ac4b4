//! The `mark` file, which records the newest durable WAL record. Each update of it is called a note.
//!
//! A deleted or truncated WAL looks like one that never held more. So about once a second the bulk lane (the
//! queue of background disk writes) writes a note, in place. No client write waits for it, and it may lag by
//! that second. The member refuses to start with a WAL that ends before the noted record (`recovery`).
//!
//! A note also holds what recovery needs to judge a damaged WAL (*details*). That includes the preallocated
//! (*prepared*) length of a segment, which is noted before the WAL uses that space.
//!
//! A state is *set aside* by saving it under `set-aside/` before the leader's snapshot replaces it. The
//! *tenure* says how long the member has run this version. A *forced start* is one with
//! `--force-new-cluster`.
//!
//! ```text
//! mark     slot (512) | slot (512)
//! slot     magic (8)  number of the note (8)  record (8)  segment (8)  index (8)  member (8)  CRC (4)
//!          cluster (8)  dispensable (1)  twice: segment (8), length (8)  CRC of all before it (4)
//!          zeros, and at byte 400 perhaps a commit index (8) and its CRC (4): see `only_copy`
//!          at byte 412 perhaps the index (8) and the number (8) of a set-aside state, and their CRC (4)
//!          at byte 432 perhaps the numbers (8 each) of two precautionary copies, and their CRC (4)
//!          at byte 452 perhaps the lag of the cluster time in nanoseconds (8), and its CRC (4)
//!          at byte 464 perhaps a rescued term (8), its vote or zero (8), and their CRC (4)
//!          zeros, and in the last bytes of the slot the member's tenure (`life::tenure`)
//! ```
//!
//! Version 0.1.0 wrote the first line only, and 0.2.0 the first two.
//!
//! Notes alternate between the two slots, so that one survives if a power failure tears the other.

use alloc::vec::Vec;

use bytes::Bytes;
use crc32c::crc32c;

use super::bulk_lane::{BulkLane, Purpose};
use super::precautions::Precautions;
use crate::backup::note::CLOCK_TOLERANCE;
use crate::codec::{DecodeError, Reader, Write};
use crate::disk::{DiskOp, DiskRead, File};
use crate::format::MARK_MAGIC as MAGIC;
use crate::identity::{ClusterId, MemberId};
use crate::raft::{HardState, Index, Term};
use crate::replica::Effects;
use crate::replica::life::recovery::truncations;
use crate::replica::life::tenure::Tenure;
use crate::time::{Duration, Instant};
use crate::wal::{Extent, Found, Identity, Mark};

/// One sector, so that a slot is written atomically.
const SLOT_BYTES: usize = 512;
/// Where the tenure lies in a slot.
const TENURE_OFFSET: usize = SLOT_BYTES - Tenure::BYTES;
/// Where [`Remembered::only_copy`] lies in a slot. Versions before 0.4.0 ignore it.
const ONLY_COPY_OFFSET: usize = 400;
/// The same for [`Remembered::set_aside`].
const SET_ASIDE_OFFSET: usize = 412;
/// Where [`Remembered::precautions`] lies. Versions before 0.5.0 ignore it.
const PRECAUTIONS_OFFSET: usize = 432;
/// The same for [`Remembered::clock_lag`].
const CLOCK_LAG_OFFSET: usize = 452;
/// The same for [`Remembered::rescued`].
const RESCUED_OFFSET: usize = 464;
/// A bit that is set in the stored record number while a note has [`Remembered::only_copy`].
///
/// This member may then hold the only copy of some writes, and versions before 0.4.0 would let a snapshot
/// replace it. The bit makes the WAL look truncated to them, so they refuse to run on it.
const ROLLBACK_GUARD: u64 = 1 << 62;
/// The minimum interval between two routine notes.
const INTERVAL: Duration = Duration::from_secs(1);

/// A note: the content of one slot of the `mark` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Remembered {
    /// The sequence number of the note.
    number: u64,
    pub(crate) mark: Mark,
    /// The member that owns the WAL.
    pub(crate) member: Option<MemberId>,
    pub(crate) details: Option<Details>,
    /// None if an older version wrote the note.
    pub(crate) tenure: Option<Tenure>,
    /// The commit index at which the member found that the leader lacks some of its committed writes.
    pub(crate) only_copy: Option<Index>,
    /// The state that has been set aside, but that no snapshot has replaced yet. While that copy exists, a
    /// restart need not make another.
    pub(crate) set_aside: Option<SavedState>,
    pub(crate) precautions: Precautions,
    /// How far the cluster time was behind this member's wall clock. See `life::cluster_clock`.
    pub(crate) clock_lag: Duration,
    /// The last term and vote that recovery found only in a dropped tail of the WAL, or zero. The segment with
    /// that tail may be removed before they are written again.
    pub(crate) rescued: HardState,
}

/// A state that is set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SavedState {
    /// The last entry that it has applied.
    pub(crate) index: Index,
    /// The number of its file.
    pub(crate) number: u64,
}

/// The facts that recovery needs to assess a damaged WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Details {
    pub(crate) cluster: ClusterId,
    /// The other voters are a quorum, so they can bring this member up to date without its vote.
    pub(crate) is_dispensable: bool,
    /// The two segments that were prepared last in this start, the newer one last.
    pub(crate) prepared: [Extent; 2],
}

impl Default for Remembered {
    /// A note that only says that a WAL existed.
    fn default() -> Self {
        let mark = Mark { record: 0, segment: 1, last: Index(0) };
        Self {
            number: 0,
            mark,
            member: None,
            details: None,
            tenure: None,
            only_copy: None,
            set_aside: None,
            precautions: Precautions::default(),
            clock_lag: Duration::ZERO,
            rescued: HardState::default(),
        }
    }
}

impl Remembered {
    /// The read that returns both slots.
    pub(crate) const READ: DiskRead =
        DiskRead { file: File::Mark, offset: 0, length: 2 * SLOT_BYTES as u64 };

    /// Returns the newest intact note. None if both are corrupt, which a power failure cannot cause.
    pub(crate) fn decode(bytes: &Bytes) -> Option<Self> {
        let (first, second) = bytes.split_at(bytes.len().min(SLOT_BYTES));
        let notes = [first, second].map(|slot| decode_slot(Bytes::copy_from_slice(slot)));
        notes.into_iter().flatten().max_by_key(|note| note.number)
    }

    /// Whether the note shows that a WAL existed. One that only keeps a new member's rescued vote does not.
    pub(crate) fn has_wal(&self) -> bool {
        self.mark.segment > 0
    }

    /// The prepared segments that the note names.
    pub(crate) fn prepared(self) -> impl Iterator<Item = Extent> {
        self.details.into_iter().flat_map(|it| it.prepared).filter(|extent| extent.segment > 0)
    }

    /// Whether this note proves that WAL data is lost. `found` lists the files on disk, and `record` is the
    /// number of their newest intact record.
    pub(crate) fn is_ahead_of(self, record: u64, found: &[Found]) -> bool {
        self.mark.record > record || truncations(self, found).next().is_some()
    }

    /// The note that recovery writes once the WAL is known to be durable up to `mark`.
    ///
    /// It clears the prepared lengths. A start removes or reuses segments that hold no record, which would
    /// otherwise look like a truncation.
    pub(crate) fn restarted(self, mark: Mark) -> Self {
        let details = self.details.map(|it| Details { prepared: Default::default(), ..it });
        Self { number: self.number + 1, mark, details, ..self }
    }

    /// The next note, changed to forbid a self-repair (dropping damaged files to fetch the data from the
    /// leader).
    ///
    /// A forced start on a truncated WAL writes it. A later repair would otherwise mistake the term of that
    /// start for the newest term that the member has voted in.
    pub(crate) fn without_repair(self) -> Self {
        let details = self.details.map(|it| Details { is_dispensable: false, ..it });
        Self { number: self.number + 1, details, ..self }
    }

    /// The note that a forced start writes once its entries are durable. It forbids a self-repair, because no
    /// other member is left to supply the data.
    pub(crate) fn forced(self, identity: Identity, mark: Mark, tenure: Tenure) -> Self {
        let details = Some(Details { cluster: identity.cluster, ..Details::default() });
        Self {
            member: Some(identity.member),
            details,
            tenure: Some(tenure),
            ..self.restarted(mark)
        }
    }

    /// The content of a new file, with this note in both slots.
    pub(crate) fn file(self) -> Bytes {
        self.encode().repeat(2).into()
    }

    /// The operation that writes this note to its slot.
    pub(crate) fn operation(self) -> DiskOp {
        let offset = self.number % 2 * SLOT_BYTES as u64;
        DiskOp::Write { file: File::Mark, offset, bytes: self.encode() }
    }

    fn encode(self) -> Bytes {
        let mut out = Vec::with_capacity(SLOT_BYTES);
        out.put_bytes(MAGIC);
        out.put_u64(self.number);
        out.put_u64(self.mark.record | self.only_copy.map_or(0, |_| ROLLBACK_GUARD));
        out.put_u64(self.mark.segment);
        out.put_u64(self.mark.last.0);
        out.put_u64(self.member.unwrap_or_default().0);
        out.put_u32(crc32c(&out));
        if let Some(Details { cluster, is_dispensable, prepared }) = self.details {
            out.put_u64(cluster.0);
            out.put_flag(is_dispensable);
            for Extent { segment, length } in prepared {
                out.put_u64(segment);
                out.put_u64(length);
            }
            out.put_u32(crc32c(&out));
        }
        if let Some(index) = self.only_copy {
            encode_fields(&mut out, ONLY_COPY_OFFSET, &[index.0]);
        }
        if let Some(SavedState { index, number }) = self.set_aside {
            encode_fields(&mut out, SET_ASIDE_OFFSET, &[index.0, number]);
        }
        if self.precautions != Precautions::default() {
            encode_fields(&mut out, PRECAUTIONS_OFFSET, &self.precautions.0);
        }
        if let Ok(lag @ 1..) = u64::try_from(self.clock_lag.as_nanos()) {
            encode_fields(&mut out, CLOCK_LAG_OFFSET, &[lag]);
        }
        if let HardState { term: Term(term @ 1..), vote } = self.rescued {
            encode_fields(&mut out, RESCUED_OFFSET, &[term, vote.unwrap_or_default().0]);
        }
        if let Some(tenure) = self.tenure {
            out.resize(TENURE_OFFSET, 0);
            out.extend(tenure.encode());
        }
        out.resize(SLOT_BYTES, 0);
        out.into()
    }
}

fn decode_slot(mut slot: Bytes) -> Result<Remembered, DecodeError> {
    let tenure = Tenure::decode(&slot.split_off(TENURE_OFFSET.min(slot.len())));
    let [term, vote] =
        decode_fields(&slot.split_off(RESCUED_OFFSET.min(slot.len()))).unwrap_or_default();
    let rescued = HardState { term: Term(term), vote: (vote != 0).then_some(MemberId(vote)) };
    let clock_lag = decode_fields(&slot.split_off(CLOCK_LAG_OFFSET.min(slot.len())))
        .map_or(Duration::ZERO, |[lag]| Duration::from_nanos(lag));
    let precautions = decode_fields(&slot.split_off(PRECAUTIONS_OFFSET.min(slot.len())));
    let precautions = Precautions(precautions.unwrap_or_default());
    let set_aside = decode_fields(&slot.split_off(SET_ASIDE_OFFSET.min(slot.len())))
        .map(|[index, number]| SavedState { index: Index(index), number });
    let only_copy = decode_fields(&slot.split_off(ONLY_COPY_OFFSET.min(slot.len())))
        .map(|[index]| Index(index));
    let mut reader = Reader::new(slot.clone());
    if reader.bytes(MAGIC.len())? != MAGIC[..] {
        return Err(reader.error("the record has an invalid magic number"));
    }
    let number = reader.u64()?;
    let record = reader.u64()? & !ROLLBACK_GUARD;
    let mark = Mark { record, segment: reader.u64()?, last: Index(reader.u64()?) };
    let member = Some(MemberId(reader.u64()?)).filter(|member| *member != MemberId::default());
    check_sum(&slot, &mut reader)?;
    let has_details = slot[slot.len() - reader.remaining()..].iter().any(|byte| *byte != 0);
    let details = has_details.then(|| decode_details(&slot, &mut reader)).transpose()?;
    Ok(Remembered {
        number,
        mark,
        member,
        details,
        tenure,
        only_copy,
        set_aside,
        precautions,
        clock_lag,
        rescued,
    })
}

/// Writes optional fields at their offset, with a checksum of their own.
fn encode_fields(out: &mut Vec<u8>, offset: usize, fields: &[u64]) {
    out.resize(offset, 0);
    fields.iter().for_each(|field| out.put_u64(*field));
    out.put_u32(crc32c(&out[offset..]));
}

fn decode_fields<const COUNT: usize>(bytes: &Bytes) -> Option<[u64; COUNT]> {
    let (mut reader, mut fields) = (Reader::new(bytes.clone()), [0; COUNT]);
    for field in &mut fields {
        *field = reader.u64().ok()?;
    }
    check_sum(bytes, &mut reader).ok().map(|()| fields)
}

fn decode_details(slot: &[u8], reader: &mut Reader) -> Result<Details, DecodeError> {
    let (cluster, is_dispensable) = (ClusterId(reader.u64()?), reader.flag()?);
    let mut prepared = [Extent::default(); 2];
    for extent in &mut prepared {
        *extent = Extent { segment: reader.u64()?, length: reader.u64()? };
    }
    check_sum(slot, reader)?;
    Ok(Details { cluster, is_dispensable, prepared })
}

/// Reads the checksum of everything that was read so far.
fn check_sum(slot: &[u8], reader: &mut Reader) -> Result<(), DecodeError> {
    let covered = slot.len() - reader.remaining();
    match crc32c(&slot[..covered]) == reader.u32()? {
        true => Ok(()),
        false => Err(reader.error("the checksum of the record does not match")),
    }
}

/// Keeps the note up to date.
pub(crate) struct Notes {
    /// The newest note that was written, or is being written.
    newest: Remembered,
    /// What the next note will hold.
    details: Details,
    pub(super) tenure: Option<Tenure>,
    only_copy: Option<Index>,
    /// The value of `only_copy` in the newest durable note.
    durable_only_copy: Option<Index>,
    set_aside: Option<SavedState>,
    precautions: Precautions,
    /// It changes all the time, so only a large change makes a note due.
    pub(super) clock_lag: Duration,
    is_there: bool,
    is_under_way: bool,
    /// The WAL has newly prepared space, which it may not use until a note with that length is durable.
    is_awaited: bool,
    next_at: Instant,
}

impl Notes {
    /// Continues from the note that recovery found, if any.
    pub(crate) fn new(identity: Identity, found: Option<Remembered>, tenure: Tenure) -> Self {
        Self {
            tenure: Some(tenure),
            newest: Remembered { member: Some(identity.member), ..found.unwrap_or_default() },
            details: Details { cluster: identity.cluster, ..Details::default() },
            only_copy: found.and_then(|note| note.only_copy),
            durable_only_copy: found.and_then(|note| note.only_copy),
            set_aside: found.and_then(|note| note.set_aside),
            precautions: found.unwrap_or_default().precautions,
            clock_lag: found.unwrap_or_default().clock_lag,
            is_there: found.is_some(),
            is_under_way: false,
            is_awaited: false,
            next_at: Instant(0),
        }
    }

    fn is_due(&self, mark: Mark) -> bool {
        let has_news = mark != self.newest.mark
            || self.newest.details != Some(self.details)
            || self.newest.only_copy != self.only_copy
            || self.newest.set_aside != self.set_aside
            || self.newest.precautions != self.precautions
            || self.newest.tenure != self.tenure
            || self.newest.clock_lag.abs_diff(self.clock_lag) > CLOCK_TOLERANCE;
        !self.is_under_way && mark.record > 0 && has_news
    }

    /// Sets [`Remembered::set_aside`] and [`Remembered::precautions`]. A change makes the next note due.
    pub(crate) fn record_set_aside(&mut self, state: Option<SavedState>, precautions: Precautions) {
        if (self.set_aside, self.precautions) != (state, precautions) {
            (self.set_aside, self.precautions) = (state, precautions);
            self.next_at = Instant(0);
        }
    }

    /// Sets [`Remembered::only_copy`], and makes the next note due at once.
    pub(crate) fn record_only_copy(&mut self, committed: Index) {
        if self.only_copy.replace(committed) != Some(committed) {
            self.next_at = Instant(0);
        }
    }

    /// Clears `only_copy` once the commit index has passed it. Versions before 0.4.0 can then run on this
    /// directory again.
    pub(crate) fn expire_only_copy(&mut self, committed: Index) {
        if self.only_copy.take_if(|recorded| *recorded < committed).is_some() {
            self.next_at = Instant(0);
        }
    }

    /// Whether `only_copy` is set, and the commit index has not passed it.
    pub(crate) fn has_only_copy(&self, committed: Index) -> bool {
        self.only_copy.is_some_and(|recorded| recorded >= committed)
    }

    /// Whether a note with the current `only_copy` value is durable.
    pub(crate) fn has_written_only_copy(&self) -> bool {
        !self.is_under_way && self.durable_only_copy == self.only_copy
    }

    /// Lets the next note skip the rest of the interval.
    pub(crate) fn hurry(&mut self) {
        self.next_at = Instant(0);
    }

    /// Whether a durable note shows that the WAL has held this record.
    pub(crate) fn covers(&self, record: u64) -> bool {
        !self.is_under_way && self.newest.mark.record >= record
    }

    /// See [`Details::is_dispensable`].
    pub(crate) fn set_dispensable(&mut self, is_dispensable: bool) {
        self.details.is_dispensable = is_dispensable;
    }

    /// Records a durable preallocation.
    ///
    /// Returns true if the WAL may use the space at once. That is only the case before its first record, when
    /// there is no note yet. Otherwise the WAL waits until [`Self::written`] returns true.
    pub(crate) fn prepared(&mut self, extent: Extent, mark: Mark) -> bool {
        let prepared = &mut self.details.prepared;
        match prepared.iter_mut().find(|noted| noted.segment == extent.segment) {
            Some(noted) => *noted = extent,
            None => *prepared = [prepared[1], extent],
        }
        self.is_awaited = mark.record > 0;
        !self.is_awaited
    }

    /// Notes the newest durable record if that is due.
    pub(crate) fn advance(
        &mut self,
        now: Instant,
        mark: Mark,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        // Until a larger lag is stored, a restart of all members would shorten TTLs.
        let has_lag_grown = self.clock_lag.saturating_sub(self.newest.clock_lag) > CLOCK_TOLERANCE;
        if (now >= self.next_at || self.is_awaited || has_lag_grown) && self.is_due(mark) {
            self.next_at = now + INTERVAL;
            self.write(mark, bulk, effects);
        }
    }

    /// Writes a note if anything has changed, without waiting for the interval. Also called at shutdown.
    pub(crate) fn write(&mut self, mark: Mark, bulk: &mut BulkLane, effects: &mut Effects) {
        if !self.is_due(mark) {
            return;
        }
        let (number, details) = (self.newest.number + 1, Some(self.details));
        self.newest = Remembered { number, mark, details, tenure: self.tenure, ..self.newest };
        self.newest.only_copy = self.only_copy;
        self.newest.set_aside = self.set_aside;
        self.newest.precautions = self.precautions;
        self.newest.clock_lag = self.clock_lag;
        let note = self.newest.operation();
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

    /// The note is durable. Returns true if the WAL has waited for it.
    pub(crate) fn written(&mut self) -> bool {
        (self.is_there, self.is_under_way) = (true, false);
        self.durable_only_copy = self.newest.only_copy;
        let is_noted = self.newest.details.is_some_and(|it| it.prepared == self.details.prepared);
        is_noted && core::mem::take(&mut self.is_awaited)
    }

    /// Handles a note that failed on a full disk. Returns true if the WAL was waiting for it.
    ///
    /// The WAL then continues without the note, because the deletions that free space must be logged first.
    pub(crate) fn failed(&mut self) -> bool {
        self.is_under_way = false;
        self.newest.mark = Mark::default();
        core::mem::take(&mut self.is_awaited)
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
        Remembered {
            number,
            mark,
            member: Some(MemberId(5)),
            details: None,
            tenure: None,
            only_copy: None,
            set_aside: None,
            precautions: Precautions::default(),
            clock_lag: Duration::ZERO,
            rescued: HardState::default(),
        }
    }

    #[test]
    fn damage_to_the_details_invalidates_the_note() {
        let prepared = [1, 2].map(|segment| Extent { segment, length: 4_160 });
        let details = Some(Details { cluster: ClusterId(7), is_dispensable: true, prepared });
        let detailed = Remembered { details, ..note(4) };
        let whole = [detailed.encode(), note(3).encode()].concat();
        assert_eq!(Remembered::decode(&whole.clone().into()), Some(detailed));
        for flipped in 52..97 {
            let mut bytes = whole.clone();
            bytes[flipped] ^= 1;
            assert_eq!(Remembered::decode(&bytes.into()), Some(note(3)), "byte {flipped}");
        }
    }

    #[test]
    fn only_earlier_versions_read_an_unreachable_record_number_beside_an_only_copy() {
        for (only_copy, stored) in [(None, 40), (Some(Index(4)), 40 + ROLLBACK_GUARD)] {
            let set_aside = Some(SavedState { index: Index(3), number: 2 });
            let clock_lag = Duration::from_millis(43);
            let rescued = HardState { term: Term(7), vote: only_copy.and(Some(MemberId(2))) };
            let written = Remembered { only_copy, set_aside, clock_lag, rescued, ..note(4) };
            let bytes = written.encode();
            assert_eq!(Reader::new(bytes.slice(16..)).u64().ok(), Some(stored));
            assert_eq!(Remembered::decode(&bytes), Some(written));
        }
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
