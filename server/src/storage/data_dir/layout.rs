//! The `layout` file, which ties a WAL directory to one `member/`.
//!
//! A restored member has the same member and cluster ID as the one that it replaces, so the IDs in
//! a WAL cannot tell whether it belongs to the files in `member/`. A random ID does: it is stored in
//! `member/layout` and in the file `owner` of the WAL directory.

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use quorra_net::procedures::start::RecordFile;
use quorra_net::procedures::start::records::{LAYOUT_VERSION, PROVED_LAYOUT_VERSION};
use serde_json::{Value, json};

use super::durable;
use super::error::{DataDirError, at, shell_word};
use super::paths::{ETCD_GUARD, Paths, has_etcd_segments, has_segments, is_same};

pub(super) const LAYOUT: &str = RecordFile::Layout.name();
pub(super) const OWNER: &str = RecordFile::WalOwner.name();

/// The content of a `layout` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Layout {
    id: String,
    /// The last `--wal-dir`, as an absolute path.
    pub(super) wal_dir: Option<PathBuf>,
    /// A restore, a takeover or a migration has created `member/`. Version 0.2.0 ignores this field.
    pub(super) began_with_data: bool,
    /// Higher than `LAYOUT_VERSION` while the member has given way to a cluster with a conflicting log, so
    /// that earlier releases refuse the directory.
    pub(super) version: u64,
}

impl Layout {
    /// For a new `member/`.
    pub(super) fn new(paths: &Paths) -> Self {
        // The keys of the standard hasher come from the system's random number generator.
        let id = format!("{:016x}", RandomState::new().hash_one(&paths.member));
        Self { id, wal_dir: None, began_with_data: false, version: LAYOUT_VERSION }
            .with_wal_of(paths)
    }

    /// For a new `member/` that is given existing data.
    pub(super) fn with_data(paths: &Paths) -> Self {
        Self { began_with_data: true, ..Self::new(paths) }
    }

    fn with_wal_of(self, paths: &Paths) -> Self {
        let wal_dir = std::path::absolute(&paths.wal).ok().filter(|_| paths.has_wal_dir());
        Self { wal_dir, ..self }
    }

    /// Reads the file in a directory, if there is one.
    pub(super) fn read(directory: &Path) -> Result<Option<Self>, DataDirError> {
        // If `layout` is corrupt and the WAL is in its default place, the WAL's `owner` file supplies the ID.
        let wal = Paths::flat(directory).wal;
        let id = owner(&wal).filter(|id| !id.is_empty() && has_segments(&wal).unwrap_or(false));
        Self::read_or(
            directory,
            id.map(|id| Self {
                id,
                wal_dir: None,
                began_with_data: false,
                version: LAYOUT_VERSION,
            }),
        )
    }

