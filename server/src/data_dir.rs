//! The data directory: who may use it, and what is in it.
//!
//! ```text
//! NAME.quorra/     0700
//!   lock           held while a member runs
//!   incarnation    the number of the last start
//!   origin         how the member began, until its log tells more
//!   mark           what the log is known to have held
//!   wal/           0000000000000001.wal ...     the log's segments
//!   snap/          0000000000000abc.snap ...    checkpoints, by the index that they cover
//!   proxy/         cluster                      of a proxy, which has none of the others
//! ```
//!
//! The invariant: one process at a time uses a directory, and what it reads at its start is
//! durable: a process may have died with data in the page cache only, so every file is synced
//! before it is listed. After a sync that failed, Linux takes for clean what never reached the disk:
//! a directory is therefore changed before it is synced, and recovery writes the end of the log again.

use std::fmt;
use std::fs::{self, DirBuilder, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorra_core::disk::{DiskFailure, DiskOp, DiskRead, File};
use quorra_core::identity::Incarnation;
use quorra_core::time::WallTime;
use quorra_core::wal::Found;

use crate::disk::failure_of;

const SUBDIRECTORIES: [&str; 2] = ["wal", "snap"];
const INCARNATION: &str = "incarnation";

/// Why a data directory cannot be used.
#[derive(Debug)]
pub enum DataDirError {
    /// It holds etcd's own data, which is not whole.
    Etcd(PathBuf),
    /// Another process uses it.
    Locked(PathBuf),
    /// It holds data of a member and of a proxy.
    Both(PathBuf),
    /// The file that counts starts holds something else.
    Incarnation(PathBuf),
    /// A checkpoint that was just written breaks this rule.
    Unreadable(PathBuf, &'static str),
    /// The operating system refused.
    Io(PathBuf, io::Error),
}

impl fmt::Display for DataDirError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Etcd(path) => write!(
                f,
                "{} holds data of etcd (member/) without its store (member/snap/db). A member \
                 started on it would begin an empty cluster beside that data: give another \
                 --data-dir, or make one of a snapshot with \"quorractl snapshot restore\"",
                path.display()
            ),
            Self::Both(path) => write!(
                f,
                "invalid datadir {}: both member and proxy directories exist. Remove proxy/ to \
                 start the member, or give the proxy another --data-dir",
                path.display()
            ),
            Self::Locked(path) => write!(
                f,
                "{} is in use by another process: stop that one, or give another --data-dir",
                path.display()
            ),
            Self::Incarnation(path) => write!(f, "{} does not hold a number", path.display()),
            Self::Unreadable(path, rule) => write!(
                f,
                "{} does not read back: {rule}. Keep what it was made from, and check the disk",
                path.display()
            ),
            Self::Io(path, error) => write!(f, "{}: {error}", path.display()),
        }
    }
}

impl std::error::Error for DataDirError {}

/// Names the path that an error of the operating system is about.
fn at<T>(path: &Path, outcome: io::Result<T>) -> Result<T, DataDirError> {
    outcome.map_err(|error| DataDirError::Io(path.to_path_buf(), error))
}

/// What a data directory was used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Nothing yet.
    None,
    /// A member.
    Member,
    /// A proxy.
    Proxy,
}

impl Purpose {
    /// What the directory holds; nothing of it is changed. A member that died before it had
    /// anything to lose counts as none.
    ///
    /// # Errors
    /// When it holds both.
    pub fn of(root: &Path) -> Result<Self, DataDirError> {
        let holds = |name: &str| {
            fs::read_dir(root.join(name)).is_ok_and(|mut entries| entries.next().is_some())
        };
        let member = root.join("member").exists()
            || is_taken_over(root)
            || SUBDIRECTORIES.into_iter().any(holds);
        match (member, root.join("proxy").exists()) {
            (true, true) => Err(DataDirError::Both(root.to_path_buf())),
            (true, false) => Ok(Self::Member),
            (false, true) => Ok(Self::Proxy),
            (false, false) => Ok(Self::None),
        }
    }
}

/// An opened data directory; locked until it is dropped.
#[derive(Debug)]
pub struct DataDir {
    root: PathBuf,
    _lock: fs::File,
}

