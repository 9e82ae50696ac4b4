//! The path of the output of `config render`, and the files that belong to it.
//!
//! The *candidate* is new content that is not installed yet. A *generation* is one version of a directory
//! output. A reload is *owed* from a change of the output until `--reload` succeeds.
//!
//! These lie beside an output called `NAME`:
//!
//! - `.NAME.quorra` is locked while a renderer runs. It is not empty while a reload is owed.
//! - `.NAME.quorra-new` is the candidate. A check finds relative includes from there.
//! - `.NAME.quorra-services` has the instances that the output was rendered from.
//! - `.NAME.quorra-1`, `-2` and so on are the generations of a directory. `NAME` is a link to the newest.
//!
//! If only the output itself is writable, they lie in a private directory below `$TMPDIR`.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::output::OutputError;
use crate::v3::config::directory::{PRIVATE_DIRECTORY, at, metadata, remove};

/// A replaced generation stays this long for programs that are still reading it.
pub(super) const GENERATION_TIME: Duration = Duration::from_secs(10);
const GENERATIONS_MAX: u64 = 16;

pub(super) struct Place {
    pub(super) path: PathBuf,
    /// The directory of the `.NAME.quorra*` files.
    pub(super) directory: PathBuf,
    /// `.NAME.quorra`
    pub(super) stem: String,
}

impl Place {
    pub(super) fn new(path: &Path) -> Result<Self, OutputError> {
        let path = std::path::absolute(path).map_err(at(path))?;
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(OutputError::Foreign(path));
        };
        let stem = format!(".{}.quorra", name.display());
        // Rebuild the path to drop a trailing slash, with which the OS would follow an output that is a
        // symbolic link.
        Ok(Self { directory: parent.into(), path: parent.join(name), stem })
    }

    /// Keeps the `.NAME.quorra*` files below `$TMPDIR`, where this user's next run finds them.
    pub(super) fn use_temporary_directory(&mut self) -> Result<(), OutputError> {
        let user = rustix::process::geteuid().as_raw();
        let root = std::env::temp_dir().join(format!("quorractl-{user}"));
        let _checked_below = DirBuilder::new().mode(PRIVATE_DIRECTORY).create(&root);
        let found = root.symlink_metadata();
        if !found.is_ok_and(|it| it.is_dir() && it.uid() == user && it.mode() & 0o077 == 0) {
            return Err(OutputError::NoDirectory(self.directory.clone(), root));
        }
        let real = self.directory.canonicalize().map_err(at(&self.directory))?;
        self.directory = root.join(real.strip_prefix("/").unwrap_or(&real));
        Ok(())
    }

    pub(super) fn uses_temporary_directory(&self) -> bool {
        self.path.parent() != Some(&self.directory)
    }

    pub(super) fn state_path(&self) -> PathBuf {
        self.directory.join(&self.stem)
    }

    pub(super) fn beside(&self, suffix: impl std::fmt::Display) -> PathBuf {
        self.directory.join(format!("{}-{suffix}", self.stem))
    }

    fn generation_named(&self, name: &Path) -> Option<u64> {
        let number = name.to_str()?.strip_prefix(&self.stem)?.strip_prefix('-')?;
        number.parse().ok().filter(|number| *number < u64::MAX)
    }

    pub(super) fn generations(&self) -> Vec<u64> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        entries.filter_map(|it| self.generation_named(it.file_name().as_ref())).collect()
    }

    /// The generation to which the link points. Without a link, it is the newest one, or zero.
    pub(super) fn generation(&self) -> Result<u64, OutputError> {
        if metadata(&self.path).map_err(at(&self.path))?.is_none() {
            return Ok(self.generations().into_iter().max().unwrap_or(0));
        }
        let generation = fs::read_link(&self.path).ok().and_then(|it| self.generation_named(&it));
        generation.ok_or_else(|| OutputError::Foreign(self.path.clone()))
    }

    /// Fails if the output exists, and is not a regular file.
    pub(super) fn check_file(&self) -> Result<(), OutputError> {
        match metadata(&self.path).map_err(at(&self.path))? {
            Some(found) if !found.is_file() => Err(OutputError::NotAFile(self.path.clone())),
            _ => Ok(()),
        }
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        File::open(&self.directory)?.sync_all()
    }

    /// Takes from replaced generations the permissions that the current one does not grant.
    pub(super) fn restrict_old_generations(&self) -> io::Result<()> {
        let denied = !fs::metadata(&self.path)?.mode() & 0o077;
        self.generations().into_iter().try_for_each(|number| {
            let path = self.beside(number);
            match metadata(&path)?.filter(|it| it.is_dir() && it.mode() & denied != 0) {
                Some(old) => {
                    fs::set_permissions(path, Permissions::from_mode(old.mode() & !denied))
                }
                None => Ok(()),
            }
        })
    }

    /// Removes the generations that were replaced at least `grace` ago. Returns whether younger ones are left.
    ///
    /// This needs no lock, because a renderer never returns to an older generation.
    pub(super) fn remove_old_generations(&self, grace: Duration) -> Result<bool, OutputError> {
        let age =
            |number: u64| fs::metadata(self.beside(number)).ok()?.modified().ok()?.elapsed().ok();
        let (current, trash, mut has_more) = (self.generation()?, self.beside("old"), false);
        for number in self.generations().into_iter().filter(|number| *number < current) {
            if current - number < GENERATIONS_MAX && age(number + 1).is_some_and(|it| it < grace) {
                has_more = true;
                continue;
            }
            // Rename before deleting, so that a late reader finds no directory rather than half of one.
            let old = self.beside(number);
            remove(&trash).and_then(|()| fs::rename(&old, &trash)).map_err(at(&old))?;
        }
        remove(&trash).map_err(at(&trash))?;
        Ok(has_more)
    }
}
