//! The data directory: who may use it, and what is in it.
//!
//! ```text
//! NAME.quorra/       0700; locked with flock while a process uses it
//!   member/          all state of the member, as in etcd
//!     wal/           0000000000000001.wal ...     WAL segments, unless --wal-dir is given
//!     snap/          0000000000000abc.snap ...    checkpoints, by the index that they cover
//!     quorra.lock    locked too, because that also reaches the other hosts of a network volume
//!     layout         the version of this layout, and which WAL directory belongs to it
//!     incarnation    the number of the last start
//!     origin         how the member was bootstrapped, until its WAL says more
//!     mark           the newest WAL record that is known to be durable
//!     repair         exists while a self-repair sets the damaged files aside
//!     set-aside/     1/ 2/ ...                    states that repairs have replaced
//!     history        the verdicts between the member's history and others
//!     removed        the cluster has removed this member
//!     forced-copy    the cluster from which this directory was forced as a copy
//!     etcd/          etcd's files after a takeover, unchanged
//!     takeover-contested                          another member was forced too, so no forced takeover
//!   yielded/         a data directory with the member that --join-history has replaced
//!   fixtures/        self-signed certificates
//!   proxy/           the state of a v2 proxy, which has no member/
//! ```
//!
//! Only one process uses a directory at a time, and everything that it reads at startup is durable. The
//! previous process may have died with data only in the page cache, so every file is synced before recovery
//! sees it. After a failed fsync, Linux marks unwritten pages as clean. Each directory is therefore modified
//! before it is synced, and recovery rewrites the end of the WAL.
//!
//! A *checkpoint* is a Raft snapshot on disk. A *takeover* converts etcd's data in place. A *flat* directory
//! is one of version 0.1.0, without `member/`. A *history* is one line of committed log entries, begun by a
//! bootstrap, a restore or `--force-new-cluster`. A *verdict* records which of two histories gives way.

mod contents;
mod durable;
mod error;
mod history;
pub(crate) mod install;
mod layout;
mod lock;
mod paths;
mod record_files;
mod set_aside;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorra_core::disk::{DiskFailure, DiskOp, DiskRead, File};
use quorra_core::wal::Found;

pub use self::contents::Contents;
pub(crate) use self::contents::choice;
pub(crate) use self::durable::{make, write, write_synced};
use self::durable::{names, sync_directory};
use self::error::at;
pub use self::error::{DataDirError, shell_word};
use self::layout::Layout;
pub(crate) use self::lock::{Access, Lock};
pub use self::paths::Paths;
pub(crate) use self::paths::has_etcd_segments;
pub use self::set_aside::SetAside;
use crate::storage::disk::failure_of;
use crate::system::threads;

/// The maximum number of abandoned files freed in the background at startup. Each holds a file descriptor.
const DEFERRED_FILES_MAX: usize = 256;

/// What a data directory was used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Nothing yet.
    None,
    /// A member.
    Member,
    /// A proxy.
    Proxy,
}

impl Purpose {
    /// Determines what the directory was used for, without changing it. A member that died before it created
    /// `member/` (or, in version 0.1.0, stored any data) counts as `None`.
    ///
    /// # Errors
    /// If the directory holds both a member and a proxy, or cannot be read.
    pub fn of(root: &Path) -> Result<Self, DataDirError> {
        let member = root.join("member").exists() || contents::is_flat(root, false)?;
        match (member, root.join("proxy").exists()) {
            (true, true) => Err(DataDirError::Both(root.to_path_buf())),
            (true, false) => Ok(Self::Member),
            (false, true) => Ok(Self::Proxy),
            (false, false) => Ok(Self::None),
        }
    }
}

/// An opened data directory; locked until it is dropped.
#[derive(Debug)]
pub struct DataDir {
    root: PathBuf,
    /// Where the member's files are now.
    paths: Paths,
    /// Where they belong. That differs only for [`Contents::Flat`].
    target: Paths,
    contents: Contents,
    lock: Lock,
}

