//! Executes one write.
//!
//! A write is planned before it changes anything: its conditions are decided, its checks are run, and it is
//! determined whether it has any effect. A failing write therefore leaves no trace, and a write without
//! effect takes no revision. Only this planning can block later writes, and only if a condition or a removal
//! examines many keys. The rest is executed at once, except for long reads and removals, which become
//! [`Task`]s.
//!
//! Tasks run in *slices* of a bounded number of keys, and each fills a *hole*: a missing part of the
//! response. A *removal* is one operation that deletes keys. The *place* of a change is its `Revision`: the
//! main revision and the operation within it.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::assembly::{Builder, Hole};
use super::content::Content;
use super::decision::{Decision, Step};
use super::hashing::Hashing;
use super::history::{Removed, Slot};
use super::lease::Keys;
use super::reading::Reading;
use super::removal::{Ended, Removal, Victims};
use super::statistics::Operations;
use super::walk::{Progress, Walk};
use super::{Answer, DeleteRange, Error, Put, Range, Records, Revision, Txn};
use crate::limits::REMOVALS_PENDING_MAX;

/// A part of a response that is computed in slices.
#[derive(Debug)]
pub(super) enum Task {
    /// A long read.
    Read(Reading),
    /// The pending removal at this place.
    Remove(Revision),
    /// The conditions of a transaction that only reads.
    Decide(Decision),
    /// A hash of the history.
    Hash(Hashing),
}

/// A response, and the tasks that will fill its holes.
#[derive(Debug)]
pub(super) struct Carried {
    pub(super) answer: Answer,
    pub(super) tasks: Vec<(Hole, Task)>,
}

/// A write that is not yet carried out.
#[derive(Debug)]
pub(super) enum Evaluation {
    /// Its conditions are being evaluated.
    Decide(Box<Decision>),
    /// The first step that changes something is being searched for.
    Search(Search),
}

impl Evaluation {
    pub(super) fn of_txn(txn: Txn, content: &Content) -> Self {
        Self::Decide(Box::new(Decision::new(txn, now(content))))
    }

    pub(super) fn of_delete_range(delete: DeleteRange) -> Self {
        Self::Search(Search::new(alloc::vec![Step::DeleteRange(delete)]))
    }

    /// Starts deleting the keys of a revoked lease.
    pub(super) fn of_revocation(keys: Keys) -> Self {
        Self::Search(Search::new(alloc::vec![Step::Revoke(keys)]))
    }

    /// Visits at most `keys` more keys. Returns the outcome once the write has been executed.
    pub(super) fn advance(
        &mut self,
        content: &mut Content,
        keys: &mut usize,
    ) -> Option<Result<Carried, Error>> {
        if let Self::Decide(decision) = self {
            if !decision.advance(content, keys) {
                return None;
            }
            let empty = Self::Search(Search::new(Vec::new()));
            let Self::Decide(decision) = core::mem::replace(self, empty) else {
                panic!("the decision was there a moment ago");
            };
            let mut operations = Operations::reads(decision.compared());
            let steps = decision.finish();
            let checked = check_txn(&steps, content, &mut operations);
            content.statistics.count(operations);
            if let Err(error) = checked {
                return Some(Err(error));
            }
            *self = Self::Search(Search::new(steps));
        }
        let Self::Search(search) = self else { panic!("what is decided is searched") };
        if !search.advance(content, keys) || content.removals.len() >= REMOVALS_PENDING_MAX {
            return None;
        }
        let steps = core::mem::take(&mut search.steps);
        content.statistics.count(Operations::default().with(&steps));
        Some(Ok(carry_out(steps, search.next, content, keys)))
    }
}

/// The place after all applied changes.
pub(super) fn now(content: &Content) -> Revision {
    Revision::end_of(content.history.revision())
}

/// Looks for the first step that changes something.
#[derive(Debug)]
pub(super) struct Search {
    steps: Vec<Step>,
    next: usize,
    walk: Option<Walk>,
    is_over: bool,
}

impl Search {
    fn new(steps: Vec<Step>) -> Self {
        Self { steps, next: 0, walk: None, is_over: false }
    }

