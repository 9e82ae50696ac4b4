//! The file `member/history`: see [`Record`].
//!
//! While the member's history has yielded, `layout` has a version that releases before 0.4.0 refuse,
//! because they would serve it.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use quorra_net::arbitration::{Record, RecordStore};

use super::error::{DataDirError, shell_word};
use super::layout::{Layout, OWNER};
use super::lock::{Access, Lock};
use super::paths::{ETCD_GUARD, segment};
use super::{DataDir, REMOVED, durable, install};

const FILE: &str = "history";
/// Where `--join-history` collects a member's files. It gets another name when they are complete.
const LEAVING: &str = "yielded.partial";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl DataDir {
    /// What the member has stored about its history.
    ///
    /// # Errors
    /// If that history has yielded, and the file is damaged.
    pub fn history_record(&self) -> Result<Record, DataDirError> {
        let path = self.paths.member.join(FILE);
        let reason = match fs::read(&path).map(|bytes| Record::decode(&bytes)) {
            Ok(Ok(record)) => return Ok(record),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Record::default()),
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        let path = shell_word(&path);
        if Layout::read(&self.paths.member)?.is_some_and(|layout| layout.has_yielded) {
            return Err(DataDirError::Conflict(format!(
                "this member's history has yielded to another one, but {path} cannot be read: {reason}. \
                 Move the data directory aside, and replace the member. To serve this history \
                 instead, stop the other one, and run: rm {path}"
            )));
        }
        log::warn!("{path} cannot be read, and is written again: {reason}");
        Ok(Record::default())
    }

    /// Starts the thread that replaces `stored`.
    pub(crate) fn history_writer(&self, stored: &Record) -> Result<HistoryWriter, DataDirError> {
        let member = self.paths.member.clone();
        // The last start may have ended between the two files.
        if let Err(error) = update_layout(&member, stored) {
            log::warn!("{error}");
        }
        let (sender, records) = channel();
        let thread =
            crate::threads::spawn_joinable("history", move || write_all(&member, &records));
        Ok(HistoryWriter(Some((sender, super::at(&self.paths.member, thread)?))))
    }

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

/// Brings in the WAL from any `--wal-dir`, so that the old member is complete and the new one can use that.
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

/// Stores records in the background. Dropping it waits for the last one.
#[derive(Debug)]
pub(crate) struct HistoryWriter(Option<(Sender<Record>, JoinHandle<()>)>);

impl RecordStore for HistoryWriter {
    fn store(&mut self, record: &Record) {
        // The thread runs for as long as the sender exists.
        self.0.iter().for_each(|(sender, _)| drop(sender.send(record.clone())));
    }
}

impl Drop for HistoryWriter {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.0.take() {
            drop(sender);
            drop(thread.join());
        }
    }
}

fn write_all(member: &Path, records: &Receiver<Record>) {
    while let Ok(first) = records.recv() {
        let (mut record, mut is_logged) = (records.try_iter().last().unwrap_or(first), false);
        while let Err(error) = write(member, &record) {
            if !std::mem::replace(&mut is_logged, true) {
                log::warn!(
                    "cannot store what this member knows about its history, retrying: {error}"
                );
            }
            match records.recv_timeout(RETRY_INTERVAL) {
                Ok(newer) => record = newer,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }
}

fn write(member: &Path, record: &Record) -> Result<(), DataDirError> {
    // A removal by a forced start ends with the verdict.
    if !record.has_yielded() && Layout::read(member)?.is_some_and(|layout| layout.has_yielded) {
        durable::remove(&member.join(REMOVED))?;
    }
    durable::write(&member.join(FILE), &record.encode())?;
    update_layout(member, record)
}

fn update_layout(member: &Path, record: &Record) -> Result<(), DataDirError> {
    let outdated =
        Layout::read(member)?.filter(|layout| layout.has_yielded != record.has_yielded());
    let Some(mut layout) = outdated else { return Ok(()) };
    layout.has_yielded = record.has_yielded();
    layout.write(member)
}
