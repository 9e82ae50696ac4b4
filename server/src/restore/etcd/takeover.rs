//! Turns the data directory of a stopped etcd member into a Quorra data directory.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use quorra_core::identity::MemberId;
use quorra_core::replica::Bootstrap;
use quorra_core::store::bolt::Bolt;
use quorra_core::store::import::survey;
use quorra_core::store::membership::Member;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

use super::installation::install_state;
use super::member::{self, Imported, Mode};
use crate::storage::bolt_file::Snapshot;
use crate::storage::data_dir::{Contents, DataDir, Paths, has_etcd_segments, install, shell_word};

/// The size of a `db` that etcd has created and not used.
const EMPTY_DB_BYTES_MAX: u64 = 32 << 10;

/// Takes etcd's data over if the directory holds nothing else.
///
/// # Errors
/// Why the data cannot be used. Nothing was changed in that case.
pub fn take_over(root: &Path, alone: bool) -> Result<(), String> {
    let mut directory = DataDir::lock(root, None)?;
    match directory.contents() {
        Contents::Etcd => Takeover::read(&directory, alone)?.install(&mut directory),
        _ => Ok(()),
    }
}

/// The data of a directory with [`Contents::Etcd`], read but not yet converted. etcd cannot start on the
/// directory while this exists. If it is dropped, etcd's files stay as they are.
pub(crate) struct Takeover {
    imported: Imported,
    _keeps_etcd_out: Option<File>,
}

impl Takeover {
    /// `alone` is `--force-new-cluster`.
    pub(crate) fn read(directory: &DataDir, alone: bool) -> Result<Self, String> {
        let paths = directory.target();
        let wal = etcd_wal(paths)?;
        let lock = lock_db(paths)?;
        check_wal_is_closed(&wal)?;
        install::discard(paths)?;
        let mode = if alone { Mode::Forced } else { Mode::Unforced };
        Ok(Self { imported: member::read(&paths.snap(), &wal, mode)?, _keeps_etcd_out: lock })
    }

    /// The member, and the cluster that it continues in.
    pub(crate) fn bootstrap(&self) -> &Bootstrap {
        &self.imported.bootstrap
    }

    pub(crate) fn revision(&self) -> i64 {
        self.imported.state.revision()
    }

    /// The members that `--force-new-cluster` removes.
    pub(crate) fn left_behind(&self) -> &[Member] {
        &self.imported.left_behind
    }

    /// The members that [`Self::left_behind`] returns, and all that were removed before.
    pub(crate) fn removed(&self) -> &BTreeSet<MemberId> {
        &self.imported.state.membership().removed
    }

    pub(crate) fn install(self, directory: &mut DataDir) -> Result<(), String> {
        let Imported { bootstrap, term, state, orphans, uncommitted, .. } = self.imported;
        let (revision, v2_index) = (state.revision(), state.v2().index());
        let archive = install_state(directory, &bootstrap, Bootstrap::continuing(term), state)?
            .unwrap_or_default();
        log::info!(
            revision, v2_index, orphans, uncommitted_entries = uncommitted;
            "took over etcd's data. etcd's files were moved unchanged to {}, and can be deleted",
            archive.display()
        );
        Ok(())
    }
}

/// Where etcd's WAL is, if its `db` is there too.
pub(super) fn etcd_wal(paths: &Paths) -> Result<PathBuf, String> {
    let (member, db) = (shell_word(&paths.member), shell_word(&paths.snap().join("db")));
    if !paths.snap().join("db").exists() {
        return Err(format!(
            "{member} holds etcd's WAL, but {db} is missing. Restore that file, or delete \
             {member} and run \"quorractl snapshot restore\" with a backup"
        ));
    }
    // A `member/` that was restored without `--wal-dir` brings its WAL along.
    let (given, inside) = (paths.wal.clone(), paths.default_wal());
    match (has_etcd_segments(&given)?, has_etcd_segments(&inside)?) {
        (true, true) if paths.has_wal_dir() => Err(format!(
            "there are two WALs of etcd, in {} and in {member}/wal. Move away the one that does \
             not belong to {db}. If {member} was just restored, that is the first",
            shell_word(&given)
        )),
        (true, _) => Ok(given),
        (false, true) => Ok(inside),
        (false, false) => Err(format!(
            "{db} has no WAL in {}. If etcd ran with --wal-dir, set the same flag. If the file is \
             a snapshot or a copy, move it away, delete {member}, and run \"quorractl snapshot \
             restore\" with it (a copy needs --skip-hash-check)",
            shell_word(&given)
        )),
    }
}

/// Takes a shared lock on etcd's `db`, if there is one. A running etcd holds an exclusive one.
pub(super) fn lock_db(paths: &Paths) -> Result<Option<File>, String> {
    let path = paths.snap().join("db");
    let Ok(file) = File::open(&path) else { return Ok(None) };
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => {
            Err(format!("{}: a running etcd is using it. Stop that etcd first", path.display()))
        }
        _ => Ok(Some(file)),
    }
}

/// Refuses a WAL that a running etcd has locked. The lock on `db` does not show that etcd if the data directory
/// is a copy, and shares the original's WAL through `--wal-dir` or a symbolic link.
fn check_wal_is_closed(wal: &Path) -> Result<(), String> {
    // etcd locks its newest segments: with `fcntl` on Linux, and with `flock` elsewhere.
    let is_locked = |file: File| {
        let record_lock = fcntl_lock(&file, FlockOperation::NonBlockingLockShared);
        matches!(record_lock, Err(Errno::AGAIN | Errno::ACCESS))
            || matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
    };
    let entries = std::fs::read_dir(wal).map_err(|error| format!("{}: {error}", wal.display()))?;
    let mut paths = entries.flatten().map(|entry| entry.path());
    let is_segment = |path: &Path| path.extension().is_some_and(|it| it == "wal") && path.is_file();
    match paths.find(|path| is_segment(path) && File::open(path).is_ok_and(is_locked)) {
        Some(path) => Err(format!(
            "{}: a running etcd is using it. Stop that etcd first. To take over a copy, copy the WAL \
             directory too",
            path.display()
        )),
        None => Ok(()),
    }
}

/// Removes or moves away a `member/snap/db` beside Quorra's own WAL. etcd leaves an empty one when it fails
/// to start here, and a script that backs up that file would mistake it for the member's data.
pub(crate) fn clear_stray_db(directory: &DataDir) -> Result<(), String> {
    let db = directory.paths().snap().join("db");
    let Ok(snapshot) = Snapshot::open(&db) else { return Ok(()) };
    let surveyed = Bolt::open(&snapshot).and_then(|bolt| survey(&bolt));
    let is_small = db.metadata().is_ok_and(|it| it.len() <= EMPTY_DB_BYTES_MAX);
    let is_empty = is_small && surveyed.map_or(true, |found| found.revision <= 1);
    if let Some(aside) = directory.set_db_aside(is_empty)? {
        log::error!(
            "{} is not used, because this directory holds Quorra's own WAL, and was moved to {}. To \
             restore it, stop the member, move {} away, and run \"quorractl snapshot restore\"",
            db.display(),
            aside.display(),
            directory.paths().member.display()
        );
    }
    Ok(())
}
