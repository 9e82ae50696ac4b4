//! Tracks which watched intervals have changed, until their watchers are notified.
//!
//! A change marks the watched interval as dirty (*struck*), not its watchers, so the cost of a write does not
//! depend on how many watchers the interval has. An interval is marked only once until its watchers are
//! notified.
//!
//! A removal of many keys runs in slices, so later revisions can exist before it is complete. A watcher that
//! was notified of one of them first would read past the removal. Notifications therefore cover only complete
//! revisions, and the interval stays marked for the rest.

use alloc::collections::BTreeMap;

use super::Watcher;

/// A notification that a watcher may have new events to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hit {
    /// The watcher to notify.
    pub watcher: Watcher,
    /// The watcher has no unreported change before this revision. If it has already read further, it
    /// continues from its own position.
    pub revision: i64,
}

/// The dirty intervals of one kind, each with a lower bound on the revision of its unreported changes.
///
/// # Invariants
/// - `oldest` is not above any of these revisions.
#[derive(Debug)]
pub(super) struct Struck<K> {
    since: BTreeMap<K, i64>,
    oldest: i64,
}

impl<K> Default for Struck<K> {
    fn default() -> Self {
        Self { since: BTreeMap::new(), oldest: i64::MAX }
    }
}

impl<K: Ord> Struck<K> {
    pub(super) fn contains(&self, interval: &K) -> bool {
        self.since.contains_key(interval)
    }

    /// Marks an interval as changed. The caller guarantees that no change before revision `since` is reported
    /// later, even by an unfinished removal.
    pub(super) fn add(&mut self, interval: K, since: i64) {
        self.oldest = self.oldest.min(since);
        let known = self.since.entry(interval).or_insert(since);
        *known = since.min(*known);
    }

    /// Forgets an interval that has lost its last watcher.
    pub(super) fn remove(&mut self, interval: &K) {
        self.since.remove(interval);
    }

    /// Calls `tell` for each interval that has changed at or before revision `complete`.
    ///
    /// `tell` also gets the first revision that may have changed, and whether the interval stays marked. It
    /// does if the store's revision, `newest`, is above `complete`.
    pub(super) fn take(&mut self, complete: i64, newest: i64, mut tell: impl FnMut(&K, i64, bool)) {
        if self.oldest > complete {
            return;
        }
        let (mut oldest, has_more) = (i64::MAX, newest > complete);
        self.since.retain(|interval, since| {
            let is_due = *since <= complete;
            if is_due {
                tell(interval, *since, has_more);
                *since = complete + 1;
            }
            let stays = !is_due || has_more;
            if stays {
                oldest = oldest.min(*since);
            }
            stays
        });
        self.oldest = oldest;
    }
}
