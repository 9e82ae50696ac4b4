//! Replaces the output with one rename, so that a reader sees either the old or the new one.
//!
//! These lie beside an output called `NAME`:
//!
//! - `.NAME.quorra` is locked while a renderer runs. It is not empty while a reload is owed.
//! - `.NAME.quorra-new` is the candidate. A check finds relative includes from there.
//! - `.NAME.quorra-services` has the instances that the output was rendered from.
//! - `.NAME.quorra-1`, `-2` and so on are the generations of a directory. `NAME` is a link to the newest.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Metadata, Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{
    DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown, symlink,
};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::OFlags;

use crate::v3::config::directory::{
    self, FileError, PRIVATE_DIRECTORY, PRIVATE_FILE, at, metadata, path_of, remove,
};
use crate::v3::config::tree::{self, Files};

/// A replaced generation stays this long for programs that are still reading it.
const GENERATION_TIME: Duration = Duration::from_secs(10);
const GENERATIONS_MAX: u64 = 16;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    File(String),
    Directory(Files),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum OutputError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{0:?} exists, and is not a link that config render has made. Give --to a new path")]
    Foreign(PathBuf),
    #[error("{0:?} is a directory, a link or a special file. Give --to the path of a regular file")]
    NotAFile(PathBuf),
    #[error("another config render is writing {0:?}. Stop it first")]
    Locked(PathBuf),
}

/// A staged output. It is removed when this is dropped, unless it was installed.
pub(super) struct Candidate(PathBuf);

impl Candidate {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let _retried_by_the_next_round = remove(&self.0);
    }
}

/// The owner and mode of a file or directory.
#[derive(Clone, Copy)]
struct Access {
    owner: Option<(u32, u32)>,
    mode: u32,
}

impl Access {
    /// That of the `old` file if there is one, and otherwise this. A given `mode` overrides both.
    fn unless(self, old: Option<Metadata>, mode: Option<u32>) -> Self {
        // New content must not inherit a set-user-ID or set-group-ID bit.
        let kept = |old: &Metadata| old.mode() & if old.is_dir() { 0o7777 } else { 0o777 };
        Self {
            mode: mode.unwrap_or_else(|| old.as_ref().map_or(self.mode, kept)),
            owner: old.map(|old| (old.uid(), old.gid())).or(self.owner),
        }
    }

    fn set_and_sync(self, file: &File) -> io::Result<()> {
        let created = file.metadata()?;
        if let Some((user, group)) = self.owner.filter(|it| *it != (created.uid(), created.gid())) {
            fchown(file, Some(user), Some(group)).map_err(|error| {
                io::Error::other(format!("cannot keep the owner {user}:{group}: {error}"))
            })?;
        }
        file.set_permissions(Permissions::from_mode(self.mode))?;
        file.sync_all()
    }
}

/// The output's path, and the names beside it.
struct Place {
    parent: PathBuf,
    path: PathBuf,
    /// `.NAME.quorra`
    stem: String,
}

impl Place {
    fn beside(&self, suffix: impl std::fmt::Display) -> PathBuf {
        self.parent.join(format!("{}-{suffix}", self.stem))
    }

    fn generation_named(&self, name: &Path) -> Option<u64> {
        let number = name.to_str()?.strip_prefix(&self.stem)?.strip_prefix('-')?;
        number.parse().ok().filter(|number| *number < u64::MAX)
    }

    /// The generation to which the link points. Without a link, it is the newest one, or zero.
    fn generation(&self) -> Result<u64, OutputError> {
        if metadata(&self.path).map_err(at(&self.path))?.is_none() {
            let entries = fs::read_dir(&self.parent).into_iter().flatten().flatten();
            let numbers = entries.filter_map(|it| self.generation_named(it.file_name().as_ref()));
            return Ok(numbers.max().unwrap_or(0));
        }
        let generation = fs::read_link(&self.path).ok().and_then(|it| self.generation_named(&it));
        generation.ok_or_else(|| OutputError::Foreign(self.path.clone()))
    }