    /// Like `read`, but returns `substitute`, if given, when the file is corrupt.
    fn read_or(directory: &Path, substitute: Option<Self>) -> Result<Option<Self>, DataDirError> {
        let path = directory.join(LAYOUT);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            bytes => at(&path, bytes)?,
        };
        let fields: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let problem = match (fields["version"].as_u64(), fields["id"].as_str()) {
            (Some(version @ LAYOUT_VERSION..=PROVED_LAYOUT_VERSION), Some(id)) => {
                let wal_dir = fields["wal_dir"].as_str().map(PathBuf::from);
                let began_with_data = fields["began_with_data"] == true;
                return Ok(Some(Self { id: id.to_owned(), wal_dir, began_with_data, version }));
            }
            (Some(version), _) if version > PROVED_LAYOUT_VERSION => {
                "was written by a newer version of Quorra. Start that version, or restore a snapshot"
            }
            _ if substitute.is_some() => return Ok(substitute),
            _ => {
                "is corrupt. If the WAL is in member/wal, delete this file, and the next start \
                  writes it again. Otherwise first move the WAL segments there"
            }
        };
        Err(DataDirError::Conflict(format!("{} {problem}", path.display())))
    }

    pub(super) fn write(&self, directory: &Path) -> Result<(), DataDirError> {
        let wal_dir = self.wal_dir.as_ref().map(|path| path.to_string_lossy());
        let fields = json!({
            "version": self.version, "id": self.id, "wal_dir": wal_dir,
            "began_with_data": self.began_with_data,
        });
        durable::write(&directory.join(LAYOUT), &format!("{fields}\n"))
    }

    /// Marks a directory outside `member/` as this member's.
    pub(super) fn claim(&self, directory: &Path) -> Result<(), DataDirError> {
        match owner(directory) == Some(self.id.clone()) {
            true => Ok(()),
            false => durable::write(&directory.join(OWNER), &format!("{}\n", self.id)),
        }
    }

    /// Creates whatever is missing of a member's directories, the guard files that keep etcd from starting,
    /// `owner` and `layout`.
    ///
    /// If all of it is there, nothing is written, so a member also starts on a full disk.
    pub(super) fn establish(self, paths: &Paths) -> Result<(), DataDirError> {
        for directory in [paths.default_wal(), paths.wal.clone()] {
            durable::make(&directory)?;
            if !has_segments(&directory)? && !directory.join(ETCD_GUARD).exists() {
                let text = "This is a Quorra data directory. This file keeps etcd from starting \
                            on it.\n";
                durable::write(&directory.join(ETCD_GUARD), text)?;
            }
        }
        durable::make(&paths.snap())?;
        let layout = self.with_wal_of(paths);
        if Self::read_or(&paths.member, None).ok().flatten().as_ref() != Some(&layout) {
            layout.write(&paths.member)?;
        }
        // An empty `owner` file does not stop this version, so it can wait until the disk has space.
        match layout.claim(&paths.wal) {
            Err(_) if owner(&paths.wal).is_some_and(|it| it.is_empty()) => Ok(()),
            result => result,
        }
    }
}

/// The ID in a directory's `owner` file.
pub(super) fn owner(directory: &Path) -> Option<String> {
    fs::read_to_string(directory.join(OWNER)).ok().map(|text| text.trim().to_owned())
}

/// Checks that the WAL directory holds this member's WAL. It may be empty only if the member has no WAL
/// elsewhere.
pub(super) fn check_wal(paths: &Paths, layout: Option<&Layout>) -> Result<(), DataDirError> {
    let (wal, member) = (shell_word(&paths.wal), shell_word(&paths.member));
    let conflict = |text: String| Err(DataDirError::Conflict(text));
    let has_written = paths.of(quorra_core::disk::File::Mark).exists();
    let is_foreign = has_segments(&paths.wal)?
        && match (layout, owner(&paths.wal)) {
            // A member that must stop serving on a full disk empties the file, to keep earlier releases out.
            // That was not this `member/` if it has never written to this WAL directory, as after a restore.
            (Some(layout), Some(owner)) if owner.is_empty() => {
                let last_used = layout.wal_dir.clone().unwrap_or_else(|| paths.default_wal());
                !(has_written && is_same(&last_used, &paths.wal))
            }
            (Some(layout), Some(owner)) => layout.id != owner,
            _ => paths.has_wal_dir(),
        };
    if is_foreign || has_etcd_segments(&paths.wal)? {
        return conflict(format!(
            "the WAL in {wal} does not belong to {member}, and was not changed. If {member} was \
             deleted or restored on purpose, move the files in {wal} away, or delete them. If the \
             WAL was moved, move its file \"{OWNER}\" along with it"
        ));
    }
    let last_used = layout.and_then(|layout| layout.wal_dir.clone());
    match last_used {
        _ if paths.has_wal_dir() && has_segments(&paths.default_wal())? => conflict(format!(
            "--wal-dir is {wal}, but the WAL of this member is in {member}/wal. Start without \
             --wal-dir, or move the WAL: mkdir -p {wal} && mv {member}/wal/* {wal}"
        )),
        Some(last) if !is_same(&last, &paths.wal) && !has_segments(&paths.wal)? => {
            let is_there = has_segments(&last)? && owner(&last) == layout.map(|it| it.id.clone());
            let last = shell_word(&last);
            match is_there || has_written {
                true => conflict(format!(
                    "{wal} holds no WAL: this member last ran with --wal-dir {last}. Start it with \
                     that flag, or move the WAL: mkdir -p {wal} && mv {last}/* {wal}"
                )),
                false => Ok(()),
            }
        }
        _ => Ok(()),
    }
}
