//! Every change that is still kept, in the order of revisions.
//!
//! The history is cut into chunks of [`CHUNK_REVISIONS`] main revisions, so a revision names its
//! chunk by division. In a chunk, `starts` says where the slots of each main revision begin:
//!
//! ```text
//! main     2        3                         4
//! slots    put a    put b  removal [a, c)     put a
//! starts   0        1                         3
//! ```
//!
//! A *slot* holds what one operation changed: a put, or a *removal* of any number of keys. The *place* of a
//! change is its `Revision`: the main revision and the operation within it.
//!
//! Few changes survive in compacted revisions. They are moved to `remains`, and their chunks are freed.

mod packed_keys;
mod packing;
mod placeholders;
mod remains;
mod tombstones;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::ops::Range;

pub(super) use self::packed_keys::PackedKeys;
pub(super) use self::packing::{PackedTombstone, is_of_packed_key};
use self::remains::Remains;
pub(super) use self::tombstones::Tombstones;
use super::cleanup_cost::KeyCount;
use super::{Authorship, Blocks, Record, Revision};
use crate::codec::DecodeError;

/// Main revisions in one chunk.
pub(super) const CHUNK_REVISIONS: i64 = if cfg!(test) { 8 } else { 4096 };

/// What one operation of a transaction changed.
#[derive(Clone, Debug)]
pub(super) enum Slot {
    /// A key was put. The record is empty if compaction has freed the version.
    Put(Record),
    /// Keys were removed.
    Removal(Box<Removed>),
}

/// The tombstones of one removal.
#[derive(Clone, Debug, Default)]
pub(super) struct Removed {
    /// Empty until the removal is complete.
    pub(super) ended: Tombstones,
    /// The time and author of the removal.
    pub(super) authorship: Authorship,
}

#[derive(Debug, Default)]
struct Chunk {
    /// For each main revision of the chunk, the index in `slots` of its first slot.
    starts: Vec<u32>,
    slots: Blocks<Slot>,
}

/// The changes of the store.
///
/// # Invariants
/// - Main revisions up to `settled` are *settled*: what compaction has left of them is in `remains`.
/// - All later ones, up to `revision`, are in `chunks`, with one slot for each writing operation, in order.
#[derive(Debug)]
pub(super) struct History {
    remains: Remains,
    settled: i64,
    chunks: VecDeque<Chunk>,
    /// The number of the first chunk.
    first: i64,
    revision: i64,
    bytes: u64,
    versions: KeyCount,
    /// The shared empty record that replaces a freed version.
    forgotten: Record,
    /// The deleted versions of compacted removals, to be dropped a slice at a time.
    litter: Vec<Tombstones>,
}

/// The memory that a version takes in addition to its encoding: index entry, slot and allocator overhead.
const VERSION_OVERHEAD_BYTES: usize = 96;

impl History {
    /// Creates a history at `revision` that holds no changes.
    pub(super) fn starting_at(revision: i64) -> Self {
        assert!(revision >= 0, "revisions are not negative");
        let first = revision / CHUNK_REVISIONS;
        let chunk = Chunk { starts: alloc::vec![0; offset(revision) + 1], ..Chunk::default() };
        Self {
            remains: Remains::default(),
            settled: revision,
            chunks: VecDeque::from([chunk]),
            first,
            revision,
            bytes: 0,
            versions: KeyCount::default(),
            forgotten: Record::default(),
            litter: Vec::new(),
        }
    }

    /// The newest main revision.
    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// An estimate of the memory that versions and tombstones take, equal on every member.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The versions that clients wrote.
    pub(super) fn versions(&self) -> KeyCount {
        self.versions
    }

    fn count(&mut self, slot: &Slot) {
        self.bytes += slot_bytes(slot);
        self.versions += KeyCount::of_slot(slot);
    }

    fn uncount(&mut self, place: Revision) {
        let slot = self.slot(place);
        let (bytes, versions) = (slot_bytes(slot), KeyCount::of_slot(slot));
        self.bytes -= bytes;
        self.versions -= versions;
    }

    /// Decrements the revision. Only used by a bug that the simulator injects to test its checkers.
    pub(super) fn forget_revision(&mut self) {
        self.revision -= 1;
    }

