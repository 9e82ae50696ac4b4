//! Lists a member's files, and distinguishes Quorra's file names from etcd's.

use std::fs;
use std::path::{Path, PathBuf};

use quorra_core::disk::File;
use quorra_core::wal::Found;

use super::durable::names;
use super::error::{DataDirError, at};
pub(crate) use crate::storage::disk::ETCD_GUARD;
pub use crate::storage::disk::Paths;

/// Counts the member's starts.
pub(super) const INCARNATION: &str = quorra_net::procedures::start::RecordFile::Incarnation.name();
/// The extension of the damaged files that a member keeps when it repairs itself from the leader.
pub(crate) const DAMAGED: &str = "damaged";

impl Paths {
    /// Refuses a `--wal-dir` in which the WAL would be mixed with the member's other files.
    pub(super) fn check(&self, root: &Path) -> Result<(), DataDirError> {
        let shared =
            [root, &self.member, &self.snap()].into_iter().any(|it| is_same(it, &self.wal));
        match shared {
            true => Err(DataDirError::Conflict(format!(
                "--wal-dir {} holds other files of the member. Use a dedicated directory, such as \
                 {}",
                self.wal.display(),
                root.join("wal").display()
            ))),
            false => Ok(()),
        }
    }

    /// Whether the WAL is outside its default directory.
    pub(crate) fn has_wal_dir(&self) -> bool {
        !is_same(&self.wal, &self.default_wal())
    }

    /// The files that repairs have set aside. A directory that cannot be listed has none.
    #[must_use]
    pub fn damaged(&self) -> Vec<PathBuf> {
        let states = super::SetAside::list(self);
        states.iter().flat_map(super::SetAside::paths).map(Path::to_path_buf).collect()
    }

    /// The files that recovery reads, sorted. Nothing is synced or changed.
    pub(crate) fn list(&self) -> Result<Vec<Found>, DataDirError> {
        let mut files = vec![File::Origin, File::Mark, File::Repair];
        files.retain(|file| self.of(*file).exists());
        files.extend(names(&self.wal)?.iter().filter_map(|name| segment(name)));
        files.extend(names(&self.snap())?.iter().filter_map(|name| checkpoint(name)));
        files.sort_unstable();
        let measured = |file: File| {
            let path = self.of(file);
            Ok(Found { file, length: at(&path, fs::metadata(&path))?.len() })
        };
        files.into_iter().map(measured).collect()
    }
}

/// Whether two paths lead to the same directory.
pub(super) fn is_same(one: &Path, other: &Path) -> bool {
    let resolved = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    resolved(one) == resolved(other)
}

/// The WAL segment with exactly this file name.
pub(super) fn segment(name: &Path) -> Option<File> {
    numbered(name, File::Segment)
}

/// The checkpoint with exactly this file name.
pub(super) fn checkpoint(name: &Path) -> Option<File> {
    numbered(name, File::Checkpoint)
}

fn numbered(name: &Path, kind: fn(u64) -> File) -> Option<File> {
    let file = kind(u64::from_str_radix(name.file_stem()?.to_str()?, 16).ok()?);
    Path::new(&file.to_string()).ends_with(name).then_some(file)
}

/// Whether a directory holds WAL segments of Quorra.
pub(super) fn has_segments(directory: &Path) -> Result<bool, DataDirError> {
    Ok(names(directory)?.iter().any(|name| segment(name).is_some()))
}

/// Whether a directory holds WAL segments of etcd, which are named `SEQUENCE-INDEX.wal`.
pub(crate) fn has_etcd_segments(directory: &Path) -> Result<bool, DataDirError> {
    let is_etcds = |name: &PathBuf| {
        let stem = name.to_str().and_then(|name| name.strip_suffix(".wal"));
        let numbers = stem.and_then(|stem| stem.split_once('-'));
        numbers.is_some_and(|(a, b)| [a, b].iter().all(|n| u64::from_str_radix(n, 16).is_ok()))
            && directory.join(name).is_file()
    };
    Ok(names(directory)?.iter().any(is_etcds))
}
