//! The small files in `member/` that steer a start. [`records`] has their formats and their write order.
//!
//! An *incarnation* is the number of one start of the member. A *history* is one line of committed log
//! entries, begun by a bootstrap, a restore or `--force-new-cluster`. A history has *yielded* if it gave way
//! to another one, and its members serve no clients.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use quorra_core::identity::Incarnation;
use quorra_core::time::WallTime;
use quorra_net::arbitration::{Record, RecordStore};
use quorra_net::procedures::start::{RecordFile, RecordFiles, Refusal, records};

use super::error::{DataDirError, at, shell_word};
use super::paths::Paths;
use super::{DataDir, durable};

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The record files of one member.
pub(crate) struct MemberFiles(Paths);

impl MemberFiles {
    fn directory(&self, file: RecordFile) -> &Path {
        if file == RecordFile::WalOwner { &self.0.wal } else { &self.0.member }
    }
}

impl RecordFiles for MemberFiles {
    type Error = DataDirError;

    fn read(&mut self, file: RecordFile) -> Result<Option<Vec<u8>>, DataDirError> {
        let path = self.directory(file).join(file.name());
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => at(&path, bytes).map(Some),
        }
    }

    fn replace(&mut self, file: RecordFile, text: &str) -> Result<(), DataDirError> {
        let path = self.directory(file).join(file.name());
        let temporary = path.with_extension("tmp");
        at(
            &path,
            durable::write_synced(&temporary, text).and_then(|()| fs::rename(&temporary, &path)),
        )?;
        durable::sync_directory(self.directory(file))
    }

    fn overwrite(&mut self, file: RecordFile, text: &str) -> Result<(), DataDirError> {
        let path = self.directory(file).join(file.name());
        let mut opened = at(&path, OpenOptions::new().write(true).open(&path))?;
        at(
            &path,
            opened.write_all(text.as_bytes()).and_then(|()| crate::system::os::sync_all(&opened)),
        )
    }

    fn truncate(&mut self, file: RecordFile, length: usize) -> Result<(), DataDirError> {
        let path = self.directory(file).join(file.name());
        let opened = at(&path, OpenOptions::new().write(true).open(&path))?;
        at(&path, opened.set_len(length as u64).and_then(|()| crate::system::os::sync_all(&opened)))
    }

    fn remove(&mut self, file: RecordFile) -> Result<(), DataDirError> {
        durable::remove(&self.directory(file).join(file.name()))
    }

    fn path(&self, file: RecordFile) -> String {
        shell_word(&self.directory(file).join(file.name()))
    }
}

impl DataDir {
    pub(crate) fn record_files(&self) -> MemberFiles {
        MemberFiles(self.paths.clone())
    }

    /// Whether the member has started before, that is, has stored an incarnation.
    #[must_use]
    pub fn has_run(&self) -> bool {
        self.paths.member.join(RecordFile::Incarnation.name()).exists()
    }

    /// The incarnation for this start, higher than all earlier ones in this directory.
    ///
    /// # Errors
    /// If a read fails, or the incarnation file is malformed.
    pub fn next_incarnation(&self, now: WallTime) -> Result<Incarnation, DataDirError> {
        let stored = self.record_files().read(RecordFile::Incarnation)?;
        records::next_incarnation(stored.as_deref(), &self.paths.list()?, now, |it| {
            self.read(it).ok()
        })
        .ok_or_else(|| {
            DataDirError::Incarnation(self.paths.member.join(RecordFile::Incarnation.name()))
        })
    }

    /// Durably stores the incarnation of this start, after creating the member's directories.
    ///
    /// # Errors
    /// If a directory or the file cannot be written.
    pub fn count(&self, start: Incarnation) -> Result<(), DataDirError> {
        self.establish()?;
        records::store_incarnation(&mut self.record_files(), start)
    }

    /// Whether the cluster has told this member that it was removed. A member that was down at the
    /// time never receives the log entry.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.paths.member.join(RecordFile::Removed.name()).exists()
    }

    /// What the member has stored about its history.
    ///
    /// # Errors
    /// If that history has yielded, and the file is damaged.
    pub fn history_record(&self) -> Result<Record, DataDirError> {
        records::read_history(&mut self.record_files(), |text| log::warn!("{text}")).map_err(|it| {
            match it {
                Refusal::Driver(error) => error,
                refusal => DataDirError::Conflict(refusal.to_string()),
            }
        })
    }

    /// Starts the thread that stores a running member's records.
    pub(crate) fn history_writer(&self) -> Result<HistoryWriter, DataDirError> {
        let (files, (sender, records)) = (self.record_files(), channel());
        let thread =
            crate::system::threads::spawn_joinable("history", move || write_all(files, &records));
        Ok(HistoryWriter(Some((sender, at(&self.paths.member, thread)?))))
    }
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

fn write_all(mut files: MemberFiles, records: &Receiver<Record>) {
    while let Ok(first) = records.recv() {
        let (mut record, mut is_logged) = (records.try_iter().last().unwrap_or(first), false);
        while let Err(error) = records::store_history(&mut files, &record) {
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