impl DataDir {
    /// Makes the directory if it is not there, locks it, and removes abandoned temporary files.
    /// The places for data come with the first start that is counted.
    ///
    /// # Errors
    /// See [`DataDirError`]; nothing was changed if it holds etcd's data.
    pub fn open(root: &Path) -> Result<Self, DataDirError> {
        if root.join("member").exists() && !is_taken_over(root) {
            return Err(DataDirError::Etcd(root.to_path_buf()));
        }
        Self::open_beside_etcd(root)
    }

    /// The same, whether or not etcd's data is there: it is left alone.
    pub(crate) fn open_beside_etcd(root: &Path) -> Result<Self, DataDirError> {
        make(root)?;
        let lock = lock(root)?;
        for path in SUBDIRECTORIES.map(|name| root.join(name)) {
            if path.is_dir() {
                remove_temporaries(&path)?;
            }
        }
        sync_directory(root)?;
        Ok(Self { root: root.to_path_buf(), _lock: lock })
    }

    /// Where it is.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The core's files, each of them synced. Files with other names are not ours and
    /// are left alone.
    ///
    /// # Errors
    /// The operating system's.
    pub fn found(&self) -> Result<Vec<Found>, DataDirError> {
        let mut found = Vec::new();
        let origin = self.root.join(File::Origin.to_string());
        if origin.is_file() {
            found.push(Found { file: File::Origin, length: at(&origin, sync(&origin))? });
            sync_directory(&self.root)?;
        }
        for name in SUBDIRECTORIES {
            let directory = self.root.join(name);
            if !directory.is_dir() {
                continue;
            }
            for entry in at(&directory, fs::read_dir(&directory))? {
                let path = at(&directory, entry)?.path();
                let Some(file) = named(&path) else { continue };
                let length = at(&path, sync(&path))?;
                found.push(Found { file, length });
            }
            make_dirty(&directory)?;
            sync_directory(&directory)?;
        }
        let mark = self.root.join(File::Mark.to_string());
        if mark.exists() {
            found.push(Found { file: File::Mark, length: at(&mark, sync(&mark))? });
        }
        found.sort_unstable_by_key(|found| found.file);
        Ok(found)
    }

    /// Performs operations in order, and waits until they are durable: for as long as no member runs.
    pub(crate) fn write(
        &self,
        operations: impl Iterator<Item = DiskOp>,
    ) -> Result<(), DataDirError> {
        for name in SUBDIRECTORIES {
            make(&self.root.join(name))?;
        }
        at(&self.root, crate::disk::write(&self.root, operations))
    }

    /// Reads a part of a published file: less than asked for only at its end.
    ///
    /// # Errors
    /// The operating system's.
    pub fn read(&self, wanted: DiskRead) -> Result<Bytes, DataDirError> {
        at(&self.root.join(wanted.file.to_string()), crate::disk::read(&self.root, wanted))
    }

    /// Whether a start was counted here.
    #[must_use]
    pub fn has_run(&self) -> bool {
        self.root.join(INCARNATION).exists()
    }

    /// The number for this start: above every one that was counted here.
    ///
    /// # Errors
    /// The operating system's, or a damaged file.
    pub fn next_incarnation(&self, now: WallTime) -> Result<Incarnation, DataDirError> {
        let path = self.root.join(INCARNATION);
        let previous = match fs::read_to_string(&path) {
            Ok(text) => text.trim().parse().ok(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some(0_u64),
            Err(error) => return Err(DataDirError::Io(path, error)),
        };
        let next = previous.and_then(|previous| Incarnation::following(Incarnation(previous), now));
        next.ok_or(DataDirError::Incarnation(path))
    }

    /// Counts a start. That is durable when this returns, and so are the places for data.
    ///
    /// # Errors
    /// The operating system's.
    pub fn count(&self, start: Incarnation) -> Result<(), DataDirError> {
        for name in SUBDIRECTORIES {
            make(&self.root.join(name))?;
        }
        let path = self.root.join(INCARNATION);
        at(&path, replace(&path, &format!("{}\n", start.0)))?;
        sync_directory(&self.root)
    }
}

/// The core's files as they lie there, for whoever only reads: nothing is synced or changed.
pub(crate) fn list(root: &Path) -> Result<Vec<Found>, DataDirError> {
    let mut files = vec![File::Origin, File::Mark];
    files.retain(|file| root.join(file.to_string()).exists());
    for directory in SUBDIRECTORIES.map(|name| root.join(name)).iter().filter(|it| it.is_dir()) {
        for entry in at(directory, fs::read_dir(directory))? {
            files.extend(named(&at(directory, entry)?.path()));
        }
    }
    files.sort_unstable();
    let measured = |file: File| {
        let path = root.join(file.to_string());
        Ok(Found { file, length: at(&path, fs::metadata(&path))?.len() })
    };
    files.into_iter().map(measured).collect()
}

/// Whether a member of ours was begun in a directory, be it beside etcd's data.
#[must_use]
pub fn is_taken_over(root: &Path) -> bool {
    [File::Origin.to_string().as_str(), INCARNATION].iter().any(|name| root.join(name).exists())
}

/// A directory that nobody else may look into. An existing one keeps its mode.
pub(crate) fn make(path: &Path) -> Result<(), DataDirError> {
    if path.is_dir() {
        return Ok(());
    }
    at(path, DirBuilder::new().recursive(true).mode(0o700).create(path))?;
    match path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        Some(parent) => sync_directory(parent),
        None => sync_directory(Path::new(".")),
    }
}

