//! Continuous backup: what is stored in a backup target, what can be restored from it, and what may
//! be deleted. The schedule is in `replica::backups`. A driver provides a [`Store`], and calls
//! [`perform`] for each task and [`Request::restore`] for a restore.
//!
//! A target is a flat set of immutable files. A *full backup* is a checkpoint file, and a *log piece*
//! holds a run of committed entries. Both are [pieces](Piece). A *series* has no gaps: it starts with
//! a full backup, and each log piece continues an earlier piece.
//!
//! ```text
//! series A   full --log--log--log-- full --log--log
//! series B                                            (gap)   full --log--log
//! ```
//!
//! A file's name says all that a [`Catalog`] needs, and determines its content. There is no index
//! that two leaders could overwrite. Other metadata, such as a series' history and its leader's
//! heartbeats, is stored in the names of empty files (`note.rs`).
//!
//! # Rules
//!
//! - **Lineage.** Each series names its [history](crate::history) and that history's parent. A leader
//!   continues a series only if its own log contains the last entry, and deletes only within its own
//!   history. A restore fails if the request matches more than one history (`choice.rs`).
//! - **No wall clock decides order or deletion.** The log index orders pieces, and monotonic time ages
//!   them (`retention.rs`). A restore to a point in time fails if the clock jumped around that time
//!   (`timeline.rs`).
//! - **Members exchange the backup's status**: the fingerprint of its key, the leader's progress, and
//!   whether each member could continue the backup as the leader (`report.rs`).
//! - **Unreadable is not missing.** A [`Fault`] tells them apart, and neither makes a restore fall
//!   back to older data.

pub(crate) mod audit;
mod catalog;
mod choice;
mod deletion;
mod lineage;
pub mod log_piece;
pub(crate) mod note;
mod omission;
mod piece;
mod point_name;
mod reading;
mod released;
mod report;
mod restore;
mod retention;
mod store;
pub(crate) mod survey;
#[cfg(test)]
mod tests;
mod timeline;
pub(crate) mod work;

use alloc::boxed::Box;
use alloc::string::String;

use bytes::Bytes;

pub use catalog::{Catalog, Hole, Span};
pub use choice::{Overview, Recovered, Refused, Request};
pub use omission::Omitted;
pub use piece::{Content, Piece, Point, Series, TEMPORARY_SUFFIX};
pub use point_name::PointName;
pub use reading::{load_full, verify_all};
pub use released::{Source, Tip, load, restore, verify};
pub use report::{Fitness, Health, Progress, Report};
pub use restore::{Damaged, Goal, Refusal, RestoreError, Restored};
pub use retention::Retention;
pub use store::{Fault, Fetch, KeyRing, Listing, Parts, Store, Take, list, with_retries};
pub use work::{Performed, Work, perform};

use crate::disk::File;
use crate::identity::ClusterId;
use crate::raft::Index;
pub(crate) use crate::store::backup_record::KeyId;
pub use crate::store::backup_record::Record;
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

/// The `--backup-*` flags that decide what is kept, and how it is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Safeguards {
    /// What is kept.
    pub retention: Retention,
    /// The longest time between two verifications of all kept pieces.
    pub verify_interval: Duration,
    /// Whether a backup that was encrypted may continue without a key.
    pub allows_plaintext: bool,
}

impl Default for Safeguards {
    fn default() -> Self {
        let day = Duration::from_secs(24 * 3_600);
        let retention = Retention { window: day, days: 7, weeks: 5 };
        Self { retention, verify_interval: day, allows_plaintext: false }
    }
}

/// What a member asks its driver to do with the target. The driver passes it to [`perform`].
///
/// Members ask only for [`Task::Perform`]. The other variants remain for compatibility with the public API of
/// version 0.2.0.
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
        /// The checkpoint file. If it has been removed meanwhile, the task fails and is repeated.
        file: File,
        /// When the backup was asked for.
        taken: WallTime,
    },
    /// Delete the pieces that are [obsolete](Catalog::obsolete), now that this full backup is stored.
    Prune(Piece),
    /// Any step of the backup.
    Perform(Box<Work>),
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
    /// What [`perform`] returns.
    Performed(Box<Performed>),
}
