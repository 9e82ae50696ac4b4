//! A resumable walk over the live versions of an interval, or of a lease.

use bytes::Bytes;

use super::content::Content;
use super::key_index::Versions;
use super::lease::Generation;
use super::{Interval, LeaseId, Record, Revision};

/// How far a walk has come.
#[derive(Clone, Debug)]
pub(super) struct Walk {
    source: Source,
    last: Option<Record>,
}

/// Which keys a walk visits.
#[derive(Clone, Debug)]
enum Source {
    Interval(Interval),
    /// The keys of a lease, and its generation when the walk began. The generation changes when it loses a
    /// key.
    Lease(LeaseId, Generation),
}

/// Why a walk returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// All keys were visited.
    Finished,
    /// The visitor has seen enough.
    Stopped,
    /// The budget of keys for this call is used up.
    Paused,
}

impl Walk {
    pub(super) fn new(interval: Interval) -> Self {
        Self { source: Source::Interval(interval), last: None }
    }

    /// Starts a walk over the keys that a lease has now.
    pub(super) fn of_lease(lease: LeaseId, content: &Content) -> Self {
        Self { source: Source::Lease(lease, content.leases.generation(lease)), last: None }
    }

    /// Restarts the walk.
    pub(super) fn anew(self) -> Self {
        Self { last: None, ..self }
    }

    /// Continues the walk after the key of this version.
    pub(super) fn skip_to(&mut self, last: Record) {
        self.last = Some(last);
    }

    /// Visits at most `keys` more keys. Calls `visit` with the revision of each version that is alive at
    /// `at`, until it returns false.
    pub(super) fn advance(
        &mut self,
        content: &Content,
        at: Revision,
        keys: &mut usize,
        mut visit: impl FnMut(Revision) -> bool,
    ) -> Progress {
        let last = self.last.as_ref();
        let (progress, seen) = match &self.source {
            Source::Interval(Interval::Key(key)) if last.is_none() => {
                over(content.index.entry(key).into_iter(), content, at, keys, visit)
            }
            Source::Interval(interval) => {
                over(content.index.range_at(interval, last, at), content, at, keys, visit)
            }
            Source::Lease(lease, generation) => {
                let has_lease = |place| content.history.record(place).lease() == lease.0;
                let visit = |place| !has_lease(place) || visit(place);
                if content.leases.generation(*lease) == *generation {
                    let attached = content.leases.keys(*lease, last);
                    let known = |key: &'_ Record| content.index.versions(key.key());
                    let candidates = attached.filter_map(|key| Some((key, known(key)?)));
                    over(candidates, content, at, keys, visit)
                } else {
                    // The lease has lost keys since the walk began. They can only be found by scanning the
                    // whole index.
                    let all = Interval::From(Bytes::from_static(&[0]));
                    over(content.index.range_at(&all, last, at), content, at, keys, visit)
                }
            }
        };
        if let Some(seen) = seen {
            self.last = Some(seen);
        }
        progress
    }
}

/// Visits candidates within the budget `keys`. Also returns the last key visited.
fn over<'a>(
    candidates: impl Iterator<Item = (&'a Record, &'a Versions)>,
    content: &Content,
    at: Revision,
    keys: &mut usize,
    mut visit: impl FnMut(Revision) -> bool,
) -> (Progress, Option<Record>) {
    let mut seen = None;
    let mut progress = Progress::Finished;
    for (key, versions) in candidates {
        if *keys == 0 {
            progress = Progress::Paused;
            break;
        }
        *keys -= 1;
        seen = Some(key);
        let alive = content.alive_lazily(|| key.key(), versions, at);
        if alive.is_some_and(|place| !visit(place)) {
            progress = Progress::Stopped;
            break;
        }
    }
    (progress, seen.cloned())
}
