//! Reads the history for watchers, revision by revision, within a budget.
//!
//! A watcher is a cursor: an interval, and the next revision that it has not seen. The changes of a single
//! key are found through the key index, however old they are. Those of a range are found by scanning the
//! history. A revision is visible to watchers once it and all earlier ones are complete.
//!
//! A *removal* is one operation that deletes keys. A large one finishes in the background, and its revision
//! is not *complete* until then.

use core::ops::Range;

use super::content::Content;
use super::history::{Slot, Tombstones};
use super::key_index::contains;
use super::{Authorship, Interval, Record, Revision, Store};

/// The most changes that [`Store::first_unread`] examines in its quick check. `HIT_VISITS_MAX` is the limit
/// for the search that follows.
const QUICK_SLOTS_MAX: usize = 4;
const HIT_VISITS_MAX: usize = 64;

/// What happened to one key.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// The revision of the change.
    pub revision: i64,
    /// The version that was put or deleted.
    pub record: &'a Record,
    /// Whether the key was removed.
    pub is_removal: bool,
}

/// Which changes a watcher does not want.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// etcd's `NOPUT`.
    pub no_puts: bool,
    /// etcd's `NODELETE`.
    pub no_removals: bool,
}

/// How far a search for changes has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reached {
    /// The first revision with a matching change.
    Change(i64),
    /// No change matches before this revision, where the search can resume.
    Nothing(i64),
}

impl Store {
    /// The newest revision that watchers may read. It and all earlier ones are complete. A watcher that has
    /// read this far is notified of its next change.
    #[must_use]
    pub fn shown_revision(&self) -> i64 {
        self.content.watches.shown()
    }

    /// Whether a watcher may continue from a revision: it is not compacted, or the compaction has freed
    /// nothing yet. An up-to-date watcher thus gets a change even if it is compacted at once.
    #[must_use]
    pub fn is_whole_from(&self, revision: i64) -> bool {
        let Content { compaction, compact_revision, .. } = &self.content;
        revision >= *compact_revision
            || !(compaction.is_under_way() || compaction.is_done(revision))
    }

    /// Finds the first revision from `from` up to `shown_revision` that changes a key of the interval. The
    /// changes examined are deducted from the budget `visits`.
    #[must_use]
    pub fn next_change(&self, interval: &Interval, from: i64, visits: &mut usize) -> Reached {
        let shown = self.shown_revision();
        if let Interval::Key(key) = interval {
            *visits = visits.saturating_sub(1);
            return match self.change_of(key, from) {
                Some(place) if place.main <= shown => Reached::Change(place.main),
                _ => Reached::Nothing(from.max(shown + 1)),
            };
        }
        for main in from..=shown {
            if *visits == 0 {
                return Reached::Nothing(main);
            }
            *visits -= 1;
            for slot in self.content.history.slots_of(main) {
                *visits = visits.saturating_sub(1);
                if has_change(slot, interval) {
                    return Reached::Change(main);
                }
            }
        }
        Reached::Nothing(from.max(shown + 1))
    }

    /// Checks a *hit*: a notification that an interval may have changed at or after revision `from`.
    ///
    /// Returns the revision from which its watcher has to read, or None if a short search finds no change.
    #[must_use]
    pub fn first_unread(&self, interval: &Interval, from: i64) -> Option<i64> {
        let shown = self.shown_revision();
        // Try revision `from` first: it usually has the change, and is recent enough to be in the CPU's
        // cache.
        let is_exact = || {
            let mut slots = self.content.history.slots_of(from).take(QUICK_SLOTS_MAX);
            slots.any(|slot| has_change(slot, interval))
        };
        if from <= shown && (!self.is_whole_from(from) || is_exact()) {
            return Some(from);
        }
        let (Reached::Change(next) | Reached::Nothing(next)) =
            self.next_change(interval, from, &mut { HIT_VISITS_MAX });
        (next <= shown).then_some(next)
    }

    /// The position of a change of `key` in the first revision at or after `from` that changes that key.
    fn change_of(&self, key: &[u8], from: i64) -> Option<Revision> {
        // Keys deleted at the compacted revision may be gone from the index, so look in the history first.
        if from == self.content.compaction.target()
            && let Some(place) = self.content.history.deletion_of(key, from)
        {
            return Some(place);
        }
        let versions = self.content.index.versions(key)?;
        if versions.newest().main < from {
            return None;
        }
        versions.behind(Some(Revision::end_of(from - 1))).next()
    }