    /// Visits at most `keys` more keys. Returns true once `next` is the first step that changes something, or
    /// is past the last step.
    fn advance(&mut self, content: &Content, keys: &mut usize) -> bool {
        self.is_over = self.is_over || self.find(content, keys);
        self.is_over
    }

    fn find(&mut self, content: &Content, keys: &mut usize) -> bool {
        while let Some(step) = self.steps.get_mut(self.next) {
            match step {
                Step::Put(_) => return true,
                Step::DeleteRange(delete) => {
                    let walk = self.walk.get_or_insert_with(|| Walk::new(delete.interval.clone()));
                    match walk.advance(content, now(content), keys, |_| false) {
                        Progress::Paused => return false,
                        Progress::Stopped => return true,
                        Progress::Finished => self.walk = None,
                    }
                }
                Step::Revoke(attached) => match has_alive(attached, content, keys) {
                    Some(true) => return true,
                    Some(false) => {}
                    None => return false,
                },
                Step::Range(_) | Step::Begin { .. } | Step::End => {}
            }
            self.next += 1;
        }
        true
    }
}

/// Whether any key of a revoked lease is still alive, or `None` if the budget runs out. Keys that a pending
/// removal has deleted are dropped from `attached`.
fn has_alive(attached: &mut Keys, content: &Content, keys: &mut usize) -> Option<bool> {
    while let Some(first) = attached.first() {
        if content.find(first.key(), now(content)).is_some() {
            return Some(true);
        }
        *keys = keys.checked_sub(1)?;
        attached.pop_first();
    }
    Some(false)
}

/// Carries the steps out; the first change is made by the step `first_change`.
fn carry_out(
    steps: Vec<Step>,
    first_change: usize,
    content: &mut Content,
    keys: &mut usize,
) -> Carried {
    let mut builder = Builder::default();
    let mut tasks = Vec::new();
    for (number, step) in steps.into_iter().enumerate() {
        if number == first_change {
            content.history.begin();
        }
        let revision = content.history.revision();
        match step {
            Step::Begin { succeeded } => builder.begin(succeeded),
            Step::End => builder.end(revision),
            Step::Put(put) => builder.add(carry_out_put(&put, content)),
            Step::DeleteRange(_) | Step::Revoke(_) if number < first_change => {
                builder.add(Answer::DeleteRange {
                    revision,
                    deleted: 0,
                    previous: Records::default(),
                });
            }
            Step::DeleteRange(delete) => {
                let removal = Removal::new(Victims::Within(delete.interval, None), delete.previous);
                let (answer, task) = carry_out_removal(removal, content, keys);
                tasks.extend(task.map(|task| (builder.hole(), task)));
                builder.add(answer);
            }
            Step::Revoke(attached) => {
                let removal = Removal::new(Victims::Attached(attached), false);
                let (answer, task) = carry_out_removal(removal, content, keys);
                tasks.extend(task.map(|task| (builder.hole(), task)));
                builder.add(answer);
            }
            Step::Range(range) => {
                let (answer, task) = read(range, content.history.newest(), content, keys);
                tasks.extend(task.map(|task| (builder.hole(), task)));
                builder.add(answer);
            }
        }
    }
    Carried { answer: builder.finish(), tasks }
}

/// Executes the reads of a decided read-only transaction, at the revision at which its conditions were
/// evaluated.
pub(super) fn carry_out_reads(
    steps: Vec<Step>,
    at: Revision,
    content: &Content,
    keys: &mut usize,
) -> Carried {
    let mut builder = Builder::default();
    let mut tasks = Vec::new();
    for step in steps {
        match step {
            Step::Begin { succeeded } => builder.begin(succeeded),
            Step::End => builder.end(at.main),
            Step::Range(range) => {
                let (answer, task) = read(range, at, content, keys);
                tasks.extend(task.map(|task| (builder.hole(), task)));
                builder.add(answer);
            }
            Step::Put(_) | Step::DeleteRange(_) | Step::Revoke(_) => {
                panic!("a read-only transaction writes nothing")
            }
        }
    }
    Carried { answer: builder.finish(), tasks }
}

