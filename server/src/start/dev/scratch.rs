//! A temporary directory that is deleted however its owner exits.
//!
//! The owner and the members share one lock on the directory. A cleaner process waits for that lock,
//! and then deletes the directory. If the cleaner is killed too, the next `quorra dev` does it.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, io};

use crate::system::entropy::random_hex;

pub(super) const ROLE: &str = "--internal-cleaner";
const PREFIX: &str = "quorra-dev-";
/// A file that holds the directory's name, and is created once the lock is held. Other processes delete a
/// directory only if the name matches, so a copy under another name is safe.
const MARKER: &str = "deleted-when-unlocked";

pub(super) struct Scratch {
    pub(super) path: PathBuf,
    lock: File,
    cleaner: Option<Child>,
}

impl Scratch {
    pub(super) fn create() -> io::Result<Self> {
        let parent = Some(env::temp_dir()).filter(|path| !path.as_os_str().is_empty());
        let parent = std::path::absolute(parent.unwrap_or_else(|| "/tmp".into()))?;
        delete_abandoned(&parent);
        let name = format!("{PREFIX}{}", random_hex(6)?);
        let path = parent.join(&name);
        DirBuilder::new().mode(0o700).create(&path).map_err(|error| {
            io::Error::other(format!(
                "cannot create {}: {error}. Set TMPDIR to a writable directory",
                path.display()
            ))
        })?;
        let mut scratch = Self { lock: File::open(&path)?, path, cleaner: None };
        scratch.lock.lock()?;
        fs::write(scratch.path.join(MARKER), name)?;
        let mut cleaner = Command::new(env::current_exe()?);
        cleaner.args(["dev", ROLE]).arg(&scratch.path).process_group(0);
        cleaner.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        scratch.cleaner = Some(cleaner.spawn()?);
        Ok(scratch)
    }

    /// Duplicates the lock's descriptor. The cleaner also waits for any process that inherits the duplicate.
    pub(super) fn share_lock(&self) -> io::Result<File> {
        self.lock.try_clone()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            super::report(&format!("cannot delete {}: {error}", self.path.display()));
        }
        if let Some(cleaner) = &mut self.cleaner {
            let _exited = cleaner.kill().and_then(|()| cleaner.wait());
        }
    }
}

/// The cleaner process.
pub(super) fn clean_up(path: &Path) -> io::Result<()> {
    if is_scratch(path) {
        File::open(path)?.lock()?;
        fs::remove_dir_all(path)?;
    }
    Ok(())
}

fn delete_abandoned(parent: &Path) {
    for path in fs::read_dir(parent).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if is_scratch(&path) && File::open(&path).is_ok_and(|it| it.try_lock().is_ok()) {
            let _deleted_by_another = fs::remove_dir_all(&path);
        }
    }
}

fn is_scratch(path: &Path) -> bool {
    let is_own = |it: fs::Metadata| it.is_dir() && it.uid() == rustix::process::geteuid().as_raw();
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    name.starts_with(PREFIX.as_bytes())
        && fs::symlink_metadata(path).is_ok_and(is_own)
        && fs::read(path.join(MARKER)).is_ok_and(|marked| marked == name)
}
