//! Old states that a member has kept (*set aside*) when a repair replaced its data with the leader's.
//!
//! A *self-repair* sets aside damaged files. An *outvoted* member, whose state differs from the quorum's,
//! sets aside a copy of that state. Each state has a directory `member/set-aside/NUMBER/`. Only an operator
//! deletes it, unless it was copied as a mere precaution, without proof that the leader lacks its writes.
//!
//! Every file of a state has the extension `.damaged`, so that no version can start a member from it. A
//! self-repair moves the files to `set-aside/partial/` one by one, the file `mark` last, and then renames
//! that directory to its number. Version 0.2.0 renamed the files in place. Such files count as one state,
//! together with `partial/`, until the next self-repair moves them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorra_core::disk::{DiskRead, File};
use quorra_core::wal::Found;

use super::durable::{self, names};
use super::error::{DataDirError, shell_word};
use super::paths::{DAMAGED, Paths, checkpoint, segment};

const DIRECTORY: &str = "set-aside";
const PARTIAL: &str = "partial";

/// The files of one state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SetAside {
    /// The name of its directory. Zero for files that are not in a directory of their own yet.
    pub number: u64,
    /// What to pass to `snapshot save --salvage --data-dir`.
    pub directory: PathBuf,
    files: BTreeMap<File, PathBuf>,
}

impl SetAside {
    /// All states of a member, the oldest first. A directory that cannot be listed has none.
    #[must_use]
    pub fn list(paths: &Paths) -> Vec<Self> {
        let numbered = numbers(paths).into_iter().map(|number| Self {
            number,
            ..Self::in_directory(&paths.member.join(DIRECTORY).join(number.to_string()))
        });
        let all = [Self::unnumbered(paths)].into_iter().chain(numbered);
        all.filter(|state| !state.files.is_empty()).collect()
    }

    /// The state in a directory, wherever that was moved to.
    pub(crate) fn at(directory: &Path, wal_dir: Option<&Path>) -> Option<Self> {
        let flat = Paths::flat(directory);
        let paths = Paths { wal: wal_dir.map_or(flat.wal, Path::to_path_buf), ..flat };
        Some(Self::unnumbered(&paths)).filter(|state| !state.files.is_empty())
    }

    /// The member's current files, including those that an interrupted self-repair has already moved.
    pub(crate) fn own(paths: &Paths) -> Result<Self, DataDirError> {
        let mut files = BTreeMap::new();
        if is_interrupted(paths) {
            files = Self::unnumbered(paths).files;
        }
        files.extend(paths.list()?.iter().map(|found| (found.file, paths.of(found.file))));
        Ok(Self { number: 0, directory: paths.member.clone(), files })
    }

    fn in_directory(directory: &Path) -> Self {
        Self { number: 0, directory: directory.into(), files: damaged(&Paths::flat(directory)) }
    }

    fn unnumbered(paths: &Paths) -> Self {
        let mut files = damaged(&partial(paths));
        files.extend(damaged(paths));
        Self { number: 0, directory: paths.member.clone(), files }
    }

    /// Whether it is the state of a member that was outvoted, and not damaged files.
    #[must_use]
    pub fn is_outvoted(&self) -> bool {
        self.files.keys().any(|file| matches!(file, File::Outvoted(_)))
    }

    /// The command that exports it.
    #[must_use]
    pub fn export_command(&self) -> String {
        let directory = shell_word(&self.directory);
        format!("quorractl snapshot save --data-dir {directory} --salvage salvaged.db")
    }

    /// The command that deletes it.
    #[must_use]
    pub fn deletion_command(&self) -> String {
        match self.number {
            0 => format!("rm {}", Vec::from_iter(self.paths().map(shell_word)).join(" ")),
            _ => format!("rm -r {}", shell_word(&self.directory)),
        }
    }

    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.files.values().map(PathBuf::as_path)
    }

    pub(crate) fn path(&self, file: File) -> Option<&Path> {
        self.files.get(&file).map(PathBuf::as_path)
    }

    pub(crate) fn found(&self) -> Result<Vec<Found>, DataDirError> {
        let measured = |(file, path): (&File, &PathBuf)| {
            Ok(Found { file: *file, length: super::error::at(path, fs::metadata(path))?.len() })
        };
        self.files.iter().map(measured).collect()
    }

    pub(crate) fn read(&self, wanted: DiskRead) -> Option<Bytes> {
        let file = fs::File::open(self.path(wanted.file)?).ok()?;
        let left = file.metadata().ok()?.len().saturating_sub(wanted.offset);
        let mut bytes = vec![0; usize::try_from(wanted.length.min(left)).ok()?];
        file.read_exact_at(&mut bytes, wanted.offset).ok()?;
        Some(bytes.into())
    }
}

