//! The files in which an import keeps the copies that it replaces.
//!
//! A live import holds a *copy* of the data of an etcd cluster, its *source*. If the source was restored from
//! a backup, the old copy may have writes that exist nowhere else. So it is kept as a checkpoint (Raft
//! snapshot) file.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::jobs::backup::IMPORT_COPY_PREFIX;

/// Once this many copies exist, the import waits for the operator to delete them.
const COPIES_MAX: usize = 3;

pub(super) fn path_of(directory: &Path, revision: i64) -> PathBuf {
    directory.join(format!("{IMPORT_COPY_PREFIX}{revision}.snap"))
}

/// Hard-links a checkpoint into `directory`, so that it survives when the member deletes the original.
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
                "the leader has {kept} files {}/{IMPORT_COPY_PREFIX}*. Move them to another directory, \
                 and keep their names. If the source was not wiped or restored, you can delete them",
                directory.display()
            )));
        }
        fs::hard_link(checkpoint, &path)?;
    }
    crate::system::os::sync_all(&File::open(directory)?).map(|()| path)
}
