//! Why a member does not start.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. When two histories meet, a stored *verdict* can decide between them. The loser has
//! *yielded*, and serves no clients.

use std::fmt;

use quorra_core::history::HistoryId;

use crate::procedures::Error;

/// Why a member does not start. `E` is the driver's error.
#[derive(Debug)]
#[non_exhaustive]
pub enum Refusal<E> {
    /// The flags, the system, the disk or the recovery have failed.
    Driver(E),
    /// Files of a restored directory are missing. This is the path of its `layout`.
    IncompleteRestore(String),
    /// The history has yielded, and the file with that verdict cannot be read.
    DamagedVerdict {
        /// The file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The number of the last start can be read neither from the `incarnation` file at this path nor from the
    /// WAL.
    DamagedIncarnation(String),
    /// No member of the history of `--join-history` serves at these URLs.
    HistoryNotFound(HistoryId, Vec<String>),
    /// The other members do not accept this one as a new member.
    NotAccepted(Error),
    /// The directory was forced as a copy, and is now at a peer URL of its original cluster.
    MovedCopy {
        /// What shows that the original cluster continues.
        reason: String,
        /// The file that names that cluster.
        path: String,
    },
}

impl<E> Refusal<E> {
    /// Every result of [`Self::kind`].
    pub const KINDS: &[&str] = &[
        "Driver",
        "IncompleteRestore",
        "DamagedVerdict",
        "DamagedIncarnation",
        "HistoryNotFound",
        "NotAccepted",
        "MovedCopy",
    ];

    /// The name of its variant.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        Self::KINDS[match self {
            Self::Driver(_) => 0,
            Self::IncompleteRestore(_) => 1,
            Self::DamagedVerdict { .. } => 2,
            Self::DamagedIncarnation(_) => 3,
            Self::HistoryNotFound(..) => 4,
            Self::NotAccepted(_) => 5,
            Self::MovedCopy { .. } => 6,
        }]
    }

    pub(super) fn convert<F: From<E>>(self) -> Refusal<F> {
        match self {
            Self::Driver(error) => Refusal::Driver(error.into()),
            Self::IncompleteRestore(path) => Refusal::IncompleteRestore(path),
            Self::DamagedVerdict { path, reason } => Refusal::DamagedVerdict { path, reason },
            Self::DamagedIncarnation(path) => Refusal::DamagedIncarnation(path),
            Self::HistoryNotFound(id, urls) => Refusal::HistoryNotFound(id, urls),
            Self::NotAccepted(error) => Refusal::NotAccepted(error),
            Self::MovedCopy { reason, path } => Refusal::MovedCopy { reason, path },
        }
    }
}

impl<E> From<E> for Refusal<E> {
    fn from(error: E) -> Self {
        Self::Driver(error)
    }
}

impl<E: fmt::Display> fmt::Display for Refusal<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Driver(error) => error.fmt(f),
            Self::IncompleteRestore(path) => write!(
                f,
                "the directory of {path} with the restored data cannot be used: files are missing. Copy \
                 the data directory again, or move it away and repeat the restore"
            ),
            Self::DamagedVerdict { path, reason } => write!(
                f,
                "this member's history has yielded to another one, but {path} cannot be read: {reason}. \
                 Move the files out of the data directory, and replace the member. To serve this \
                 history instead, stop the other one, and run: rm {path}"
            ),
            Self::DamagedIncarnation(path) => write!(
                f,
                "{path} is corrupt: it must hold a number. Check the disk and the system clock, then \
                 delete this file and start again"
            ),
            Self::HistoryNotFound(id, urls) => write!(
                f,
                "no member of history {id} serves at [{}], so nothing was changed. Start one, or start \
                 without --join-history and take its value from \"quorractl doctor\"",
                urls.join(", ")
            ),
            Self::NotAccepted(error) => error.fmt(f),
            Self::MovedCopy { reason, path } => write!(
                f,
                "this data directory was forced as a copy at another peer URL, and cannot start at a \
                 peer URL of its original cluster, because {reason}. Each side may have writes that the \
                 other lacks. To keep the original cluster, start this copy at an unlisted peer URL, or \
                 move this data directory and any --wal-dir away and replace the member. To continue \
                 with this copy, save a snapshot of the original cluster, keep all of its members \
                 stopped, delete {path}, and start again"
            ),
        }
    }
}

impl<E: fmt::Display + fmt::Debug> std::error::Error for Refusal<E> {}