/// Moves a file of the member to the state that a self-repair is setting aside.
pub(super) fn add(paths: &Paths, file: File) -> Result<(), DataDirError> {
    move_to_partial(paths, file, &paths.of(file))?;
    if file == File::Mark { close(paths) } else { Ok(()) }
}

/// Before a self-repair begins or resumes: gives the files of an earlier one their own directory.
pub(super) fn prepare(paths: &Paths) -> Result<(), DataDirError> {
    for (file, path) in damaged(paths) {
        move_to_partial(paths, file, &path)?;
    }
    if is_interrupted(paths) { Ok(()) } else { close(paths) }
}

/// Removes what is left of an outvoted state whose copy or deletion was never completed.
pub(super) fn tidy(paths: &Paths) -> Result<(), DataDirError> {
    let files = numbers(paths).into_iter().map(|number| paths.of(File::Outvoted(number)));
    let mut leftovers =
        files.flat_map(|path| ["tmp", "removed.tmp"].map(|it| path.with_added_extension(it)));
    leftovers.try_for_each(|path| durable::remove(&path))
}

/// Whether a self-repair has begun, and has not moved all files yet.
fn is_interrupted(paths: &Paths) -> bool {
    paths.of(File::Repair).exists() && paths.of(File::Mark).exists()
}

fn partial(paths: &Paths) -> Paths {
    Paths::flat(&paths.member.join(DIRECTORY).join(PARTIAL))
}

fn move_to_partial(paths: &Paths, file: File, from: &Path) -> Result<(), DataDirError> {
    let partial = partial(paths);
    let to = partial.of(file).with_added_extension(DAMAGED);
    // An identical file at `to` is left from an interrupted move between file systems, and may be replaced. A
    // different one must be kept, so `partial/` first becomes a numbered state.
    if to.exists() && !super::error::at(from, is_copy(from, &to))? {
        close(paths)?;
    }
    for directory in [&paths.member.join(DIRECTORY), &partial.member, &partial.wal, &partial.snap()]
    {
        durable::make(directory)?;
    }
    durable::relocate(from, &to)
}

fn is_copy(one: &Path, other: &Path) -> std::io::Result<bool> {
    Ok(fs::metadata(one)?.len() == fs::metadata(other)?.len() && fs::read(one)? == fs::read(other)?)
}

/// Gives `partial/` the next number.
fn close(paths: &Paths) -> Result<(), DataDirError> {
    let partial = partial(paths).member;
    if !partial.exists() {
        return Ok(());
    }
    let number = numbers(paths).last().map_or(1, |highest| highest.saturating_add(1));
    durable::rename(&partial, &partial.with_file_name(number.to_string()))
}

/// The numbers of all directories, also of empty ones, in ascending order.
fn numbers(paths: &Paths) -> Vec<u64> {
    let names = names(&paths.member.join(DIRECTORY)).unwrap_or_default();
    let mut numbers: Vec<u32> = names.iter().filter_map(|it| it.to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers.into_iter().map(u64::from).collect()
}

/// The `*.damaged` files in the directories of `paths`, keyed by the member file that each used to be.
fn damaged(paths: &Paths) -> BTreeMap<File, PathBuf> {
    let small = [File::Mark, File::Outvoted(0)].map(|file| (file, PathBuf::from(file.to_string())));
    let mut files = BTreeMap::new();
    for directory in [&paths.member, &paths.wal, &paths.snap()] {
        let names = names(directory).unwrap_or_default().into_iter();
        for name in names.filter(|name| name.extension().is_some_and(|it| it == DAMAGED)) {
            let own = name.with_extension("");
            let small = small.iter().find(|(_, path)| path.file_stem() == Some(own.as_os_str()));
            let file = segment(&own).or_else(|| checkpoint(&own)).or_else(|| Some(small?.0));
            files.extend(file.map(|file| (file, directory.join(&name))));
        }
    }
    files
}
