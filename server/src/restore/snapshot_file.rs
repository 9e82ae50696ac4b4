//! A single file as the source of a restore: a full backup, a checkpoint, or etcd's snapshot.

use std::fs::File;
use std::path::Path;

use quorra_core::backup::{self, Fault, Goal, Piece, Store};
use quorra_core::limits::SLICE_KEYS;
use quorra_core::store::State;
use quorra_core::store::checkpoint::{self, Loader};
use quorra_core::time::WallTime;

use crate::jobs::backup::target::{AGE_MAGIC, read_part};
use crate::jobs::backup::{Location, Target, timestamp};
use crate::restore::etcd;

/// A revision's time is rounded down to this many nanoseconds.
const TIME_STEP: i64 = 1_000_000;

/// The content of a full backup, a checkpoint or an etcd snapshot.
pub(super) struct SnapshotFile {
    pub(super) state: State,
    /// Its cluster had a continuous backup.
    pub(super) was_backed_up: bool,
    /// When it was taken, if its name says so.
    taken: Option<WallTime>,
}

impl SnapshotFile {
    /// Reads the file `name` in the directory `parent`. `source` is the location of the file itself. Returns
    /// `None` if the file does not exist.
    pub(super) fn read(
        source: &Location,
        parent: &mut Target,
        name: &str,
    ) -> Result<Option<Self>, String> {
        match backup::with_retries(parent, |parent| parent.peek(name)) {
            Err(Fault::Missing) => return Ok(None),
            result => result.map_err(|fault| format!("cannot read it as a snapshot: {fault}"))?,
        }
        let piece = Piece::parse(name);
        let taken = piece.and_then(|piece| piece.taken());
        let (state, was_backed_up) = match (piece, source) {
            (Some(piece), _) if taken.is_some() => {
                (backup::load_full(&piece, parent).map_err(|fault| fault.to_string())?, true)
            }
            (Some(_), _) => {
                return Err("a log piece cannot be restored alone. Give its directory".into());
            }
            (None, Location::Directory(path)) => load(path)?,
            (None, _) => {
                // A copy in memory needs no writable directory, and leaves no secrets behind.
                let copied = backup::with_retries(parent, |parent| {
                    let copy = crate::system::os::ScratchFile::new();
                    let mut copy = copy.map_err(|error| Fault::Unavailable(error.to_string()))?;
                    parent.download(name, copy.file()).map(|_| copy)
                });
                let copy =
                    copied.map_err(|fault| format!("cannot download the snapshot: {fault}"))?;
                load(&copy.path())?
            }
        };
        Ok(Some(Self { state, was_backed_up, taken }))
    }

    pub(super) fn time_of(&self, revision: i64) -> Option<WallTime> {
        self.state.v3().authorship(revision).map(|it| it.time).filter(|time| time.0 > 0)
    }

    /// The revision that a goal stands for in the file's v3 history.
    pub(super) fn revision_at(&self, goal: Goal) -> Result<i64, String> {
        let (oldest, newest) = (self.state.v3().compact_revision().max(1), self.state.revision());
        let wanted = match goal {
            Goal::Latest => return Ok(newest),
            Goal::Revision(revision) if (oldest..=newest).contains(&revision) => {
                return Ok(revision);
            }
            Goal::Revision(_) => {
                return Err(format!("it holds the revisions {oldest} to {newest}"));
            }
            Goal::Point(_) => {
                return Err("it is a single file. For --at-point, give the whole backup".into());
            }
            Goal::Time(wanted) => wanted,
        };
        let dated = || (oldest..=newest).filter_map(|it| Some((it, self.time_of(it)?)));
        let last = dated().rfind(|(_, time)| *time <= wanted);
        let (last, time) =
            last.ok_or("it has no timestamps, or none that old. Use --at-revision")?;
        let until = self.taken.into_iter().fold(time.max(self.state.stamp()), WallTime::max);
        match dated().find(|(_, time)| *time > wanted) {
            Some((next, _)) if next == last + 1 => Ok(last),
            Some((next, _)) => Err(format!(
                "its timestamps are missing around that time, or the leader's clock has jumped. Give \
                 --at-revision {} or --at-revision {last} instead",
                next - 1
            )),
            None if last == newest && wanted.0 / TIME_STEP <= until.0 / TIME_STEP => Ok(last),
            None => Err(format!(
                "the snapshot does not cover that time: it says nothing about writes after {}. For \
                 its last state, give --at-revision {newest}",
                timestamp(until)
            )),
        }
    }
}

/// Loads a checkpoint (Quorra's Raft snapshot) or an etcd snapshot. Also returns whether its cluster had a
/// continuous backup.
fn load(path: &Path) -> Result<(State, bool), String> {
    let mut file = File::open(path).map_err(|error| error.to_string())?;
    let mut next = || read_part(&mut file).map_err(|error| error.to_string());
    let (mut bytes, mut loader) = (next()?, Loader::new(SLICE_KEYS));
    if bytes.starts_with(AGE_MAGIC) {
        return Err("it is encrypted and was renamed. Decrypt it with \"age -d\" first".into());
    }
    if checkpoint::summary(&bytes).is_err() {
        return etcd::load(path);
    }
    while !bytes.is_empty() {
        loader.feed(bytes).map_err(|error| error.rule)?;
        bytes = next()?;
    }
    let (_, mut state) = loader.finish().map_err(|error| error.rule)?;
    state.finish_work();
    let was_backed_up = state.backup_record().is_some();
    Ok((state, was_backed_up))
}
