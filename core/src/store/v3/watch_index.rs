//! Who watches what, and who is to hear that something has changed.
//!
//! A watcher costs nothing while nothing happens to his keys: the index is asked once for each
//! changed key, however many there are, and finds what is watched, not by how many (module `hits`). He
//! is told no event, only the revision from which on there is something for him to read
//! ([`super::Store::next_change`]); so nothing queues here, and whoever reads slowly costs no more than
//! whoever is up to date.
//!
//! Local: this is no part of the replicated state, of its hash or of checkpoints.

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

/// From so many watchers of single keys on, a search among them costs more than a filter before it.
const FILTERED_KEYS_MIN: usize = 1_024;

/// Names a watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Watcher {
    /// Whose he is: all watchers of a client's stream are told together.
    pub stream: u64,
    /// Which of them.
    pub number: i64,
}

/// A watcher of a single key. Sorted by the hash first, so that a search hardly looks at the keys,
/// which lie all over the memory; whoever finds keys of one hash gains nothing.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct KeyWatcher {
    hash: u64,
    key: Bytes,
    watcher: Watcher,
}

/// A key that is watched by itself, behind its hash.
type Named = (u64, Bytes);

/// # Invariants
/// - Every watcher is either in `keys` or in `ranges`, under his interval.
/// - What is struck is watched. The tree of ranges knows which of them are.
/// - Whom a revision up to `shown` concerns was told.
#[derive(Debug, Default)]
pub(super) struct WatchIndex {
    watchers: BTreeMap<Watcher, Arc<Interval>>,
    keys: BTreeSet<KeyWatcher>,
    /// The hashes of `keys`, from when they are many until none is left.
    filter: Option<CountingFilter>,
    ranges: Ranges,
    struck_keys: Struck<Named>,
    struck_ranges: Struck<(Bytes, End)>,
    shown: i64,
    /// Streams whose watchers are being forgotten.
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

/// Who watches a key by itself.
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

    /// The watchers behind one, with what they watch.
    pub(super) fn behind(
        &self,
        last: Option<Watcher>,
    ) -> impl Iterator<Item = (Watcher, &Interval)> {
        let start = last.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.watchers.range((start, Bound::Unbounded));
        behind.map(|(watcher, interval)| (*watcher, &**interval))
    }

    /// Adds a watcher, while `newest` is the newest revision; the one of the same name before him
    /// is forgotten.
    pub(super) fn add(&mut self, watcher: Watcher, interval: Arc<Interval>, newest: i64) {
        self.remove(watcher);
        match &*interval {
            Interval::Key(key) => self.add_key(KeyWatcher::new(key.clone(), watcher)),
            Interval::Between(start, end) => {
                self.ranges.insert(start.clone(), Some(end.clone()), watcher);
            }
            Interval::From(start) => self.ranges.insert(start.clone(), None, watcher),
        }
        // What others were not told of yet may concern him, too.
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

    /// Something behind what was shown may have changed in an interval that is watched.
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

    /// A stream is gone: its watchers hear nothing more, and are forgotten by [`Self::tidy`].
    pub(super) fn leave(&mut self, stream: u64) {
        if self.of_stream(stream).next().is_some() {
            self.leaving.insert(stream);
        }
    }

    /// Whether [`Self::tidy`] has something to do.
    pub(super) fn is_untidy(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// Forgets up to so many watchers that have left.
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

    /// A key was changed. Revisions of one key may come in any order while removals are pending, but
    /// none before `since` from now on.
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

    /// The same for a key that a version names.
    pub(super) fn hit_record(&mut self, version: &Record, since: i64) {
        if !self.watchers.is_empty() {
            self.hit(&Bytes::copy_from_slice(version.key()), since);
        }
    }

    /// The newest revision that watchers may read: whom one of those before it concerns was told.
    pub(super) fn shown(&self) -> i64 {
        self.shown
    }

    /// Every watcher may have missed something, while `newest` is the newest revision.
    pub(super) fn hit_all(&mut self, newest: i64) {
        self.shown = self.shown.min(newest);
        let watchers = core::mem::take(&mut self.watchers);
        watchers.values().for_each(|interval| self.strike(interval));
        self.watchers = watchers;
    }

    /// Who is to hear something, each stream's together, now that everything up to `complete` can
    /// be read and `newest` is the newest revision.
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

    /// The first 600 share a key, which is more than the filter can count.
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
