//! Queries for browsing the store: one level of key names at a time, the history of a key, and the authors
//! and times of changes.
//!
//! Nothing is precomputed: each row is found by a seek in the key index or the history. Each call has a
//! budget of keys to visit, and returns the position from which to continue.

use alloc::vec::Vec;
use core::iter::successors;

use bytes::Bytes;
use memchr::memmem::Finder;

use super::changes::Reached;
use super::content::Content;
use super::history::Slot;
use super::{Authorship, Change, Error, Interval, Record, Revision, Store, evaluation};
use crate::time::WallTime;

/// Scanning this many bytes takes about as long as looking up one key.
const BYTES_OF_A_VISIT: usize = 64;
/// A page ends once its keys total this many bytes.
const PAGE_BYTES: usize = 256 << 10;

/// One row of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Row {
    /// A key as of the listed revision, and whether it has changed since.
    Key(Record, Since),
    /// A common prefix of keys, which ends with the delimiter.
    Folder(Bytes),
}

/// What has become of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Since {
    /// It is still the newest.
    Nothing,
    /// There is a newer one.
    Changed,
    /// The key does not exist any more.
    Deleted,
}

/// One page of results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The rows, in key order.
    pub rows: Vec<T>,
    /// The key from which to continue. `None` on the last page.
    pub next: Option<Bytes>,
}

/// One entry in the history of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Version {
    /// It was put.
    Put(Record),
    /// It was deleted by that revision.
    Deletion(i64, Authorship),
}

