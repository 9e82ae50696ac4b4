//! Serializes the store while it keeps changing. Module `loader` reads it back.
//!
//! It is written in key order, each key with all its changes up to the pinned revision. Later writes only add
//! changes after the pin, so nothing has to be copied for the snapshot. A tombstone that a pending removal
//! has yet to create is written as if it existed.
//!
//! The *place* of a change is its `Revision`: the main revision and the operation within it. A *removal* is
//! one operation that deletes keys. A *sweep* frees the versions that a compaction has made obsolete. It may
//! *pack* a key that was deleted at the compacted revision, which leaves only its name. Such a key is written
//! as a *placeholder* (a version without a value) and a tombstone.
//!
//! ```text
//! key      count of changes, then for each: main, sub, flag; a put's block (see `Record`) behind,
//!          or a tombstone's time in milliseconds
//! ```
//!
//! A tombstone deletes the version before it. An operation that changed nothing is not written, and the later
//! operations of its transaction are renumbered on loading. That is impossible in compacted revisions, which
//! have holes, so there `sub` is the number of earlier changes in the transaction.
//!
//! A compaction may be applied but not swept yet. Its obsolete versions are then written too, along with the
//! revision up to which the store is swept, and the loaded store resumes from there.
//!
//! A key with a long history may not fit one block. The next block then begins with its *rest*, which has the
//! same layout as a key.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use bytes::Bytes;

use super::content::Content;
use super::history::{PackedTombstone, Slot};
use super::key_index::Versions;
use super::lease::LeaseTable;
use super::{Authorship, Interval, LeaseId, Record, Revision, Store};
use crate::codec::Write;

/// In a millisecond.
pub(super) const NANOSECONDS: i64 = 1_000_000;

/// A walk over everything that the store held at one moment.
#[derive(Debug)]
pub struct Snapshot {
    pin: Revision,
    compact_revision: i64,
    swept: i64,
    all: Interval,
    last: Option<Record>,
    /// The last change written, if the last key is only partly written.
    within: Option<Revision>,
    live_hash: u64,
    keys: u64,
    leases: LeaseTable,
    /// The last lease written.
    last_lease: Option<LeaseId>,
    leases_hash: u64,
}

impl Snapshot {
    /// Starts a snapshot of the current state. No write may be blocked, and no sweep may be running.
    #[must_use]
    pub fn of(store: &Store) -> Self {
        assert!(!store.is_blocked(), "a snapshot is taken between writes");
        let Content { leases, compaction, .. } = &store.content;
        assert!(!compaction.is_under_way(), "a snapshot is taken between sweeps");
        Self {
            pin: Revision::end_of(store.revision()),
            compact_revision: store.compact_revision(),
            swept: compaction.done(),
            all: Interval::From(Bytes::from_static(&[0])),
            last: None,
            within: None,
            live_hash: 0,
            keys: 0,
            leases: leases.table().clone(),
            last_lease: None,
            leases_hash: leases.hash(),
        }
    }

    /// Whether there are leases to be written, before the first key.
    #[must_use]
    pub fn has_leases(&self) -> bool {
        self.leases.behind(self.last_lease).next().is_some()
    }

    /// Writes at most `limit` leases, until `out` has `bytes_max` bytes. Returns whether all leases are
    /// written.
    pub fn put_leases(&mut self, limit: usize, bytes_max: usize, out: &mut Vec<u8>) -> bool {
        for (id, lease) in self.leases.behind(self.last_lease).take(limit) {
            self.last_lease = Some(id);
            lease.write(id, out);
            if out.len() >= bytes_max {
                break;
            }
        }
        !self.has_leases()
    }