    /// Opens the next main revision.
    pub(super) fn begin(&mut self) {
        self.revision += 1;
        let number = self.revision / CHUNK_REVISIONS - self.first;
        if usize::try_from(number) == Ok(self.chunks.len()) {
            if let Some(full) = self.chunks.back_mut() {
                full.slots.shrink_to_fit();
                full.starts.shrink_to_fit();
            }
            self.chunks.push_back(Chunk::default());
        }
        let chunk = self.open_chunk();
        let start = u32::try_from(chunk.slots.len()).expect("a chunk holds less than 2^32 slots");
        chunk.starts.push(start);
    }

    /// Adds the next operation's change to the newest main revision.
    pub(super) fn push(&mut self, slot: Slot) -> Revision {
        self.count(&slot);
        let main = self.revision;
        let chunk = self.open_chunk();
        let start = *chunk.starts.last().expect("a main revision is open");
        let end = u32::try_from(chunk.slots.len()).expect("a chunk holds less than 2^32 slots");
        chunk.slots.push(slot);
        Revision { main, sub: end - start }
    }

    /// Appends a version to the settled revisions. Returns false, and adds nothing, unless all revisions are
    /// settled and `place` is within them and after every existing change.
    pub(super) fn push_settled(&mut self, place: Revision, record: &Record) -> bool {
        let fits = self.settled == self.revision
            && (2..=self.settled).contains(&place.main)
            && self.remains.last_place().is_none_or(|last| last < place);
        if fits {
            let slot = Slot::Put(record.clone());
            self.count(&slot);
            self.remains.push(place, place.sub, slot);
        }
        fits
    }

    /// The place of the newest change, if the newest main revision has one.
    pub(super) fn newest(&self) -> Revision {
        self.last_of(self.revision)
    }

    /// The place of a main revision's last change. If the revision has no change or is settled, returns
    /// `Revision::end_of(main)`, which is after any change in it.
    pub(super) fn last_of(&self, main: i64) -> Revision {
        match self.places_of(main).len() {
            0 => Revision::end_of(main),
            slots => {
                let last = u32::try_from(slots - 1).expect("a chunk holds less than 2^32 slots");
                Revision { main, sub: last }
            }
        }
    }

    /// Fills in the deleted versions of a removal, whose slot was added without them when it began.
    pub(super) fn complete(&mut self, place: Revision, ended: Blocks<Record>) {
        let pushed = core::mem::replace(self.tombstones_mut(place), Tombstones::Versions(ended));
        assert!(pushed.len() == 0, "a removal is completed once");
        self.bytes += slot_bytes(self.slot(place));
    }

    /// The change at a place that is known to exist.
    pub(super) fn slot(&self, place: Revision) -> &Slot {
        if place.main <= self.settled {
            return self.remains.slot(place);
        }
        &self.chunk(place.main).slots[self.at(place)]
    }

    /// The version that was put at a place.
    pub(super) fn record(&self, place: Revision) -> &Record {
        match self.slot(place) {
            Slot::Put(record) => record,
            Slot::Removal(_) => panic!("only a put has a record: {place:?}"),
        }
    }

    /// Whether keys were removed at a place.
    pub(super) fn is_removal(&self, place: Revision) -> bool {
        matches!(self.slot(place), Slot::Removal(_))
    }

    /// The changes of a main revision, in order. For a settled revision, those that compaction has left.
    pub(super) fn slots_of(&self, main: i64) -> impl Iterator<Item = &Slot> {
        let remains = self.remains.slots_of(main);
        remains.chain(self.places_of(main).map(move |at| &self.chunk(main).slots[at]))
    }

    /// Like `slots_of`, with each slot's place and the number of earlier changes in its transaction.
    pub(super) fn changes_of(&self, main: i64) -> impl Iterator<Item = (Revision, usize, &Slot)> {
        let mut before = 0;
        let dense = (0..).zip(self.places_of(main)).map(move |(sub, at)| {
            let slot = &self.chunk(main).slots[at];
            let changes = match slot {
                Slot::Put(_) => 1,
                Slot::Removal(removed) => removed.ended.len(),
            };
            before += changes;
            (Revision { main, sub }, before - changes, slot)
        });
        self.remains.changes_of(main).chain(dense)
    }

    /// The first main revision at or after `main` that may have a change.
    pub(super) fn next_revision(&self, main: i64) -> Option<i64> {
        let settled = self.remains.next_revision(main);
        settled.or_else(|| Some(main.max(self.settled + 1)).filter(|main| *main <= self.revision))
    }

