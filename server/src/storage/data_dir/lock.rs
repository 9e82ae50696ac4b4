//! Keeps other processes out of a data directory.
//!
//! The directories are locked with `flock`, which is all that versions 0.2.0 and 0.3.0 do. NFS and FUSE do
//! not pass a directory's lock on to other hosts, so a regular file is locked as well.
//!
//! That file lies in `member/`, `proxy/` or a `--wal-dir`, and never in the data directory itself. A data
//! directory without `member/` must be empty, or `snapshot restore` of etcd and of earlier versions would
//! refuse it.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorra_core::disk::DiskFailure;

use super::error::{DataDirError, at};
use super::layout::{LAYOUT, OWNER};
use crate::storage::disk::{LockCheck, failure_of};

/// Only its lock has a meaning, and not its content.
pub(super) const LOCK_FILE: &str = "quorra.lock";
/// Existing files that are locked instead if a full disk has no room for `LOCK_FILE`.
///
/// `member/` has two, `layout` and `mark`, because either may be replaced while the member runs. `owner` is
/// in a `--wal-dir`, and `cluster` in `proxy/`.
const SUBSTITUTES: [&str; 4] = [LAYOUT, "mark", OWNER, "cluster"];
/// The file that version 0.1.0 locks.
pub(super) const FLAT_LOCK: &str = "lock";

/// Who else may use the directory meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// No other process.
    Exclusive,
    /// Other readers.
    Shared,
}

/// Locks that are held until it is dropped.
#[derive(Debug)]
pub(crate) struct Lock {
    access: Access,
    held: Mutex<Vec<Held>>,
}

#[derive(Debug)]
struct Held {
    file: File,
    is_lock_file: bool,
    /// A lock file that was created here. It is removed again, so that a refused start changes nothing.
    created: Option<PathBuf>,
}

impl Lock {
    /// Locks a data directory, also against version 0.1.0.
    pub(crate) fn new(root: &Path, access: Access) -> Result<Self, DataDirError> {
        let lock = Self { access, held: Mutex::default() };
        lock.add(root)?;
        lock.add_existing(root, FLAT_LOCK)?;
        Ok(lock)
    }

    /// Locks another directory against processes of this host.
    pub(super) fn add(&self, directory: &Path) -> Result<(), DataDirError> {
        self.hold(directory, directory, at(directory, File::open(directory))?, false).map(drop)
    }

    /// Locks a directory against other hosts. A reader never creates the file, because the volume may
    /// be read-only. Returns whether this call has taken the lock.
    pub(crate) fn add_file_in(&self, directory: &Path) -> Result<bool, DataDirError> {
        let is_taken = self.hold_lock_file(directory)?;
        self.check_substitutes(directory).map(|()| is_taken)
    }

    fn hold_lock_file(&self, directory: &Path) -> Result<bool, DataDirError> {
        let path = directory.join(LOCK_FILE);
        if self.access == Access::Shared {
            return self.add_existing(directory, LOCK_FILE);
        }
        match File::options().write(true).create_new(true).mode(0o600).open(&path) {
            Ok(file) => {
                // Give the file to the directory's owner, so that the member can open it if a command run as
                // root leaves it behind.
                let _not_root = directory
                    .metadata()
                    .and_then(|it| fchown(&file, Some(it.uid()), Some(it.gid())));
                self.hold(directory, &path, file, true)
            }
            Err(error) if error.kind() == ErrorKind::AlreadyExists || path.exists() => {
                self.hold(directory, &path, at(&path, self.open(&path))?, false)
            }
            // A full disk must not prevent the start, because only a running member can free space.
            Err(error)
                if failure_of(&error) == DiskFailure::Full
                    && substitutes(directory).next().is_some() =>
            {
                self.hold_substitutes(directory)
            }
            Err(error) => at(&path, Err(error)),
        }
    }

    fn hold_substitutes(&self, directory: &Path) -> Result<bool, DataDirError> {
        let mut is_taken = false;
        for path in substitutes(directory) {
            is_taken |= self.hold(directory, &path, at(&path, self.open(&path))?, false)?;
        }
        // Another process may have created the lock file meanwhile, and checked the substitutes before they
        // were locked here.
        Ok(self.add_existing(directory, LOCK_FILE)? || is_taken)
    }

    /// Fails if another process holds a substitute. They do not stay locked, because on SMB that would
    /// block this process's own writes to them.
    fn check_substitutes(&self, directory: &Path) -> Result<(), DataDirError> {
        let probe = Self { access: Access::Shared, held: Mutex::default() };
        for path in substitutes(directory) {
            let file = at(&path, probe.open(&path))?;
            if !self.holds(&file) {
                probe.hold(directory, &path, file, false)?;
            }
        }
        Ok(())
    }