    /// What a complete revision changed in an interval, in order, without the first `told` changes.
    pub fn changes<'a>(
        &'a self,
        interval: &'a Interval,
        revision: i64,
        told: usize,
    ) -> impl Iterator<Item = Change<'a>> {
        self.filtered_changes(interval, Filter::default(), revision, told)
    }

    /// The number of puts and removals in a revision, which is the cost of reading it.
    #[must_use]
    pub fn operations_of(&self, revision: i64) -> usize {
        self.content.history.slots_of(revision).count()
    }

    /// Like [`Self::changes`], but filtered changes are omitted, and do not count towards `told`. A filtered
    /// removal is skipped in constant time.
    pub fn filtered_changes<'a>(
        &'a self,
        interval: &'a Interval,
        filter: Filter,
        revision: i64,
        told: usize,
    ) -> impl Iterator<Item = Change<'a>> {
        self.content.compaction.note_read(revision);
        changes_in(self.content.history.slots_of(revision), interval, filter, revision, told)
    }

    /// Frees the temporary records that were created for watchers to read the deletions of the compacted
    /// revision. This is cheap to call if there were no such reads.
    pub fn clear_read_cache(&mut self) {
        self.content.compaction.clear_cache(&mut self.content.history);
    }

    /// When a revision was made, and by whom; none if nothing of it is left.
    #[must_use]
    pub fn authorship(&self, revision: i64) -> Option<Authorship> {
        self.authorships(revision).next()
    }

    /// The time and author of each operation of a revision. They differ only if a live import has copied it
    /// in parts.
    pub(crate) fn authorships(&self, revision: i64) -> impl Iterator<Item = Authorship> {
        self.content.history.slots_of(revision).filter_map(|slot| match slot {
            Slot::Put(record) => (!record.is_forgotten()).then(|| record.authorship()),
            Slot::Removal(removed) => Some(removed.authorship),
        })
    }

    /// The version of the key before a change. `None` if there was none, or if it is compacted.
    #[must_use]
    pub fn previous(&self, change: Change<'_>) -> Option<Record> {
        let before = change.revision - 1;
        if before < self.content.compact_revision {
            return None;
        }
        previous_of(change, |key| self.content.find(key, Revision::end_of(before)))
    }
}

/// [`Store::filtered_changes`] of a revision with these operations.
pub(super) fn changes_in<'a>(
    slots: impl Iterator<Item = &'a Slot>,
    interval: &'a Interval,
    filter: Filter,
    revision: i64,
    mut told: usize,
) -> impl Iterator<Item = Change<'a>> {
    let slots = slots.filter(move |slot| match slot {
        Slot::Put(_) => !filter.no_puts,
        Slot::Removal(_) => !filter.no_removals,
    });
    slots.flat_map(move |slot| {
        let (put, ended) = match slot {
            Slot::Put(record) => (Some(record), None),
            Slot::Removal(removed) => (None, Some(&removed.ended)),
        };
        let put = put.filter(|record| contains(interval, record.key())).filter(|_| {
            let was_told = told > 0;
            told -= usize::from(was_told);
            !was_told
        });
        let put = put.map(|record| Change { revision, record, is_removal: false });
        let places = ended.map_or(0..0, |ended| {
            let within = within(ended, interval);
            let passed = told.min(within.len());
            told -= passed;
            within.start + passed..within.end
        });
        let ended = places.filter_map(move |at| Some(ended?.record(at)));
        put.into_iter().chain(ended.map(move |record| Change {
            revision,
            record,
            is_removal: true,
        }))
    })
}

/// The version of the key before a change. `find` looks a key up at the revision before it.
pub(super) fn previous_of<'a>(
    change: Change<'_>,
    find: impl FnOnce(&[u8]) -> Option<&'a Record>,
) -> Option<Record> {
    // A version that one transaction both put and deleted is not the previous version.
    if change.is_removal && change.record.mod_revision() < change.revision {
        return Some(change.record.clone());
    }
    if !change.is_removal && change.record.version() == 1 {
        return None;
    }
    find(change.record.key()).cloned()
}

fn has_change(slot: &Slot, interval: &Interval) -> bool {
    match slot {
        Slot::Put(record) => contains(interval, record.key()),
        Slot::Removal(removed) => !within(&removed.ended, interval).is_empty(),
    }
}

/// The positions of a removal's deleted versions, which are sorted by key, that lie in an interval.
fn within(ended: &Tombstones, interval: &Interval) -> Range<usize> {
    let first = |is_below: &dyn Fn(&[u8]) -> bool| ended.partition_point(is_below);
    match interval {
        Interval::Key(only) => first(&|key| key < &only[..])..first(&|key| key <= &only[..]),
        Interval::Between(start, end) => {
            first(&|key| key < &start[..])..first(&|key| key < &end[..])
        }
        Interval::From(start) => first(&|key| key < &start[..])..ended.len(),
    }
}
