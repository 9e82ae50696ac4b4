//! For `--join-history`, moves a member's files into `yielded/`, so that it can join another cluster empty.
//! The data directory itself stays, because it may be a mount point.

use std::path::{Path, PathBuf};

use super::error::DataDirError;
use super::layout::{Layout, OWNER};
use super::lock::{Access, Lock};
use super::paths::{ETCD_GUARD, segment};
use super::{DataDir, durable, install};

/// Where the member's files are collected. It gets another name when they are complete.
const LEAVING: &str = "yielded.partial";

impl DataDir {
    /// Moves the member to a data directory of its own inside this one, and returns that.
    pub(crate) fn leave_history(self) -> Result<PathBuf, DataDirError> {
        let partial = self.root.join(LEAVING);
        durable::make(&partial)?;
        durable::rename(&self.paths.member, &partial.join("member"))?;
        finish_leaving(&self.root)
    }
}

/// Completes an interrupted [`DataDir::leave_history`]. The caller holds the lock.
pub(super) fn resume_leaving(root: &Path) -> Result<(), DataDirError> {
    let member = root.join(LEAVING).join("member");
    if !member.exists() {
        return Ok(());
    }
    // The lock file has moved with the member, and a process on another host may still hold it.
    let lock = Lock::new(&member, Access::Exclusive)?;
    lock.add_file_in(&member)?;
    finish_leaving(root).map(drop)
}

/// Moves the WAL from any `--wal-dir` to the old member's other files, which frees that directory for the new
/// member. Then gives `LEAVING` its final name, and returns that path.
fn finish_leaving(root: &Path) -> Result<PathBuf, DataDirError> {
    let (partial, member) = (root.join(LEAVING), root.join(LEAVING).join("member"));
    if let Some(mut layout) = Layout::read(&member)?
        && let Some(wal) = layout.wal_dir.take()
    {
        let is_own =
            |name: &&PathBuf| segment(name).is_some() || **name == *OWNER || **name == *ETCD_GUARD;
        for name in durable::names(&wal)?.iter().filter(is_own) {
            durable::relocate(&wal.join(name), &member.join("wal").join(name))?;
        }
        layout.write(&member)?;
    }
    let complete = install::unused_name(root, "yielded");
    durable::rename(&partial, &complete).map(|()| complete)
}