pub(crate) fn lock(root: &Path) -> Result<fs::File, DataDirError> {
    let path = root.join("lock");
    let mut options = OpenOptions::new();
    let options = options.write(true).create(true).truncate(false).mode(0o600);
    let file = at(&path, options.open(&path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(DataDirError::Locked(root.to_path_buf())),
        Err(TryLockError::Error(error)) => Err(DataDirError::Io(path, error)),
    }
}

fn remove_temporaries(directory: &Path) -> Result<(), DataDirError> {
    for entry in at(directory, fs::read_dir(directory))? {
        let path = at(directory, entry)?.path();
        if path.extension().is_some_and(|extension| extension == "tmp") {
            at(&path, fs::remove_file(&path))?;
        }
    }
    Ok(())
}

/// The file that bears this name, if it is exactly the one that the file would be given.
fn named(path: &Path) -> Option<File> {
    let stem = path.file_stem()?.to_str()?;
    let number = u64::from_str_radix(stem, 16).ok()?;
    let files = [File::Segment(number), File::Checkpoint(number)];
    files.into_iter().find(|file| path.ends_with(file.to_string()))
}

/// Makes the next sync of a directory write it. On a full disk it stays as it is.
fn make_dirty(directory: &Path) -> Result<(), DataDirError> {
    let path = directory.join("synced.tmp");
    match fs::write(&path, []).and_then(|()| fs::remove_file(&path)) {
        Err(error) if failure_of(&error) != DiskFailure::Full => at(&path, Err(error)),
        _ => Ok(()),
    }
}

/// Makes a file durable as it is; its length.
fn sync(path: &Path) -> io::Result<u64> {
    let file = fs::File::open(path)?;
    file.sync_all()?;
    Ok(file.metadata()?.len())
}

/// Gives a file of a few bytes others that are no fewer. On a full disk they are written over the old
/// ones: their block is there already, and so few reach it as a whole or not at all.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    match write_synced(&temporary, text) {
        Err(error) if failure_of(&error) == DiskFailure::Full && path.exists() => {
            let mut file = OpenOptions::new().write(true).open(path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        }
        written => written.and_then(|()| fs::rename(&temporary, path)),
    }
}

fn sync_directory(path: &Path) -> Result<(), DataDirError> {
    at(path, fs::File::open(path).and_then(|directory| directory.sync_all()))
}

