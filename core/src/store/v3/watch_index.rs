//! The index of watchers, which determines the ones to notify of a change.
//!
//! An idle watcher costs no work. Each changed key is looked up once, and the lookup finds the watched
//! intervals, not their watchers (module `hits`). A watcher is sent no events, only the revision from which
//! to read the history ([`super::Store::next_change`]). Nothing is queued here, so a slow watcher costs no
//! more than one that is up to date.
//!
//! The index is local: it is not part of the replicated state, its hash or a checkpoint.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use super::counting_filter::CountingFilter;
use super::hits::{Hit, Struck};
use super::watched_ranges::{End, Ranges};
use super::{Interval, Record};
use crate::store::hash;

/// With this many single-key watchers, it pays to check a Bloom filter before searching them.
const FILTERED_KEYS_MIN: usize = 1_024;

/// Names a watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Watcher {
    /// The client's watch stream. All watchers of a stream are notified together.
    pub stream: u64,
    /// The watcher's number within its stream.
    pub number: i64,
}

/// A watcher of a single key.
///
/// It sorts by hash first, so that a search rarely touches the keys, which are scattered in memory.
/// Collisions fall back to comparing keys, so an attacker gains nothing from them.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeyWatcher {
    hash: u64,
    key: Bytes,
    watcher: Watcher,
}

/// The hash and the key of a single-key watch.
type Named = (u64, Bytes);

/// # Invariants
/// - Every watcher is either in `keys` or in `ranges`, under its interval.
/// - Every struck (dirty) interval has a watcher. The marks in `ranges` agree with `struck_ranges`.
/// - All notifications for revisions up to `shown` have been issued.
#[derive(Debug, Default)]
pub(super) struct WatchIndex {
    watchers: BTreeMap<Watcher, Arc<Interval>>,
    keys: BTreeSet<KeyWatcher>,
    /// The hashes of `keys`. It is built at `FILTERED_KEYS_MIN` watchers, and dropped when none is left.
    filter: Option<CountingFilter>,
    ranges: Ranges,
    struck_keys: Struck<Named>,
    struck_ranges: Struck<(Bytes, End)>,
    shown: i64,
    /// Closed streams, whose watchers are removed in slices.
    leaving: BTreeSet<u64>,
}

impl KeyWatcher {
    fn new(key: Bytes, watcher: Watcher) -> Self {
        Self { hash: hash::of_block(&key), key, watcher }
    }
}

fn named(key: &Bytes) -> Named {
    (hash::of_block(key), key.clone())
}

/// The single-key watchers of a key.
fn watchers_of<'a>(
    keys: &'a BTreeSet<KeyWatcher>,
    (hash, key): &'a Named,
) -> impl Iterator<Item = Watcher> + 'a {
    let first = Watcher { stream: 0, number: i64::MIN };
    let from = KeyWatcher { hash: *hash, key: key.clone(), watcher: first };
    let of_key = keys.range(from..).take_while(move |it| it.hash == *hash && it.key == key);
    of_key.map(|it| it.watcher)
}

impl WatchIndex {
    /// How many watchers there are.
    pub(super) fn len(&self) -> usize {
        self.watchers.len()
    }

    /// The watchers after `last`, each with its interval.
    pub(super) fn behind(
        &self,
        last: Option<Watcher>,
    ) -> impl Iterator<Item = (Watcher, &Interval)> {
        let start = last.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.watchers.range((start, Bound::Unbounded));
        behind.map(|(watcher, interval)| (*watcher, &**interval))
    }

    /// Adds a watcher, replacing any with the same stream and number. `newest` is the store's revision.
    pub(super) fn add(&mut self, watcher: Watcher, interval: Arc<Interval>, newest: i64) {
        self.remove(watcher);
        match &*interval {
            Interval::Key(key) => self.add_key(KeyWatcher::new(key.clone(), watcher)),
            Interval::Between(start, end) => {
                self.ranges.insert(start.clone(), Some(end.clone()), watcher);
            }
            Interval::From(start) => self.ranges.insert(start.clone(), None, watcher),
        }
        // The revisions after `shown` may concern the new watcher too.
        if self.shown < newest {
            self.strike(&interval);
        }
        self.watchers.insert(watcher, interval);
    }

    fn add_key(&mut self, watcher: KeyWatcher) {
        if self.filter.is_none() && self.keys.len() >= FILTERED_KEYS_MIN {
            self.filter = Some(CountingFilter::of(self.keys.iter().map(|it| it.hash)));
        }
        if let Some(filter) = &mut self.filter {
            filter.add(watcher.hash);
        }
        self.keys.insert(watcher);
    }

    /// Marks a watched interval as possibly changed after `shown`.
    fn strike(&mut self, interval: &Interval) {
        let since = self.shown + 1;
        let (start, end) = match interval {
            Interval::Key(key) => return self.struck_keys.add(named(key), since),
            Interval::Between(start, end) => (start, Some(end)),
            Interval::From(start) => (start, None),
        };
        self.ranges.mark(start, end, true, &mut |_| {});
        self.struck_ranges.add((start.clone(), end.cloned()), since);
    }

    /// Forgets a watcher.
    pub(super) fn remove(&mut self, watcher: Watcher) {
        match self.watchers.remove(&watcher).map(Arc::unwrap_or_clone) {
            Some(Interval::Key(key)) => self.remove_key(key, watcher),
            Some(Interval::Between(start, end)) => self.remove_range(start, Some(end), watcher),
            Some(Interval::From(start)) => self.remove_range(start, None, watcher),
            None => {}
        }
    }