    /// The output file, if it exists.
    fn file(&self) -> Result<Option<Metadata>, OutputError> {
        match metadata(&self.path).map_err(at(&self.path))? {
            Some(found) if !found.is_file() => Err(OutputError::NotAFile(self.path.clone())),
            found => Ok(found),
        }
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.parent)?.sync_all()
    }

    fn remove_old_generations(&self, current: u64) -> io::Result<()> {
        let age =
            |number: u64| fs::metadata(self.beside(number)).ok()?.modified().ok()?.elapsed().ok();
        let trash = self.beside("old");
        for entry in fs::read_dir(&self.parent)? {
            let Some(number) = self.generation_named(entry?.file_name().as_ref()) else { continue };
            let may_be_in_use = match current.checked_sub(number) {
                Some(0 | 1) => true,
                Some(2..GENERATIONS_MAX) => age(number + 1).is_some_and(|it| it < GENERATION_TIME),
                _ => false,
            };
            if !may_be_in_use {
                // A late reader finds no directory at that path, rather than half of one.
                remove(&trash)?;
                fs::rename(self.beside(number), &trash)?;
            }
        }
        remove(&trash)
    }
}

pub(super) struct Output {
    place: Place,
    is_directory: bool,
    /// `--mode`
    mode: Option<u32>,
    state: File,
    owes_reload: bool,
}

