//! The times and authors of revisions in a snapshot file.
//!
//! etcd's records have no room for them, so they go into a bbolt bucket of their own. etcd, and versions of
//! Quorra that do not know the bucket, ignore it.
//!
//! The bucket also records the *format level*: the cluster-wide version of Quorra's data formats.
//!
//! ```text
//! key                            value
//! "authors"                      the names, in the order of their numbers
//! "backup"                       1, and present only if the cluster had a continuous backup
//! "level"                        the cluster's format level, if it is above `Level::AUTOMATIC`
//! "times" first revision (8)     for each revision, as varints: its distance from the first
//!                                revision, milliseconds since 1970, the author's number
//! ```
//!
//! Revisions whose time and author are unknown are left out. Readers ignore other keys.

use alloc::vec::Vec;

use bytes::Bytes;

use super::bolt::{PAGE_BYTES, Pages, Tree};
use super::v3::{Author, Authors, Authorship};
use crate::codec::{DecodeError, Reader, Write};
use crate::format::Level;
use crate::time::WallTime;

/// The name of the bucket.
pub(super) const BUCKET: &str = "quorra_history";
const AUTHORS_KEY: &[u8] = b"authors";
pub(super) const BACKUP_KEY: &[u8] = b"backup";
const LEVEL_KEY: &[u8] = b"level";
const TIMES_PREFIX: &[u8] = b"times";
/// A `times` value is flushed once it reaches this length. The margin keeps it within one page, including its
/// key and the revision that crossed the limit.
const TIMES_BYTES: usize = PAGE_BYTES - 128;
const NANOSECONDS_PER_MILLISECOND: i64 = 1_000_000;

/// What the bucket says about the cluster that the snapshot was taken of.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceCluster {
    pub(super) is_backed_up: bool,
    pub(super) level: Level,
}

/// Writes the bucket. Its pages depend only on the revisions, not on how the work is sliced.
#[derive(Debug, Default)]
pub(super) struct Writer {
    /// The first revision in `times`.
    first: i64,
    /// The last revision that was added.
    last: i64,
    times: Vec<u8>,
}

impl Writer {
    /// Writes the keys that come before the times.
    pub(super) fn begin(
        authors: &Authors,
        SourceCluster { is_backed_up, level }: SourceCluster,
        tree: &mut Tree,
        pages: &mut Pages,
    ) -> Self {
        let mut names = Vec::new();
        authors.write(&mut names);
        if !names.is_empty() {
            tree.push(pages, AUTHORS_KEY, names.len(), |out| out.put_bytes(&names));
        }
        if is_backed_up {
            tree.push(pages, BACKUP_KEY, 1, |out| out.put_byte(1));
        }
        // At such a level the cluster can no longer be downgraded to older versions. So a cluster restored
        // from this snapshot loses nothing by starting at the same level.
        if level > Level::AUTOMATIC {
            tree.push(pages, LEVEL_KEY, 1, |out| out.put_byte(level.number()));
        }
        Self::default()
    }

    /// Adds a revision, unless it is the one that was added last. Revisions must ascend.
    pub(super) fn add(
        &mut self,
        revision: i64,
        by: Authorship,
        tree: &mut Tree,
        pages: &mut Pages,
    ) {
        if revision == self.last || by == Authorship::default() {
            return;
        }
        if self.times.is_empty() {
            self.first = revision;
        }
        self.last = revision;
        self.times.put_varint((revision - self.first).cast_unsigned());
        self.times.put_varint((by.time.0 / NANOSECONDS_PER_MILLISECOND).max(0).cast_unsigned());
        self.times.put_varint(by.author.0.into());
        if self.times.len() >= TIMES_BYTES {
            self.flush(tree, pages);
        }
    }

    /// Writes the buffered revisions to the bucket, as one `times` value.
    pub(super) fn flush(&mut self, tree: &mut Tree, pages: &mut Pages) {
        if !self.times.is_empty() {
            let key = [TIMES_PREFIX, &self.first.to_be_bytes()].concat();
            tree.push(pages, &key, self.times.len(), |out| out.put_bytes(&self.times));
            self.times.clear();
        }
    }
}

/// The content of the bucket.
#[derive(Debug, Default)]
pub(super) struct Authorships {
    authors: Authors,
    /// The format level at which a restored cluster starts.
    pub(super) level: Level,
    /// Sorted by revision.
    revisions: Vec<(i64, Authorship)>,
}

impl Authorships {
    /// Reads the next pair of the bucket.
    pub(super) fn read(&mut self, key: &[u8], value: Bytes) -> Result<(), &'static str> {
        let mut value = Reader::new(value);
        if key == AUTHORS_KEY {
            self.authors = Authors::read(&mut value).map_err(|error| error.rule)?;
        } else if key == LEVEL_KEY {
            // Cap the level instead of failing: restoring a snapshot is how one downgrades from a later
            // version.
            let number = value.u8().map_err(|error| error.rule)?.min(Level::CURRENT.number());
            self.level = Level::of_number(number.into()).unwrap_or_default();
        } else if let Some(first) = key.strip_prefix(TIMES_PREFIX) {
            let first = first.try_into().map_err(|_| "a malformed key in the history bucket")?;
            while value.remaining() > 0 {
                self.read_revision(i64::from_be_bytes(first), &mut value).map_err(|it| it.rule)?;
            }
        }
        Ok(())
    }

    fn read_revision(&mut self, first: i64, value: &mut Reader) -> Result<(), DecodeError> {
        let revision = first.saturating_add_unsigned(value.varint()?);
        if self.revisions.last().is_some_and(|(last, _)| *last >= revision) {
            return Err(value.error("revisions out of order in the history bucket"));
        }
        let milliseconds = i64::try_from(value.varint()?).unwrap_or(i64::MAX);
        let time = WallTime(milliseconds.saturating_mul(NANOSECONDS_PER_MILLISECOND));
        let author = u16::try_from(value.varint()?)
            .map_err(|_| value.error("an author number out of range in the history bucket"))?;
        self.revisions.push((revision, Authorship { time, author: Author(author) }));
        Ok(())
    }

    /// The time and author of a revision, or the default if they are unknown.
    pub(super) fn of(&self, revision: i64) -> Authorship {
        let found = self.revisions.binary_search_by_key(&revision, |(revision, _)| *revision);
        found.map(|position| self.revisions[position].1).unwrap_or_default()
    }

    /// The names behind the authors' numbers.
    pub(super) fn into_authors(self) -> Authors {
        self.authors
    }
}
