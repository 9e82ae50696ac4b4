//! Copies another store's keys and preserves their revisions, for a restore or for an import from a running
//! etcd cluster.
//!
//! The store starts empty at a compacted revision, gets the *base* (the keys that were alive then),
//! and then every later revision in order.

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::compaction::Compaction;
use super::history::{History, Removed, Slot};
use super::import::REVISION_MAX;
use super::key_index::Versions;
use super::loader::check_version;
use super::pins::Pins;
use super::record::{Fields, PLACEHOLDER_VERSION};
use super::{Authorship, Blocks, Import, Lease, LeaseId, Record, Revision, Store};

/// The TTL for a lease that a copied key refers to, but whose real TTL is unknown: etcd's maximum, in
/// seconds.
const UNKNOWN_TTL: u64 = 9_000_000_000;

/// A change of one key, as etcd's file and its watches give it. Unlike a [`Record`] it can be sent to
/// another thread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pair {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of this change.
    pub mod_revision: i64,
    /// Zero for a deletion.
    pub version: i64,
    /// Zero for none.
    pub lease: i64,
    /// The sub-revision: the number of earlier changes in the same revision. Set only for keys of the base.
    pub sub: u32,
}

impl Pair {
    /// A valueless stand-in for a compacted version that a tombstone deletes: see [`Record::placeholder`].
    pub(in crate::store) fn placeholder(key: Bytes, revision: i64, sub: u32) -> Self {
        let (create_revision, mod_revision, version) = (revision, revision, PLACEHOLDER_VERSION);
        Self { key, create_revision, mod_revision, version, sub, ..Self::default() }
    }

    /// Its approximate size in a command, which also measures the work of applying it.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.len() + 64
    }

    /// What it adds to the hash of all live keys.
    #[must_use]
    pub fn content_hash(&self) -> u64 {
        let Self { key, value, create_revision, mod_revision, version, lease, .. } = self;
        Record::new(*create_revision, *mod_revision, *version, *lease, key, value).hash()
    }

    fn fields(&self) -> Result<Fields<'_>, &'static str> {
        let Self { key, value, create_revision, mod_revision, version, lease, .. } = self;
        if key.is_empty() || *version < 1 || !(1..=*mod_revision).contains(create_revision) {
            return Err("a key is empty, or its revisions are out of order");
        }
        Ok(Fields::new([*create_revision, *mod_revision, *version, *lease], key, value))
    }
}

impl Store {
    /// Whether no snapshot, compaction or sliced work is using the history, so that older revisions may be
    /// changed.
    pub(in crate::store) fn is_at_rest(&self) -> bool {
        !(self.is_written_down || self.has_work() || self.is_compacting())
    }

    /// The sum of [`Pair::content_hash`] over the live keys. It is exact during an import, whose deletions
    /// are never left to finish in the background.
    pub(crate) fn keys_hash(&self) -> u64 {
        self.content.live_hash
    }

    /// An empty store at `revision`, and compacted there unless it is 1. None if the revision is out of
    /// range.
    pub(in crate::store) fn starting_at(revision: i64, slice_keys: usize) -> Option<Self> {
        let mut store = Self::new(slice_keys);
        if (2..REVISION_MAX).contains(&revision) {
            let content = &mut store.content;
            (content.history, content.compact_revision) =
                (History::starting_at(revision), revision);
            content.compaction = Compaction::new(revision);
        }
        (store.revision() == revision).then_some(store)
    }

    /// The keys that were alive at a revision that is not compacted, in their order.
    pub fn records_at(&self, revision: i64) -> impl Iterator<Item = &Record> {
        self.places_at(revision).map(|place| self.content.history.record(place))
    }

    fn places_at(&self, revision: i64) -> impl Iterator<Item = Revision> {
        let (content, at) = (&self.content, Revision::end_of(revision));
        content
            .index
            .iter()
            .filter_map(move |(key, versions)| content.alive(key.key(), versions, at))
    }

    /// A new store that is compacted at `revision`, with this store's leases and its keys as of revision
    /// `kept`.
    ///
    /// Keys whose lease no longer exists are left out. Returns None if `revision` is too large, or not above
    /// the current one. All background work must be finished.
    pub(in crate::store) fn skipped_to(&self, revision: i64, kept: i64) -> Option<Self> {
        let mut store =
            Self::starting_at(revision, self.slice_keys).filter(|_| revision > self.revision())?;
        for (id, lease) in self.leases(None) {
            store.content.leases.grant(id, *lease);
        }
        let mut places = Vec::from_iter(self.places_at(kept));
        places.sort_unstable();
        for place in places {
            let record = self.content.history.record(place);
            if self.content.leases.has_that_of(record) {
                store.add_to_base(place, record.clone()).ok()?;
            }
        }
        Some(store)
    }

