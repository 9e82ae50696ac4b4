//! Reads a directory into [`Files`], and writes them to a new one.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use walkdir::WalkDir;

use super::tree::{self, BadName, Files};
use crate::v3::revision_reader::BYTES_MAX;
use crate::walk;

pub(super) const PRIVATE_FILE: u32 = 0o600;
pub(super) const PRIVATE_DIRECTORY: u32 = 0o700;
/// This file marks a directory until its export is complete.
pub(super) const INCOMPLETE: &str = ".quorra-export-incomplete";

#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("{0:?}: {1}")]
    Io(PathBuf, io::Error),
    #[error("{0:?} is a symbolic link or a special file. Replace it with a copy, or remove it")]
    NotRegular(PathBuf),
    #[error("{0:?} {1}. Rename it")]
    Name(PathBuf, BadName),
    #[error("with {:?}, the files exceed the limit of {} MiB", .0, BYTES_MAX >> 20)]
    TooLarge(PathBuf),
    #[error("{0:?} is not empty. Give a new or empty directory")]
    NotEmpty(PathBuf),
    #[error("{0:?} marks an export that has not finished. Export again, to a new directory")]
    Incomplete(PathBuf),
}

/// Adds the path to an I/O error.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> FileError {
    move |error| FileError::Io(path.to_owned(), error)
}

/// The path of one of the [`Files`].
pub(super) fn path_of(root: &Path, name: &[u8]) -> PathBuf {
    root.join(OsStr::from_bytes(name))
}

/// Resolves the symbolic links in `root` once, because a link may be switched to another checkout while the
/// files are read. Fails within an unfinished export.
pub(super) fn resolve(root: &Path) -> Result<PathBuf, FileError> {
    let root = fs::canonicalize(root).map_err(at(root))?;
    fs::read_dir(&root).map_err(at(&root))?;
    match root.ancestors().map(|it| it.join(INCOMPLETE)).find(|it| it.exists()) {
        Some(marker) => Err(FileError::Incomplete(marker)),
        None => Ok(root),
    }
}

/// The names of the entries below `root` that are not directories, except for `.git`. Anything unreadable is
/// an error, or its key would be pruned.
///
/// The filter `accepts` is called for a directory, with a final slash, before any of its entries.
pub(super) fn list<E: From<FileError>>(
    root: &Path,
    mut accepts: impl FnMut(&[u8]) -> Result<bool, E>,
) -> Result<Vec<Bytes>, E> {
    let entries = WalkDir::new(root).min_depth(1).sort_by_file_name().into_iter();
    let (mut entries, mut names) =
        (entries.filter_entry(|it| it.file_name() != ".git"), Vec::new());
    while let Some(entry) = entries.next() {
        let entry = entry.map_err(|error| {
            let (path, cause) = walk::failure(root, error);
            FileError::Io(path, cause)
        })?;
        let name =
            entry.path().strip_prefix(root).expect("the walk began there").as_os_str().as_bytes();
        if entry.file_type().is_dir() {
            if !accepts(&[name, b"/"].concat())? {
                entries.skip_current_dir();
            }
        } else if entry.file_name() == INCOMPLETE {
            return Err(FileError::Incomplete(entry.into_path()).into());
        } else if accepts(name)? {
            names.push(Bytes::copy_from_slice(name));
        }
    }
    Ok(names)
}

/// Reads files, each of which is given by its name and its root.
pub(super) fn read_files<'a>(
    names: impl Iterator<Item = (Bytes, &'a Path)>,
) -> Result<Files, FileError> {
    let (mut files, mut room) = (Files::new(), BYTES_MAX);
    for (name, root) in names {
        let path = &path_of(root, &name);
        if !path.symlink_metadata().map_err(at(path))?.is_file() {
            return Err(FileError::NotRegular(path.into()));
        }
        tree::check(&name).map_err(|reason| FileError::Name(path.into(), reason))?;
        let mut content = Vec::new();
        let file = File::open(path).map_err(at(path))?;
        let size = file.take(room as u64).read_to_end(&mut content).map_err(at(path))?;
        room =
            room.checked_sub(name.len() + size).ok_or_else(|| FileError::TooLarge(path.into()))?;
        files.insert(name, content.into());
    }
    Ok(files)
}

/// All files below `root`, except for `.git`.
pub(super) fn read(root: &Path) -> Result<Files, FileError> {
    let names = list::<FileError>(root, |_| Ok(true))?;
    read_files(names.into_iter().map(|name| (name, root)))
}

/// Writes private files to a new or empty directory. After an error, it is left empty.
pub(super) fn export(root: &Path, files: &Files) -> Result<(), FileError> {
    let mut directories = DirBuilder::new();
    directories.recursive(true).mode(PRIVATE_DIRECTORY).create(root).map_err(at(root))?;
    if fs::read_dir(root).map_err(at(root))?.next().is_some() {
        return Err(FileError::NotEmpty(root.into()));
    }
    // Mark the export as incomplete until it is done. Applying half an export with `--prune` would delete the
    // keys of the other half.
    let marker = root.join(INCOMPLETE);
    create(&marker, b"").map_err(at(&marker))?;
    let written = files.iter().try_for_each(|(name, content)| {
        let path = path_of(root, name);
        directories.create(path.parent().unwrap_or(root)).map_err(at(&path))?;
        create(&path, content).map(drop).map_err(at(&path))
    });
    if written.is_err() {
        for name in files.keys() {
            if remove(&path_of(root, tree::parents(name).next().unwrap_or(name))).is_err() {
                return written;
            }
        }
    }
    let unmarked = fs::remove_file(&marker).map_err(at(&marker));
    written.and(unmarked)
}

/// Writes a new, private file.
pub(super) fn create(path: &Path, content: &[u8]) -> io::Result<File> {
    let mut file = File::options().write(true).create_new(true).mode(PRIVATE_FILE).open(path)?;
    file.write_all(content)?;
    Ok(file)
}

/// Removes a file, a link or a directory, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match metadata(path)? {
        Some(found) if found.is_dir() => fs::remove_dir_all(path),
        Some(_) => fs::remove_file(path),
        None => Ok(()),
    }
}

/// What is at `path`, without following a link.
pub(super) fn metadata(path: &Path) -> io::Result<Option<fs::Metadata>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    match fs::symlink_metadata(path) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => Ok(None),
        found => found.map(Some),
    }
}
