//! Rebuilds the store from its serialized form, which module `snapshot` writes and describes.
//!
//! The *place* of a change is its `Revision`: the main revision and the operation within it. A *sweep* frees
//! the versions that a compaction has made obsolete. It may *pack* a deleted key, which leaves only its name.
//! A key whose history does not fit one block continues in the next, with its *rest*.

use alloc::boxed::Box;

use super::arena::Arena;
use super::census::Census;
use super::compaction::Compaction;
use super::content::Content;
use super::defragmentation::Defragmentation;
use super::hashed::Remembered;
use super::history::{Founding, History, Placed, is_of_packed_key};
use super::key_index::{KeyIndex, Versions};
use super::lease::{Lease, Leases};
use super::read_buffers::ReadBuffers;
use super::record::validated;
use super::removal::Removals;
use super::snapshot::NANOSECONDS;
use super::statistics::Statistics;
use super::watch_index::WatchIndex;
use super::{Author, Authorship, LeaseId, Record, Revision, Store};
use crate::codec::{DecodeError, Reader};
use crate::limits::SLICE_KEYS;
use crate::time::WallTime;

/// Makes a store of what [`Snapshot`](super::Snapshot) wrote.
#[derive(Debug)]
pub struct Loader {
    revision: i64,
    compact_revision: i64,
    /// See `Snapshot::swept`.
    swept: i64,
    /// The checkpoint's format version. Timestamps exist from version 3 on, and authors from version 5.
    version: u8,
    /// The last key read, which may continue in the next block.
    open: Option<Open>,
    keys: u64,
    live_hash: u64,
    leases: Leases,
    /// What was found wrong with a complete key.
    defect: Option<&'static str>,
    kept: Kept,
    arena: Arena,
    sampled_up_to: i64,
    sample: Option<(i64, WallTime)>,
}

/// A key of which more changes may come.
#[derive(Debug)]
struct Open {
    /// A version that has the key.
    key: Record,
    versions: Versions,
    /// The newest version, unless it was deleted.
    alive: Option<Record>,
}

/// What is kept of the changes.
#[derive(Debug)]
enum Kept {
    /// Everything.
    All(KeyIndex, Placed),
    /// Everything, while the history is being built. The index is adjusted to it afterwards.
    Founding(KeyIndex, Box<Founding>),
    /// Only the places, which suffice to verify the checkpoint.
    Places(Census),
}

impl Loader {
    /// For a snapshot pinned at `revision`.
    ///
    /// # Errors
    /// When no store can have these revisions.
    pub fn new(revision: i64, compact_revision: i64, version: u8) -> Result<Self, DecodeError> {
        if revision < 1 || compact_revision < -1 || compact_revision > revision {
            return Err(DecodeError { rule: "the store's revisions are out of range", offset: 0 });
        }
        let kept = Kept::All(KeyIndex::default(), Placed::default());
        Ok(Self {
            revision,
            compact_revision,
            swept: compact_revision,
            version,
            open: None,
            keys: 0,
            live_hash: 0,
            leases: Leases::default(),
            defect: None,
            kept,
            arena: Arena::new(SLICE_KEYS),
            sampled_up_to: 0,
            sample: None,
        })
    }

    /// Sets the slice size of the store. It must be called before anything is loaded.
    pub(in crate::store) fn with_slices_of(self, slice_keys: usize) -> Self {
        Self { arena: Arena::new(slice_keys), ..self }
    }

    /// Makes the loader only verify. The resulting store has the revision and the hash, but no keys.
    #[must_use]
    pub fn verifying(self) -> Self {
        Self { kept: Kept::Places(Census::new(self.compact_revision)), ..self }
    }

    /// Makes the loader compute [`Self::sample`] up to this revision.
    pub(in crate::store) fn sampling(self, sampled_up_to: i64) -> Self {
        Self { sampled_up_to, ..self }
    }

    /// The revision and time of the newest change that has a known time, up to the revision given to
    /// `sampling`.
    pub(in crate::store) fn sample(&self) -> Option<(i64, WallTime)> {
        self.sample
    }

    /// Reads the revision up to which the store was swept. It must precede all leases and keys.
    ///
    /// # Errors
    /// When it is malformed, out of range, or out of order.
    pub fn load_swept(&mut self, reader: &mut Reader) -> Result<(), DecodeError> {
        let swept = reader.i64()?;
        let is_first = self.open.is_none() && self.leases.iter().next().is_none();
        if !is_first || !(-1..self.compact_revision).contains(&swept) {
            return Err(reader.error("the compacted revision does not match the store"));
        }
        self.swept = swept;
        if let Kept::Places(census) = &mut self.kept {
            *census = Census::new(swept);
        }
        reader.end()
    }