    /// All changes.
    pub(super) fn slots(&self) -> impl Iterator<Item = &Slot> {
        let dense = self.settled + 1..=self.revision;
        self.remains.slots().chain(dense.flat_map(|main| self.slots_of(main)))
    }

    /// Where the slots of a main revision lie in its chunk. A settled one has none.
    fn places_of(&self, main: i64) -> Range<usize> {
        if main <= self.settled || main > self.revision {
            return 0..0;
        }
        let (chunk, at) = (self.chunk(main), offset(main));
        let end = chunk.starts.get(at + 1).map_or(chunk.slots.len(), |end| *end as usize);
        chunk.starts[at] as usize..end
    }

    fn at(&self, place: Revision) -> usize {
        self.chunk(place.main).starts[offset(place.main)] as usize + place.sub as usize
    }

    fn chunk(&self, main: i64) -> &Chunk {
        &self.chunks[self.number(main)]
    }

    fn chunk_mut(&mut self, main: i64) -> &mut Chunk {
        let number = self.number(main);
        &mut self.chunks[number]
    }

    fn number(&self, main: i64) -> usize {
        usize::try_from(main / CHUNK_REVISIONS - self.first).expect("the revision is kept")
    }

    fn open_chunk(&mut self) -> &mut Chunk {
        self.chunks.back_mut().expect("a history has a chunk")
    }
}

/// The operations that compaction uses.
impl History {
    /// Frees the version at this place, if it is a put. Tombstones are freed when their revision is settled.
    pub(super) fn forget(&mut self, place: Revision) {
        let Slot::Put(record) = self.slot(place) else { return };
        assert!(!record.is_forgotten(), "a version is forgotten once");
        record.release();
        self.uncount(place);
        if place.main <= self.settled {
            return self.remains.forget(place, &self.forgotten);
        }
        let at = self.at(place);
        self.chunk_mut(place.main).slots[at] = Slot::Put(self.forgotten.clone());
    }

    /// The newest settled revision. For changes up to this revision, a checkpoint (a Raft snapshot on disk)
    /// stores [`Self::changes_before`] as the sub-revision.
    pub(super) fn settled(&self) -> i64 {
        self.settled
    }

    /// The number of earlier changes in the same transaction. `place` must be in a settled revision.
    pub(super) fn changes_before(&self, place: Revision) -> u32 {
        self.remains.changes_before(place)
    }

    /// Moves the surviving changes up to revision `to` from their chunks to `remains`, within the budget
    /// `keys`. Returns whether it has finished.
    ///
    /// Obsolete versions must have been freed already. Tombstones are freed here, except those of `to`
    /// itself, which a watch that starts at `to` must still get.
    pub(super) fn settle(&mut self, to: i64, keys: &mut usize) -> bool {
        if self.settled < to {
            let ended = self.remains.forget_removals(self.settled, &self.forgotten);
            ended.into_iter().for_each(|ended| self.discard(ended));
        }
        while self.settled < to {
            if !self.clear_litter(keys) || *keys == 0 {
                return false;
            }
            let main = self.settled + 1;
            *keys = keys.saturating_sub(1 + self.places_of(main).len());
            self.settle_revision(main, main == to);
            self.settled = main;
            while self.chunks.len() > 1 && (self.first + 1) * CHUNK_REVISIONS <= main + 1 {
                self.chunks.pop_front();
                self.first += 1;
            }
        }
        if self.settled == self.revision {
            // All slots of the newest chunk are empty now. Free them here, because the chunk itself is freed
            // only once it is full, which may take a long time.
            let chunk = self.open_chunk();
            chunk.slots = Blocks::default();
            chunk.starts.fill(0);
        }
        self.clear_litter(keys)
    }

    fn settle_revision(&mut self, main: i64, keeps_removals: bool) {
        let mut before = 0_usize;
        for (sub, at) in (0..).zip(self.places_of(main)) {
            let taken = Slot::Put(self.forgotten.clone());
            let slot = core::mem::replace(&mut self.chunk_mut(main).slots[at], taken);
            let place = Revision { main, sub };
            let changes_before = u32::try_from(before).unwrap_or(u32::MAX);
            match slot {
                Slot::Put(record) => {
                    before += 1;
                    if !record.is_forgotten() {
                        self.remains.push(place, changes_before, Slot::Put(record));
                    }
                }
                Slot::Removal(removed) => {
                    before += removed.ended.len();
                    if keeps_removals {
                        self.remains.push(place, changes_before, Slot::Removal(removed));
                    } else {
                        self.discard(removed.ended);
                    }
                }
            }
        }
    }

