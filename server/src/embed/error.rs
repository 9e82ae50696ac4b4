//! The errors of an embedded member.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::start::StartError;
use crate::storage::data_dir::DataDirError;

/// Why an embedded member did not start, is not ready, or has ended.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A flag is unknown or invalid, or cannot be used by an embedded member.
    #[error("{0}")]
    Config(String),
    /// A TCP address cannot be bound.
    #[error("cannot listen at {url}: {cause}. Use a local address, and port 0 for a free port")]
    Listen {
        /// The listen URL.
        url: String,
        /// The error of the operating system.
        cause: Arc<io::Error>,
    },
    /// Another member, in this process or in another, uses this directory.
    #[error("{} is in use by another member. Stop it, or use another directory", .0.display())]
    Locked(PathBuf),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(Arc<DataDirError>),
    /// Another step of the start failed, such as reading a certificate or the WAL, or joining the cluster.
    #[error("{0}")]
    Start(String),
    /// The member runs, but was not ready within this time.
    #[error("the member is not ready after {0:?}. Check that a quorum of its cluster is running")]
    Timeout(Duration),
    /// The member was removed from its cluster.
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    /// The member has stopped itself, for example after a disk error.
    #[error("{0}")]
    Failed(String),
    /// A thread of the member has panicked with this message.
    #[error("the member has stopped after a panic: {0}")]
    Panicked(String),
}

impl Error {
    pub(super) fn of_start(error: StartError) -> Self {
        match error {
            StartError::DataDir(DataDirError::Locked(path)) => Self::Locked(path),
            StartError::DataDir(error) => Self::DataDir(Arc::new(error)),
            StartError::Proxy => Self::Config(error.to_string()),
            StartError::FormerPeers(conflict) => Self::of_start(conflict.to_string().into()),
            StartError::Other(reason) => Self::Start(crate::util::redaction::urls(&reason)),
        }
    }
}
