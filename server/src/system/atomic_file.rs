//! Writes a file that gets its name only when it is complete and durable.
//!
//! Each writer has a temporary file of its own, `NAME.RANDOM.part`. So several may write one file at
//! once, and the last to finish wins. A writer locks its temporary file, which tells it apart from one
//! that a killed process has left. Files in a data directory need none of this, because that is locked.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use quorra_core::backup::TEMPORARY_SUFFIX;

const RANDOM_DIGITS: usize = 16;
const ATTEMPTS: usize = 8;

/// A file that is being written. Dropping it removes the temporary file.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl AtomicFile {
    /// Begins a file with these permissions. An existing one stays until [`Self::publish`].
    ///
    /// # Errors
    /// If the temporary file cannot be created.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        for _ in 0..ATTEMPTS {
            let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
            let mut temporary = path.to_path_buf();
            temporary
                .as_mut_os_string()
                .push(format!(".{random:0RANDOM_DIGITS$x}{TEMPORARY_SUFFIX}"));
            let file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
            // Until the file is locked, `remove_abandoned` in another process may delete it. A file system
            // without locks is fine, because nothing is deleted there.
            if !matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && temporary.exists() {
                return Ok(Self { file, temporary, path: path.into() });
            }
        }
        Err(io::Error::other("another process keeps removing the temporary file"))
    }

    /// Removes the temporary files that killed writers of `path` have left, as far as that is possible.
    pub fn remove_abandoned(path: &Path) {
        let Some(name) = path.file_name() else { return };
        for entry in fs::read_dir(parent(path)).into_iter().flatten().flatten() {
            if is_temporary_of(name, &entry.file_name())
                && entry.file_type().is_ok_and(|kind| kind.is_file())
                && let Ok(file) = File::open(entry.path())
                && file.try_lock_shared().is_ok()
            {
                let _stays = fs::remove_file(entry.path());
            }
        }
    }

    /// Where the content is to be written.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Syncs the file, and gives it its name.
    ///
    /// # Errors
    /// If an fsync or the rename fails.
    pub fn publish(self) -> io::Result<()> {
        crate::system::os::sync_all(&self.file)?;
        fs::rename(&self.temporary, &self.path)?;
        match File::open(parent(&self.path))
            .and_then(|directory| crate::system::os::sync_all(&directory))
        {
            // The directory is write-only, or its file system does not sync directories.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::PermissionDenied | ErrorKind::InvalidInput
                ) =>
            {
                Ok(())
            }
            synced => synced,
        }
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        let _published = fs::remove_file(&self.temporary);
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

fn is_temporary_of(name: &OsStr, found: &OsStr) -> bool {
    let rest = found.as_encoded_bytes().strip_prefix(name.as_encoded_bytes());
    rest.and_then(|it| it.strip_prefix(b".")?.strip_suffix(TEMPORARY_SUFFIX.as_bytes()))
        .is_some_and(|it| it.len() == RANDOM_DIGITS && it.iter().all(u8::is_ascii_hexdigit))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::util::scratch::Scratch;

    #[test]
    fn overlapping_writers_publish_complete_files_and_leave_nothing_behind() -> io::Result<()> {
        let scratch = Scratch::new("atomic-file");
        fs::create_dir(&scratch.0)?;
        for name in ["a.db.0123456789abcdef.part", "a.db.1.part", "a.db.part"] {
            fs::write(scratch.0.join(name), "left")?;
        }
        let path = scratch.0.join("a.db");
        let begin = |text: &str| {
            AtomicFile::remove_abandoned(&path);
            let new = AtomicFile::create(&path, 0o600)?;
            new.file().write_all(text.as_bytes()).map(|()| new)
        };
        let (slow, fast, failed) = (begin("slow")?, begin("the fast one")?, begin("failed")?);
        fast.publish()?;
        drop(failed);
        slow.file().write_all(b"er")?;
        assert_eq!(fs::read_to_string(&path)?, "the fast one");
        slow.publish()?;
        assert_eq!(fs::read_to_string(&path)?, "slower");
        let mut names =
            Vec::from_iter(fs::read_dir(&scratch.0)?.flatten().map(|it| it.file_name()));
        names.sort();
        assert_eq!(names, ["a.db", "a.db.1.part", "a.db.part"]);
        Ok(())
    }
}