    /// Reads leases up to the end of the block.
    ///
    /// # Errors
    /// When a lease is invalid, or follows a key.
    pub fn load_leases(&mut self, items: &mut Reader) -> Result<(), DecodeError> {
        if self.open.is_some() {
            return Err(items.error("a lease follows the first key"));
        }
        while items.remaining() > 0 {
            let (id, lease) = Lease::read(items)?;
            if id == LeaseId(0) || !self.leases.grant(id, lease) {
                return Err(items.error("a lease has a zero or duplicate ID"));
            }
        }
        Ok(())
    }

    /// Reads keys up to the end of the block.
    ///
    /// # Errors
    /// When a key or its changes are invalid or out of order.
    pub fn load(&mut self, items: &mut Reader) -> Result<(), DecodeError> {
        self.load_from(items, &ReadBuffers::default())
    }

    /// Like [`Self::load`], but `items` is the current chunk of `buffers`. Large records may then share the
    /// buffers' memory instead of being copied.
    pub(in crate::store) fn load_from(
        &mut self,
        items: &mut Reader,
        buffers: &ReadBuffers,
    ) -> Result<(), DecodeError> {
        while items.remaining() > 0 {
            let last = self.close();
            let open = self.load_changes(items, buffers, None)?;
            if last.is_some_and(|last| last.key() >= open.key.key()) {
                return Err(items.error("keys are out of order"));
            }
            self.keys = self.keys.saturating_add(1);
            self.open = Some(open);
        }
        Ok(())
    }

    /// Like `load`, for a block that begins with the rest of the last key.
    ///
    /// # Errors
    /// See [`Self::load`].
    pub fn load_rest(&mut self, items: &mut Reader) -> Result<(), DecodeError> {
        self.load_rest_from(items, &ReadBuffers::default())
    }

    /// [`Self::load_rest`] for the current chunk of `buffers`.
    pub(in crate::store) fn load_rest_from(
        &mut self,
        items: &mut Reader,
        buffers: &ReadBuffers,
    ) -> Result<(), DecodeError> {
        let open =
            self.open.take().ok_or_else(|| items.error("a continuation has no preceding key"))?;
        self.open = Some(self.load_changes(items, buffers, Some(open))?);
        self.load_from(items, buffers)
    }

    /// Completes the open key, and adds it to the hash, its lease and the index. Returns one of its versions.
    fn close(&mut self) -> Option<Record> {
        let Open { key, mut versions, alive } = self.open.take()?;
        if let Some(alive) = alive {
            self.live_hash = self.live_hash.wrapping_add(alive.hash());
            let is_orphaned = match &self.kept {
                Kept::All(..) | Kept::Founding(..) => !self.leases.attach(&alive),
                Kept::Places(_) => !self.leases.has_that_of(&alive),
            };
            if is_orphaned {
                self.defect = Some("a key has a lease that does not exist");
            }
        }
        if is_of_packed_key(versions.oldest()) {
            match versions.len() {
                1 => self.defect = Some("a packed key has no tombstone"),
                2 => return Some(key),
                _ => versions.forget(2),
            }
        }
        if let Kept::All(index, _) = &mut self.kept {
            index.push(key.clone(), versions);
        }
        Some(key)
    }

