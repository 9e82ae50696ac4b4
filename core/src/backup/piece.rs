//! The pieces of a backup, and their names.
//!
//! A *piece* is a backup file: a full backup, or a run of log entries. A *series* is a chain of pieces
//! without gaps. A *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`.
//!
//! ```text
//! SERIES-full-INDEX-TERM-TIME-REVISION-TAKEN.snap[.age][.verified]
//! SERIES-log-INDEX-TERM-TIME-AFTER.log[.age]
//! ```
//!
//! `SERIES` is `quorra-CLUSTER-BEGUN`. Times are nanoseconds since 1970.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::codec::DecodeError;
use crate::identity::ClusterId;
use crate::raft::{Entry, Index, Term};
use crate::store::{checkpoint, command};
use crate::time::WallTime;

pub(super) const MARKER_SUFFIX: &str = ".verified";
/// A driver may write a piece as `NAME.RANDOM.part` before it renames it.
pub const TEMPORARY_SUFFIX: &str = ".part";
const ENCRYPTED_SUFFIX: &str = ".age";

/// A position in a history. The time distinguishes it from the same index and term in another history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Point {
    /// The last entry.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// The timestamp of the last command up to that entry.
    pub time: WallTime,
}

impl Point {
    /// The point after the next entry.
    #[must_use]
    pub fn after(self, entry: &Entry) -> Self {
        let time = command::stamp_of(&entry.payload).unwrap_or(self.time);
        Self { index: entry.index, term: entry.term, time }
    }
}

/// Names a part of a history that was backed up without gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Series {
    /// When its first full backup was asked for.
    pub begun: WallTime,
    /// The cluster that wrote it.
    pub cluster: ClusterId,
}

impl Series {
    /// A series that begins at `now`, or at the first later nanosecond that gives it an unused name.
    ///
    /// If the wall clock stands still, the time alone would name the series that the new one is to replace.
    pub(crate) fn unused(cluster: ClusterId, now: WallTime, existing: &BTreeSet<Self>) -> Self {
        let mut series = Self { begun: now, cluster };
        while existing.contains(&series) {
            series.begun.0 = series.begun.0.wrapping_add(1);
        }
        series
    }

    /// Takes the first three fields of a file's name.
    pub(super) fn parse<'a>(fields: &mut impl Iterator<Item = &'a str>) -> Option<Self> {
        fields.next().filter(|field| *field == "quorra")?;
        let cluster = ClusterId(u64::from_str_radix(fields.next()?, 16).ok()?);
        Some(Self { cluster, begun: WallTime(fields.next()?.parse::<u64>().ok()?.cast_signed()) })
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "quorra-{:016x}-{}", self.cluster.0, self.begun.0.cast_unsigned())
    }
}

/// One file of a backup. `Display` gives its file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Piece {
    /// The series that it belongs to.
    pub series: Series,
    /// The point that it ends at.
    pub end: Point,
    /// What it holds.
    pub content: Content,
    /// Whether it is encrypted with age.
    pub is_encrypted: bool,
}

/// What a piece holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    /// Entries.
    Log {
        /// The index before its first entry.
        after: Index,
    },
    /// A checkpoint.
    Full {
        /// When it was asked for. It holds every write that was acknowledged before.
        taken: WallTime,
        /// Its v3 revision.
        revision: i64,
    },
}

impl Piece {
    /// The full backup of the checkpoint file that starts with these bytes.
    ///
    /// # Errors
    /// If they do not hold an intact checkpoint header.
    pub fn of_checkpoint(
        series: Series,
        taken: WallTime,
        start: &[u8],
    ) -> Result<Self, DecodeError> {
        let checkpoint::Summary { at, stamp, revision } = checkpoint::summary(start)?;
        let end = Point { index: at.index, term: at.term, time: stamp };
        Ok(Self { series, end, content: Content::Full { taken, revision }, is_encrypted: false })
    }

    /// When it was taken, if it is a full backup.
    #[must_use]
    pub fn taken(&self) -> Option<WallTime> {
        match self.content {
            Content::Full { taken, .. } => Some(taken),
            Content::Log { .. } => None,
        }
    }

    /// Its v3 revision, if it is a full backup.
    #[must_use]
    pub fn revision(&self) -> Option<i64> {
        match self.content {
            Content::Full { revision, .. } => Some(revision),
            Content::Log { .. } => None,
        }
    }

    /// The index before its first entry, if it is a log piece.
    pub(crate) fn log_start(&self) -> Option<Index> {
        match self.content {
            Content::Log { after } => Some(after),
            Content::Full { .. } => None,
        }
    }

    /// The earliest time for which a restore returns the state at this piece's end.
    ///
    /// That is the timestamp of its last command, or the start of its series if the cluster had no command
    /// yet.
    #[must_use]
    pub fn start_time(&self) -> WallTime {
        if self.end.time.0 > 0 { self.end.time } else { self.series.begun }
    }

    /// The name of the empty file that says that this full backup was read back and verified.
    #[must_use]
    pub fn marker(&self) -> String {
        format!("{self}{MARKER_SUFFIX}")
    }

    /// None unless the name is exactly that of a piece.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let mut fields = name.split_once('.')?.0.split('-');
        let series = Series::parse(&mut fields)?;
        let is_full = fields.next()? == "full";
        let mut number = || fields.next()?.parse::<u64>().ok();
        let (index, term) = (Index(number()?), Term(number()?));
        let end = Point { index, term, time: WallTime(number()?.cast_signed()) };
        let content = match is_full {
            true => Content::Full {
                revision: i64::try_from(number()?).ok()?,
                taken: WallTime(number()?.cast_signed()),
            },
            false => Content::Log { after: Some(Index(number()?)).filter(|it| *it < index)? },
        };
        let is_encrypted = name.ends_with(ENCRYPTED_SUFFIX);
        let piece = Self { series, end, content, is_encrypted };
        (piece.to_string() == name).then_some(piece)
    }
}

impl fmt::Display for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { series, end: Point { index, term, time }, content, is_encrypted } = self;
        let end = format_args!("{:012}-{term}-{}", index.0, time.0.cast_unsigned());
        match content {
            Content::Full { taken, revision } => {
                write!(f, "{series}-full-{end}-{revision}-{}.snap", taken.0.cast_unsigned())?;
            }
            Content::Log { after } => write!(f, "{series}-log-{end}-{after}.log")?,
        }
        f.write_str(if *is_encrypted { ENCRYPTED_SUFFIX } else { "" })
    }
}
