//! Builds a store from the records of etcd's database file, which arrive in revision order.
//!
//! The newest version of each key is held back until its successor is known. Compacted versions can then be
//! dropped at once, even if etcd had not removed them yet, and a live version can be detached from a lease
//! that no longer exists.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use super::arena::Arena;
use super::history::{Founding, Placed};
use super::key_index::{KeyIndex, Versions};
use super::lease::Leases;
use super::loader::{Made, check_version, with_history};
use super::{Authorship, Lease, LeaseId, Record, Revision, Store};
use crate::codec::DecodeError;
use crate::raft::Index;

/// The highest revision that is accepted. No real history reaches it, and it leaves room for 2^62 more
/// revisions before an overflow.
pub(super) const REVISION_MAX: i64 = 1 << 62;

/// A store that is being built from etcd's records.
#[derive(Debug)]
pub struct Import {
    /// The revision of the newest record, or the compacted revision if that is higher.
    revision: i64,
    compact_revision: i64,
    last: Option<Revision>,
    keys: BTreeMap<Box<[u8]>, Key>,
    placed: Placed,
    removal: Option<Removal>,
    /// The first sub revision that is still free in the revision before the compacted one.
    free_sub: u32,
    leases: Leases,
    /// The number of live keys whose lease does not exist.
    orphans: u64,
}

/// A run of consecutive tombstones. etcd counts each as a change. Here they become one delete operation,
/// because code that limits its work per step expects few operations in a revision.
#[derive(Debug)]
struct Removal {
    place: Revision,
    /// etcd's sub-revision of the last tombstone.
    sub: u32,
    ended: Record,
}

/// What is known of a key.
#[derive(Debug)]
struct Key {
    versions: Versions,
    /// The newest version, even if it was deleted.
    record: Record,
    /// The revision of the newest version, unless it was deleted.
    alive: Option<Revision>,
}

impl Import {
    /// The log index that is recorded as the grant of an imported lease, which has no real log entry.
    // Not 0: a revocation in the log carries the grant's index if the lease has expired, and 0 if a client
    // requested it, which needs permissions. Index 1 is safe because the first entry is never a client's
    // grant.
    pub(in crate::store) const GRANTED_AT: Index = Index(1);

    /// Starts importing a history that was compacted to this revision, or -1 if it never was.
    ///
    /// # Errors
    /// When the revision is out of range.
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

    /// Adds a lease. All leases must be added before the first key.
    ///
    /// # Errors
    /// When its ID is zero or a duplicate.
    pub fn grant(&mut self, id: LeaseId, ttl: u64, remaining: u64) -> Result<(), &'static str> {
        let lease = Lease { ttl, remaining: remaining.min(ttl), granted_at: Self::GRANTED_AT };
        match id != LeaseId(0) && self.leases.grant(id, lease) {
            true => Ok(()),
            false => Err("a lease with a zero or duplicate ID"),
        }
    }

    /// Advances to a revision without adding a change.
    ///
    /// # Errors
    /// When the revision is out of range or out of order.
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

    /// Adds the deletion of a key. A deletion before the compacted revision leaves no trace of the key.
    ///
    /// # Errors
    /// When the revision is out of order, or the key does not exist.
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
        self.placed.remove(place, ended.clone(), authorship)?;
        key.versions.end(place);
        self.removal = Some(Removal { place, sub, ended });
        Ok(())
    }

    /// Adds a dummy version for a tombstone to delete, since every tombstone here needs one.
    ///
    /// etcd keeps a tombstone at the compacted revision, for watches that start there, but drops the version
    /// that it deleted.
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

    /// Returns the store, and the number of keys that were detached from a lease that does not exist.
    ///
    /// # Errors
    /// When a revision after the last compaction has no change.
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
