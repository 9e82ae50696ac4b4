//! Why a member cannot start, and how its operator can go on.

use core::fmt;

use crate::disk::File;
use crate::identity::MemberId;
use crate::raft::Index;
use crate::wal;

/// Why a data directory cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryError {
    /// There is no log, and nothing says how the member began.
    Empty,
    /// The record of how the member began is damaged, by this rule.
    Origin(&'static str),
    /// The file is there, but the disk does not read it.
    Unreadable(File),
    /// A checkpoint is damaged, and the log does not do without it.
    Damaged(Damage, wal::RecoveryError),
    /// The file is of another cluster or member than the log.
    Foreign(File),
    /// A cluster of its own is asked of a member that the log does not name.
    NotAMember(MemberId),
    /// The log holds a committed command that this build does not understand.
    UnknownCommand(Index),
    /// The log is not what it must be.
    Log(wal::RecoveryError),
    /// The log is gone, or ends before what is known to have been durable.
    Lost {
        /// What was.
        known: wal::Mark,
        /// What the log ends with; none if the file is not there.
        found: Option<wal::Mark>,
    },
}

/// How to go on with a member that has lost what it had.
const WAYS_BACK: &str = "Put the file back if there is a copy. Otherwise this member must not go on \
                         as if nothing had been there: remove it from the cluster and add it again \
                         with an empty data directory, or, if there is no other member, start it \
                         with --force-new-cluster to go on with what is left";

/// What is wrong with a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Which.
    pub(super) file: File,
    /// The first chunk that is not what it must be, in bytes from the file's start.
    pub(super) offset: u64,
    /// The rule that is broken, in a few words.
    pub(super) reason: &'static str,
}

impl From<wal::RecoveryError> for RecoveryError {
    fn from(error: wal::RecoveryError) -> Self {
        Self::Log(error)
    }
}

impl fmt::Display for RecoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => {
                write!(f, "a member has run here, but its log (wal/) is missing. {WAYS_BACK}")
            }
            Self::Origin(rule) => write!(f, "{} is corrupt: {rule}", File::Origin),
            Self::Unreadable(File::Mark) => write!(
                f,
                "{} cannot be read, which tells how far the log had come. {WAYS_BACK}",
                File::Mark
            ),
            Self::Unreadable(file) => write!(f, "{file} cannot be read"),
            Self::Damaged(Damage { file, offset, reason }, log) => {
                write!(f, "{file} is corrupt at offset {offset}: {reason}; without it, {log}")
            }
            Self::Foreign(file) => {
                write!(f, "{file} belongs to another cluster or member than the log beside it")
            }
            Self::NotAMember(member) => write!(
                f,
                "the log does not name this member, {member}: it was removed, or has not joined \
                 yet, and no cluster can be made of it"
            ),
            Self::UnknownCommand(index) => {
                write!(f, "entry {index} holds a command of a later version")
            }
            Self::Log(error) => error.fmt(f),
            Self::Lost { known, found: None } => write!(
                f,
                "{} is missing, which held the log up to entry {}. {WAYS_BACK}",
                File::Segment(known.segment),
                known.last
            ),
            Self::Lost { known, found: Some(found) } => write!(
                f,
                "{} was cut: the log had come to entry {} (record {}) and ends with entry {} \
                 (record {}). {WAYS_BACK}",
                File::Segment(known.segment),
                known.last,
                known.record,
                found.last,
                found.record
            ),
        }
    }
}

impl core::error::Error for RecoveryError {}
