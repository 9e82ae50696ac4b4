//! Makes a store of the records of etcd's file, which come in the order of their revisions.
//!
//! The last version of each key is held back until it is known what follows it. So what a
//! compaction has made superfluous goes at once, whether or not etcd had come to that, and a version
//! whose lease is no more goes on without it.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use super::arena::Arena;
use super::history::{Founding, Placed};
use super::key_index::{KeyIndex, Versions};
use super::lease::Leases;
use super::snapshot::{Made, check_version, with_history};
use super::{Authorship, Lease, LeaseId, Record, Revision, Store};
use crate::codec::DecodeError;
use crate::raft::Index;

/// No history came so far: as many are left to go on with.
pub(super) const REVISION_MAX: i64 = 1 << 62;

/// A store in the making.
#[derive(Debug)]
pub struct Import {
    /// Of the newest record, or of the compaction if that is behind it.
    revision: i64,
    compact_revision: i64,
    last: Option<Revision>,
    keys: BTreeMap<Box<[u8]>, Key>,
    placed: Placed,
    removal: Option<Removal>,
    /// The first sub revision that is still free in the revision before the compacted one.
    free_sub: u32,
    leases: Leases,
    /// See [`Self::orphans`].
    orphans: u64,
}

/// Tombstones that follow each other. etcd counts each as a change; here a removal is one, however many
/// keys it has ended, and steps rely on that.
#[derive(Debug)]
struct Removal {
    place: Revision,
    /// Of the last one.
    sub: u32,
    ended: Record,
}

/// What is known of a key.
#[derive(Debug)]
struct Key {
    versions: Versions,
    /// The newest version, or the one that was ended.
    record: Record,
    /// Where the newest version was put, unless it was ended.
    alive: Option<Revision>,
}

impl Import {
    /// The entry that counts as having granted an imported lease.
    // In the log a revocation of what entry 0 has granted is a client's, who needs rights for it.
    // No client's grant is the first entry.
    pub(in crate::store) const GRANTED_AT: Index = Index(1);

