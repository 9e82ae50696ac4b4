//! The store as people look through it: one level of names at a time, the past of a key, who has changed
//! what and when.
//!
//! Nothing is gathered beforehand: each row is found by its place in the key index or the history,
//! however much lies between. Each call visits as many keys as it is allowed, and tells where to go on.

use alloc::vec::Vec;

use bytes::Bytes;
use memchr::memmem::Finder;

use super::changes::Reached;
use super::history::Slot;
use super::{Authorship, Change, Error, Interval, Record, Revision, Store, evaluation};
use crate::time::WallTime;

/// Bytes of a value that take as long to look through as a key to find.
const BYTES_OF_A_VISIT: usize = 64;
/// A page ends with the row that makes its keys so long, in bytes.
const PAGE_BYTES: usize = 256 << 10;

/// Something that has a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Row {
    /// A key, and what has become of it since.
    Key(Record, Since),
    /// Whatever begins with this; it ends with the delimiter.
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

/// Some rows, and the key to go on from, unless that is all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// In order.
    pub rows: Vec<T>,
    /// See there.
    pub next: Option<Bytes>,
}

/// What a key was, or that it was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Version {
    /// It was put.
    Put(Record),
    /// It was deleted by that revision.
    Deletion(i64, Authorship),
}

impl Store {
    /// What lies directly below a prefix, from the key `from` on, as it was at a revision (or is, for
    /// zero): at most `limit` rows. A folder's name ends with the first `delimiter` that begins behind
    /// the name's first byte. The key to go on from begins with the prefix.
    ///
    /// # Errors
    /// When the revision is no more, or not yet, to be read.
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
        // Keys follow each other in the index; behind a folder the place is looked for anew.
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
                // The prefix is not told, but compared and copied for each row.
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

    /// Keys with a text in their names behind the prefix, or in their values: at most `limit`, from the
    /// key `from` on.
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

    /// What is kept of a key's past, the newest first, from before that revision on (zero: from now on).
    /// Whether there is more.
    #[must_use]
    pub fn past(&self, key: &[u8], before: i64, limit: usize) -> (Vec<Version>, bool) {
        let mut found = Vec::new();
        let Some(versions) = self.content.index.versions(key) else { return (found, false) };
        let mut next = match before {
            0 => Some(versions.newest()),
            before => versions.newest_at(Revision::end_of(before - 1)),
        };
        while let Some(place) = next {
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
            next = versions.before(place);
        }
        (found, false)
    }

    /// Calls `tell` for the changes of an interval between two revisions, both included, until it wants no
    /// more or the visits are used up. `told` changes of the first revision are passed over. Where to go
    /// on is told in the same way, unless that is all.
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

    /// The newest revision that was made up to then; none if that was compacted.
    #[must_use]
    pub fn revision_at(&self, time: WallTime) -> Option<i64> {
        let is_later = |revision| self.authorship(revision).is_some_and(|made| made.time > time);
        let (mut low, mut high) = (self.compact_revision().max(1), self.revision());
        // What is left of the oldest revision need not tell when it was made.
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

/// What begins with the prefix, from a key on; none if nothing can.
fn from_within(from: &Bytes, prefix: &[u8]) -> Option<Interval> {
    match Interval::behind_prefix(prefix) {
        Some(end) if *from < end => Some(Interval::Between(from.clone(), end)),
        Some(_) => None,
        None => Some(Interval::From(from.clone())),
    }
}

/// The least key behind this one.
fn behind(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