impl DataDir {
    /// Lets the disk threads notice that a network file system has dropped the lock.
    pub(crate) fn lock_check(&self) -> std::io::Result<crate::storage::disk::LockCheck> {
        self.lock.check()
    }

    /// Opens the directory of a Quorra member, or an empty one, and removes abandoned temporary
    /// files. A flat directory is used as it is.
    ///
    /// # Errors
    /// See [`DataDirError`]; nothing was changed if it holds etcd's data.
    pub fn open(root: &Path) -> Result<Self, DataDirError> {
        let mut directory = Self::lock(root, recorded_wal_dir(root)?.as_deref())?;
        match directory.contents {
            Contents::Etcd => return Err(DataDirError::Etcd(root.to_path_buf())),
            Contents::Unfinished => drop(directory.finish()?),
            Contents::Empty | Contents::Member | Contents::Flat => {}
        }
        directory.tidy()?;
        Ok(directory)
    }

    /// Creates the directory if it does not exist, locks it, and looks at what it holds. Nothing in
    /// it is changed, except that an interrupted `--join-history` moves its remaining files.
    ///
    /// # Errors
    /// If another process uses it, or its files do not belong together.
    pub fn lock(root: &Path, wal_dir: Option<&Path>) -> Result<Self, DataDirError> {
        make(root)?;
        Self::with_access(root, wal_dir, Access::Exclusive)
    }

    /// Like `lock`, for a reader: other readers may use the directory too, and it may be read-only. Without
    /// `wal_dir`, the WAL is where the member last had it.
    pub(crate) fn lock_shared(root: &Path, wal_dir: Option<&Path>) -> Result<Self, DataDirError> {
        let recorded = recorded_wal_dir(root)?;
        Self::with_access(root, wal_dir.or(recorded.as_deref()), Access::Shared)
    }

    /// Like [`Self::lock`], but first removes what an interrupted restore has left.
    pub(crate) fn lock_for_restore(
        root: &Path,
        wal_dir: Option<&Path>,
    ) -> Result<Self, DataDirError> {
        make(root)?;
        let (lock, target) = Self::acquire(root, wal_dir, Access::Exclusive)?;
        if install::is_staged(&target) {
            lock.add_file_in(&target.member)?;
            install::discard(&target)?;
        }
        Self::examine(root, lock, target)
    }

    fn with_access(
        root: &Path,
        wal_dir: Option<&Path>,
        access: Access,
    ) -> Result<Self, DataDirError> {
        let (lock, target) = Self::acquire(root, wal_dir, access)?;
        Self::examine(root, lock, target)
    }

    fn acquire(
        root: &Path,
        wal_dir: Option<&Path>,
        access: Access,
    ) -> Result<(Lock, Paths), DataDirError> {
        let lock = Lock::new(root, access)?;
        let target = Paths::new(root, wal_dir);
        target.check(root)?;
        if target.wal.is_dir() {
            lock.add(&target.wal)?;
        }
        if target.member.is_dir() {
            lock.add_file_in(&target.member)?;
            lock_wal(&lock, &target)?;
        }
        if access == Access::Exclusive {
            history::resume_leaving(root)?;
        }
        Ok((lock, target))
    }

    fn examine(root: &Path, lock: Lock, target: Paths) -> Result<Self, DataDirError> {
        let contents = Contents::of(root, &target)?;
        let paths = if contents == Contents::Flat { Paths::flat(root) } else { target.clone() };
        Ok(Self { root: root.to_path_buf(), paths, target, contents, lock })
    }

    /// Creates and locks `member/` before the first write. Until it exists, other hosts on a network volume
    /// are not locked out, so this fails if one of them has changed the contents meanwhile.
    pub(crate) fn create_member(&self) -> Result<(), DataDirError> {
        make(&self.target.member)?;
        let is_newly_locked = self.lock.add_file_in(&self.target.member)?;
        if is_newly_locked && Contents::of(&self.root, &self.target)? != self.contents {
            return Err(DataDirError::Locked(self.root.clone()));
        }
        lock_wal(&self.lock, &self.target)
    }

