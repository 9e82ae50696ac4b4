//! Frees the versions that a compaction has made unreadable.
//!
//! A compaction takes effect as soon as it is applied: reads below its revision fail. A *sweep* then frees
//! the obsolete versions in slices, and reads cannot observe its progress. Each key keeps its newest version
//! up to the compacted revision, unless it was deleted before that revision.
//!
//! ```text
//! a    put 2, put 3, delete 5, put 7       compaction to 6 keeps 7
//! b    put 4, put 8                        keeps both: whoever reads at 6 sees 4
//! ```
//!
//! A key that was deleted at the compacted revision itself keeps its tombstone, because a watch may start
//! there. From format level 2 on, its value is dropped. A *removal* (one delete operation) of several keys is
//! then also *packed*: its keys leave the index, and are kept only as a compact list (`history::packing`).
//!
//! **Invariant**: nothing that is still being read is freed. A sweep begins only after the work that predates
//! the compaction has finished: reads of older revisions, removals, and a checkpoint.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cell::Cell;
use core::panic::AssertUnwindSafe;

use super::history::{History, PackedKeys};
use super::key_index::{KeyIndex, Versions};
use super::statistics::Statistics;
use super::{Answer, Record, Revision};
use crate::plant::Bug;
use crate::store::WorkId;
use crate::store::fragmentation::BYTES_PER_KEY;

/// Dropping a value takes a search and an allocation, so it counts as this many visited keys in a sweep's
/// budget.
const DROP_KEYS: usize = 4;

/// The progress of sweeping.
///
/// # Invariants
/// - No version is left that a compaction to `done` makes obsolete.
#[derive(Debug)]
pub(super) struct Compaction {
    done: i64,
    sweep: Option<Sweep>,
    /// Whether the values that were deleted at the compacted revision are dropped.
    drops_values: bool,
    /// The last sweep ran without `drops_values` and may have kept deleted values, so it has to be repeated.
    repeats: bool,
    /// A watcher may have read packed keys. That creates temporary records, which are cached until cleared.
    was_read: AssertUnwindSafe<Cell<bool>>,
    /// The physical compactions that wait for the sweep: revision, work ID and response.
    waiting: Vec<(i64, WorkId, Answer)>,
}

#[derive(Debug)]
struct Sweep {
    to: i64,
    /// A key in the next index page to sweep. `None` once all pages are swept.
    next_page: Option<Box<[u8]>>,
    /// The removals of revision `to` that are being packed, with their keys so far.
    packing: BTreeMap<Revision, PackedKeys>,
}

impl Sweep {
    /// Packs a swept key's oldest version and its tombstone, if that belongs to a removal in `packing`.
    /// Returns whether the key has later changes, or None if nothing was packed.
    fn pack(
        &mut self,
        key: &mut Record,
        versions: &mut Versions,
        history: &mut History,
    ) -> Option<bool> {
        let packed = self.packing.get_mut(&versions.iter().nth(1)?)?;
        history.pack(versions.oldest(), packed);
        let has_later = versions.len() > 2;
        if has_later {
            versions.forget(2);
            *key = history.record(versions.oldest()).clone();
        }
        Some(has_later)
    }
}

impl Compaction {
    /// Creates the state of a store that is swept up to `done`.
    pub(super) fn new(done: i64) -> Self {
        Self {
            done,
            sweep: None,
            drops_values: false,
            repeats: false,
            was_read: AssertUnwindSafe::default(),
            waiting: Vec::new(),
        }
    }

    /// Makes sweeps drop the values of keys that were deleted at the compacted revision, from now on.
    pub(super) fn drop_deleted_values(&mut self, history: &History) {
        if !self.drops_values && !Bug::KeptValues.is_planted() {
            self.drops_values = true;
            self.repeats = self.is_under_way() || history.has_deleted_values(self.done.max(1));
        }
    }

    /// Whether a sweep up to this revision would free anything.
    pub(super) fn is_due(&self, revision: i64) -> bool {
        self.repeats || !self.is_done(revision)
    }

    /// Whether a sweep has begun.
    pub(super) fn is_under_way(&self) -> bool {
        self.sweep.is_some()
    }

    /// The revision up to which the store is swept.
    pub(super) fn done(&self) -> i64 {
        self.done
    }

    /// The revision of the running sweep, or else of the last one.
    pub(super) fn target(&self) -> i64 {
        self.sweep.as_ref().map_or(self.done, |sweep| sweep.to)
    }

    pub(super) fn note_read(&self, revision: i64) {
        if revision == self.target() {
            self.was_read.set(true);
        }
    }

    pub(super) fn clear_cache(&self, history: &mut History) {
        if self.was_read.take() {
            history.clear_packed_cache(self.target());
        }
    }

    /// Whether the store is swept up to this revision.
    pub(super) fn is_done(&self, revision: i64) -> bool {
        self.done >= revision
    }

    /// Holds back a response until the store is swept up to `revision`.
    pub(super) fn wait(&mut self, revision: i64, work: WorkId, answer: Answer) {
        self.waiting.push((revision, work, answer));
    }