pub(crate) fn write_synced(path: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
pub(crate) mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// A directory of one test, removed with it.
    pub(crate) struct Scratch(pub(crate) PathBuf);

    impl Scratch {
        pub(crate) fn new(name: &str) -> Self {
            let name = format!("quorra-{name}-{}", std::process::id());
            let path = std::env::temp_dir().join(name);
            let _absent = fs::remove_dir_all(&path);
            Self(path)
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            let _absent = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn a_directory_is_private_and_has_one_user() {
        let scratch = Scratch::new("one-user");
        let first = DataDir::open(&scratch.0).expect("it is free");
        let mode = fs::metadata(first.root()).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        let second = DataDir::open(&scratch.0).expect_err("it is in use");
        assert!(second.to_string().contains("is in use by another process: stop"), "{second}");
        drop(first);
        DataDir::open(&scratch.0).expect("it is free again");
    }

    #[test]
    fn etcds_own_data_is_left_alone_if_it_is_not_whole() {
        let scratch = Scratch::new("etcd");
        fs::create_dir_all(scratch.0.join("member/wal")).expect("it can be made");
        let refused = DataDir::open(&scratch.0).expect_err("it is etcd's");
        assert!(refused.to_string().contains("quorractl snapshot restore"), "{refused}");
        assert!(!scratch.0.join("wal").exists());
    }

    #[test]
    fn a_directory_tells_what_it_was_used_for() {
        let scratch = Scratch::new("purpose");
        let purpose = || Purpose::of(&scratch.0);
        assert_eq!(purpose().expect("nothing is there"), Purpose::None);
        let member = DataDir::open(&scratch.0).expect("it is free");
        assert_eq!(purpose().expect("nothing to lose is there"), Purpose::None);
        fs::create_dir(scratch.0.join("proxy")).expect("it can be made");
        assert_eq!(purpose().expect("only a proxy's"), Purpose::Proxy);
        member.count(Incarnation(1)).expect("it can be counted");
        let refused = purpose().expect_err("both are there").to_string();
        assert!(refused.contains("both member and proxy directories exist"), "{refused}");
        fs::remove_dir(scratch.0.join("proxy")).expect("it is empty");
        assert_eq!(purpose().expect("only a member's"), Purpose::Member);
    }

    #[test]
    fn a_listing_holds_what_is_ours_and_drops_what_was_abandoned() {
        let scratch = Scratch::new("listing");
        let directory = DataDir::open(&scratch.0).expect("it is free");
        assert_eq!(directory.found().expect("nothing is not wrong"), []);
        directory.count(Incarnation(1)).expect("it can be counted");
        drop(directory);
        let names = [
            "wal/000000000000000b.wal",
            "wal/000000000000000c.wal.tmp",
            "wal/b.wal",
            "wal/notes.txt",
            "snap/0000000000000400.snap",
            "snap/000000000000000b.wal",
        ];
        for name in names {
            fs::write(scratch.0.join(name), name).expect("it can be written");
        }
        let directory = DataDir::open(&scratch.0).expect("it is free");
        let found = directory.found().expect("it can be listed");
        let expected = [
            Found { file: File::Segment(11), length: 24 },
            Found { file: File::Checkpoint(1024), length: 26 },
        ];
        assert_eq!(found, expected);
        assert!(!scratch.0.join("wal/000000000000000c.wal.tmp").exists());
        let read = DiskRead { file: File::Segment(11), offset: 20, length: 100 };
        assert_eq!(directory.read(read).expect("it is there"), ".wal");
    }

    #[test]
    fn every_start_has_a_number_of_its_own() {
        let scratch = Scratch::new("incarnation");
        let directory = DataDir::open(&scratch.0).expect("it is free");
        let count = |milliseconds: i64| {
            let now = WallTime(milliseconds * 1_000_000);
            let next = directory.next_incarnation(now).expect("it can be read");
            directory.count(next).expect("it can be counted");
            next
        };
        for (milliseconds, expected) in [(0, 1), (1, 2), (500, 500), (500, 501), (-1, 502)] {
            assert_eq!(count(milliseconds), Incarnation(expected));
        }
        // No member could start on a full disk any more, and so nobody could delete anything there.
        let temporary = scratch.0.join("incarnation.tmp");
        std::os::unix::fs::symlink("/dev/full", &temporary).expect("nothing is there");
        assert_eq!([count(-1), count(1_500)], [Incarnation(503), Incarnation(1_500)]);
        fs::remove_file(temporary).expect("a full disk takes no new file");
        fs::remove_file(scratch.0.join("incarnation")).expect("it is there");
        assert_eq!(count(600), Incarnation(600), "also behind starts that it does not remember");
        drop(directory);
        fs::write(scratch.0.join("incarnation"), "many").expect("it can be written");
        let directory = DataDir::open(&scratch.0).expect("it is free");
        let refused = directory.next_incarnation(WallTime(0)).expect_err("that is no number");
        assert!(refused.to_string().ends_with("incarnation does not hold a number"));
    }
}