impl Store {
    /// Lists up to `limit` direct children of a prefix, starting at the key `from`. A `revision` of zero
    /// means the current one.
    ///
    /// A folder's name ends with the first `delimiter` that begins after the name's first byte. The
    /// continuation key always begins with the prefix.
    ///
    /// # Errors
    /// When the revision is compacted or in the future.
    pub fn children(
        &self,
        (prefix, from): (&Bytes, &Bytes),
        delimiter: &[u8],
        revision: i64,
        limit: usize,
        visits: &mut usize,
    ) -> Result<Page<Row>, Error> {
        let at = self.readable(revision)?;
        let (finder, is_present) = (Finder::new(delimiter), at == self.content.history.newest());
        let (mut rows, mut next, mut bytes) = (Vec::new(), prefix.max(from).clone(), 0);
        // Keys are read sequentially. After a folder, the loop seeks past its contents.
        'place: while rows.len() < limit && bytes < PAGE_BYTES {
            let Some(rest) = from_within(&next, prefix) else {
                return Ok(Page { rows, next: None });
            };
            for (key, versions) in self.content.index.range(&rest, None) {
                let key = key.key();
                let Some(place) = self.content.alive(key, versions, at) else {
                    if *visits == 0 {
                        return Ok(Page { rows, next: Some(behind(key)) });
                    }
                    *visits -= 1;
                    continue;
                };
                // The whole key counts towards the page size. Its prefix is not sent to the client, but is
                // compared and copied for each row.
                bytes += key.len();
                *visits = visits.saturating_sub(1 + key.len() / BYTES_OF_A_VISIT);
                if let Some(end) = key.get(prefix.len() + 1..).and_then(|rest| finder.find(rest)) {
                    let end = prefix.len() + 1 + end + delimiter.len();
                    rows.push(Row::Folder(Bytes::copy_from_slice(&key[..end])));
                    match Interval::behind_prefix(&key[..end]).filter(|it| it.starts_with(prefix)) {
                        Some(behind) => next = behind,
                        None => break,
                    }
                    continue 'place;
                }
                let record = self.content.history.record(place);
                let since = if is_present { Since::Nothing } else { self.since(record) };
                rows.push(Row::Key(record.clone(), since));
                if rows.len() == limit || bytes >= PAGE_BYTES {
                    return Ok(Page { rows, next: Some(behind(key)) });
                }
            }
            return Ok(Page { rows, next: None });
        }
        Ok(Page { rows, next: Some(next) })
    }

    fn since(&self, record: &Record) -> Since {
        match self.content.find(record.key(), self.content.history.newest()) {
            Some(newest) if newest.mod_revision() == record.mod_revision() => Since::Nothing,
            Some(_) => Since::Changed,
            None => Since::Deleted,
        }
    }

    /// Finds up to `limit` keys, starting at `from`, that contain `text` in their name after the prefix or,
    /// with `in_values`, in their value.
    pub fn find_text(
        &self,
        (prefix, from): (&Bytes, &Bytes),
        text: &[u8],
        in_values: bool,
        limit: usize,
        visits: &mut usize,
    ) -> Page<Record> {
        let at = self.content.history.newest();
        let (mut rows, mut bytes, finder) = (Vec::new(), 0, Finder::new(text));
        let Some(interval) = from_within(prefix.max(from), prefix) else {
            return Page { rows, next: None };
        };
        for (key, versions) in self.content.index.range(&interval, None) {
            if *visits == 0 || rows.len() == limit || bytes >= PAGE_BYTES {
                let next = Bytes::copy_from_slice(key.key());
                return Page { rows, next: Some(next) };
            }
            *visits -= 1;
            let Some(place) = self.content.alive(key.key(), versions, at) else { continue };
            let record = self.content.history.record(place);
            let searched = match in_values {
                true => record.value(),
                false => &record.key()[prefix.len()..],
            };
            *visits = visits.saturating_sub(searched.len() / BYTES_OF_A_VISIT);
            if finder.find(searched).is_some() {
                bytes += record.key().len();
                rows.push(record.clone());
            }
        }
        Page { rows, next: None }
    }

    /// Up to `limit` versions of a key that are older than revision `before`, newest first, and whether there
    /// are more. Zero starts at the newest version.
    #[must_use]
    pub fn past(&self, key: &[u8], before: i64, limit: usize) -> (Vec<Version>, bool) {
        let mut found = Vec::new();
        let Content { index, history, compaction, .. } = &self.content;
        let last = Revision::end_of(if before == 0 { history.revision() } else { before - 1 });
        let versions = index.versions(key);
        let indexed = successors(versions.and_then(|it| it.newest_at(last)), |place| {
            versions?.before(*place)
        });
        let packed = history.deletion_of(key, compaction.target());
        let packed =
            packed.filter(|place| *place <= last && versions.is_none_or(|it| *place < it.oldest()));
        for place in indexed.chain(packed) {
            if found.len() == limit {
                return (found, true);
            }
            match self.content.history.slot(place) {
                Slot::Put(record) if !record.is_real() => {}
                Slot::Put(record) => found.push(Version::Put(record.clone())),
                Slot::Removal(removed) => {
                    found.push(Version::Deletion(place.main, removed.authorship));
                }
            }
        }
        (found, false)
    }

    /// Calls `tell` for each change of an interval in the revisions `from..=to`, until it returns false or
    /// `visits` runs out.
    ///
    /// The first `told` changes of revision `from` are skipped. Returns the `(from, told)` with which to
    /// continue, or `None` at the end.
    pub fn tell_changes(
        &self,
        interval: &Interval,
        ((from, mut told), to): ((i64, usize), i64),
        visits: &mut usize,
        mut tell: impl FnMut(Change<'_>, Authorship) -> bool,
    ) -> Option<(i64, usize)> {
        let to = to.min(self.shown_revision());
        let first = from.max(self.compact_revision().saturating_add(1)).max(1);
        if first != from {
            told = 0;
        }
        let mut from = first;
        while from <= to {
            let revision = match self.next_change(interval, from, visits) {
                Reached::Nothing(next) if *visits == 0 && next <= to => return Some((next, 0)),
                Reached::Nothing(_) => return None,
                Reached::Change(revision) if revision > to => return None,
                Reached::Change(revision) => revision,
            };
            if revision != from {
                told = 0;
            }
            let authorship = self.authorship(revision).unwrap_or_default();
            for change in self.changes(interval, revision, told) {
                told += 1;
                *visits = visits.saturating_sub(1);
                if !tell(change, authorship) || *visits == 0 {
                    return Some((revision, told));
                }
            }
            (from, told) = (revision + 1, 0);
        }
        None
    }

    /// The newest revision made at or before `time`. `None` if that revision is compacted.
    #[must_use]
    pub fn revision_at(&self, time: WallTime) -> Option<i64> {
        let is_later = |revision| self.authorship(revision).is_some_and(|made| made.time > time);
        let (mut low, mut high) = (self.compact_revision().max(1), self.revision());
        // Compaction may have removed every timestamp of the oldest revision.
        let is_oldest_known = self.authorship(low).is_some_and(|made| made.time <= time);
        if low > 1 && !is_oldest_known && (low == high || is_later(low + 1)) {
            return None;
        }
        while low < high {
            let middle = low + (high - low + 1) / 2;
            if is_later(middle) {
                high = middle - 1;
            } else {
                low = middle;
            }
        }
        Some(low)
    }

    fn readable(&self, revision: i64) -> Result<Revision, Error> {
        let present = self.revision();
        if revision == 0 || revision == present {
            return Ok(self.content.history.newest());
        }
        evaluation::check_revision(revision, present, &self.content)?;
        Ok(Revision::end_of(revision))
    }
}

/// The interval of keys with this prefix, starting at `from`. `None` if it is empty.
fn from_within(from: &Bytes, prefix: &[u8]) -> Option<Interval> {
    match Interval::behind_prefix(prefix) {
        Some(end) if *from < end => Some(Interval::Between(from.clone(), end)),
        Some(_) => None,
        None => Some(Interval::From(from.clone())),
    }
}

/// The smallest key greater than `key`.
fn behind(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
