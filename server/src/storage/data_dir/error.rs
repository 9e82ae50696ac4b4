//! Why a data directory cannot be used.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// Why a data directory cannot be used.
#[derive(Debug)]
pub enum DataDirError {
    /// It holds etcd's data, which has not been taken over.
    Etcd(PathBuf),
    /// Another process uses it.
    Locked(PathBuf),
    /// It holds data of a member and of a proxy.
    Both(PathBuf),
    /// The incarnation file, which counts starts, is malformed.
    Incarnation(PathBuf),
    /// A checkpoint (Raft snapshot) that was just written failed verification, for this reason.
    Unreadable(PathBuf, &'static str),
    /// Its files do not belong together. The text names the cause and the way out.
    Conflict(String),
    /// An I/O error at this path.
    Io(PathBuf, io::Error),
}

impl fmt::Display for DataDirError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Etcd(path) => write!(
                f,
                "{} holds etcd's data. Start quorra on it to take it over, or use etcdutl",
                path.display()
            ),
            Self::Both(path) => write!(
                f,
                "invalid datadir {}: both member and proxy directories exist. Remove proxy/ to \
                 start the member, or use another --data-dir for the proxy",
                path.display()
            ),
            Self::Locked(path) => write!(
                f,
                "{} is in use by another process. Stop that process, or use another --data-dir. On a \
                 network volume, it may run on another host",
                path.display()
            ),
            Self::Incarnation(path) => write!(
                f,
                "{} is corrupt: it must hold a number. Check the disk and the system clock, then \
                 delete this file and start again",
                path.display()
            ),
            Self::Unreadable(path, rule) => write!(
                f,
                "{} failed verification after it was written: {rule}. Keep the source data, check \
                 the disk, and try again",
                path.display()
            ),
            Self::Conflict(text) => f.write_str(text),
            Self::Io(path, error) => write!(f, "{}: {error}", path.display()),
        }
    }
}

impl std::error::Error for DataDirError {}

impl From<DataDirError> for String {
    fn from(error: DataDirError) -> Self {
        error.to_string()
    }
}

/// Names the path that an error of the operating system is about.
pub(super) fn at<T>(path: &Path, outcome: io::Result<T>) -> Result<T, DataDirError> {
    outcome.map_err(|error| DataDirError::Io(path.to_path_buf(), error))
}

/// A path as one word of a shell command that an operator may copy.
#[must_use]
pub fn shell_word(path: &Path) -> String {
    let text = path.components().as_path().display().to_string();
    crate::util::shell::quote(&if text.starts_with('-') { format!("./{text}") } else { text })
}