    fn remove_key(&mut self, key: Bytes, watcher: Watcher) {
        let named = named(&key);
        self.keys.remove(&KeyWatcher { hash: named.0, key, watcher });
        match &mut self.filter {
            Some(filter) if !self.keys.is_empty() => filter.remove(named.0),
            filter => *filter = None,
        }
        if self.struck_keys.contains(&named) && watchers_of(&self.keys, &named).next().is_none() {
            self.struck_keys.remove(&named);
        }
    }

    fn remove_range(&mut self, start: Bytes, end: End, watcher: Watcher) {
        if !self.ranges.remove(&start, end.as_ref(), watcher) {
            self.struck_ranges.remove(&(start, end));
        }
    }

    /// Closes a stream. Its watchers get no more notifications, and [`Self::tidy`] removes them.
    pub(super) fn leave(&mut self, stream: u64) {
        if self.of_stream(stream).next().is_some() {
            self.leaving.insert(stream);
        }
    }

    /// Whether [`Self::tidy`] has something to do.
    pub(super) fn is_untidy(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// Removes up to `watchers_max` watchers of closed streams.
    pub(super) fn tidy(&mut self, mut watchers_max: usize) {
        while let Some(stream) = self.leaving.first().copied() {
            let left: Vec<Watcher> = self.of_stream(stream).take(watchers_max).collect();
            left.iter().for_each(|watcher| self.remove(*watcher));
            watchers_max -= left.len();
            if watchers_max == 0 {
                return;
            }
            self.leaving.remove(&stream);
        }
    }

    fn of_stream(&self, stream: u64) -> impl Iterator<Item = Watcher> {
        let first = Watcher { stream, number: i64::MIN };
        let all = self.watchers.range(first..=Watcher { stream, number: i64::MAX });
        all.map(|(watcher, _)| *watcher)
    }

    /// Marks the watched intervals that contain `key` as changed at revision `since` or later.
    ///
    /// Large deletions run in slices, so calls may arrive out of revision order. The caller must pass the
    /// oldest revision that is still incomplete as `since`, so that no later call is for an older change.
    pub(super) fn hit(&mut self, key: &Bytes, since: i64) {
        if self.watchers.is_empty() {
            return;
        }
        let Self { keys, filter, ranges, struck_keys, struck_ranges, .. } = self;
        if let Some(hash) = (!keys.is_empty()).then(|| hash::of_block(key))
            && filter.as_ref().is_none_or(|filter| filter.may_contain(hash))
        {
            let named = (hash, key.clone());
            if !struck_keys.contains(&named) && watchers_of(keys, &named).next().is_some() {
                struck_keys.add(named, since);
            }
        }
        ranges
            .strike(key, &mut |start, end| struck_ranges.add((start.clone(), end.clone()), since));
    }

    /// Like `hit`, for the key of a record.
    pub(super) fn hit_record(&mut self, version: &Record, since: i64) {
        if !self.watchers.is_empty() {
            self.hit(&Bytes::copy_from_slice(version.key()), since);
        }
    }

    /// The newest revision that watchers may read. All notifications up to it have been issued.
    pub(super) fn shown(&self) -> i64 {
        self.shown
    }

    /// Marks all watched intervals as changed. `newest` is the store's revision.
    pub(super) fn hit_all(&mut self, newest: i64) {
        self.shown = self.shown.min(newest);
        let watchers = core::mem::take(&mut self.watchers);
        watchers.values().for_each(|interval| self.strike(interval));
        self.watchers = watchers;
    }

    /// Takes the notifications for revisions up to `complete`, grouped by stream. `newest` is the store's
    /// revision.
    pub(super) fn take_hits(&mut self, complete: i64, newest: i64) -> Vec<Hit> {
        let Self { keys, ranges, struck_keys, struck_ranges, leaving, .. } = self;
        self.shown = complete;
        let mut taken = Vec::new();
        let mut tell = |watcher: Watcher, revision| {
            if !leaving.contains(&watcher.stream) {
                taken.push(Hit { watcher, revision });
            }
        };
        struck_keys.take(complete, newest, |named, since, _| {
            watchers_of(keys, named).for_each(|watcher| tell(watcher, since));
        });
        struck_ranges.take(complete, newest, |(start, end), since, stays| {
            ranges.mark(start, end.as_ref(), stays, &mut |watcher| tell(watcher, since));
        });
        taken.sort_unstable();
        taken
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        let ranges = self.ranges.check();
        assert!(self.keys.len() + ranges == self.watchers.len(), "a watcher has one interval");
        self.ranges
            .check_struck(&|start, end| self.struck_ranges.contains(&(start.clone(), end.clone())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first 600 watchers share a key, which saturates that key's counter in the filter.
    #[test]
    fn of_a_crowd_those_hear_who_have_stayed() {
        let key = |number: i64| Bytes::copy_from_slice(&number.max(599).to_be_bytes());
        let watcher = |number| Watcher { stream: 1, number };
        let mut index = WatchIndex::default();
        for number in 0..5_000 {
            index.add(watcher(number), Arc::new(Interval::Key(key(number))), 0);
        }
        let (staying, gone): (Vec<_>, Vec<_>) = (0..5_000).partition(|number| number % 3 == 0);
        gone.iter().for_each(|number| index.remove(watcher(*number)));
        assert!(index.filter.is_some());
        (0..6_000).for_each(|number| index.hit(&key(number), 1));
        let told: Vec<_> = index.take_hits(1, 1).iter().map(|hit| hit.watcher.number).collect();
        assert_eq!(told, staying);
        staying.iter().for_each(|number| index.remove(watcher(*number)));
        assert!(index.filter.is_none());
    }
}