    /// Of a history that was compacted to this revision; -1 if it never was.
    ///
    /// # Errors
    /// When it cannot have been.
    pub fn new(compact_revision: i64) -> Result<Self, &'static str> {
        if !(-1..REVISION_MAX).contains(&compact_revision) {
            return Err("a compaction revision that is out of range");
        }
        Ok(Self {
            revision: compact_revision.max(1),
            compact_revision,
            last: None,
            keys: BTreeMap::new(),
            placed: Placed::default(),
            removal: None,
            free_sub: 0,
            leases: Leases::default(),
            orphans: 0,
        })
    }

    /// Adds a lease. All of them come before the first key.
    ///
    /// # Errors
    /// When it has no name, or that of another one.
    pub fn grant(&mut self, id: LeaseId, ttl: u64, remaining: u64) -> Result<(), &'static str> {
        let lease = Lease { ttl, remaining: remaining.min(ttl), granted_at: Self::GRANTED_AT };
        match id != LeaseId(0) && self.leases.grant(id, lease) {
            true => Ok(()),
            false => Err("a lease with a zero or duplicate ID"),
        }
    }

    /// A revision at which nothing is left.
    ///
    /// # Errors
    /// When it comes behind a later one.
    pub fn pass(&mut self, main: i64, sub: i64) -> Result<Revision, &'static str> {
        let sub = u32::try_from(sub).map_err(|_| "a revision with too many changes")?;
        let place = Revision { main, sub };
        if !(2..REVISION_MAX).contains(&main) || self.last.is_some_and(|last| last >= place) {
            return Err("revisions that are out of order");
        }
        self.last = Some(place);
        if main + 1 == self.compact_revision {
            self.free_sub = sub.saturating_add(1);
        }
        self.revision = self.revision.max(main);
        Ok(place)
    }

    /// Adds a version that was put at this revision.
    ///
    /// # Errors
    /// When it cannot follow the one before it.
    pub fn put(&mut self, main: i64, sub: i64, record: Record) -> Result<(), &'static str> {
        let place = self.pass(main, sub)?;
        // All changes of the compacted revision itself are kept, as by Quorra's own compaction.
        let compacted = self.compact_revision;
        let known = self.keys.get_mut(record.key());
        let known = known.filter(|key| main > compacted || key.versions.newest().main == compacted);
        let Some(key) = known else {
            check_version(&record, place, None)?;
            let versions = Versions::one(place);
            let key = Key { versions, record: record.clone(), alive: Some(place) };
            self.keys.insert(record.key().into(), key);
            return Ok(());
        };
        let before = key.alive.map(|_| &key.record);
        check_version(&record, place, before)?;
        if let Some(at) = key.alive.replace(place) {
            self.placed.put(at, key.record.clone());
        }
        key.record = record;
        key.versions.put(place);
        Ok(())
    }

    /// A key was removed at this revision. What was removed before a compaction has left nothing.
    ///
    /// # Errors
    /// When there was nothing to be removed.
    pub fn remove(&mut self, main: i64, sub: i64, key: &[u8]) -> Result<(), &'static str> {
        self.remove_by(main, sub, key, Authorship::default())
    }

    /// [`Self::remove`] with the time and author of the deletion.
    pub(in crate::store) fn remove_by(
        &mut self,
        main: i64,
        sub: i64,
        key: &[u8],
        authorship: Authorship,
    ) -> Result<(), &'static str> {
        let place = self.pass(main, sub)?;
        if main < self.compact_revision {
            self.keys.remove(key);
            return Ok(());
        }
        if main == self.compact_revision && !self.keys.contains_key(key) {
            self.add_placeholder(key)?;
        }
        let known = self.keys.get_mut(key).and_then(|key| Some((key.alive.take()?, key)));
        let Some((at, key)) = known else {
            let is_left = main == self.compact_revision;
            return if is_left { Ok(()) } else { Err("a tombstone for a key that does not exist") };
        };
        let ended = key.record.clone();
        self.placed.put(at, ended.clone());
        let before = self.removal.take().filter(|before| {
            let follows = before.place.main == main && before.sub + 1 == place.sub;
            follows && before.ended.key() < ended.key()
        });
        let (sub, place) = (place.sub, before.map_or(place, |before| before.place));
        self.placed.remove(place, ended.clone(), authorship);
        key.versions.end(place);
        self.removal = Some(Removal { place, sub, ended });
        Ok(())
    }

    /// etcd keeps a tombstone at the compacted revision, so that a watch that starts there gets the
    /// event, but not the version before it. Here every tombstone needs a version to end.
    fn add_placeholder(&mut self, key: &[u8]) -> Result<(), &'static str> {
        let place = Revision { main: self.compact_revision - 1, sub: self.free_sub };
        // Revision 1 is the empty store.
        if place.main < 2 {
            return Ok(());
        }
        self.free_sub = place.sub.checked_add(1).ok_or("a revision with too many changes")?;
        let (record, versions) = (Record::placeholder(place.main, key), Versions::one(place));
        self.keys.insert(key.into(), Key { versions, record, alive: Some(place) });
        Ok(())
    }

    /// The store; and how many keys had a lease that does not exist: they have none now.
    ///
    /// # Errors
    /// When a revision behind the last compaction has no change.
    pub fn finish(mut self, slice_keys: usize) -> Result<(Store, u64), DecodeError> {
        let (mut index, mut live_hash) = (KeyIndex::default(), 0_u64);
        while let Some((_, Key { versions, mut record, alive })) = self.keys.pop_first() {
            if let Some(at) = alive {
                if !self.leases.has_that_of(&record) {
                    record = without_lease(&record);
                    self.orphans += 1;
                }
                self.leases.attach(&record);
                live_hash = live_hash.wrapping_add(record.hash());
                self.placed.put(at, record.clone());
            }
            index.push(record, versions);
        }
        let revisions = (self.revision, self.compact_revision);
        let mut founding = Founding::new(self.placed, revisions.1);
        founding.advance(usize::MAX)?;
        let (index, history) = with_history(index, founding, revisions.0)?;
        let (leases, swept) = (self.leases, self.compact_revision);
        let made = Made { index, history, arena: Arena::new(slice_keys), leases, live_hash, swept };
        Ok((made.store(self.compact_revision, slice_keys), self.orphans))
    }
}

fn without_lease(record: &Record) -> Record {
    let (created, modified) = (record.create_revision(), record.mod_revision());
    Record::new(created, modified, record.version(), 0, record.key(), record.value())
        .by(record.authorship())
}
