//! Builds a state from an etcd database or snapshot file. The counterpart of [`super::export`].
//!
//! It imports keys with their history, leases, alarms, users, roles and the compacted revision. The rest of
//! the file describes the old cluster, so the caller supplies the new membership. A file is either imported
//! completely or rejected with the offset of the damage.

#![deny(clippy::indexing_slicing, clippy::panic, clippy::as_conversions)]

mod auth;
mod feed;
mod record;
mod replay;
mod role;
mod survey;

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::vec::Vec;

use bytes::Bytes;

pub(in crate::store) use auth::snapshot_auth;
pub use feed::{Feed, auth_step};
pub use record::Message;
use record::read_revision;
pub use replay::{Replay, ReplayError, Request};
pub use role::StoredPermission;
pub(in crate::store) use role::effective_permissions;
pub use survey::{Survey, survey};

use super::State;
use super::alarm::{Alarm, Alarms, Kind};
use super::authorship::{self, Authorships};
use super::bolt::{Bolt, Damage, File, Items};
use super::export::V2_BUCKET;
use super::membership::Membership;
use super::state::WorkId;
use super::{state, v2, v3};
use crate::identity::MemberId;
use crate::limits::ENTRY_BYTES_MAX;
use crate::plant::Bug;

/// A minor release of etcd. The default is older than all others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(u32, u32);

impl Release {
    /// etcd 3.5
    pub const V3_5: Self = Self(3, 5);
    /// etcd 3.6
    pub const V3_6: Self = Self(3, 6);
    /// etcd 3.7
    pub const V3_7: Self = Self(3, 7);

    /// Parses a cluster version such as `3.5.0`.
    #[must_use]
    pub fn parse(version: &[u8]) -> Option<Self> {
        let mut numbers = str::from_utf8(version).ok()?.split('.').map(str::parse);
        Some(Self(numbers.next()?.ok()?, numbers.next()?.ok()?))
    }
}

// The names that version 0.4.0 has published.
#[doc(hidden)]
pub use self::{Metadata as Particulars, read_metadata as particulars};

/// The metadata of an etcd database file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The index of the last applied entry (etcd's `consistent_index`).
    pub applied_index: u64,
    /// The members, as etcd describes them in JSON. Up to 3.5 they may be those of an older cluster.
    pub members: Vec<Bytes>,
    /// The IDs of removed members, in hexadecimal.
    pub removed_members: Vec<Bytes>,
    /// The cluster version, if one was decided.
    pub cluster_version: Option<Release>,
    /// Whether the file has a `storageVersion`, which etcd writes since 3.6.
    pub is_versioned: bool,
    /// The revision of the newest finished or scheduled compaction, or -1 if there was none.
    compact_revision: i64,
}

/// Reads the file's metadata.
///
/// # Errors
/// When the file is damaged, or cannot be read.
pub fn read_metadata<F: File>(bolt: &Bolt<'_, F>) -> Result<Metadata, F::Error> {
    let mut found = Metadata { compact_revision: -1, ..Metadata::default() };
    for (name, items) in bolt.buckets()? {
        each(items, |key, value| {
            match (&name[..], &key[..]) {
                (b"meta", b"finishedCompactRev" | b"scheduledCompactRev")
                    if !Bug::UncompactedRestore.is_planted() =>
                {
                    found.compact_revision = found.compact_revision.max(read_revision(&value)?.0);
                }
                (b"meta", b"consistent_index") => {
                    let index = value.first_chunk().copied().ok_or("a truncated Raft index")?;
                    found.applied_index = u64::from_be_bytes(index);
                }
                (b"meta", b"storageVersion") => found.is_versioned = true,
                (b"members", _) => found.members.push(value),
                (b"members_removed", _) => found.removed_members.push(key),
                (b"cluster", b"clusterVersion") => found.cluster_version = Release::parse(&value),
                (b"meta" | b"cluster", _) => {}
                // Skip the other buckets, which may be large.
                _ => return Ok(false),
            }
            Ok(true)
        })?;
    }
    Ok(found)
}