    /// The path of the data directory.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Where the member's files are.
    #[must_use]
    pub fn paths(&self) -> &Paths {
        &self.paths
    }

    /// Where the member's files belong in the current layout.
    pub(crate) fn target(&self) -> &Paths {
        &self.target
    }

    /// What it held when it was locked, or holds since a conversion.
    #[must_use]
    pub fn contents(&self) -> Contents {
        self.contents
    }

    /// Completes a committed conversion: see [`install`]. Returns where etcd's files are now, if
    /// there were any.
    pub(crate) fn finish(&mut self) -> Result<Option<PathBuf>, DataDirError> {
        let archive = install::finish(&self.root, &self.target)?;
        (self.paths, self.contents) = (self.target.clone(), Contents::Member);
        lock_wal(&self.lock, &self.paths)?;
        self.lock.keep_files();
        Ok(archive)
    }

    /// Removes abandoned temporary files, and undoes what a refused start of etcd has done.
    pub(crate) fn tidy(&self) -> Result<(), DataDirError> {
        if self.contents == Contents::Empty && self.paths.member.is_dir() {
            self.create_member()?;
        }
        let mut removed = Vec::new();
        for directory in [self.paths.snap(), self.paths.wal.clone()] {
            for name in names(&directory)? {
                let deleted = name.to_str().and_then(|name| name.strip_suffix(".removed.tmp"));
                let deleted = deleted.map(|name| name.trim_end_matches(".tmp"));
                let published = deleted.map_or_else(|| name.with_extension(""), PathBuf::from);
                let is_own = paths::segment(&published).or_else(|| paths::checkpoint(&published));
                match name.extension().and_then(|it| it.to_str()).filter(|_| is_own.is_some()) {
                    Some("tmp") => {
                        let path = directory.join(name);
                        if removed.len() < DEFERRED_FILES_MAX {
                            removed.extend(crate::storage::disk::defer_freeing(&path));
                        }
                        durable::remove(&path)?;
                    }
                    // Early releases of etcd 3.4 rename the `.snap` files that they cannot read.
                    Some("broken") if !directory.join(&published).exists() => {
                        durable::rename(&directory.join(name), &directory.join(published))?;
                    }
                    _ => {}
                }
            }
        }
        if !removed.is_empty() {
            // Closing the files frees their space, which is slow. If no thread can be started, they are
            // closed here.
            _ = threads::spawn("disk-delete", move || drop(removed));
        }
        if self.contents != Contents::Flat {
            for name in [lock::FLAT_LOCK, "incarnation.tmp", "origin.tmp", "mark.tmp"] {
                durable::remove(&self.root.join(name))?;
            }
        }
        set_aside::tidy(&self.paths)?;
        sync_directory(&self.root)
    }

    /// Moves `member/snap/db` out of the way, or deletes it if it is `is_empty`. Returns its new path.
    pub(crate) fn set_db_aside(&self, is_empty: bool) -> Result<Option<PathBuf>, DataDirError> {
        let db = self.paths.snap().join("db");
        if is_empty {
            return durable::remove(&db).map(|()| None);
        }
        let aside = install::unused_name(&self.paths.member, "db.ignored");
        durable::relocate(&db, &aside).map(|()| Some(aside))
    }

    /// Lists and syncs the files that recovery reads. Files with other names are left alone.
    ///
    /// # Errors
    /// If a file or directory cannot be listed or synced.
    pub fn found(&self) -> Result<Vec<Found>, DataDirError> {
        let found = self.paths.list()?;
        for path in found.iter().map(|found| self.paths.of(found.file)) {
            at(&path, fs::File::open(&path).and_then(|file| crate::system::os::sync_all(&file)))?;
        }
        let Paths { member, wal } = &self.paths;
        for directory in [member, wal, &self.paths.snap()].into_iter().filter(|it| it.is_dir()) {
            make_dirty(directory)?;
            sync_directory(directory)?;
        }
        Ok(found)
    }

