//! A range read that can pause between keys.
//!
//! The read sees the store as of one revision and sub-revision (a *place*), however many writes are applied
//! while it runs.

use alloc::collections::BTreeSet;
use core::cmp::Ordering;

use bytes::Bytes;

use super::content::Content;
use super::records::Detail;
use super::walk::{Progress, Walk};
use super::{
    Interval, LeaseId, Range, RangeAnswer, Record, Records, Revision, SortOrder, SortTarget,
};

/// A range under way.
#[derive(Debug)]
pub(super) struct Reading {
    range: Range,
    at: Revision,
    walk: Walk,
    /// The most candidates to fetch: `None` for all, and zero for `count_only`.
    fetch_max: Option<u64>,
    /// The count came from the index's page summaries, so the walk need not count.
    is_counted: bool,
    /// The number of candidates fetched. `matched` counts those that pass the filters.
    fetched: u64,
    matched: u64,
    kept: Kept,
    answer: RangeAnswer,
}

/// The records that sort first among those seen so far, never more than the range's limit.
#[derive(Debug)]
struct Kept {
    /// The records in response order.
    records: Records,
    /// The records of a read that needs sorting. They move to `records` once the walk has finished.
    ranked: Option<BTreeSet<Ranked>>,
}

impl Reading {
    /// Starts a read of the state at `at`. `revision` is the store's revision, for the response header.
    pub(super) fn new(
        range: Range,
        at: Revision,
        revision: i64,
        content: &Content,
        keys: &mut usize,
    ) -> Self {
        let is_filtered = range.mod_revisions != (0, 0) || range.create_revisions != (0, 0);
        let fetches_all = range.order != SortOrder::None || is_filtered || range.limit == 0;
        let fetch_max = match range.count_only {
            true => Some(0),
            false => (!fetches_all).then(|| range.limit.saturating_add(1)),
        };
        // A read that fetches every key counts them as it goes.
        let count = fetch_max.and_then(|_| content.count(&range.interval, at, keys));
        let mut answer = RangeAnswer { revision, detail: range.detail(), ..RangeAnswer::default() };
        answer.count = count.unwrap_or(0) as u64;
        Self {
            walk: Walk::new(range.interval.clone()),
            fetch_max,
            is_counted: count.is_some(),
            fetched: 0,
            matched: 0,
            kept: Kept::new(&range),
            range,
            at,
            answer,
        }
    }

    /// About how many keys the whole read visits.
    pub(super) fn keys(&self, estimator: &mut super::Estimator<'_>) -> usize {
        match self.is_counted {
            true => estimator.range(&self.range),
            false => estimator.interval(&self.range.interval),
        }
    }

    /// The place whose state is read.
    pub(super) fn at(&self) -> Revision {
        self.at
    }

    /// A read of the keys that a lease has, without their values.
    pub(super) fn of_lease(lease: LeaseId, at: Revision, revision: i64, content: &Content) -> Self {
        let range =
            Range { keys_only: true, ..Range::of(Interval::From(Bytes::from_static(&[0]))) };
        Self {
            walk: Walk::of_lease(lease, content),
            fetch_max: None,
            is_counted: false,
            fetched: 0,
            matched: 0,
            kept: Kept::new(&range),
            range,
            at,
            answer: RangeAnswer { revision, detail: Detail::Indexed, ..RangeAnswer::default() },
        }
    }

    /// Restarts the read, and drops the records that it has collected.
    pub(super) fn anew(mut self) -> Self {
        self.walk = self.walk.anew();
        (self.fetched, self.matched) = (0, 0);
        self.kept = Kept::new(&self.range);
        if !self.is_counted {
            self.answer.count = 0;
        }
        self
    }

    /// Visits or moves at most `keys` more keys, and returns whether the response is complete. A cancelled
    /// read only moves its sorted records to the response, where they can be freed in slices.
    pub(super) fn advance(&mut self, content: &Content, is_wanted: bool, keys: &mut usize) -> bool {
        let Self { range, at, walk, fetch_max, is_counted, fetched, matched, kept, answer } = self;
        let is_enough = |fetched: u64| fetch_max.is_some_and(|max| fetched >= max);
        if !is_wanted || (*is_counted && is_enough(*fetched)) {
            return kept.settle(keys);
        }
        let progress = walk.advance(content, *at, keys, |place| {
            answer.count += u64::from(!*is_counted);
            if is_enough(*fetched) {
                return !*is_counted;
            }
            *fetched += 1;
            let record = content.history.record(place);
            if passes(range, record) {
                *matched += 1;
                kept.add(range, record);
            }
            !(*is_counted && is_enough(*fetched))
        });
        progress != Progress::Paused && kept.settle(keys)
    }

    /// The answer, once everything was visited.
    pub(super) fn finish(self) -> RangeAnswer {
        assert!(self.kept.ranked.is_none_or(|ranked| ranked.is_empty()), "all are in order");
        let records = self.kept.records;
        let more = self.range.limit > 0 && self.matched > self.range.limit;
        RangeAnswer { records, more, ..self.answer }
    }
}

fn passes(range: &Range, record: &Record) -> bool {
    let within = |(min, max): (i64, i64), revision: i64| {
        (min == 0 || revision >= min) && (max == 0 || revision <= max)
    };
    within(range.mod_revisions, record.mod_revision())
        && within(range.create_revisions, record.create_revision())
}

impl Kept {
    fn new(range: &Range) -> Self {
        // With sort order NONE and a target other than the key, etcd fetches the first `limit + 1` keys and
        // sorts only those, in ascending order.
        let by_key = range.target == SortTarget::Key && range.order != SortOrder::Descend;
        Self { records: Records::default(), ranked: (!by_key).then(BTreeSet::new) }
    }

    fn add(&mut self, range: &Range, record: &Record) {
        let limit = if range.limit == 0 { u64::MAX } else { range.limit };
        match &mut self.ranked {
            None => {
                if (self.records.len() as u64) < limit {
                    self.records.push(record.clone());
                }
            }
            Some(ranked) => {
                let descending = range.order == SortOrder::Descend;
                let target = range.target;
                ranked.insert(Ranked { record: record.clone(), target, descending });
                if ranked.len() as u64 > limit {
                    ranked.pop_last();
                }
            }
        }
    }
}

impl Kept {
    /// Moves at most `keys` sorted records to the answer; true when all were.
    fn settle(&mut self, keys: &mut usize) -> bool {
        let Some(ranked) = &mut self.ranked else { return true };
        while *keys > 0
            && let Some(first) = ranked.pop_first()
        {
            self.records.push(first.record);
            *keys -= 1;
        }
        ranked.is_empty()
    }
}

/// A record in the order that a range asks for; equal ones in the order of their keys.
#[derive(Debug)]
struct Ranked {
    record: Record,
    target: SortTarget,
    descending: bool,
}

impl Ord for Ranked {
    fn cmp(&self, other: &Self) -> Ordering {
        let (a, b) = (&self.record, &other.record);
        let order = self.target.compare(a, b);
        let order = if self.descending { order.reverse() } else { order };
        order.then_with(|| a.key().cmp(b.key()))
    }
}

impl PartialOrd for Ranked {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ranked {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Ranked {}
