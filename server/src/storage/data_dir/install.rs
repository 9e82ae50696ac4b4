//! Converts a directory to the current layout: for a takeover of etcd's data, a restore, or the migration
//! from version 0.1.0, whose *flat* layout had no `member/`.
//!
//! 1. **Stage.** The new files are written to `member/quorra.tmp/`. Nothing else has changed, and
//!    another attempt starts again from nothing.
//! 2. **Block etcd.** A directory with the name of a WAL segment makes etcd refuse to start, even
//!    while its own segments are still there.
//! 3. **Commit.** `quorra.tmp` is renamed to `quorra.new`.
//! 4. **Finish.** etcd's files move to `member/etcd/`, the member's files move into place, and
//!    `quorra.new` is removed. Each of these steps can be repeated, and a start that finds
//!    `quorra.new` repeats them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorra_core::disk::File;

use super::durable::{self, names};
use super::error::{DataDirError, at, shell_word};
use super::layout::{LAYOUT, Layout, OWNER};
use super::paths::{self, ETCD_GUARD, INCARNATION, Paths, is_same};

const STAGED: &str = "quorra.tmp";
const COMMITTED: &str = "quorra.new";
/// The directory that blocks etcd (step 2). etcd starts reading at the last segment whose index, the second
/// number, is low enough. This name sorts last and has index 0, so etcd always picks it.
const ETCD_BLOCK: &str = "ffffffffffffffff-0000000000000000.wal";
/// A file in the staging directory. It holds the name of the directory that etcd's files move to.
const ARCHIVE: &str = "archive";
/// An empty file in the staging directory, which marks a migration from version 0.1.0.
const MIGRATION: &str = "migration";

pub(crate) fn is_staged(paths: &Paths) -> bool {
    paths.member.join(STAGED).exists()
}

pub(super) fn is_committed(paths: &Paths) -> bool {
    paths.member.join(COMMITTED).exists()
}

/// Removes what an attempt left that was interrupted before its commit point.
pub(crate) fn discard(paths: &Paths) -> Result<(), DataDirError> {
    for directory in [&paths.wal, &paths.default_wal()] {
        durable::remove(&directory.join(ETCD_BLOCK))?;
    }
    durable::remove_all(&paths.member.join(STAGED))
}

/// Creates the staging directory, and returns the paths for the member's first files: its checkpoint (Raft
/// snapshot) and `origin` (its bootstrap configuration).
pub(crate) fn stage(paths: &Paths) -> Result<Paths, DataDirError> {
    durable::make(&paths.member)?;
    let staged = Paths::flat(&paths.member.join(STAGED));
    durable::make(&staged.member)?;
    durable::make(&staged.snap())?;
    Layout::with_data(paths).write(&staged.member)?;
    let archive = unused_name(&paths.member, "etcd");
    let name = archive.file_name().unwrap_or_default().to_string_lossy();
    durable::write(&staged.member.join(ARCHIVE), &name)?;
    Ok(staged)
}

/// Stages the migration of a flat directory. Its files are moved, so none are written.
pub(crate) fn stage_migration(paths: &Paths) -> Result<(), DataDirError> {
    durable::write(&stage(paths)?.member.join(MIGRATION), "")
}

/// Blocks etcd and commits the staged files (steps 2 and 3). From then on the directory is Quorra's.
pub(crate) fn commit(paths: &Paths) -> Result<(), DataDirError> {
    for directory in [&paths.wal, &paths.default_wal()] {
        durable::make(directory)?;
        durable::make(&directory.join(ETCD_BLOCK))?;
    }
    durable::rename(&paths.member.join(STAGED), &paths.member.join(COMMITTED))
}

/// Completes what was committed. Returns where etcd's files are now, if there were any.
pub(crate) fn finish(root: &Path, paths: &Paths) -> Result<Option<PathBuf>, DataDirError> {
    let staged = Paths::flat(&paths.member.join(COMMITTED));
    let mut archive = None;
    // The staged `layout` file is removed last. If it is gone, an earlier attempt has finished these steps.
    if let Some(layout) = Layout::read(&staged.member)? {
        check_same_wal_dir(&layout, paths)?;
        let record = staged.member.join(ARCHIVE);
        let directory = paths.member.join(at(&record, std::fs::read_to_string(&record))?);
        archive_etcd(root, paths, &directory)?;
        archive = directory.exists().then_some(directory);
        if staged.member.join(MIGRATION).exists() {
            adopt_flat(root, paths, &layout)?;
        }
        durable::make(&paths.snap())?;
        for found in staged.list()? {
            durable::relocate(&staged.of(found.file), &paths.of(found.file))?;
        }
        layout.establish(paths)?;
        discard(paths)?;
        durable::remove(&staged.member.join(LAYOUT))?;
    }
    durable::remove_all(&staged.member)?;
    Ok(archive)
}

