//! Keeps other processes out of a data directory.
//!
//! The directories themselves are locked with `flock`, so no lock file outlives the process.

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use super::error::{DataDirError, at};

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
    held: Mutex<Vec<File>>,
}

impl Lock {
    /// Locks a data directory, also against version 0.1.0.
    pub(crate) fn new(root: &Path, access: Access) -> Result<Self, DataDirError> {
        let lock = Self { access, held: Mutex::default() };
        lock.add(root)?;
        if root.join(FLAT_LOCK).exists() {
            lock.add(&root.join(FLAT_LOCK)).map_err(|error| match error {
                DataDirError::Locked(_) => DataDirError::Locked(root.to_path_buf()),
                other => other,
            })?;
        }
        Ok(lock)
    }

    /// Locks another directory or file, unless it is locked here already.
    pub(super) fn add(&self, path: &Path) -> Result<(), DataDirError> {
        let file = at(path, File::open(path))?;
        let identity = |file: &File| file.metadata().ok().map(|it| (it.dev(), it.ino()));
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        if held.iter().any(|other| identity(other) == identity(&file)) {
            return Ok(());
        }
        let locked = match self.access {
            Access::Exclusive => file.try_lock(),
            Access::Shared => file.try_lock_shared(),
        };
        match locked {
            Ok(()) => held.push(file),
            Err(TryLockError::WouldBlock) => return Err(DataDirError::Locked(path.to_path_buf())),
            Err(TryLockError::Error(error)) => return at(path, Err(error)),
        }
        Ok(())
    }
}

impl Drop for Lock {
    /// Closing is not enough: a child process that another thread is starting shares the open
    /// files, and so their locks, until it calls `exec`.
    fn drop(&mut self) {
        for file in self.held.get_mut().unwrap_or_else(PoisonError::into_inner) {
            // If this fails, the lock ends with the last copy of the descriptor.
            let _ = file.unlock();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_lock_is_free_while_a_copy_of_its_descriptor_is_open() {
        let directory = std::env::temp_dir().join(format!("quorra-lock-{}", std::process::id()));
        std::fs::create_dir_all(&directory).expect("the directory is writable");
        let lock = Lock::new(&directory, Access::Exclusive).expect("nothing holds it");
        let _inherited = lock.held.lock().expect("no thread has panicked")[0]
            .try_clone()
            .expect("a descriptor is free");
        assert!(matches!(Lock::new(&directory, Access::Shared), Err(DataDirError::Locked(_))));
        drop(lock);
        Lock::new(&directory, Access::Exclusive).expect("it was released");
        std::fs::remove_dir(directory).expect("it is empty");
    }
}
