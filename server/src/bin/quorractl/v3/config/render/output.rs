//! Replaces the output with one rename, so that a reader sees either the old or the new one.
//!
//! A file that cannot be replaced like that, such as a mount point, is overwritten in place.
//!
//! New content is first *staged* at a temporary path, as the *candidate*. A directory output is a symbolic
//! link to a numbered directory, its current *generation*. A reload is *owed* from a change of the output
//! until `--reload` succeeds, which a state file records across restarts.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Metadata, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{
    DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink,
};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::OFlags;

use super::access::{Access, AccessError, Owner};
use super::place::{GENERATION_TIME, Place};
use super::sweeper;
use crate::v3::config::directory::{
    self, FileError, PRIVATE_DIRECTORY, PRIVATE_FILE, at, path_of, remove,
};
use crate::v3::config::tree::{self, Files};
use crate::v3::report::Warnings;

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
    #[error(
        "cannot open the lock file {0:?}: {1}. Make it and its directory writable for this user, or give --to another path"
    )]
    State(PathBuf, io::Error),
    #[error("{0:?}: {1}")]
    Access(PathBuf, AccessError),
    #[error(
        "{0:?} is not writable, and {1:?} cannot be made a private directory. Set TMPDIR to a writable one"
    )]
    NoDirectory(PathBuf, PathBuf),
}

/// A staged output. It is removed when this is dropped, unless it was installed.
pub(super) struct Candidate {
    path: PathBuf,
    /// Why it must be copied into the output instead of being renamed.
    obstacle: Option<&'static str>,
    /// The output's owner, if the candidate has another one.
    lost_owner: Option<Owner>,
}

impl Candidate {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        let _retried_by_the_next_round = remove(&self.path);
    }
}

pub(super) struct Output {
    place: Place,
    is_directory: bool,
    /// `--mode`
    mode: Option<u32>,
    state: File,
    owes_reload: bool,
    may_have_old_generations: bool,
    install_warnings: Warnings,
    sweep_warnings: Warnings,
}

impl Drop for Output {
    fn drop(&mut self) {
        self.sweep();
        if self.may_have_old_generations {
            sweeper::start(&self.place);
        }
    }
}

