//! The replicated state of leases, and the keys attached to them.
//!
//! A lease's ID, TTL, granting log index and last checkpointed remaining TTL are replicated. Only the leader
//! knows when it expires, and then revokes it through the log, as a client would.
//!
//! A key belongs to the lease of its newest version. A lease holds handles to these versions, so a revocation
//! needs no search: it takes over the set, and deletes the keys in slices (module `removal`). The sets are
//! not stored in a checkpoint, but are rebuilt from its keys.

use alloc::collections::{BTreeMap, BTreeSet};
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::ops::Bound;

use super::{LeaseId, LeaseList, Record};
use crate::codec::{DecodeError, Reader, Write};
use crate::paged_map::PagedMap;
use crate::raft::Index;
use crate::store::hash;

/// The estimated memory of a lease, including its entry in the leader's lease clock.
const LEASE_BYTES: u64 = 256;

/// A lease without its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// How long it lives after it was granted or kept alive, in seconds.
    pub ttl: u64,
    /// The remaining TTL at its last checkpoint, in seconds, rounded up. Zero if there has been no checkpoint
    /// since it was granted or renewed.
    pub remaining: u64,
    /// The index of the entry that granted it, which distinguishes leases that reuse an ID.
    pub granted_at: Index,
}

/// All leases by ID. Cloning it is cheap.
pub(in crate::store) type LeaseTable = PagedMap<LeaseId, Lease>;

/// The remaining TTL of a lease, as the leader records it in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseCheckpoint {
    /// The lease ID.
    pub lease: LeaseId,
    /// The index of the entry that granted it, since the ID may be reused before this is applied.
    pub granted_at: Index,
    /// See [`Lease::remaining`]. Zero clears the last checkpoint.
    pub remaining: u64,
}

impl Lease {
    /// The TTL with which a new leader restarts the lease, in seconds.
    pub(crate) fn inherited_ttl(&self) -> u64 {
        if self.remaining > 0 { self.remaining } else { self.ttl }
    }

    fn hash(&self, id: LeaseId) -> u64 {
        let hash = hash::of_pair(hash::of_pair(id.0.cast_unsigned(), self.ttl), self.granted_at.0);
        if self.remaining > 0 { hash::of_pair(hash, self.remaining) } else { hash }
    }

    /// Encodes the lease for a checkpoint of the state. A remaining TTL, if there is one, comes first, marked
    /// by the invalid lease ID 0.
    pub(super) fn write(&self, id: LeaseId, out: &mut impl Write) {
        if self.remaining > 0 {
            out.put_i64(0);
            out.put_varint(self.remaining);
        }
        out.put_i64(id.0);
        out.put_varint(self.ttl);
        out.put_varint(self.granted_at.0);
    }

    /// The counterpart of [`Self::write`].
    pub(super) fn read(items: &mut Reader) -> Result<(LeaseId, Self), DecodeError> {
        let (remaining, id) = match items.i64()? {
            0 => (items.varint()?, items.i64()?),
            id => (0, id),
        };
        let (ttl, granted_at) = (items.varint()?, Index(items.varint()?));
        Ok((LeaseId(id), Self { ttl, remaining, granted_at }))
    }
}

/// The version that attaches a key to a lease, ordered by key.
#[derive(Debug)]
struct Attached(Record);

impl Borrow<[u8]> for Attached {
    fn borrow(&self) -> &[u8] {
        self.0.key()
    }
}

impl Ord for Attached {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key().cmp(other.0.key())
    }
}

impl PartialOrd for Attached {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Attached {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Attached {}

/// The keys of a lease in byte order, and the number of detachments so far. Keys that a pending removal has
/// deleted may still be included.
#[derive(Debug, Default)]
pub(super) struct Keys(BTreeSet<Attached>, u64);

/// A value that changes whenever a lease loses a key: the log index of its grant, and the number of keys
/// detached so far. None if the lease does not exist.
pub(super) type Generation = Option<(Index, u64)>;

impl Keys {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.0.contains(key)
    }

    /// The version that attaches the first key.
    pub(super) fn first(&self) -> Option<&Record> {
        self.0.first().map(|attached| &attached.0)
    }

    pub(super) fn pop_first(&mut self) -> Option<Record> {
        self.0.pop_first().map(|attached| attached.0)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    fn behind(&self, last: Option<&Record>) -> impl Iterator<Item = &Record> {
        let start = last.map_or(Bound::Unbounded, |last| Bound::Excluded(last.key()));
        self.0.range::<[u8], _>((start, Bound::Unbounded)).map(|attached| &attached.0)
    }
}

/// All leases.
///
/// # Invariants
/// - A live key with a lease is among the keys of that lease, and of no other.
/// - `table` and `keys` have the same IDs.
/// - `hash` is the sum of the hashes of all leases, and `list_bytes` is their encoded size in a lease list
///   response.
#[derive(Debug, Default)]
pub(super) struct Leases {
    table: LeaseTable,
    keys: BTreeMap<LeaseId, Keys>,
    hash: u64,
    list_bytes: usize,
}

impl Leases {
    pub(super) fn get(&self, id: LeaseId) -> Option<&Lease> {
        self.table.get(id)
    }

    /// All leases, in order of ID.
    pub(super) fn iter(&self) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.table.behind(None)
    }

    /// The leases without their keys.
    pub(super) fn table(&self) -> &LeaseTable {
        &self.table
    }