    /// Drops the response of a cancelled request.
    pub(super) fn cancel(&mut self, work: WorkId) {
        self.waiting.retain(|(_, waiting, _)| *waiting != work);
    }

    /// Takes the responses whose sweep has finished.
    pub(super) fn finished(&mut self) -> impl Iterator<Item = (WorkId, Answer)> {
        let done = self.done;
        let finished = self.waiting.extract_if(.., move |(revision, ..)| *revision <= done);
        finished.map(|(_, work, answer)| (work, answer))
    }

    /// Continues the sweep, or starts one up to revision `to`, within the budget `keys`.
    pub(super) fn sweep(
        &mut self,
        index: &mut KeyIndex,
        history: &mut History,
        statistics: &mut Statistics,
        to: i64,
        keys: &mut usize,
    ) {
        self.repeats &= self.is_under_way();
        let sweep = self.sweep.get_or_insert_with(|| {
            if to > self.done {
                // A packed key stands for a version and a tombstone.
                statistics.versions_compacted += 2 * history.packed_len() as u64;
            }
            let removals = history.packable(to).filter(|_| self.drops_values);
            let packing = removals.map(|place| (place, PackedKeys::new(to))).collect();
            Sweep { to, next_page: Some(Box::default()), packing }
        });
        while let Some(place) = sweep.next_page.take() {
            if *keys == 0 {
                sweep.next_page = Some(place);
                return;
            }
            let mut is_cut = false;
            let next = index.sweep(&place, |key, versions| {
                *keys = keys.saturating_sub(1);
                let before = versions.len();
                let fate = sweep_key(key, versions, history, sweep.to, keys);
                let left = if fate == Fate::Gone { 0 } else { versions.len() };
                statistics.versions_compacted += (before - left) as u64;
                is_cut |= fate == Fate::Cut;
                // Keys must be packed in order. Once the budget has run out on one key, the page will be
                // swept again, so its later keys wait until then.
                if fate == Fate::Kept && self.drops_values && !is_cut {
                    if let Some(has_later) = sweep.pack(key, versions, history) {
                        *keys = keys.saturating_sub(1 + key.key().len() / BYTES_PER_KEY);
                        return has_later;
                    }
                    drop_deleted_value(key, versions, history, sweep.to, keys);
                }
                fate != Fate::Gone
            });
            sweep.next_page = if is_cut { Some(place) } else { next };
        }
        while let Some((removal, packed)) = sweep.packing.pop_first() {
            history.finish_packing(removal, packed);
        }
        if history.settle(sweep.to, keys) {
            self.done = sweep.to;
            self.sweep = None;
        }
    }
}

/// The result of sweeping one key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Kept,
    Gone,
    /// The budget ran out before all its obsolete versions were freed.
    Cut,
}

/// Frees the obsolete versions of one key.
fn sweep_key(
    key: &mut Record,
    versions: &mut Versions,
    history: &mut History,
    to: i64,
    keys: &mut usize,
) -> Fate {
    let first = first_kept(versions, history, to);
    let superfluous = first.map_or(versions.len(), |first| versions.count_before(first));
    if superfluous == 0 {
        return Fate::Kept;
    }
    let count = superfluous.min((*keys).max(1));
    *keys = keys.saturating_sub(count);
    versions.iter().take(count).for_each(|place| history.forget(place));
    if count == versions.len() {
        return Fate::Gone;
    }
    versions.forget(count);
    if let Some(first) = first {
        *key = history.record(first).clone();
    }
    if count == superfluous { Fate::Kept } else { Fate::Cut }
}

/// Drops the oldest value of a swept key if revision `to` has deleted it.
fn drop_deleted_value(
    key: &mut Record,
    versions: &Versions,
    history: &mut History,
    to: i64,
    keys: &mut usize,
) {
    let mut places = versions.iter();
    if let (Some(put), Some(next)) = (places.next(), places.next())
        && put.main < to
        && next.main == to
        && history.is_removal(next)
        && history.record(put).is_real()
    {
        *key = history.drop_value(put, next);
        *keys = keys.saturating_sub(DROP_KEYS);
    }
}

/// The first change of a key that a compaction to `to` keeps, if any. It is always a put. All changes of
/// revision `to` are kept, and so is a version that `to` has deleted.
fn first_kept(versions: &Versions, history: &History, to: i64) -> Option<Revision> {
    let Some(newest) = versions.newest_at(Revision::end_of(to)) else {
        return Some(versions.oldest());
    };
    if matches!(versions, Versions::One { .. }) {
        return Some(newest);
    }
    let before = Some(Revision::end_of(to - 1));
    match versions.behind(before).next().filter(|place| place.main == to) {
        Some(first) if history.is_removal(first) && Bug::LostRemoval.is_planted() => {
            versions.behind(Some(first)).next()
        }
        Some(first) if history.is_removal(first) => versions.before(first),
        Some(first) => Some(first),
        None if history.is_removal(newest) => versions.behind(Some(newest)).next(),
        None => Some(newest),
    }
}
