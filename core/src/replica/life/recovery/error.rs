//! Why a member cannot start, and what the operator can do about it.
//!
//! A *checkpoint* is a Raft snapshot on disk. The `mark` file records the end of the WAL. In a *self-repair*,
//! a member moves its damaged files away and fetches the data from the leader.

use alloc::string::{String, ToString};
use core::fmt;

use crate::disk::File;
use crate::identity::MemberId;
use crate::raft::Index;
use crate::replica::life::origin::Bootstrap;
use crate::wal;

/// The checkpoint that a member starts from after a restore, or after taking over an etcd data directory.
const RESTORED: File = File::Checkpoint(Bootstrap::FOUNDED_BEHIND.index.0);

/// Why a data directory cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryError {
    /// There is neither a WAL nor an `origin` file.
    Empty,
    /// The `origin` file is corrupt. Holds the reason.
    Origin(&'static str),
    /// The file exists, but cannot be read.
    Unreadable(File),
    /// A checkpoint is damaged, and recovery from the WAL without it has failed.
    Damaged(Damage, wal::RecoveryError),
    /// The file belongs to a different cluster or member than the WAL.
    Foreign(File),
    /// `--force-new-cluster` was given, but this member is not in the recovered membership.
    NotAMember(MemberId),
    /// The log holds a committed command that this version cannot decode.
    UnknownCommand(Index),
    /// The WAL cannot be recovered.
    Log(wal::RecoveryError),
    /// The log is gone, or ends before what is known to have been durable.
    Lost {
        /// The end of the WAL according to the `mark` file.
        known: wal::Mark,
        /// The actual end of the WAL. None if the segment is missing.
        found: Option<wal::Mark>,
    },
    /// A WAL segment is missing, or shorter than its preallocated length.
    Truncated {
        /// The segment and its preallocated length.
        prepared: wal::Extent,
        /// The length of the file; none if it is missing.
        found: Option<u64>,
    },
    /// The directory is in the middle of a self-repair, and holds only a part of the data.
    Repairing,
    /// The `repair` file is corrupt. Holds the reason.
    RepairFile(&'static str),
}

/// The advice for a member that has lost data.
const WAYS_BACK: &str = "If the file was moved, move it back. Otherwise this member may have lost \
                         acknowledged writes: remove it from the cluster and add it again with an \
                         empty data directory. If it is the only member left, start it once with \
                         --force-new-cluster to continue with the remaining data, or export that \
                         with: quorractl snapshot save --data-dir DIR --salvage FILE";

/// The advice for a member whose files are damaged.
const REPLACE: &str = "Check the disk. Then remove this member from the cluster and add it again \
                       with an empty data directory. If no member is intact, restore a backup, or \
                       export what is intact with: quorractl snapshot save --data-dir DIR \
                       --salvage FILE";

/// The advice for a member whose WAL is intact except for its end.
const REPLACE_OR_FORCE: &str = "Check the disk. Then remove this member from the cluster and add it \
                                again with an empty data directory. If it is the only member left, \
                                start it once with --force-new-cluster to continue without the end \
                                of the WAL";

/// The advice for files that a newer version wrote.
const UPGRADE: &str = "Start that version or a newer one";

/// What is wrong with a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The damaged file.
    pub(super) file: File,
    /// The byte offset of the first invalid chunk.
    pub(super) offset: u64,
    /// A short description of the check that failed.
    pub(super) reason: &'static str,
    /// The file does not hold the bytes that were written.
    pub(super) is_garbled: bool,
}

impl From<wal::RecoveryError> for RecoveryError {
    fn from(error: wal::RecoveryError) -> Self {
        Self::Log(error)
    }
}

impl RecoveryError {
    /// The error for a member that was restored from a backup and has no log yet, if its checkpoint has
    /// `damage` or, with None, is missing.
    pub(super) fn without_restored_state(damage: Option<Damage>) -> Self {
        let missing =
            Damage { file: RESTORED, offset: 0, reason: "it is missing", is_garbled: false };
        Self::Damaged(damage.unwrap_or(missing), wal::RecoveryError::NoLog)
    }