    /// The pinned revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.pin.main
    }

    /// The compacted revision when the snapshot began.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// The revision up to which the store was swept. `None` if it equals the compacted revision.
    #[must_use]
    pub fn swept(&self) -> Option<i64> {
        (self.swept != self.compact_revision).then_some(self.swept)
    }

    /// How many keys were written.
    #[must_use]
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// The hash of what is written so far. At the end it equals [`Store::hash`] at the pinned revision.
    #[must_use]
    pub fn hash(&self) -> u64 {
        let alive = self.live_hash.wrapping_add(self.leases_hash);
        alive.wrapping_add(super::content::hash_of_revisions(self.pin.main, self.compact_revision))
    }

    /// Whether the last key is only partly written. [`Self::advance`] then writes its rest first.
    #[must_use]
    pub fn has_rest(&self) -> bool {
        self.within.is_some()
    }

    /// Writes at most `keys_max` more keys, until `out` has `bytes_max` bytes. Returns whether all keys are
    /// written.
    ///
    /// The last change may exceed `bytes_max`. A key is split only if `bytes_max` is reached.
    pub fn advance(
        &mut self,
        store: &Store,
        keys_max: usize,
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> bool {
        assert!(keys_max > 0, "a slice makes progress");
        let content = &store.content;
        if self.within.is_some()
            && let Some(key) = self.last.clone()
        {
            let versions = content.index.versions(key.key()).expect("its changes are kept");
            self.put_key(content, &key, Some(versions), None, bytes_max, out);
        }
        let (all, last) = (self.all.clone(), self.last.clone());
        let mut indexed = content.index.range(&all, last.as_ref()).peekable();
        let mut packed = content.history.packed_after(last.as_ref().map(Record::key)).peekable();
        let mut seen = None;
        for _ in 0..keys_max {
            if out.len() >= bytes_max {
                break;
            }
            let tombstone =
                packed.next_if(|it| indexed.peek().is_none_or(|(key, _)| it.key <= key.key()));
            let entry = indexed.next_if(|(key, _)| tombstone.is_none_or(|it| it.key == key.key()));
            let placeholder = tombstone.map(|it| Record::placeholder(it.placeholder.main, it.key));
            let Some(key) = placeholder.map(Cow::Owned).or_else(|| Some(Cow::Borrowed(entry?.0)))
            else {
                break;
            };
            self.put_key(
                content,
                &key,
                entry.map(|(_, versions)| versions),
                tombstone,
                bytes_max,
                out,
            );
            seen = Some(key);
        }
        if let Some(seen) = seen {
            self.last = Some(seen.into_owned());
        }
        indexed.peek().is_none() && packed.peek().is_none() && self.within.is_none()
    }

    /// Writes a key's changes up to the pin, as far as there is room, but one at least. A packed tombstone
    /// precedes the changes in the index, and `key` is then its placeholder.
    fn put_key(
        &mut self,
        content: &Content,
        key: &Record,
        versions: Option<&Versions>,
        packed: Option<PackedTombstone<'_>>,
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) {
        let tombstone = packed.map(|it| it.removal);
        let Some(newest) = versions.and_then(|it| it.newest_at(self.pin)).or(tombstone) else {
            return;
        };
        let is_put = !content.history.is_removal(newest);
        let removal = content.removals.ending(key.key(), newest, self.pin).filter(|_| is_put);
        let (pin, written) = (self.pin, self.within.take());
        let places = || {
            let indexed = versions.into_iter().flat_map(|it| it.behind(written));
            tombstone.into_iter().chain(indexed.take_while(|place| *place <= pin)).chain(removal)
        };
        let mut room =
            bytes_max.saturating_sub(out.len() + packed.map_or(0, |_| key.encoded_bytes()));
        let fits = |place: &Revision| {
            let had_room = room > 0;
            room = room.saturating_sub(put_of(content, *place).map_or(1, Record::encoded_bytes));
            had_room
        };
        let count = places().take_while(fits).count().max(1);
        out.put_count(count + usize::from(packed.is_some()));
        if let Some(packed) = packed {
            put_change(packed.placeholder, &Slot::Put(key.clone()), out);
        }
        for place in places().take(count) {
            let is_settled = place.main <= content.history.settled();
            let sub = if is_settled { content.history.changes_before(place) } else { place.sub };
            put_change(Revision { sub, ..place }, content.history.slot(place), out);
        }
        self.keys += u64::from(written.is_none());
        if places().nth(count).is_some() {
            self.within = places().nth(count - 1);
        } else if is_put && removal.is_none() {
            self.live_hash = self.live_hash.wrapping_add(content.history.record(newest).hash());
        }
    }
}

fn put_change(place: Revision, slot: &Slot, out: &mut Vec<u8>) {
    out.put_varint(place.main.cast_unsigned());
    out.put_varint(u64::from(place.sub));
    match slot {
        Slot::Put(record) => {
            out.put_flag(true);
            record.write(out);
        }
        Slot::Removal(removed) => {
            out.put_flag(false);
            let Authorship { time, author } = removed.authorship;
            out.put_varint((time.0 / NANOSECONDS).max(0).cast_unsigned());
            out.put_varint(author.0.into());
        }
    }
}

/// What was put at a place; none for a tombstone.
fn put_of(content: &Content, place: Revision) -> Option<&Record> {
    match content.history.slot(place) {
        Slot::Put(record) => Some(record),
        Slot::Removal(_) => None,
    }
}
