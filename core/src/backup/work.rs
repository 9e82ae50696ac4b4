//! Performs a member's backup tasks on a [`Store`]. The server and the simulator both call [`perform`].
//!
//! A *piece* is a backup file: a full backup, or a run of log entries. A *series* is a chain of pieces
//! without gaps. A *note* is an empty file whose name records a fact about a series. The *label* note names
//! its *branch*: the line of log entries that one cluster has written.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use super::audit::{Audit, Audited};
use super::note::{Branch, Extent, Fact, Label, Note};
use super::reading::{self, FullCheck};
use super::survey::{self, Survey};
use super::{Done, Fault, KeyId, KeyRing, Listing, Parts, Piece, Point, Series, Store, Task};
use crate::disk::File;
use crate::history::History;
use crate::identity::{ClusterId, MemberId};
use crate::time::WallTime;

/// A task for [`perform`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Work(pub(crate) Step);

/// The result of [`perform`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Performed(pub(crate) Outcome);

/// A backup task. `key` is the encryption key that the leader has checked. If the key file has another one by
/// now, the step writes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Survey {
        cluster: ClusterId,
        history: History,
        creates: bool,
    },
    Probe {
        member: MemberId,
        expected: Option<(Branch, Extent)>,
        /// The series that the leader writes to.
        series: Option<Series>,
    },
    StoreLog {
        key: Option<KeyId>,
        piece: Piece,
        bytes: Bytes,
        is_retry: bool,
    },
    StoreNote {
        key: Option<KeyId>,
        note: Note,
    },
    StoreFull {
        key: Option<KeyId>,
        file: File,
        full: FullOrder,
    },
    Audit(Audit),
    /// Verifies a piece. The points are the last entries of other pieces of the branch that end within this
    /// one. The piece must have the same entries at those indexes.
    Verify(Piece, Vec<Point>),
}

/// A full backup that is to be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FullOrder {
    pub(crate) series: Series,
    pub(crate) taken: WallTime,
    /// Set only for the first full backup of a series.
    pub(crate) label: Option<Label>,
    /// What an earlier attempt may have stored.
    pub(crate) attempted: Option<Piece>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Surveyed(Survey),
    Probed(KeyRing, Result<(), String>),
    Stored(Piece),
    Noted,
    Audited(Box<Audited>),
    /// The size of the piece, or why it cannot be restored.
    Verified(Piece, Result<u64, String>),
    /// This piece and another one of its branch have different entries at the same index.
    Mixed(Piece),
    /// The key file has another key now. Nothing was written.
    KeyChanged,
    /// The reason, and the full backup that may have been stored despite the failure.
    Failed(String, Option<Piece>),
}

impl Task {
    /// The number of task queues. A driver runs them concurrently, so that a slow task does not delay log
    /// uploads.
    pub const QUEUES: usize = 4;

    /// The queue that the task belongs in.
    #[must_use]
    pub fn queue(&self) -> usize {
        match self.step() {
            Some(Step::StoreFull { .. }) => 1,
            Some(Step::Audit(_) | Step::Probe { .. }) => 2,
            Some(Step::Verify(..)) => 3,
            _ => 0,
        }
    }

    /// The file that [`perform`] reads. It may have been removed. Then the task fails, and is repeated.
    #[must_use]
    pub fn checkpoint(&self) -> Option<File> {
        match self.step() {
            Some(Step::StoreFull { file, .. }) => Some(*file),
            _ => None,
        }
    }

    fn step(&self) -> Option<&Step> {
        match self {
            Self::Perform(work) => Some(&work.0),
            _ => None,
        }
    }
}

impl Done {
    /// The piece that was stored and verified.
    #[must_use]
    pub fn stored(&self) -> Option<Piece> {
        match self {
            Self::Performed(done) => match done.0 {
                Outcome::Stored(piece) => Some(piece),
                _ => None,
            },
            _ => None,
        }
    }

    /// What the operator should read in the log.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let Self::Performed(done) = self else { return Vec::new() };
        let warnings = match &done.0 {
            Outcome::Failed(reason, _) => {
                [Some(format!("a backup task has failed, and is retried: {reason}"))].into()
            }
            Outcome::Probed(_, Err(reason)) => {
                [Some(format!("this member could not take over the backup: {reason}"))].into()
            }
            Outcome::Mixed(piece) => [Some(format!(
                "{piece} contradicts another piece, so the backup starts a new series. Check \
                 whether a copy of this cluster's data directories backs up to the same target"
            ))]
            .into(),
            Outcome::Audited(found) => {
                let gone = "the backup starts a new series, because pieces are damaged or have \
                            disappeared. Check that the target is mounted, and that nothing else \
                            deletes its files";
                Vec::from([
                    (!found.reaches).then(|| gone.into()),
                    found.losses.first().map(|loss| format!("the backup is damaged: {loss}")),
                    found.vanished.map(|full| format!("the backup has lost {full}")),
                    found.prune_failure.as_ref().map(|it| format!("old backups stay: {it}")),
                    found.rivals.first().map(|series| {
                        format!("another history has written {series} to the backup target")
                    }),
                ])
            }
            _ => Vec::new(),
        };
        warnings.into_iter().flatten().collect()
    }

    pub(crate) fn outcome(self) -> Outcome {
        match self {
            Self::Performed(done) => done.0,
            Self::Failed(reason) => Outcome::Failed(reason, None),
            _ => Outcome::Failed("the driver has not called backup::perform".into(), None),
        }
    }
}