    fn load_changes(
        &mut self,
        items: &mut Reader,
        buffers: &ReadBuffers,
        mut open: Option<Open>,
    ) -> Result<Open, DecodeError> {
        let count = items.count()?;
        for _ in 0..count {
            let place = self.read_place(items)?;
            if open.as_ref().is_some_and(|open| open.versions.newest() >= place) {
                return Err(items.error("the changes of a key are out of order"));
            }
            let put = items.flag()?;
            let put = put.then(|| self.read_record(place, items, buffers)).transpose()?;
            let authorship = match put {
                Some(_) => Authorship::default(),
                None => self.read_authorship(items)?,
            };
            match (put, &mut open) {
                (Some(record), open) if is_of_packed_key(place) => {
                    if open.is_some() || record.is_real() || place.main >= self.swept {
                        return Err(items.error("a version has the place of a packed key"));
                    }
                    put_version(open, place, record).map_err(|rule| items.error(rule))?;
                }
                (Some(record), open) => {
                    let before = open.as_ref().and_then(|open| open.alive.as_ref());
                    check_version(&record, place, before).map_err(|rule| items.error(rule))?;
                    self.keep(place, &record, None).map_err(|rule| items.error(rule))?;
                    put_version(open, place, record).map_err(|rule| items.error(rule))?;
                }
                (None, Some(Open { versions, alive, .. })) if alive.is_some() => {
                    let is_packed = is_of_packed_key(versions.newest());
                    versions.end(place);
                    if let Some(ended) = alive.take() {
                        let kept = match is_packed {
                            true => self.keep_packed(place, &ended, authorship),
                            false => self.keep(place, &ended, Some(authorship)),
                        };
                        kept.map_err(|rule| items.error(rule))?;
                    }
                }
                (None, _) => {
                    return Err(items.error("a tombstone deletes a key that does not exist"));
                }
            }
        }
        open.filter(|_| count > 0).ok_or_else(|| items.error("a key without changes"))
    }

    fn read_record(
        &mut self,
        place: Revision,
        items: &mut Reader,
        buffers: &ReadBuffers,
    ) -> Result<Record, DecodeError> {
        let stored = items.block()?;
        let length = stored.len();
        let encoded = validated(stored, self.version)?;
        if matches!(self.kept, Kept::Places(_)) || is_of_packed_key(place) {
            return Ok(Record::transient(encoded));
        }
        // A record in an older format was converted to a longer encoding, so the buffer's bytes cannot be
        // used.
        let locate =
            || buffers.locate(length, items.remaining()).filter(|_| encoded.len() == length);
        Ok(self.arena.load(&encoded, locate))
    }

    /// When a tombstone was made, and by whom.
    fn read_authorship(&self, items: &mut Reader) -> Result<Authorship, DecodeError> {
        let milliseconds = if self.version > 2 { items.varint()? } else { 0 };
        let milliseconds = i64::try_from(milliseconds).unwrap_or(i64::MAX);
        let author = if self.version > 4 { items.varint()? } else { 0 };
        let author =
            u16::try_from(author).map_err(|_| items.error("an author number is unknown"))?;
        let time = WallTime(milliseconds.saturating_mul(NANOSECONDS));
        Ok(Authorship { time, author: Author(author) })
    }

    /// Keeps a put, or a version's tombstone.
    fn keep(
        &mut self,
        place: Revision,
        record: &Record,
        tombstone: Option<Authorship>,
    ) -> Result<(), &'static str> {
        self.add_sample(place, || {
            tombstone.or_else(|| record.is_real().then(|| record.authorship()))
        });
        match (&mut self.kept, tombstone) {
            (Kept::All(_, placed), Some(by)) => placed.remove(place, record.clone(), by)?,
            (Kept::All(_, placed), None) => placed.put(place, record.clone()),
            (Kept::Places(census), _) => return census.count(place, tombstone.is_some()),
            (Kept::Founding(..), _) => return Err("there are more changes than were declared"),
        }
        Ok(())
    }

    /// Keeps the tombstone of a packed key.
    fn keep_packed(
        &mut self,
        place: Revision,
        placeholder: &Record,
        by: Authorship,
    ) -> Result<(), &'static str> {
        self.add_sample(place, || Some(by));
        match &mut self.kept {
            _ if place.main != self.swept => {
                Err("a packed key was not deleted at the compacted revision")
            }
            Kept::All(_, placed) => placed.pack(place, placeholder.key(), by),
            _ => self.keep(place, placeholder, Some(by)),
        }
    }

    fn add_sample(&mut self, place: Revision, by: impl FnOnce() -> Option<Authorship>) {
        if place.main <= self.sampled_up_to {
            self.sample =
                self.sample.max(by().filter(|by| by.time.0 > 0).map(|by| (place.main, by.time)));
        }
    }

    fn read_place(&self, items: &mut Reader) -> Result<Revision, DecodeError> {
        let main = items.varint()?.cast_signed();
        match u32::try_from(items.varint()?) {
            Ok(sub) if (2..=self.revision).contains(&main) => Ok(Revision { main, sub }),
            _ => Err(items.error("a change outside of the snapshot's revisions")),
        }
    }

    /// How many keys were read.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// Builds the history by up to `changes` more changes, after all blocks are loaded. Returns true once
    /// [`Self::finish`] has little left to do.
    ///
    /// # Errors
    /// When two changes have the same place, or a revision has no change.
    pub(in crate::store) fn found(&mut self, changes: usize) -> Result<bool, DecodeError> {
        self.close();
        if let Kept::All(index, placed) = &mut self.kept {
            let (index, placed) = (core::mem::take(index), core::mem::take(placed));
            self.kept = Kept::Founding(index, Box::new(Founding::new(placed, self.swept)));
        }
        match &mut self.kept {
            Kept::Founding(_, founding) => founding.advance(changes),
            Kept::All(..) | Kept::Places(_) => Ok(true),
        }
    }

    /// Returns the store, and the census used to verify it, which may be too large to drop at once.
    ///
    /// # Errors
    /// See [`Self::found`].
    pub(in crate::store) fn finish(
        mut self,
        slice_keys: usize,
    ) -> Result<(Store, Census), DecodeError> {
        self.found(usize::MAX)?;
        if let Some(rule) = self.defect {
            return Err(DecodeError { rule, offset: 0 });
        }
        let ((index, history), census) = match self.kept {
            Kept::All(..) => panic!("a history is made of what is kept"),
            Kept::Founding(index, founding) => {
                (with_history(index, *founding, self.revision)?, Census::new(self.swept))
            }
            Kept::Places(census) => {
                census.finish(self.revision)?;
                ((KeyIndex::default(), History::starting_at(self.revision)), census)
            }
        };
        let Self { leases, live_hash, swept, mut arena, .. } = self;
        arena.plan();
        let made = Made { index, history, arena, leases, live_hash, swept };
        Ok((made.store(self.compact_revision, slice_keys), census))
    }
}

