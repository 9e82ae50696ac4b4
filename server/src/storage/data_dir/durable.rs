//! Changes to files and directories that are durable when they return.
//!
//! Each change is synced before the next begins, so a power cut leaves the state after some number of
//! them. Tests interrupt a procedure at each of these points.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::error::{DataDirError, at};

/// Creates a directory that only its owner can enter. An existing one keeps its mode.
pub(crate) fn make(path: &Path) -> Result<(), DataDirError> {
    if !path.is_dir() {
        at(path, DirBuilder::new().recursive(true).mode(0o700).create(path))?;
        sync_parent(path)?;
    }
    Ok(())
}

/// Creates or replaces a small file atomically.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), DataDirError> {
    let temporary = temporary(path);
    at(&temporary, write_synced(&temporary, text))?;
    sync_parent(&temporary)?;
    rename(&temporary, path)
}

pub(super) fn rename(from: &Path, to: &Path) -> Result<(), DataDirError> {
    at(from, fs::rename(from, to))?;
    sync_parent(to)?;
    sync_parent(from)
}

/// Moves a file or a directory, also to another file system. A copy gets its name only when it is
/// complete, so an interrupted move can be repeated.
pub(super) fn relocate(from: &Path, to: &Path) -> Result<(), DataDirError> {
    match rename(from, to) {
        Err(DataDirError::Io(_, error)) if error.kind() == ErrorKind::CrossesDevices => {}
        moved => return moved,
    }
    if from.is_dir() {
        make(to)?;
        for name in names(from)? {
            relocate(&from.join(&name), &to.join(&name))?;
        }
    } else {
        let copy = temporary(to);
        at(
            &copy,
            fs::copy(from, &copy)
                .and_then(|_| crate::system::os::sync_all(&fs::File::open(&copy)?)),
        )?;
        sync_parent(&copy)?;
        rename(&copy, to)?;
    }
    remove(from)
}

/// Creates a symbolic link.
pub(super) fn link(path: &Path, target: &Path) -> Result<(), DataDirError> {
    at(path, std::os::unix::fs::symlink(target, path))?;
    sync_parent(path)
}

/// Removes a file, a link or an empty directory, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), DataDirError> {
    let Ok(found) = path.symlink_metadata() else { return Ok(()) };
    at(path, if found.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) })?;
    sync_parent(path)
}

/// Removes a directory of our own making with everything in it, if it exists.
pub(super) fn remove_all(path: &Path) -> Result<(), DataDirError> {
    if path.exists() {
        at(path, fs::remove_dir_all(path))?;
        sync_parent(path)?;
    }
    Ok(())
}

/// The sorted entries of a directory, if it exists. `lost+found` belongs to the file system.
pub(super) fn names(directory: &Path) -> Result<Vec<PathBuf>, DataDirError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => at(directory, entries)?,
    };
    let names = entries.map(|entry| Ok(PathBuf::from(entry?.file_name())));
    let mut names: Vec<_> = at(directory, names.collect())?;
    names.retain(|name| name != Path::new("lost+found"));
    names.sort_unstable();
    Ok(names)
}

pub(crate) fn write_synced(path: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    crate::system::os::sync_all(&file)
}

pub(super) fn sync_directory(path: &Path) -> Result<(), DataDirError> {
    #[cfg(test)]
    super::tests::crash_point(path)?;
    at(path, fs::File::open(path).and_then(|directory| crate::system::os::sync_all(&directory)))
}

fn sync_parent(path: &Path) -> Result<(), DataDirError> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_directory(parent.unwrap_or_else(|| Path::new(".")))
}

fn temporary(path: &Path) -> PathBuf {
    path.with_added_extension("tmp")
}