/// Performs a task. `checkpoint` reads [`Task::checkpoint`]. Its first part must hold the file's header.
pub fn perform(task: Task, store: &mut dyn Store, checkpoint: Parts<'_>) -> Done {
    let Task::Perform(work) = task else {
        return Done::Failed("the task belongs to an earlier version".into());
    };
    let outcome = run(work.0, store, checkpoint);
    let outcome = outcome.unwrap_or_else(|reason| Outcome::Failed(reason, None));
    Done::Performed(Box::new(Performed(outcome)))
}

fn run(step: Step, store: &mut dyn Store, checkpoint: Parts<'_>) -> Result<Outcome, String> {
    let keys = store.reload_keys()?;
    Ok(match step {
        Step::StoreLog { key, .. } | Step::StoreNote { key, .. } | Step::StoreFull { key, .. }
            if key != keys.current =>
        {
            Outcome::KeyChanged
        }
        Step::Survey { cluster, history, creates } => {
            Outcome::Surveyed(survey::survey(store, keys, (cluster, history), creates)?)
        }
        Step::Probe { member, expected, series } => {
            Outcome::Probed(keys, survey::probe(store, member, expected, series))
        }
        Step::StoreLog { key, piece, mut bytes, is_retry } => {
            let piece = Piece { is_encrypted: key.is_some(), ..piece };
            if !(is_retry && is_stored(store, &keys, &piece)?) {
                upload(store, &keys, &piece, &mut || Ok(core::mem::take(&mut bytes)))?;
            }
            Outcome::Stored(piece)
        }
        Step::StoreNote { note, .. } => store_note(store, &note).map(|()| Outcome::Noted)?,
        Step::StoreFull { mut full, .. } => match full.store(store, &keys, checkpoint) {
            Ok(piece) => Outcome::Stored(piece),
            Err(reason) => Outcome::Failed(reason, full.attempted),
        },
        Step::Audit(audit) => Outcome::Audited(Box::new(audit.run(store)?)),
        Step::Verify(piece, ends) => match verify(store, &keys, &piece, &ends) {
            Ok((size, true)) => Outcome::Verified(piece, Ok(size)),
            Ok((_, false)) => Outcome::Mixed(piece),
            Err(Fault::Unavailable(reason)) => {
                return Err(format!("cannot read {piece}: {reason}"));
            }
            Err(fault) => Outcome::Verified(piece, Err(fault.to_string())),
        },
    })
}

impl FullOrder {
    fn store(
        &mut self,
        store: &mut dyn Store,
        keys: &KeyRing,
        checkpoint: Parts<'_>,
    ) -> Result<Piece, String> {
        let series = self.series;
        let label = self.label.map(|label| Note { series, fact: Fact::Label(label) });
        label.iter().try_for_each(|label| store_note(store, label))?;
        let piece = match self.attempted {
            Some(piece) if is_stored(store, keys, &piece)? => piece,
            _ => self.upload(store, keys, checkpoint)?,
        };
        touch(store, &piece.marker())?;
        if let Some(label) = label {
            // Another leader may have deleted the label while the series was still empty.
            store_note(store, &label)?;
            store_note(store, &Note { series, fact: Fact::Floor(piece.end.index) })?;
        }
        Ok(piece)
    }

    fn upload(
        &mut self,
        store: &mut dyn Store,
        keys: &KeyRing,
        checkpoint: Parts<'_>,
    ) -> Result<Piece, String> {
        let damaged = |reason: &str| format!("the member's snapshot file is damaged: {reason}");
        let start = checkpoint()?;
        let piece = Piece::of_checkpoint(self.series, self.taken, &start);
        let piece = piece.map_err(|error| damaged(error.rule))?;
        let piece = Piece { is_encrypted: keys.current.is_some(), ..piece };
        self.attempted = Some(piece);
        // Without the private key the upload cannot be decrypted and verified afterward, so verify the
        // plaintext while it is uploaded.
        let (mut start, mut check) = (Some(start), is_sealed(keys, &piece).then(FullCheck::new));
        upload(store, keys, &piece, &mut || {
            let bytes = start.take().map_or_else(&mut *checkpoint, Ok)?;
            let verdict = match check.take_if(|_| bytes.is_empty()) {
                Some(check) => check.finish(&piece).map_err(|fault| fault.to_string()),
                None => check.as_mut().map_or(Ok(()), |check| check.feed(bytes.clone())),
            };
            verdict.map(|()| bytes).map_err(|reason| damaged(&reason))
        })?;
        Ok(piece)
    }
}