impl Output {
    /// Checks that `path` may be replaced, and locks it.
    pub(super) fn open(
        path: &Path,
        is_directory: bool,
        mode: Option<u32>,
    ) -> Result<Self, OutputError> {
        let path = std::path::absolute(path).map_err(at(path))?;
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(OutputError::Foreign(path));
        };
        let stem = format!(".{}.quorra", name.display());
        let state_path = parent.join(&stem);
        // Joining drops a trailing slash, which would follow the link.
        let place = Place { parent: parent.into(), path: parent.join(name), stem };
        if is_directory { place.generation().map(drop) } else { place.file().map(drop) }?;
        fs::create_dir_all(parent).map_err(at(parent))?;
        let state = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(PRIVATE_FILE)
            .custom_flags(OFlags::NOFOLLOW.bits().cast_signed())
            .open(&state_path)
            .map_err(at(&state_path))?;
        match state.try_lock() {
            Ok(()) => place.sync().map_err(at(parent))?,
            Err(TryLockError::WouldBlock) => return Err(OutputError::Locked(place.path)),
            Err(TryLockError::Error(error)) => return Err(at(&state_path)(error).into()),
        }
        let owes_reload = state.metadata().map_err(at(&state_path))?.len() > 0;
        Ok(Self { place, is_directory, mode, state, owes_reload })
    }

    pub(super) fn path(&self) -> &Path {
        &self.place.path
    }

    pub(super) fn services_path(&self) -> PathBuf {
        self.place.beside("services")
    }

    pub(super) fn owes_reload(&self) -> bool {
        self.owes_reload
    }

    pub(super) fn set_owes_reload(&mut self, is_owed: bool) -> Result<(), OutputError> {
        let state = &self.state;
        let written = match is_owed {
            true => state.write_all_at(b"reload pending\n", 0).and_then(|()| state.sync_data()),
            // If a power cut loses this, there is one reload too many.
            false => state.set_len(0),
        };
        written.map_err(at(&self.place.parent.join(&self.place.stem)))?;
        self.owes_reload = is_owed;
        Ok(())
    }

    /// Writes and syncs a candidate. None if the output already has this content.
    pub(super) fn stage(&self, content: &Content) -> Result<Option<Candidate>, OutputError> {
        let candidate = Candidate(self.place.beside("new"));
        remove(candidate.path()).map_err(at(candidate.path()))?;
        let is_staged = match content {
            Content::File(text) => self.stage_file(text.as_bytes(), candidate.path())?,
            Content::Directory(files) => self.stage_directory(files, candidate.path())?,
        };
        Ok(is_staged.then_some(candidate))
    }

    pub(super) fn install(&self, candidate: &Candidate) -> Result<(), OutputError> {
        let (place, staged) = (&self.place, candidate.path());
        if self.is_directory {
            let name = format!("{}-{}", place.stem, place.generation()? + 1);
            let generation = place.parent.join(&name);
            remove(&generation)
                .and_then(|()| fs::rename(staged, &generation))
                .and_then(|()| symlink(name, staged))
                .and_then(|()| place.sync())
                .map_err(at(&generation))?;
        }
        Ok(fs::rename(staged, &place.path).and_then(|()| place.sync()).map_err(at(&place.path))?)
    }

    fn has_wanted_mode(&self, path: &Path) -> bool {
        self.mode.is_none_or(|mode| fs::metadata(path).is_ok_and(|it| it.mode() & 0o777 == mode))
    }

    fn stage_file(&self, content: &[u8], staged: &Path) -> Result<bool, OutputError> {
        let (old, path) = (self.place.file()?, self.path());
        if self.has_wanted_mode(path) && fs::read(path).is_ok_and(|old| old == content) {
            return Ok(false);
        }
        let access = Access { owner: None, mode: PRIVATE_FILE }.unless(old, self.mode);
        let file = directory::create(staged, content).map_err(at(staged))?;
        access.set_and_sync(&file).map_err(at(path))?;
        Ok(true)
    }

    fn stage_directory(&self, files: &Files, staged: &Path) -> Result<bool, OutputError> {
        let generation = self.place.generation()?;
        let _retried_by_the_next_round = self.place.remove_old_generations(generation);
        let current = self.place.beside(generation);
        let old = directory::read(&current).ok();
        let is_same = |name: &[u8]| {
            old.as_ref().is_some_and(|old| old.get(name) == files.get(name))
                && self.has_wanted_mode(&path_of(&current, name))
        };
        if self.path().is_symlink()
            && old.as_ref().map(Files::len) == Some(files.len())
            && files.keys().all(|it| is_same(it))
        {
            return Ok(false);
        }
        let old_metadata = |name: &[u8]| metadata(&path_of(&current, name)).map_err(at(&current));
        let make_directory = |name: &[u8], above: Access| -> Result<Access, FileError> {
            let path = path_of(staged, name);
            DirBuilder::new().mode(PRIVATE_DIRECTORY).create(&path).map_err(at(&path))?;
            // Whoever may read the files may enter the directories.
            let mode = self.mode.map(|mode| PRIVATE_DIRECTORY | mode | ((mode & 0o044) >> 2));
            Ok(above.unless(old_metadata(name)?.filter(Metadata::is_dir), mode))
        };
        let root = make_directory(b"", Access { owner: None, mode: PRIVATE_DIRECTORY })?;
        let mut directories = BTreeMap::from([(&b""[..], root)]);
        for (name, content) in files {
            let mut above = root;
            for parent in tree::parents(name) {
                let known = directories.get(parent).copied();
                above = known.map_or_else(|| make_directory(parent, above), Ok)?;
                directories.insert(parent, above);
            }
            let path = path_of(staged, name);
            // A hard link needs no space and no sync.
            if !is_same(name) || fs::hard_link(path_of(&current, name), &path).is_err() {
                let access = Access { mode: above.mode & 0o666, ..above }
                    .unless(old_metadata(name)?.filter(Metadata::is_file), self.mode);
                let file = directory::create(&path, content).map_err(at(&path))?;
                access.set_and_sync(&file).map_err(at(&path))?;
            }
        }
        // The root comes last, so that no other user can enter the tree while it is written.
        for (name, access) in directories.into_iter().rev() {
            let path = path_of(staged, name);
            File::open(&path).and_then(|it| access.set_and_sync(&it)).map_err(at(&path))?;
        }
        Ok(true)
    }
}