/// The parts of a store that was loaded or imported.
pub(super) struct Made {
    pub(super) index: KeyIndex,
    pub(super) history: History,
    pub(super) arena: Arena,
    pub(super) leases: Leases,
    pub(super) live_hash: u64,
    /// See `Snapshot::swept`.
    pub(super) swept: i64,
}

impl Made {
    /// The store, which was compacted to this revision.
    pub(super) fn store(self, compact_revision: i64, slice_keys: usize) -> Store {
        let Self { index, history, arena, leases, live_hash, swept } = self;
        let content = Content {
            index,
            history,
            arena,
            defragmentation: Defragmentation::default(),
            removals: Removals::default(),
            leases,
            live_hash,
            compact_revision,
            compaction: Compaction::new(swept),
            remembered: Remembered::default(),
            authorship: Authorship::default(),
            statistics: Statistics::default(),
            watches: WatchIndex::default(),
        };
        Store::with_content(content, slice_keys)
    }
}

/// Finishes the history, and updates the index for the places that were renumbered.
pub(super) fn with_history(
    mut index: KeyIndex,
    founding: Founding,
    revision: i64,
) -> Result<(KeyIndex, History), DecodeError> {
    let (history, moved, mut touched) = founding.finish(revision)?;
    touched.sort_unstable_by(|one, other| one.key().cmp(other.key()));
    touched.dedup_by(|one, other| one.key() == other.key());
    for version in touched {
        if let Some(mut changes) = index.changes(version.key()) {
            changes.move_places(&moved);
        }
    }
    Ok((index, history))
}

/// Adds a version to the open key, or opens a key with it.
fn put_version(
    open: &mut Option<Open>,
    place: Revision,
    record: Record,
) -> Result<(), &'static str> {
    match open {
        None => {
            let (key, versions) = (record.clone(), Versions::one(place));
            *open = Some(Open { key, versions, alive: Some(record) });
        }
        Some(open) if open.key.key() == record.key() => {
            // The index must not keep the placeholder of a packed key, which may hold a read buffer.
            if open.versions.len() == 2 && is_of_packed_key(open.versions.oldest()) {
                open.key = record.clone();
            }
            open.versions.put(place);
            open.alive = Some(record);
        }
        Some(_) => return Err("the versions of a key have different key names"),
    }
    Ok(())
}

pub(super) fn check_version(
    record: &Record,
    place: Revision,
    before: Option<&Record>,
) -> Result<(), &'static str> {
    if record.mod_revision() != place.main {
        return Err("a version has the wrong revision");
    }
    match before {
        Some(before) if record.create_revision() != before.create_revision() => {
            Err("a key was created twice without a deletion")
        }
        Some(before) if before.version().checked_add(1) != Some(record.version()) => {
            Err("the versions of a key have a gap")
        }
        _ => Ok(()),
    }
}
