//! Where each of a member's files is.

use std::path::{Path, PathBuf};

use quorra_core::disk::File;

/// A file that keeps etcd from starting on a WAL directory that has no segments yet.
///
/// etcd bootstraps a new cluster where it finds no `*.wal` file, but refuses to start if it cannot parse the
/// names of those that it finds.
pub(crate) const ETCD_GUARD: &str = "quorra-data-not-for-etcd.wal";

/// The directories of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Paths {
    /// Holds `snap/` and the small files.
    pub member: PathBuf,
    /// Holds the WAL segments.
    pub wal: PathBuf,
}

impl Paths {
    /// The paths of a data directory. `wal_dir` is the value of `--wal-dir`, if set.
    #[must_use]
    pub fn new(root: &Path, wal_dir: Option<&Path>) -> Self {
        let default = Self::flat(&root.join("member"));
        Self { wal: wal_dir.map_or(default.wal, Path::to_path_buf), ..default }
    }

    /// With `wal/`, `snap/` and the small files directly in a directory, as version 0.1.0 kept them
    /// in the data directory itself.
    #[must_use]
    pub fn flat(directory: &Path) -> Self {
        Self { member: directory.to_path_buf(), wal: directory.join("wal") }
    }

    /// Holds the checkpoints.
    #[must_use]
    pub fn snap(&self) -> PathBuf {
        self.member.join("snap")
    }

    /// Where the WAL is without `--wal-dir`.
    #[must_use]
    pub fn default_wal(&self) -> PathBuf {
        self.member.join("wal")
    }

    /// The final path of a file, which it has once it is no longer temporary.
    #[must_use]
    pub fn of(&self, file: File) -> PathBuf {
        let relative = PathBuf::from(file.to_string());
        match relative.strip_prefix("wal") {
            Ok(name) => self.wal.join(name),
            Err(_) => self.member.join(relative),
        }
    }
}