fn check_same_wal_dir(layout: &Layout, paths: &Paths) -> Result<(), DataDirError> {
    let begun_with = layout.wal_dir.clone().unwrap_or_else(|| paths.default_wal());
    match is_same(&begun_with, &paths.wal) {
        true => Ok(()),
        false => Err(DataDirError::Conflict(format!(
            "the conversion of {} was interrupted. Start with --wal-dir {} to complete it",
            shell_word(&paths.member),
            shell_word(&begun_with)
        ))),
    }
}

/// Moves etcd's files out of the directories that Quorra is going to use.
fn archive_etcd(root: &Path, paths: &Paths, archive: &Path) -> Result<(), DataDirError> {
    let places = [(paths.snap(), "snap"), (paths.wal.clone(), "wal"), (paths.default_wal(), "wal")];
    for (directory, name) in places {
        // With `--wal-dir DATA/wal`, temporary files there may be those of version 0.1.0.
        let is_shared = is_same(&directory, &root.join(name)) && paths::has_segments(&directory)?;
        let files = names(&directory)?.into_iter().filter(|file| is_etcds(file));
        for file in files.filter(|_| !is_shared) {
            let (from, to) = (directory.join(&file), archive.join(name).join(&file));
            durable::make(archive)?;
            durable::make(&archive.join(name))?;
            match to.exists() {
                // Already archived. `from` is left from an interrupted move, or is an empty `db` from a
                // failed start of etcd since then.
                true => durable::remove(&from)?,
                false => durable::relocate(&from, &to)?,
            }
        }
    }
    Ok(())
}

/// Whether a file in `snap/` or a WAL directory has a name that etcd gives. A `--wal-dir` may hold
/// other files as well, and those stay.
fn is_etcds(name: &Path) -> bool {
    let text = name.to_string_lossy();
    let published = Path::new(text.trim_end_matches(".tmp"));
    let is_own = paths::segment(published).or_else(|| paths::checkpoint(published)).is_some()
        || [ETCD_BLOCK, ETCD_GUARD, OWNER].iter().any(|own| published == Path::new(own));
    let endings = [".wal", ".snap", ".db", ".tmp", ".broken"];
    let is_known = text.starts_with("db")
        || text.starts_with("tmp")
        || endings.iter().any(|ending| text.ends_with(ending));
    is_known && !is_own
}

/// Moves the files of version 0.1.0 from the data directory into `member/`.
fn adopt_flat(root: &Path, paths: &Paths, layout: &Layout) -> Result<(), DataDirError> {
    // The order matters. Version 0.1.0 can run without `incarnation`, and refuses a directory with `member/`
    // once `origin` is gone too. So it never starts on partly moved data.
    let small = [INCARNATION.to_owned(), File::Origin.to_string(), File::Mark.to_string()];
    for name in small.iter().filter(|name| root.join(name).exists()) {
        durable::relocate(&root.join(name), &paths.member.join(name))?;
    }
    for (from, to) in [(root.join("wal"), paths.wal.clone()), (root.join("snap"), paths.snap())] {
        if !from.exists() {
            continue;
        }
        // A link or a mount point was put there to use another disk. The files stay on it.
        let device = |path: &Path| at(path, path.metadata()).map(|it| it.dev());
        let is_elsewhere = from.is_symlink() || device(&from)? != device(root)?;
        let is_inside = to.parent() == Some(&paths.member);
        if is_elsewhere && is_inside && !is_same(&from, &to) {
            link_to(&from, &to)?;
        }
        if !is_same(&from, &to) {
            durable::make(&to)?;
            for name in names(&from)? {
                durable::relocate(&from.join(&name), &to.join(&name))?;
            }
            // A mount point cannot be removed.
            let _stays = durable::remove(&from);
        } else if from.is_symlink() && is_inside {
            durable::remove(&from)?;
        } else {
            layout.claim(&from)?;
        }
    }
    Ok(())
}

/// Replaces the directory `link`, which holds nothing but [`ETCD_BLOCK`], by a link to `target`.
fn link_to(target: &Path, link: &Path) -> Result<(), DataDirError> {
    let target = match target.is_symlink() {
        true => at(target, target.canonicalize())?,
        false => Path::new("..").join(target.file_name().unwrap_or_default()),
    };
    durable::remove(&link.join(ETCD_BLOCK))?;
    durable::remove(link)?;
    durable::link(link, &target)
}

/// The first of `NAME`, `NAME.2`, `NAME.3` and so on that does not exist in a directory.
pub(super) fn unused_name(directory: &Path, name: &str) -> PathBuf {
    let numbered = (2..).map(|number| directory.join(format!("{name}.{number}")));
    let mut names = [directory.join(name)].into_iter().chain(numbered);
    names.find(|path| path.symlink_metadata().is_err()).expect("the numbers do not end")
}