    fn discard(&mut self, ended: Tombstones) {
        self.bytes -= ended.bytes() as u64;
        self.litter.push(ended);
    }

    /// Frees `litter`, within the budget `keys`. Returns whether none is left.
    fn clear_litter(&mut self, keys: &mut usize) -> bool {
        while let Some(ended) = self.litter.last_mut() {
            if *keys == 0 {
                return false;
            }
            *keys -= 1;
            if !ended.dismantle() {
                self.litter.pop();
            }
        }
        true
    }

    /// Drops up to `changes` changes, the newest first. Whether none is left.
    pub(super) fn dismantle(&mut self, mut changes: usize) -> bool {
        while changes > 0 {
            let Some(chunk) = self.chunks.back_mut() else {
                let is_empty = self.remains.dismantle(&mut changes, &mut self.litter);
                return is_empty && self.clear_litter(&mut changes);
            };
            changes -= 1;
            let was_part = match chunk.slots.last_mut() {
                Some(Slot::Removal(removed)) => removed.ended.dismantle(),
                Some(Slot::Put(_)) | None => false,
            };
            if !was_part && !chunk.slots.pop() {
                self.chunks.pop_back();
            }
        }
        false
    }
}

/// Collects changes in any order, from which a history is then built.
#[derive(Debug, Default)]
pub(super) struct Placed {
    /// By the number of the chunk.
    chunks: BTreeMap<i64, Vec<(Revision, Slot)>>,
    /// Tombstones in key order.
    removals: BTreeMap<Revision, Box<Removed>>,
}

impl Placed {
    pub(super) fn put(&mut self, place: Revision, record: Record) {
        self.chunks.entry(chunk_of(place)).or_default().push((place, Slot::Put(record)));
    }

    /// Adds the tombstone of a version. The tombstones of one place must arrive in key order.
    pub(super) fn remove(
        &mut self,
        place: Revision,
        ended: Record,
        authorship: Authorship,
    ) -> Result<(), &'static str> {
        let removed = self.removals.entry(place).or_default();
        removed.ended.versions_mut().ok_or("a removal is partly packed")?.push(ended);
        removed.authorship = authorship;
        Ok(())
    }

    /// The changes of the first chunk that has any, the last one first.
    fn take_chunk(&mut self) -> Vec<(Revision, Slot)> {
        let removed = self.removals.first_key_value().map(|(place, _)| chunk_of(*place));
        let put = self.chunks.first_key_value().map(|(number, _)| *number);
        let Some(number) = put.into_iter().chain(removed).min() else { return Vec::new() };
        let mut changes = self.chunks.remove(&number).unwrap_or_default();
        while let Some(first) = self.removals.first_entry()
            && chunk_of(*first.key()) == number
        {
            let (place, removed) = first.remove_entry();
            changes.push((place, Slot::Removal(removed)));
        }
        changes.sort_unstable_by_key(|(place, _)| Reverse(*place));
        changes
    }
}

/// The number of the chunk that a change is in.
fn chunk_of(place: Revision) -> i64 {
    place.main / CHUNK_REVISIONS
}

/// Maps old places to new ones, for changes whose `sub` was renumbered because earlier operations of their
/// revision are gone.
pub(super) type Moved = BTreeMap<Revision, Revision>;

/// Builds a history from collected changes, in slices.
#[derive(Debug)]
pub(super) struct Founding {
    placed: Placed,
    /// The remaining changes of the current chunk, in reverse order.
    open: Vec<(Revision, Slot)>,
    last: Option<Revision>,
    history: History,
    moved: Moved,
    /// The versions whose change was renumbered. The index entries of their keys must be updated.
    touched: Vec<Record>,
}

