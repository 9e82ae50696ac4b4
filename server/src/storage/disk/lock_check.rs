//! Notices that a network file system has given this member's lock to another host.
//!
//! An NFS client loses its locks in a long partition, and only I/O on the locked file reports that (fcntl(2),
//! "Lost locks"). So each disk writer thread writes to that file before it changes any other.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorra_core::disk::DiskFailure;
use rustix::io::Errno;

use crate::system::os;

/// How long a successful check stays valid. An NFS lease lasts for ten seconds or more.
const INTERVAL: Duration = Duration::from_secs(1);

/// Checks that the lock files on network file systems are still locked by this process.
#[derive(Clone, Debug, Default)]
pub(crate) struct LockCheck {
    files: Arc<[File]>,
    passed_at: Option<Instant>,
}

impl LockCheck {
    /// Takes duplicates of the locked descriptors. A local lock cannot be lost, and is not checked.
    pub(crate) fn new(files: Vec<File>) -> Self {
        Self { files: files.into_iter().filter(os::may_be_remote).collect(), passed_at: None }
    }

    pub(super) fn run(&mut self) -> Result<(), DiskFailure> {
        self.run_with(|file| file.write_all_at(b"\n", 0).and_then(|()| os::sync_data(file)))
    }

    fn run_with(
        &mut self,
        write: impl Fn(&File) -> std::io::Result<()>,
    ) -> Result<(), DiskFailure> {
        if self.files.is_empty() || self.passed_at.is_some_and(|at| at.elapsed() < INTERVAL) {
            return Ok(());
        }
        let began = Instant::now();
        // Other errors, such as a full disk, say nothing about the lock.
        let is_lost =
            |file| write(file).is_err_and(|it| Errno::from_io_error(&it) == Some(Errno::IO));
        if self.files.iter().any(is_lost) {
            log::error!(
                "cannot write to quorra.lock, so the lock on the data directory may be lost. Check \
                 that no other host uses this volume, and restart the member"
            );
            return Err(DiskFailure::Io);
        }
        self.passed_at = Some(began);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_io_error_means_that_the_lock_is_lost() {
        let files = [File::open(std::env::temp_dir()).expect("it exists")].into();
        let mut check = LockCheck { files, passed_at: None };
        let results =
            [Errno::IO, Errno::IO, Errno::NOSPC].map(|it| check.run_with(|_| Err(it.into())));
        assert_eq!(results, [Err(DiskFailure::Io), Err(DiskFailure::Io), Ok(())]);
    }
}