    /// Keeps the lock files that were created here from being removed on drop. Later readers, and a start on
    /// a full disk, cannot create them.
    pub(crate) fn keep_files(&self) {
        self.held().iter_mut().for_each(|held| held.created = None);
    }

    pub(super) fn check(&self) -> io::Result<LockCheck> {
        let held = self.held();
        let files = held.iter().filter(|it| it.is_lock_file).map(|it| it.file.try_clone());
        files.collect::<io::Result<_>>().map(LockCheck::new)
    }

    fn add_existing(&self, directory: &Path, name: &str) -> Result<bool, DataDirError> {
        let path = directory.join(name);
        match self.open(&path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => {
                Ok(false)
            }
            file => self.hold(directory, &path, at(&path, file)?, false),
        }
    }

    /// NFS grants an exclusive lock only on a file that is open for writing.
    fn open(&self, path: &Path) -> io::Result<File> {
        File::options().read(true).write(self.access == Access::Exclusive).open(path)
    }

    /// Returns false if the file is locked here already.
    fn hold(
        &self,
        directory: &Path,
        path: &Path,
        file: File,
        is_new: bool,
    ) -> Result<bool, DataDirError> {
        if self.holds(&file) {
            return Ok(false);
        }
        let locked = match self.access {
            Access::Exclusive => file.try_lock(),
            Access::Shared => file.try_lock_shared(),
        };
        match locked {
            // Check that the path still names this file: the previous holder may have removed it since it was
            // opened.
            Ok(()) if identity(path.metadata()) == identity(file.metadata()) => {
                self.held().push(Held {
                    file,
                    is_lock_file: path.ends_with(LOCK_FILE),
                    created: is_new.then(|| path.to_path_buf()),
                });
                Ok(true)
            }
            Ok(()) | Err(TryLockError::WouldBlock) => Err(DataDirError::Locked(directory.into())),
            Err(TryLockError::Error(error)) => at(path, Err(error)),
        }
    }

    fn holds(&self, file: &File) -> bool {
        self.held().iter().any(|held| identity(held.file.metadata()) == identity(file.metadata()))
    }

    fn held(&self) -> MutexGuard<'_, Vec<Held>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn identity(found: io::Result<fs::Metadata>) -> Option<(u64, u64)> {
    found.ok().map(|it| (it.dev(), it.ino()))
}

fn substitutes(directory: &Path) -> impl Iterator<Item = PathBuf> {
    SUBSTITUTES.into_iter().map(move |name| directory.join(name)).filter(|path| path.is_file())
}

impl Drop for Lock {
    /// Closing is not enough: a child process that another thread is starting shares the open
    /// files, and so their locks, until it calls `exec`.
    fn drop(&mut self) {
        for Held { file, created, .. } in self.held().iter().rev() {
            let _stays = created.as_ref().map(fs::remove_file);
            // If this fails, the lock ends with the last copy of the descriptor.
            let _ = file.unlock();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::scratch::Scratch;

    #[test]
    fn a_host_without_room_for_the_lock_file_and_other_hosts_exclude_each_other() {
        let scratch = Scratch::new("substitutes");
        let directory = scratch.0.as_path();
        fs::create_dir(directory).expect("it can be made");
        fs::write(directory.join(LAYOUT), "").expect("it can be written");
        let host = |access| Lock { access, held: Mutex::default() };
        let is_refused =
            |it: Result<bool, DataDirError>| matches!(it, Err(DataDirError::Locked(_)));

        let full = host(Access::Exclusive);
        assert!(full.hold_substitutes(directory).expect("they are free"));
        assert!(is_refused(host(Access::Exclusive).hold_substitutes(directory)));
        assert!(is_refused(host(Access::Exclusive).add_file_in(directory)));
        assert!(is_refused(host(Access::Shared).add_file_in(directory)));
        full.add_file_in(directory).expect("its own locks are no obstacle");
        drop(full);

        let ordinary = host(Access::Exclusive);
        assert!(ordinary.add_file_in(directory).expect("it was released"));
        assert!(is_refused(host(Access::Exclusive).hold_substitutes(directory)));
    }

    #[test]
    fn a_dropped_lock_is_free_while_a_copy_of_its_descriptor_is_open() {
        let directory = std::env::temp_dir().join(format!("quorra-lock-{}", std::process::id()));
        fs::create_dir_all(&directory).expect("the directory is writable");
        let lock = Lock::new(&directory, Access::Exclusive).expect("nothing holds it");
        let _inherited = lock.held()[0].file.try_clone().expect("a descriptor is free");
        assert!(matches!(Lock::new(&directory, Access::Shared), Err(DataDirError::Locked(_))));
        drop(lock);
        Lock::new(&directory, Access::Exclusive).expect("it was released");
        fs::remove_dir(directory).expect("it is empty");
    }
}
