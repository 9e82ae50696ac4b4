//! The files in which an import keeps the copies that it replaces.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::jobs::backup::IMPORT_COPY_PREFIX;

/// Once this many copies exist, the import waits for the operator to delete them.
const COPIES_MAX: usize = 3;

pub(super) fn path_of(directory: &Path, revision: i64) -> PathBuf {
    directory.join(format!("{IMPORT_COPY_PREFIX}{revision}.snap"))
}

/// Gives a checkpoint a second name in `directory`, under which it outlives the member's use of it.
pub(super) fn keep(checkpoint: &Path, directory: &Path, revision: i64) -> io::Result<PathBuf> {
    let path = path_of(directory, revision);
    if !path.try_exists()? {
        let mut kept = 0;
        for entry in fs::read_dir(directory)? {
            kept +=
                usize::from(entry?.file_name().to_string_lossy().starts_with(IMPORT_COPY_PREFIX));
        }
        if kept >= COPIES_MAX {
            return Err(io::Error::other(format!(
                "the leader has {kept} files {}/{IMPORT_COPY_PREFIX}*. Delete them, unless the source \
                 was restored from a backup",
                directory.display()
            )));
        }
        fs::hard_link(checkpoint, &path)?;
    }
    crate::system::os::sync_all(&File::open(directory)?).map(|()| path)
}
