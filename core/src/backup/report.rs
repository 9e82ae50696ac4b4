//! What the whole cluster knows about its backup: each member's report.
//!
//! Only the leader uploads. The others report whether they could *take over* if they were elected. A *piece*
//! is a backup file: a full backup, or a run of log entries. A *series* is a chain of pieces without gaps. A
//! *history* is a cluster's log since a bootstrap, a restore or `--force-new-cluster`.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{KeyId, Record, Retention, Series};
use crate::identity::MemberId;
use crate::raft::Index;
use crate::time::{Duration, WallTime};

/// What a member with a backup target sends to the others each second.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub(crate) fitness: Fitness,
    pub(crate) key: Option<KeyId>,
    pub(crate) retention: Retention,
    /// The sender's wall clock.
    pub(crate) now: WallTime,
    /// Only from the leader.
    pub(crate) progress: Option<Progress>,
}

/// Whether a member could take over the backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Fitness {
    /// The member has not finished its first check, or has not reported.
    #[default]
    Unknown,
    /// The member could take over.
    Ready,
    /// The member has no `--backup-to`.
    NoTarget,
    /// The member could not take over, for this reason.
    Unable(String),
    /// The member has an encryption key, but the leader does not encrypt.
    UnusedKey,
}

impl Fitness {
    /// Whether the member is known to be able to take over.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        matches!(self, Self::Ready | Self::UnusedKey)
    }
}

/// The leader's backup progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// Where and with which key the leader backs up, and the last entry that it has stored there.
    pub(crate) stored: Option<(Record, Index)>,
    /// The series that it writes to.
    pub series: Option<Series>,
    /// From then on, every point can be restored.
    pub restorable_from: Option<WallTime>,
    /// Every write acknowledged before this time is in the backup. The duration says how long ago that was,
    /// by a monotonic clock.
    pub complete: Option<(WallTime, Duration)>,
    /// When the last finished verification of all kept pieces began.
    pub verified: Option<WallTime>,
    /// Why the log cannot be stored.
    pub log_failure: Option<String>,
    /// Why the last full backup has failed.
    pub full_failure: Option<String>,
    /// Log uploads lag by much more than the configured interval.
    pub is_lagging: bool,
    /// The next full backup is long overdue.
    pub is_full_overdue: bool,
    /// Why the kept pieces cannot be listed or verified.
    pub check_failure: Option<String>,
    /// Why old pieces cannot be deleted.
    pub prune_failure: Option<String>,
    /// The first few things that are damaged or missing, although retention keeps them.
    pub losses: Vec<String>,
    /// The first few series of other histories that share the target and make a restore ambiguous.
    pub rivals: Vec<Series>,
    /// The first few series, other than `rivals`, that only `backup prune` deletes.
    pub leftovers: Vec<Series>,
}

/// What one member knows about the cluster's backup.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Health {
    /// This member's target, or else the one that the cluster has used.
    pub target: String,
    /// The present leader's progress, if it has reported any.
    pub progress: Option<Progress>,
    /// The last restorable point that any leader has reported, and its age.
    pub complete: Option<(WallTime, Duration)>,
    /// Whether each member could take over.
    pub members: Vec<(MemberId, Fitness)>,
}

impl Health {
    /// Whether this member could take over.
    #[must_use]
    pub fn fitness(&self, member: MemberId) -> &Fitness {
        self.members.iter().find(|(id, _)| *id == member).map_or(&Fitness::Unknown, |(_, it)| it)
    }
}
