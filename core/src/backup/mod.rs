//! Continuous backup: what is stored in a backup target, what can be restored from it, and what may
//! be deleted. The leader's schedule is in `replica::backups`, and drivers do the I/O.
//!
//! A target is a flat set of immutable files, called [pieces](Piece). A *full backup* is a
//! checkpoint file, and a *log piece* holds a run of committed entries. A *series* is one history
//! without gaps: it starts with a full backup, and each log piece continues an earlier piece.
//!
//! ```text
//! series A   full --log--log--log-- full --log--log
//! series B                                            (gap)   full --log--log
//! ```
//!
//! A new leader continues the newest series if its own log contains the last entry of that series.
//! Otherwise it starts a new one. So histories never mix, even after a cluster was rolled back or
//! bootstrapped again under the same ID.
//!
//! A piece's name says all that a [`Catalog`] needs, and determines its content. There is no index
//! that two leaders could overwrite.

mod catalog;
pub mod log_piece;
mod piece;
mod restore;
mod retention;
#[cfg(test)]
mod tests;

use alloc::string::String;

use bytes::Bytes;

pub use catalog::{Catalog, Hole, Span, Tip};
pub use piece::{Content, Piece, Point, Series, TEMPORARY_SUFFIX};
pub use restore::{Damaged, Goal, RestoreError, Restored, Source, load, restore, verify};
pub use retention::Retention;

use crate::disk::File;
use crate::identity::ClusterId;
use crate::raft::Index;
use crate::time::{Duration, WallTime};

/// What the `--backup-*` flags decide.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The target's URL, for operators.
    pub target: String,
    /// The time between two full backups.
    pub full_interval: Duration,
    /// The time between two log pieces.
    pub log_interval: Duration,
    /// The most WAL that is kept only for the backup, in bytes.
    pub spool_bytes: u64,
    /// A log piece is closed when it holds this many bytes.
    pub piece_bytes: usize,
}

/// What a leader asks its driver to do with the target. At most one of the first three, and one of the
/// last two, is under way in a term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Find the cluster's [tip](Catalog::tip), and verify its piece unless that is a full backup.
    FindTip(ClusterId),
    /// Check that the series still [reaches](Catalog::reaches) this entry.
    Audit(Series, Index),
    /// Store this log piece, and [`verify`] it.
    StoreLog(Piece, Bytes),
    /// Store this checkpoint file, [`verify`] it, and store its [marker](Piece::marker).
    StoreFull {
        /// The series that it belongs to.
        series: Series,
        /// It may have been removed meanwhile. Then the task fails, and is repeated.
        file: File,
        /// When the backup was asked for.
        taken: WallTime,
    },
    /// Delete the pieces that are [obsolete](Catalog::obsolete), now that this full backup is stored.
    Prune(Piece),
}

/// The result of a [`Task`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Done {
    /// None if there is no series to continue.
    Tip(Option<Tip>),
    /// False if pieces that the series needs are gone.
    Audited(bool),
    /// The piece is stored and verified.
    Stored(Piece),
    /// The obsolete pieces are deleted.
    Pruned,
    /// The reason, for operators.
    Failed(String),
}