    /// Adds keys to the base, in the order of their revisions.
    pub(in crate::store) fn adopt_base(&mut self, pairs: &[Pair]) -> Result<(), &'static str> {
        // This changes old revisions, so invalidate the `Pin` of each snapshot download and the
        // `KeptRevision` of each watch, which rely on them.
        (self.pins, self.identity) = (Pins::default(), Rc::default());
        self.visit(pairs.len());
        pairs.iter().try_for_each(|pair| {
            let record = self.content.arena.store(&pair.fields()?);
            let place = Revision { main: pair.mod_revision, sub: pair.sub };
            self.add_to_base(place, record.clone()).inspect_err(|_| record.release())
        })
    }

    fn add_to_base(&mut self, place: Revision, record: Record) -> Result<(), &'static str> {
        let is_new = self.content.index.versions(record.key()).is_none();
        if !is_new || !self.content.history.push_settled(place, &record) {
            return Err("the keys of the snapshot are out of order");
        }
        self.add_live(&record);
        self.content.index.insert(record, Versions::one(place));
        Ok(())
    }

    fn add_live(&mut self, record: &Record) {
        if !self.content.leases.has_that_of(record) {
            self.content.leases.grant(LeaseId(record.lease()), adopted_lease(UNKNOWN_TTL));
        }
        self.content.leases.attach(record);
        self.content.live_hash = self.content.live_hash.wrapping_add(record.hash());
    }

    fn remove_live(&mut self, record: &Record) {
        self.content.leases.detach(record);
        self.content.live_hash = self.content.live_hash.wrapping_sub(record.hash());
    }

    /// Adds the whole revisions that follow the current one. After an error the store is valid, but
    /// may hold a part of a revision.
    pub(in crate::store) fn adopt(
        &mut self,
        changes: &[Pair],
        authorship: Authorship,
    ) -> Result<(), &'static str> {
        self.set_authorship(authorship);
        self.visit(changes.len());
        for revision in changes.chunk_by(|a, b| a.mod_revision == b.mod_revision) {
            if revision[0].mod_revision != self.revision() + 1 {
                return Err("a revision is missing");
            }
            // Store consecutive deletions of ascending keys as one delete operation, like a client's range
            // delete.
            let joins = |a: &Pair, b: &Pair| a.version == 0 && b.version == 0 && a.key < b.key;
            for run in revision.chunk_by(joins) {
                match run {
                    [put] if put.version != 0 => self.adopt_put(put)?,
                    deletions => self.adopt_removal(deletions)?,
                }
            }
        }
        Ok(())
    }

    pub(in crate::store) fn live(&self, key: &[u8]) -> Option<Record> {
        self.content.find(key, Revision::end_of(self.revision())).cloned()
    }

    fn push(&mut self, main: i64, slot: Slot) -> Revision {
        if main > self.revision() {
            self.content.history.begin();
        }
        self.content.history.push(slot)
    }

    fn adopt_put(&mut self, pair: &Pair) -> Result<(), &'static str> {
        let (main, before) = (pair.mod_revision, self.live(&pair.key));
        let record = self.content.arena.store(&pair.fields()?.by(self.content.authorship));
        check_version(&record, Revision::end_of(main), before.as_ref())
            .inspect_err(|_| record.release())?;
        let place = self.push(main, Slot::Put(record.clone()));
        before.inspect(|before| self.remove_live(before));
        self.add_live(&record);
        match self.content.index.changes(&pair.key) {
            Some(mut changes) => changes.put(place),
            None => self.content.index.insert(record, Versions::one(place)),
        }
        Ok(())
    }

    fn adopt_removal(&mut self, deletions: &[Pair]) -> Result<(), &'static str> {
        let records: Option<Vec<_>> = deletions.iter().map(|pair| self.live(&pair.key)).collect();
        let records = records.ok_or("a key is deleted that does not exist")?;
        let removed = Removed { authorship: self.content.authorship, ..Removed::default() };
        let place = self.push(deletions[0].mod_revision, Slot::Removal(Box::new(removed)));
        let mut ended = Blocks::default();
        for record in records {
            self.remove_live(&record);
            self.content.index.changes(record.key()).expect("it is alive").end(place);
            ended.push(record);
        }
        self.content.history.complete(place, ended);
        Ok(())
    }

    /// Replaces the set of leases and their TTLs. An unlisted lease is kept only if it has keys.
    pub(in crate::store) fn adopt_leases(&mut self, ttls: &[(LeaseId, u64)]) {
        let leases = &mut self.content.leases;
        let is_unused = |id: &LeaseId| leases.attached_from(*id, &[]).is_none();
        for id in Vec::from_iter(leases.iter().map(|(id, _)| id).filter(is_unused)) {
            leases.end(id);
        }
        self.adopt_grants(ttls);
    }

    /// Adds these leases, or changes their TTLs.
    pub(in crate::store) fn adopt_grants(&mut self, ttls: &[(LeaseId, u64)]) {
        for (id, ttl) in ttls {
            self.content.leases.set(*id, adopted_lease(UNKNOWN_TTL.min(*ttl)));
        }
        self.visit(ttls.len());
    }
}

fn adopted_lease(ttl: u64) -> Lease {
    Lease { ttl, remaining: 0, granted_at: Import::GRANTED_AT }
}