impl Founding {
    /// `swept` is the revision up to which compaction has freed versions. Every later revision must have a
    /// change in `placed`.
    pub(super) fn new(placed: Placed, swept: i64) -> Self {
        // The first revision is that of an empty store.
        let history = History::starting_at(swept.max(1));
        let (open, touched) = (Vec::new(), Vec::new());
        Self { placed, open, last: None, history, moved: Moved::new(), touched }
    }

    /// Adds up to `changes` changes to the history. Returns true if none is left.
    ///
    /// # Errors
    /// When two changes have the same place, or a revision has no change.
    pub(super) fn advance(&mut self, changes: usize) -> Result<bool, DecodeError> {
        for _ in 0..changes {
            if self.open.is_empty() {
                self.open = self.placed.take_chunk();
            }
            let Some((place, slot)) = self.open.pop() else { return Ok(true) };
            self.take(place, slot).map_err(|rule| DecodeError { rule, offset: 0 })?;
        }
        Ok(false)
    }

    fn take(&mut self, place: Revision, slot: Slot) -> Result<(), &'static str> {
        if self.last.replace(place) == Some(place) {
            return Err("two changes have the same revision and sub-revision");
        }
        let history = &mut self.history;
        if place.main <= history.settled {
            history.count(&slot);
            history.remains.push(place, place.sub, slot);
            return Ok(());
        }
        if history.revision < place.main {
            history.begin();
        }
        if history.revision != place.main {
            return Err("a revision in the history has no changes");
        }
        let new = history.push(slot);
        if new != place {
            self.moved.insert(place, new);
            match history.slot(new) {
                Slot::Put(record) => self.touched.push(record.clone()),
                Slot::Removal(removed) => self.touched.extend(removed.ended.versions().cloned()),
            }
        }
        Ok(())
    }

    /// Returns the history, the renumbered places, and the versions that they affect. `advance` must have
    /// finished.
    ///
    /// # Errors
    /// When the history does not end at `revision`.
    pub(super) fn finish(
        self,
        revision: i64,
    ) -> Result<(History, Moved, Vec<Record>), DecodeError> {
        assert!(self.open.is_empty(), "a history is finished when it has all of its changes");
        match self.history.revision == revision {
            true => Ok((self.history, self.moved, self.touched)),
            false => {
                Err(DecodeError { rule: "the history ends before the store's revision", offset: 0 })
            }
        }
    }
}

/// A main revision's offset within its chunk.
pub(super) fn offset(main: i64) -> usize {
    usize::try_from(main % CHUNK_REVISIONS).expect("below a chunk's length")
}

fn slot_bytes(slot: &Slot) -> u64 {
    match slot {
        // This record has no value, and at most holds the key of a tombstone. If it counted for more,
        // deleting and compacting small values would not get the store below its quota.
        Slot::Put(record) if !record.is_real() => record.key().len() as u64,
        Slot::Put(record) => (record.encoded_bytes() + VERSION_OVERHEAD_BYTES) as u64,
        Slot::Removal(removed) => removed.ended.bytes() as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_three_words() {
        assert_eq!(size_of::<Slot>(), 3 * size_of::<usize>());
        assert_eq!(size_of::<Tombstones>(), size_of::<Blocks<Record>>());
    }

    #[test]
    fn places_are_found_across_chunks() {
        let mut history = History::starting_at(CHUNK_REVISIONS - 3);
        let mut places = Vec::new();
        for main in CHUNK_REVISIONS - 2..3 * CHUNK_REVISIONS {
            history.begin();
            for sub in 0..main % 3 {
                let record = Record::new(main, main, sub, 0, b"k", b"v");
                places.push((history.push(Slot::Put(record)), sub));
            }
        }
        assert_eq!(history.revision(), 3 * CHUNK_REVISIONS - 1);
        // Settling moves records in memory, but their places must still resolve to them.
        for settled in [0, CHUNK_REVISIONS, CHUNK_REVISIONS + 5, 3 * CHUNK_REVISIONS - 1] {
            let mut keys = usize::MAX;
            assert!(history.settle(settled, &mut keys));
            for (place, sub) in &places {
                let record = history.record(*place);
                assert_eq!((record.mod_revision(), record.version()), (place.main, *sub));
                assert_eq!(i64::from(place.sub), *sub);
                assert_eq!(history.slots_of(place.main).count() as i64, place.main % 3);
            }
        }
        assert_eq!(history.slots_of(1).count(), 0);
        assert_eq!(history.slots().count(), places.len());
    }
}