fn is_sealed(keys: &KeyRing, piece: &Piece) -> bool {
    piece.is_encrypted && !keys.can_decrypt
}

/// Checks a stored piece as far as the keys allow, and returns its size.
pub(super) fn check(store: &mut dyn Store, keys: &KeyRing, piece: &Piece) -> Result<u64, Fault> {
    match (!is_sealed(keys, piece)).then(|| reading::check(piece, store)) {
        Some(Err(Fault::Locked(_))) if keys.has_offline_key => store.inspect(piece),
        verdict => verdict.unwrap_or_else(|| store.inspect(piece)),
    }
}

/// Checks a piece. Returns its size, and whether its entries match `points`, at which other pieces end.
fn verify(
    store: &mut dyn Store,
    keys: &KeyRing,
    piece: &Piece,
    points: &[Point],
) -> Result<(u64, bool), Fault> {
    let agrees = |own: Point| points.iter().all(|it| it.index != own.index || *it == own);
    if piece.taken().is_some() || is_sealed(keys, piece) {
        let is_ordered = points.iter().all(|point| point.term <= piece.end.term);
        return Ok((check(store, keys, piece)?, is_ordered && agrees(piece.end)));
    }
    let (start, entries) = match reading::read_log(piece, store) {
        Err(Fault::Locked(_)) if keys.has_offline_key => return Ok((store.inspect(piece)?, true)),
        read => read?,
    };
    let end =
        entries.iter().try_fold(start, |point, entry| agrees(point).then(|| point.after(entry)));
    Ok((entries.iter().map(|entry| entry.payload.len() as u64).sum(), end.is_some_and(agrees)))
}

/// Whether an earlier attempt has stored the piece. A damaged copy is deleted.
fn is_stored(store: &mut dyn Store, keys: &KeyRing, piece: &Piece) -> Result<bool, String> {
    match check(store, keys, piece) {
        Ok(_) => Ok(true),
        // Some object stores deny access to a missing object instead of reporting it missing. A listing tells
        // the two cases apart.
        Err(Fault::Unavailable(_))
            if store.files_with_prefix(&piece.to_string()).is_ok_and(|it| it.is_empty()) =>
        {
            Ok(false)
        }
        Err(Fault::Unavailable(reason)) => Err(format!("cannot read {piece}: {reason}")),
        Err(Fault::Damaged(_)) => {
            let _denied = store.delete(&piece.to_string());
            Ok(false)
        }
        Err(_) => Ok(false),
    }
}

/// Stores a piece, and reads it back.
fn upload(
    store: &mut dyn Store,
    keys: &KeyRing,
    piece: &Piece,
    parts: Parts<'_>,
) -> Result<(), String> {
    store.write(piece, parts).map_err(|fault| unwritten(&piece.to_string(), &fault))?;
    match is_stored(store, keys, piece)? {
        true => Ok(()),
        false => Err(format!("{piece} was damaged or missing when it was read back")),
    }
}

const NO_SPACE: &str = "Give the target more space, or shorten --backup-keep on all members";
const NO_TARGET: &str =
    "the target does not exist. If it is on a share, mount that. Otherwise create it";

pub(super) fn unwritten(name: &str, fault: &Fault) -> String {
    match fault {
        Fault::Missing => format!("cannot write {name}: {NO_TARGET}"),
        Fault::Full(why) => format!("cannot write {name}: {why}. {NO_SPACE}"),
        _ => format!("cannot write {name}: {fault}"),
    }
}

/// Creates an empty file. A target that forbids overwriting may already have it.
fn touch(store: &mut dyn Store, name: &str) -> Result<(), String> {
    store.touch(name).or_else(|fault| store.peek(name).map_err(|_| unwritten(name, &fault)))
}

pub(super) fn store_note(store: &mut dyn Store, note: &Note) -> Result<(), String> {
    touch(store, &note.to_string())
}

/// Lists the target without retries, because the member repeats the whole task after a failure.
pub(super) fn list_once(store: &mut dyn Store) -> Result<Listing, String> {
    store.files().map_err(|fault| match fault {
        Fault::Missing => format!("cannot list the backup: {NO_TARGET}"),
        _ => format!("cannot list the backup: {fault}"),
    })
}
