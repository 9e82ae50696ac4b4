//! Why a log cannot be used.

use core::fmt;

use crate::disk::File;

/// These two reasons point to a missing file, so their message does not call the segment corrupt.
pub(super) const RESET_WITHOUT_SNAPSHOT: &str = "the log was reset to a snapshot that is missing";
pub(super) const GAP_AFTER_SNAPSHOT: &str =
    "there is a gap between the newest snapshot and the log";

/// Why a log cannot be used. Nothing on disk has been changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryError {
    /// There is no segment, though a checkpoint (a Raft snapshot on disk) exists: term and vote are lost, so
    /// the member might vote twice. It must be removed from the cluster and added as a new one.
    NoLog,
    /// A file is damaged in a way that a torn write at the end of the log cannot explain.
    Corrupt {
        /// The damaged file.
        file: File,
        /// The byte offset of the damage.
        offset: u64,
        /// The check that failed.
        reason: &'static str,
    },
    /// The file was written by a later version of Quorra.
    Version(File),
    /// The file could not be read, or is shorter than its listed size.
    Unreadable(File),
}

impl fmt::Display for RecoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLog => {
                f.write_str("the WAL is missing, so this member's term and vote are lost")
            }
            Self::Corrupt {
                reason: reason @ (RESET_WITHOUT_SNAPSHOT | GAP_AFTER_SNAPSHOT),
                ..
            } => {
                write!(f, "the WAL lacks its snapshot (snap/) or its oldest segments: {reason}")
            }
            Self::Corrupt { file, offset, reason } => {
                write!(f, "{file} is corrupt at offset {offset}: {reason}")
            }
            Self::Version(file) => write!(f, "{file} was written by a newer version of Quorra"),
            Self::Unreadable(file) => write!(f, "{file} cannot be read"),
        }
    }
}

impl core::error::Error for RecoveryError {}