    /// Creates the directories that the member writes to, if they do not exist yet.
    pub(crate) fn establish(&self) -> Result<(), DataDirError> {
        if self.contents == Contents::Flat {
            return make(&self.paths.wal).and_then(|()| make(&self.paths.snap()));
        }
        self.create_member()?;
        let layout = Layout::read(&self.paths.member)?;
        layout.unwrap_or_else(|| Layout::new(&self.paths)).establish(&self.paths)?;
        lock_wal(&self.lock, &self.paths)?;
        self.lock.keep_files();
        Ok(())
    }

    /// Performs disk operations in order, and waits until they are durable. Only for use while no member
    /// runs.
    pub(crate) fn write(
        &self,
        operations: impl Iterator<Item = DiskOp>,
    ) -> Result<(), DataDirError> {
        self.establish()?;
        let (paths, mut operations) = (&self.paths, operations.peekable());
        let is_plain = |operation: &DiskOp| !matches!(operation, DiskOp::SetAside(_));
        let begins_repair = operations.peek() == Some(&DiskOp::Create(File::Repair));
        if begins_repair || paths.of(File::Repair).exists() {
            set_aside::prepare(paths)?;
        }
        loop {
            let plain = std::iter::from_fn(|| operations.next_if(is_plain));
            at(&paths.member, crate::storage::disk::write(paths, plain))?;
            let Some(DiskOp::SetAside(file)) = operations.next() else { return Ok(()) };
            set_aside::add(paths, file)?;
        }
    }

    /// Reads a part of a file that has its final name. The result is short only at the end of the file.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn read(&self, wanted: DiskRead) -> Result<Bytes, DataDirError> {
        at(&self.paths.of(wanted.file), crate::storage::disk::read_at(&self.paths, wanted))
    }

    /// The command that deletes the member's data.
    #[must_use]
    pub fn deletion_command(&self) -> String {
        let Paths { member, wal } = &self.paths;
        match self.paths.has_wal_dir() || wal.is_symlink() {
            true => format!("rm -r {}/*.wal {}", shell_word(wal), shell_word(member)),
            false => format!("rm -r {}", shell_word(member)),
        }
    }
}

/// Locks the WAL directory, if it exists. In its default place, the lock file of `member/` covers it.
fn lock_wal(lock: &Lock, paths: &Paths) -> Result<(), DataDirError> {
    if paths.wal.is_dir() {
        lock.add(&paths.wal)?;
        if paths.has_wal_dir() {
            lock.add_file_in(&paths.wal)?;
        }
    }
    Ok(())
}

/// Whether a directory holds a member of Quorra, in any layout.
#[must_use]
pub fn is_taken_over(root: &Path) -> bool {
    let paths = Paths::new(root, None);
    contents::own_files(&paths).is_ok_and(|files| !files.is_empty())
        || install::is_committed(&paths)
        || contents::is_flat(root, true).unwrap_or(false)
}

/// The `--wal-dir` that the member last ran with.
pub(crate) fn recorded_wal_dir(root: &Path) -> Result<Option<PathBuf>, DataDirError> {
    Ok(Layout::read(&root.join("member"))?.and_then(|layout| layout.wal_dir))
}

/// Creates and removes a file, so that the next fsync really writes the directory. A full disk is ignored.
fn make_dirty(directory: &Path) -> Result<(), DataDirError> {
    let path = directory.join("synced.tmp");
    match fs::write(&path, []).and_then(|()| fs::remove_file(&path)) {
        Err(error) if failure_of(&error) != DiskFailure::Full => at(&path, Err(error)),
        _ => Ok(()),
    }
}