/// The revision that a member restored from this file starts at. It is higher than that of the newest
/// record if a compaction has removed that record, or if revisions were skipped by a bump.
///
/// # Errors
/// If the file is damaged or cannot be read.
pub fn current_revision<F: File>(bolt: &Bolt<'_, F>) -> Result<i64, F::Error> {
    Ok(survey(bolt)?.revision.max(read_metadata(bolt)?.compact_revision).max(1))
}

/// Takes one of Quorra's own buckets, unless an etcd has run on the file since Quorra wrote it.
fn own_bucket<'a, F: File>(
    bolt: &'a Bolt<'a, F>,
    name: &str,
) -> Result<Option<Items<'a, F>>, F::Error> {
    let mut buckets: BTreeMap<Bytes, Items<'_, F>> = bolt.buckets()?.into_iter().collect();
    // Quorra leaves this bucket empty. etcd writes the cluster version to it as soon as it has a leader.
    if let Some(mut cluster) = buckets.remove(&b"cluster"[..])
        && cluster.next_pair()?.is_some()
    {
        return Ok(None);
    }
    Ok(buckets.remove(name.as_bytes()))
}

/// Whether the file says that its cluster had a continuous backup. Versions before 0.4.0 never say so.
///
/// # Errors
/// If the file is damaged or cannot be read.
pub fn was_backed_up<F: File>(bolt: &Bolt<'_, F>) -> Result<bool, F::Error> {
    let mut is_marked = false;
    if let Some(items) = own_bucket(bolt, authorship::BUCKET)? {
        each(items, |key, _| {
            is_marked = key[..] == *authorship::BACKUP_KEY;
            Ok(key[..] < *authorship::BACKUP_KEY)
        })?;
    }
    Ok(is_marked)
}

/// Reads the v2 store from a Quorra snapshot.
///
/// Returns None if the file has none, or if etcd has run on the file since. etcd preserves the bucket
/// unchanged, so its keys and passwords would be stale.
///
/// # Errors
/// When the file is damaged, or cannot be read.
pub fn import_v2<F: File>(bolt: &Bolt<'_, F>) -> Result<Option<v2::Store>, F::Error> {
    let Some(mut pieces) = own_bucket(bolt, V2_BUCKET)? else { return Ok(None) };
    // For each piece: where it begins in the dump, and where it lies in the file.
    let (mut dump, mut offsets) = (Vec::new(), BTreeMap::new());
    while let Some((_, piece)) = pieces.next_pair()? {
        offsets.insert(dump.len(), pieces.offset());
        dump.extend_from_slice(&piece);
    }
    if offsets.is_empty() {
        return Ok(None);
    }
    let store = v2::Dump::load(dump.into()).map_err(|error| {
        let piece = offsets.range(..=error.offset).next_back();
        Damage { rule: error.rule, offset: piece.map_or(0, |(_, offset)| *offset) }
    })?;
    Ok(Some(store))
}

