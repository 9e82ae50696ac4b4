//! Finds out whose data a directory holds, without changing it.

use std::path::{Path, PathBuf};

use quorra_core::disk::File;

use super::durable::names;
use super::error::{DataDirError, shell_word};
use super::install;
use super::layout::{self, LAYOUT, Layout};
use super::paths::{INCARNATION, Paths, checkpoint, has_etcd_segments, has_segments, is_same};

/// What a data directory holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contents {
    /// No member data.
    Empty,
    /// A member in the current layout.
    Member,
    /// A member of version 0.1.0, with its files in the data directory itself. etcd's `member/` may
    /// be beside them.
    Flat,
    /// A member of etcd.
    Etcd,
    /// A takeover of etcd's data, a migration from 0.1.0 or a restore was interrupted after its commit point,
    /// and must be completed.
    Unfinished,
}

impl Contents {
    /// # Errors
    /// If the files do not belong together.
    pub(crate) fn of(root: &Path, paths: &Paths) -> Result<Self, DataDirError> {
        if install::is_committed(paths) {
            return Ok(Self::Unfinished);
        }
        let (own, member) = (own_files(paths)?, shell_word(&paths.member));
        let has_etcd_wal = has_etcd_segments(&paths.default_wal())?;
        let is_etcds = has_etcd_wal || paths.snap().join("db").exists();
        if is_flat(root, is_etcds)? {
            if !own.is_empty() {
                let both = format!("both {member} and its parent directory hold member data");
                return Err(choice(root, &both)?);
            }
            if !is_same(&paths.wal, &root.join("wal")) && paths.has_wal_dir() {
                layout::check_wal(paths, None)?;
            }
            return Ok(Self::Flat);
        }
        if !own.is_empty() {
            if has_etcd_wal {
                let own: Vec<_> = own.iter().map(|path| shell_word(path)).collect();
                return Err(DataDirError::Conflict(format!(
                    "{member}/ holds files of both Quorra and etcd. To restore a backup, replace \
                     all of {member}/. To continue with etcd's files, move Quorra's away: {}",
                    own.join(" ")
                )));
            }
            layout::check_wal(paths, Layout::read(&paths.member)?.as_ref())?;
            return Ok(Self::Member);
        }
        if is_etcds && !(paths.has_wal_dir() && has_segments(&paths.wal)?) {
            return Ok(Self::Etcd);
        }
        if install::is_staged(paths) {
            return Err(DataDirError::Conflict(format!(
                "a restore into {member} was interrupted. Delete that directory, and restore the \
                 snapshot again"
            )));
        }
        layout::check_wal(paths, None)?;
        Ok(Self::Empty)
    }
}

/// The files in `member/` that only Quorra writes.
pub(super) fn own_files(paths: &Paths) -> Result<Vec<PathBuf>, DataDirError> {
    let inside = Paths::flat(&paths.member);
    let mut files: Vec<_> = inside.list()?.iter().map(|found| inside.of(found.file)).collect();
    files.extend([LAYOUT, INCARNATION].map(|name| paths.member.join(name)));
    files.retain(|path| path.exists());
    Ok(files)
}

/// Whether version 0.1.0 has left a member in the data directory itself.
pub(super) fn is_flat(root: &Path, is_beside_etcd: bool) -> Result<bool, DataDirError> {
    let flat = Paths::flat(root);
    let small = [flat.of(File::Origin), flat.of(File::Mark), root.join(INCARNATION)];
    // A directory with an `owner` file is in use by the current layout, as with `--wal-dir DATA/wal`.
    let has_wal = has_segments(&flat.wal)? && layout::owner(&flat.wal).is_none();
    // A checkpoint (Raft snapshot) alone beside etcd's files does not count: 0.1.0 was interrupted while it
    // converted them.
    let has_checkpoint = names(&flat.snap())?.iter().any(|name| checkpoint(name).is_some())
        && layout::owner(&flat.snap()).is_none()
        && !is_beside_etcd
        && !root.join("member").join(LAYOUT).exists();
    Ok(small.iter().any(|path| path.exists()) || has_wal || has_checkpoint)
}

/// The error for a flat directory whose `member/` holds other data, with the command for each choice.
pub(crate) fn choice(root: &Path, cause: &str) -> Result<DataDirError, DataDirError> {
    let word = |name: &str| shell_word(&root.join(name));
    let unused = |name: &str| shell_word(&install::unused_name(root, name));
    let flat = ["wal", "snap", "origin", "mark", INCARNATION];
    let present = names(root)?;
    let flat = flat.into_iter().filter(|name| present.iter().any(|it| it == Path::new(name)));
    let (flat, aside) = (Vec::from_iter(flat.map(word)).join(" "), unused("quorra.old"));
    Ok(DataDirError::Conflict(format!(
        "{cause}. Nothing was changed. To continue with the data that Quorra last served, run: mv \
         {} {} ; to continue with the data in member/, run: mkdir {aside} && mv {flat} {aside}",
        word("member"),
        unused("member.old"),
    )))
}