impl Output {
    /// Checks that `path` may be replaced, and locks it.
    pub(super) fn open(
        path: &Path,
        is_directory: bool,
        mode: Option<u32>,
    ) -> Result<Self, OutputError> {
        let mut place = Place::new(path)?;
        if is_directory { place.generation().map(drop) } else { place.check_file() }?;
        if !is_directory && is_writable(&place.path) && !is_writable(&place.directory) {
            place.use_temporary_directory()?;
        }
        let (parent, state_path) = (&place.directory, place.state_path());
        fs::create_dir_all(parent).map_err(at(parent))?;
        let state = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(PRIVATE_FILE)
            .custom_flags(OFlags::NOFOLLOW.bits().cast_signed())
            .open(&state_path)
            .map_err(|error| OutputError::State(state_path.clone(), error))?;
        match state.try_lock() {
            Ok(()) => place.sync().map_err(at(parent))?,
            Err(TryLockError::WouldBlock) => return Err(OutputError::Locked(place.path)),
            Err(TryLockError::Error(error)) => return Err(at(&state_path)(error).into()),
        }
        let owes_reload = state.metadata().map_err(at(&state_path))?.len() > 0;
        Ok(Self {
            place,
            is_directory,
            mode,
            state,
            owes_reload,
            may_have_old_generations: is_directory,
            install_warnings: Warnings::default(),
            sweep_warnings: Warnings::default(),
        })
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
            // This needs no sync: if a power cut loses it, the only cost is one extra reload.
            false => state.set_len(0),
        };
        written.map_err(at(&self.place.state_path()))?;
        self.owes_reload = is_owed;
        Ok(())
    }

    /// Removes the old generations whose grace period for readers (`GENERATION_TIME`) is over.
    pub(super) fn sweep(&mut self) {
        if self.may_have_old_generations {
            let has_more = self.place.remove_old_generations(GENERATION_TIME);
            self.may_have_old_generations = !matches!(has_more, Ok(false));
            let warning =
                has_more.err().map(|it| format!("cannot remove a replaced directory: {it}"));
            self.sweep_warnings.set(warning);
        }
    }

    /// Writes and syncs a candidate. None if the output already has this content.
    pub(super) fn stage(
        &self,
        content: &Content,
        is_checked: bool,
    ) -> Result<Option<Candidate>, OutputError> {
        let plain = self.place.beside("new");
        let extended = plain.with_added_extension(self.path().extension().unwrap_or_default());
        for leftover in [&plain, &extended] {
            remove(leftover).map_err(at(leftover))?;
        }
        // Some `--check` commands need the output's file extension. Without a check, the candidate has none,
        // because a program that reads `*.json` could pick it up.
        let path = if is_checked { extended } else { plain };
        let mut candidate = Candidate { path, obstacle: None, lost_owner: None };
        let is_staged = match content {
            Content::File(text) => self.stage_file(text.as_bytes(), &mut candidate)?,
            Content::Directory(files) => self.stage_directory(files, &mut candidate)?,
        };
        Ok(is_staged.then_some(candidate))
    }

    /// Makes the candidate the output. With `needs_reload`, a reload is owed once the output is replaced.
    pub(super) fn install(
        &mut self,
        candidate: &Candidate,
        needs_reload: bool,
    ) -> Result<(), OutputError> {
        // Record the owed reload before replacing the output, so that a crash in between cannot lose it.
        let is_newly_owed = needs_reload && !self.owes_reload;
        if is_newly_owed {
            self.set_owes_reload(true)?;
        }
        let switched = self.switch_to(candidate);
        if switched.is_err() && is_newly_owed {
            self.set_owes_reload(false)?;
        }
        match switched? {
            Some(overwritten) => overwritten.sync_all(),
            None => self.place.sync(),
        }
        .map_err(at(self.path()))?;
        if self.is_directory {
            let _removed_soon = self.place.restrict_old_generations();
            self.may_have_old_generations = true;
            self.sweep();
        }
        Ok(())
    }

    /// Replaces the output with the candidate. If it was overwritten in place, returns the open file for the
    /// caller to sync.
    fn switch_to(&mut self, candidate: &Candidate) -> Result<Option<File>, OutputError> {
        let (place, path, staged) = (&self.place, &self.place.path, candidate.path());
        if self.is_directory {
            let name = format!("{}-{}", place.stem, place.generation()? + 1);
            let generation = place.directory.join(&name);
            // The previous generation's grace period counts from this modification time, so it must not
            // include the time that `--check` has taken.
            let _else_from_staging =
                File::open(staged).and_then(|it| it.set_modified(SystemTime::now()));
            fs::rename(staged, &generation)
                .and_then(|()| symlink(name, staged))
                .and_then(|()| place.sync())
                .map_err(at(&generation))?;
        }
        let obstacle = match candidate.obstacle {
            Some(obstacle) => obstacle,
            None => match fs::rename(staged, path) {
                Ok(()) => {
                    self.install_warnings.set(candidate.lost_owner.map(|owner| {
                        format!(
                            "cannot keep the owner {owner} of {path:?}. The same users can read it"
                        )
                    }));
                    return Ok(None);
                }
                Err(error) => match error.kind() {
                    ErrorKind::ResourceBusy | ErrorKind::CrossesDevices if !self.is_directory => {
                        "it is a mount point"
                    }
                    ErrorKind::PermissionDenied if !self.is_directory => {
                        "this user may not replace it"
                    }
                    _ => return Err(at(path)(error).into()),
                },
            },
        };
        let file = self.overwrite(&fs::read(staged).map_err(at(staged))?).map_err(at(path))?;
        self.install_warnings.set([format!(
            "{path:?} is written in place, which is not atomic, because {obstacle}"
        )]);
        Ok(Some(file))
    }

    fn overwrite(&self, content: &[u8]) -> io::Result<File> {
        let no_follow = OFlags::NOFOLLOW.bits().cast_signed();
        let file = File::options().write(true).custom_flags(no_follow).open(self.path())?;
        if let Some(mode) = self.mode.filter(|_| !self.has_wanted_mode(self.path())) {
            file.set_permissions(Permissions::from_mode(mode))
                .map_err(|error| io::Error::other(format!("cannot set --mode: {error}")))?;
        }
        // Grow the file before overwriting it, so that a full disk leaves the old content intact.
        let old_size = file.metadata()?.len();
        let (head, tail) = content.split_at(old_size.min(content.len() as u64) as usize);
        file.write_all_at(tail, old_size)
            .or_else(|error| file.set_len(old_size).and(Err(error)))?;
        file.write_all_at(head, 0)?;
        file.set_len(content.len() as u64)?;
        Ok(file)
    }

    fn has_wanted_mode(&self, path: &Path) -> bool {
        self.mode.is_none_or(|mode| fs::metadata(path).is_ok_and(|it| it.mode() & 0o777 == mode))
    }

    fn stage_file(&self, content: &[u8], candidate: &mut Candidate) -> Result<bool, OutputError> {
        self.place.check_file()?;
        let (path, staged) = (self.path(), &candidate.path);
        if self.has_wanted_mode(path) && fs::read(path).is_ok_and(|old| old == content) {
            return Ok(false);
        }
        let file = directory::create(staged, content).map_err(at(staged))?;
        if self.place.uses_temporary_directory() {
            candidate.obstacle = Some("its directory is not writable");
            return Ok(true);
        }
        let access = Access::new(PRIVATE_FILE).unless(path, Metadata::is_file, self.mode);
        match access.map_err(at(path))?.set_and_sync(&file) {
            Ok(lost_owner) => candidate.lost_owner = lost_owner,
            Err(AccessError::Owner(_) | AccessError::Acl(_)) if is_writable(path) => {
                candidate.obstacle = Some("a new file cannot get its owner and permissions");
            }
            Err(error) => return Err(OutputError::Access(path.into(), error)),
        }
        Ok(true)
    }

    fn stage_directory(
        &self,
        files: &Files,
        candidate: &mut Candidate,
    ) -> Result<bool, OutputError> {
        let (generation, staged) = (self.place.generation()?, &candidate.path);
        // A crash can leave a generation to which the link was never switched.
        for unused in self.place.generations().into_iter().filter(|it| *it > generation) {
            let path = self.place.beside(unused);
            remove(&path).map_err(at(&path))?;
        }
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
        let mut finish = |name: &[u8], file: File, access: Access| -> Result<(), OutputError> {
            let failed = |error| OutputError::Access(path_of(self.path(), name), error);
            candidate.lost_owner =
                access.set_and_sync(&file).map_err(failed)?.or(candidate.lost_owner);
            Ok(())
        };
        let make_directory = |name: &[u8], above: Access| -> Result<Access, FileError> {
            let path = path_of(staged, name);
            DirBuilder::new().mode(PRIVATE_DIRECTORY).create(&path).map_err(at(&path))?;
            // Each class of users that may read the files may also enter the directories.
            let mode = self.mode.map(|mode| PRIVATE_DIRECTORY | mode | ((mode & 0o044) >> 2));
            above.unless(&path_of(&current, name), Metadata::is_dir, mode).map_err(at(&current))
        };
        let root = make_directory(b"", Access::new(PRIVATE_DIRECTORY))?;
        let mut directories = BTreeMap::from([(&b""[..], root)]);
        for (name, content) in files {
            let mut above = &b""[..];
            for parent in tree::parents(name) {
                if !directories.contains_key(parent) {
                    let access = make_directory(parent, directories[above].inherited(true))?;
                    directories.insert(parent, access);
                }
                above = parent;
            }
            let path = path_of(staged, name);
            // Hard-link an unchanged file from the current generation, which needs no space and no sync.
            if !is_same(name) || fs::hard_link(path_of(&current, name), &path).is_err() {
                let access = directories[above]
                    .inherited(false)
                    .unless(&path_of(&current, name), Metadata::is_file, self.mode)
                    .map_err(at(&current))?;
                finish(name, directory::create(&path, content).map_err(at(&path))?, access)?;
            }
        }
        // The root comes last, so that no other user can enter the tree while it is written.
        for (name, access) in directories.into_iter().rev() {
            let path = path_of(staged, name);
            finish(name, File::open(&path).map_err(at(&path))?, access)?;
        }
        Ok(true)
    }
}

fn is_writable(path: &Path) -> bool {
    rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok()
}