/// Writes a key at the newest revision, which the current write has begun.
pub(super) fn carry_out_put(put: &Put, content: &mut Content) -> Answer {
    let before = content.put(put);
    Answer::Put { revision: content.history.revision(), previous: before.filter(|_| put.previous) }
}

fn carry_out_removal(
    mut removal: Removal,
    content: &mut Content,
    keys: &mut usize,
) -> (Answer, Option<Task>) {
    let removed = Removed { authorship: content.authorship, ..Removed::default() };
    let place = content.history.push(Slot::Removal(removed.into()));
    if content.remove(place, &mut removal, keys) {
        return (complete(place, removal, content), None);
    }
    content.removals.insert(place, removal);
    let hole =
        Answer::DeleteRange { revision: place.main, deleted: 0, previous: Records::default() };
    (hole, Some(Task::Remove(place)))
}

/// Records a removal in the history, once it has deleted all its keys.
pub(super) fn complete(place: Revision, removal: Removal, content: &mut Content) -> Answer {
    let Ended { records, answered } = removal.ended;
    let deleted = records.len() as u64;
    content.history.complete(place, records);
    let previous = answered.unwrap_or_default();
    Answer::DeleteRange { revision: place.main, deleted, previous }
}

/// Starts a read at the range's own revision, or else at `present`. Returns a task too if it does not fit the
/// slice.
pub(super) fn read(
    range: Range,
    present: Revision,
    content: &Content,
    keys: &mut usize,
) -> (Answer, Option<Task>) {
    let at = if range.revision > 0 { Revision::end_of(range.revision) } else { present };
    advance_reading(Reading::new(range, at, present.main, content, keys), content, keys)
}

/// Returns the response if the read fits the slice, and otherwise an empty response and a task.
pub(super) fn advance_reading(
    mut reading: Reading,
    content: &Content,
    keys: &mut usize,
) -> (Answer, Option<Task>) {
    if reading.advance(content, true, keys) {
        (Answer::Range(reading.finish()), None)
    } else {
        (Answer::Range(super::RangeAnswer::default()), Some(Task::Read(reading)))
    }
}

/// Validates a single put, in etcd's order. Its lookups are counted in `operations`.
pub(super) fn check_put(
    put: &Put,
    content: &Content,
    operations: &mut Operations,
) -> Result<(), Error> {
    check_lease(put, content)?;
    check_key(put, content, operations)
}

/// The checks of a transaction, on the state before it, in the order of its operations (etcd).
fn check_txn(steps: &[Step], content: &Content, operations: &mut Operations) -> Result<(), Error> {
    let present = now(content).main;
    steps.iter().try_for_each(|step| match step {
        Step::Put(put) => check_put(put, content, operations),
        step => check_ranges(core::slice::from_ref(step), present, content.compact_revision),
    })
}

fn check_key(put: &Put, content: &Content, operations: &mut Operations) -> Result<(), Error> {
    if !put.needs_key() {
        return Ok(());
    }
    operations.add_read();
    content.find(&put.key, now(content)).map(drop).ok_or(Error::KeyNotFound)
}

fn check_lease(put: &Put, content: &Content) -> Result<(), Error> {
    match put.lease {
        Some(Some(lease)) => content.leases.get(lease).map(drop).ok_or(Error::LeaseNotFound),
        Some(None) | None => Ok(()),
    }
}

/// Validates the revisions of a transaction's reads against the state before it. As in etcd, a negative
/// revision does not mean the current one here, unlike in a plain range request.
pub(super) fn check_ranges(steps: &[Step], present: i64, oldest: i64) -> Result<(), Error> {
    steps.iter().try_for_each(|step| match step {
        Step::Range(range) if range.revision != 0 => check_between(range.revision, oldest, present),
        _ => Ok(()),
    })
}

/// Whether a revision can be read when `present` is the newest.
pub(super) fn check_revision(revision: i64, present: i64, content: &Content) -> Result<(), Error> {
    check_between(revision, content.compact_revision, present)
}

fn check_between(revision: i64, oldest: i64, present: i64) -> Result<(), Error> {
    if revision > present {
        Err(Error::FutureRevision)
    } else if revision < oldest {
        Err(Error::Compacted)
    } else {
        Ok(())
    }
}