/// Builds a state from the file, with the given membership and v2 store.
///
/// Also returns the number of keys whose lease no longer exists. They are imported without a lease. The
/// history is compacted to at least `compact_revision`, which may exceed the file's newest revision. The next
/// write gets a revision above both.
///
/// # Errors
/// When the file is damaged, or cannot be read.
pub fn import<F: File>(
    bolt: &Bolt<'_, F>,
    membership: Membership,
    v2: v2::Store,
    compact_revision: i64,
    slice_keys: usize,
) -> Result<(State, u64), F::Error> {
    let compact_revision = compact_revision.max(read_metadata(bolt)?.compact_revision);
    let mut buckets: BTreeMap<Bytes, Items<'_, F>> = bolt.buckets()?.into_iter().collect();
    let damage = |rule| Damage { rule, offset: 0 };
    let mut store = v3::Import::new(compact_revision).map_err(damage)?;
    if let Some(leases) = buckets.remove(&b"lease"[..]) {
        each(leases, |_, value| {
            let lease = Message::read(value)?;
            let id = v3::LeaseId(lease.number(1).cast_signed());
            store.grant(id, lease.number(2), lease.number(3))?;
            Ok(true)
        })?;
    }
    let keys =
        buckets.remove(&b"key"[..]).ok_or_else(|| damage("the database has no key bucket"))?;
    let mut authorships = Authorships::default();
    if let Some(items) = own_bucket(bolt, authorship::BUCKET)? {
        each(items, |key, value| authorships.read(&key, value).map(|()| true))?;
    }
    each(keys, |key, value| read_record(&mut store, &authorships, &key, value).map(|()| true))?;
    let mut alarms = Alarms::default();
    if let Some(items) = buckets.remove(&b"alarm"[..]) {
        each(items, |key, _| {
            let alarm = Message::read(key)?;
            let kind = match alarm.number(2) {
                1 => Kind::NoSpace,
                2 => Kind::Corrupt,
                // etcd also stores alarms of other types. They block nothing.
                _ => return Ok(true),
            };
            alarms.0.insert(Alarm { kind, member: MemberId(alarm.number(1)) });
            Ok(true)
        })?;
    }
    let auth = Rc::new(auth::read_auth(&mut buckets)?);
    let (store, orphans) = store.finish(slice_keys).map_err(|error| damage(error.rule))?;
    let (level, authors) = (authorships.level, Rc::new(authorships.into_authors()));
    let metadata =
        state::ClusterMetadata { membership, alarms, auth, authors, level, ..Default::default() };
    Ok((State::restored((v2, store), metadata, slice_keys), orphans))
}

/// Applies a write and returns whether it changed no key, for example because it was rejected. If the result
/// is false, the state was modified and must be discarded.
#[deprecated(note = "use `Replay`, which applies the write as etcd does")]
pub fn leaves_as_it_is(state: &mut State, write: v3::Write, caller: &v3::auth::Caller) -> bool {
    state.alarm_against(&write).is_some()
        || state.v3_auth().check_write(caller, &write, state.v3()).is_err()
        || !replay::changes_keys(state, |store| drop(store.apply(write, WorkId(0))))
}

/// Calls `take` with each pair of a bucket, until it returns false.
fn each<F: File>(
    mut items: Items<'_, F>,
    mut take: impl FnMut(Bytes, Bytes) -> Result<bool, &'static str>,
) -> Result<(), F::Error> {
    while let Some((key, value)) = items.next_pair()? {
        let taken = take(key, value);
        if !taken.map_err(|rule| Damage { rule, offset: items.offset() })? {
            break;
        }
    }
    Ok(())
}

fn read_record(
    store: &mut v3::Import,
    authorships: &Authorships,
    key: &[u8],
    value: Bytes,
) -> Result<(), &'static str> {
    let (main, sub, is_tombstone) = read_revision(key)?;
    let pair = Message::read(value)?;
    let key = pair.text(1);
    // `etcdutl snapshot restore --bump-revision` writes a record with an empty key.
    if key.is_empty() {
        return store.pass(main, sub).map(drop);
    }
    let authorship = authorships.of(main);
    if is_tombstone {
        return store.remove_by(main, sub, &key, authorship);
    }
    let number = |field| pair.number(field).cast_signed();
    let (created, modified, version) = (number(2), number(3), number(4));
    if created < 1 || modified < created || version < 1 {
        return Err("a key whose revisions are out of order");
    }
    let value = pair.text(5);
    if key.len().saturating_add(value.len()) > ENTRY_BYTES_MAX {
        return Err("a key-value pair that exceeds the maximum request size");
    }
    let record = v3::Record::new(created, modified, version, number(6), &key, &value);
    store.put(main, sub, record.by(authorship))
}

#[cfg(test)]
mod tests;