    /// A point-in-time list of all lease IDs.
    pub(super) fn list(&self) -> LeaseList {
        LeaseList::by_name(self.table.clone(), self.list_bytes)
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    /// The sum of the hashes of all leases.
    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    /// An estimate of the memory that they take, equal on every member.
    pub(super) fn bytes(&self) -> u64 {
        self.keys.len() as u64 * LEASE_BYTES
    }

    /// Adds a lease without keys. Returns false if the ID is taken.
    pub(super) fn grant(&mut self, id: LeaseId, lease: Lease) -> bool {
        if self.keys.contains_key(&id) {
            return false;
        }
        self.table.insert(id, lease);
        self.keys.insert(id, Keys::default());
        self.hash = self.hash.wrapping_add(lease.hash(id));
        self.list_bytes += id.message_bytes();
        true
    }

    /// Adds a lease, or replaces it and keeps its keys.
    pub(super) fn set(&mut self, id: LeaseId, lease: Lease) {
        let keys = self.end(id).unwrap_or_default();
        self.grant(id, lease);
        self.keys.insert(id, keys);
    }

    /// Records the remaining TTL of a lease, if the lease still exists.
    pub(super) fn checkpoint(&mut self, checkpoint: LeaseCheckpoint) {
        let LeaseCheckpoint { lease: id, granted_at, remaining } = checkpoint;
        let Some(&old) = self.get(id).filter(|old| old.granted_at == granted_at) else { return };
        let new = Lease { remaining: remaining.min(old.ttl), ..old };
        self.table.insert(id, new);
        self.hash = self.hash.wrapping_sub(old.hash(id)).wrapping_add(new.hash(id));
    }

    /// Removes a lease, and returns its keys without deleting them.
    pub(super) fn end(&mut self, id: LeaseId) -> Option<Keys> {
        let lease = self.table.remove(id)?;
        self.hash = self.hash.wrapping_sub(lease.hash(id));
        self.list_bytes -= id.message_bytes();
        self.keys.remove(&id)
    }

    /// Whether the lease of a version exists, if it has one.
    pub(super) fn has_that_of(&self, record: &Record) -> bool {
        record.lease() == 0 || self.keys.contains_key(&LeaseId(record.lease()))
    }

    /// Attaches a live version to its lease, if it has one. Returns false if that lease does not exist.
    pub(super) fn attach(&mut self, record: &Record) -> bool {
        if record.lease() == 0 {
            return true;
        }
        let lease = self.keys.get_mut(&LeaseId(record.lease()));
        lease.map(|keys| drop(keys.0.replace(Attached(record.clone())))).is_some()
    }

    /// Detaches a version that was overwritten or deleted. Does nothing if a newer version has been attached
    /// since, or if the lease was revoked, even if its ID is in use again.
    pub(super) fn detach(&mut self, record: &Record) {
        if record.lease() == 0 {
            return;
        }
        let Some(keys) = self.keys.get_mut(&LeaseId(record.lease())) else { return };
        let attached = keys.0.get(record.key()).map(|attached| attached.0.mod_revision());
        if attached == Some(record.mod_revision()) {
            keys.0.remove(record.key());
            keys.1 += 1;
        }
    }

    /// Whether a lease has a handle to this copy of a version.
    pub(super) fn holds(&self, record: &Record) -> bool {
        let keys = self.keys.get(&LeaseId(record.lease()));
        keys.and_then(|keys| keys.0.get(record.key())).is_some_and(|it| it.0.is_same_copy(record))
    }

    /// Replaces the handle to a version that has moved, if a lease has one.
    pub(super) fn replace(&mut self, old: &Record, new: &Record) {
        if self.holds(old) {
            self.attach(new);
        }
    }

    pub(super) fn generation(&self, id: LeaseId) -> Generation {
        Some((self.get(id)?.granted_at, self.keys.get(&id)?.1))
    }

    /// The keys of a lease after `last`, each as the version that attaches it.
    pub(super) fn keys(&self, id: LeaseId, last: Option<&Record>) -> impl Iterator<Item = &Record> {
        let keys = self.keys.get(&id);
        keys.into_iter().flat_map(move |keys| keys.behind(last))
    }

    /// The first key from `key` on that a lease has.
    pub(super) fn attached_from(&self, id: LeaseId, key: &[u8]) -> Option<&[u8]> {
        let keys = self.keys.get(&id)?;
        let behind = (Bound::Included(key), Bound::Unbounded);
        keys.0.range::<[u8], _>(behind).next().map(|attached| attached.0.key())
    }

    /// Drops about `limit` leases and handles. Returns whether none is left.
    pub(super) fn dismantle(&mut self, limit: usize) -> bool {
        for _ in 0..limit {
            let Some(mut last) = self.keys.last_entry() else { return self.table.dismantle(limit) };
            if last.get_mut().pop_first().is_none() {
                last.remove();
            }
        }
        false
    }

    /// Panics if an invariant is broken. `alive` are the versions that have a lease.
    pub(super) fn check(&self, alive: &[&Record]) {
        let hash = self.iter().fold(0_u64, |sum, (id, lease)| sum.wrapping_add(lease.hash(id)));
        assert!(hash == self.hash, "the hash of the leases is the sum of theirs");
        let list_bytes: usize = self.iter().map(|(id, _)| id.message_bytes()).sum();
        assert!(list_bytes == self.list_bytes, "the length of their list is the sum of theirs");
        assert!(
            self.iter().map(|(id, _)| id).eq(self.keys.keys().copied()),
            "each lease has its keys"
        );
        for record in alive {
            let keys = self.keys.get(&LeaseId(record.lease()));
            let attached = keys.and_then(|keys| keys.0.get(record.key()));
            let attached = attached.map(|attached| attached.0.mod_revision());
            assert!(attached == Some(record.mod_revision()), "a lease knows its keys");
        }
    }

    /// How many keys all leases have.
    pub(super) fn keys_len(&self) -> usize {
        self.keys.values().map(Keys::len).sum()
    }
}
