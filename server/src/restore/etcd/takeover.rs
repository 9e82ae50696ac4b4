//! Turns the data directory of a stopped etcd member into a Quorra data directory.

use std::fs::File;
use std::path::{Path, PathBuf};

use quorra_core::replica::Bootstrap;
use quorra_core::store::bolt::Bolt;
use quorra_core::store::import::survey;

use super::installation::install_state;
use super::member::{self, Imported};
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
        Contents::Etcd => take_over_locked(&mut directory, alone),
        _ => Ok(()),
    }
}

/// Like `take_over`, for a locked directory with [`Contents::Etcd`].
pub(crate) fn take_over_locked(directory: &mut DataDir, alone: bool) -> Result<(), String> {
    let paths = directory.target().clone();
    let wal = etcd_wal(&paths)?;
    let _keeps_etcd_out = lock_db(&paths)?;
    install::discard(&paths)?;
    let Imported { bootstrap, term, state, orphans, .. } =
        member::read(&paths.snap(), &wal, alone)?;
    let (revision, v2_index) = (state.revision(), state.v2().index());
    let archive = install_state(directory, &bootstrap, Bootstrap::continuing(term), state)?
        .unwrap_or_default();
    log::info!(
        revision, v2_index, orphans;
        "took over etcd's data. etcd's files were moved unchanged to {}, and can be deleted",
        archive.display()
    );
    Ok(())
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
        Err(std::fs::TryLockError::WouldBlock) => {
            Err(format!("{}: a running etcd is using it. Stop that etcd first", path.display()))
        }
        _ => Ok(Some(file)),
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