    /// What was found, without the advice that follows it.
    #[must_use]
    pub fn finding(self) -> String {
        let text = self.to_string();
        let found = [WAYS_BACK, REPLACE, REPLACE_OR_FORCE]
            .into_iter()
            .find_map(|advice| text.strip_suffix(advice));
        found.unwrap_or(&text).trim_end_matches(['.', ' ']).into()
    }

    /// The damaged or missing file, if a self-repair could replace it.
    #[must_use]
    pub fn damaged_file(self) -> Option<File> {
        use wal::RecoveryError::Corrupt;
        match self {
            Self::Damaged(Damage { file, is_garbled: true, .. }, Corrupt { .. })
            | Self::Log(Corrupt { file, .. }) => Some(file),
            Self::Lost { known: wal::Mark { segment, .. }, .. }
            | Self::Truncated { prepared: wal::Extent { segment, .. }, .. } => {
                Some(File::Segment(segment))
            }
            _ => None,
        }
    }
}

impl fmt::Display for RecoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => {
                write!(f, "this member has run before, but its WAL (wal/) is missing. {WAYS_BACK}")
            }
            Self::Origin(rule) => write!(f, "{} is corrupt: {rule}. {REPLACE}", File::Origin),
            Self::Unreadable(File::Mark) => write!(
                f,
                "{} cannot be read, so a truncated WAL cannot be detected. {WAYS_BACK}",
                File::Mark
            ),
            Self::Unreadable(file) => write!(f, "{file} cannot be read. {REPLACE}"),
            Self::Damaged(Damage { file: RESTORED, reason, .. }, wal::RecoveryError::NoLog) => {
                write!(
                    f,
                    "{RESTORED} with the restored data cannot be used: {reason}. Copy the data \
                     directory again, or move it away and repeat the restore"
                )
            }
            Self::Damaged(Damage { file, offset, reason, .. }, log) => {
                write!(
                    f,
                    "{file} is corrupt at offset {offset}: {reason}. Recovery without this \
                     snapshot failed too: {log}. {REPLACE}"
                )
            }
            Self::Foreign(file) => {
                write!(
                    f,
                    "{file} belongs to a different cluster or member than the WAL. If it was \
                     copied here by mistake, move it away"
                )
            }
            Self::NotAMember(member) => write!(
                f,
                "--force-new-cluster cannot use this data, because member {member} was removed or \
                 has not finished joining. Use another member's data directory, or restore a \
                 backup"
            ),
            Self::UnknownCommand(index) => {
                write!(f, "entry {index} was written by a newer version of Quorra. {UPGRADE}")
            }
            Self::Log(error @ wal::RecoveryError::Version(_)) => write!(f, "{error}. {UPGRADE}"),
            Self::Log(error @ wal::RecoveryError::Corrupt { reason: wal::DAMAGED_TAIL, .. }) => {
                write!(f, "{error}. {REPLACE_OR_FORCE}")
            }
            Self::Log(error) => write!(f, "{error}. {REPLACE}"),
            Self::Lost { known, found: None } => write!(
                f,
                "{} is missing. It held the WAL up to entry {}. {WAYS_BACK}",
                File::Segment(known.segment),
                known.last
            ),
            Self::Lost { known, found: Some(found) } => write!(
                f,
                "{} is truncated: the WAL had reached entry {} (record {}), but it ends at entry \
                 {} (record {}). {WAYS_BACK}",
                File::Segment(known.segment),
                known.last,
                known.record,
                found.last,
                found.record
            ),
            Self::Truncated { prepared, found: None } => {
                write!(f, "{} is missing. {WAYS_BACK}", File::Segment(prepared.segment))
            }
            Self::Truncated { prepared, found: Some(found) } => write!(
                f,
                "{} is truncated: it had {} bytes, and has {found}. {WAYS_BACK}",
                File::Segment(prepared.segment),
                prepared.length
            ),
            Self::Repairing => f.write_str(
                "this member has not finished repairing itself, so its data is incomplete. Start \
                 it without --force-new-cluster while the other members have quorum, or use \
                 another member's data directory. If no member is intact, export what the repair \
                 has set aside, and restore it: quorractl snapshot save --data-dir DIR --salvage \
                 FILE",
            ),
            Self::RepairFile(rule) => write!(f, "{} is corrupt: {rule}. {REPLACE}", File::Repair),
        }
    }
}

impl core::error::Error for RecoveryError {}
