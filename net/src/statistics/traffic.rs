//! Finds the prefixes, keys or clients with the most requests. Counting runs only during a `top` call.
//!
//! This is a heavy-hitters sketch with 256 counters. When all are in use, the lower half is evicted. A name
//! that is admitted later may be undercounted by the highest evicted count, which is at most 1/128 of all
//! operations. Under heavy load, requests are sampled and weighted, so that measuring does not slow the
//! member down.
//!
//! A *name* is whatever is counted: a prefix, a key or a client. A sampled request's *weight* is the number
//! of requests that it stands for.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use quorra_core::replica::RequestId;
use quorra_core::store::v3::Watcher;
use quorra_core::time::Instant;

use super::survey::Surveys;

/// In a client's cost, visiting this many keys counts as one request.
pub(crate) const KEYS_PER_REQUEST: u64 = 100;
const COUNTERS: usize = 256;
/// Longer names are truncated, so that all counters fit in one response.
const NAME_BYTES_MAX: usize = 512;
/// The sampling budget: an initial burst, and a rate after it. Sampling is limited because a sampled request
/// cannot take the fast path, which serves requests without counting them by name.
const SAMPLES_AT_ONCE: u64 = 256;
const SAMPLES_PER_MILLISECOND: u64 = 3;
/// Only one in this many sampled reads has its response measured, because that is the most expensive part.
const SAMPLES_PER_ANSWER: u64 = 4;
/// The limit on tracked reads. The response sizes of further reads are not counted.
const READS_MAX: usize = 4_096;
const MEASUREMENTS_MAX: usize = 8;

/// The measurements of `top` that are under way. Each ends when its call drops it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    pub(crate) traffic: RefCell<Vec<Rc<RefCell<Traffic>>>>,
    /// The oldest read whose response any measurement is tracking.
    first_read: Cell<Option<RequestId>>,
    permits: Rc<()>,
    pub(crate) surveys: Surveys,
}

impl Measurements {
    /// A permit to measure, released on drop. `None` if too many measurements are running.
    pub(crate) fn permit(&self) -> Option<Rc<()>> {
        (Rc::strong_count(&self.permits) <= MEASUREMENTS_MAX).then(|| Rc::clone(&self.permits))
    }

    /// Requests are counted from now on.
    pub(crate) fn begin(&self, grouping: Grouping, began: Instant) -> Rc<RefCell<Traffic>> {
        self.forget_ended();
        let traffic = Rc::new(RefCell::new(Traffic { grouping, began, ..Traffic::default() }));
        self.traffic.borrow_mut().push(Rc::clone(&traffic));
        traffic
    }

    /// Adapts the sampling rates to the request rate so far. Call it in every event-loop iteration.
    pub(crate) fn thin(&self, now: Instant) {
        self.traffic.borrow().iter().for_each(|traffic| traffic.borrow_mut().thin(now));
    }

    pub(crate) fn forget_ended(&self) {
        self.traffic.borrow_mut().retain(|traffic| Rc::strong_count(traffic) > 1);
    }

    /// Tries the fast path `serve`, unless a measurement samples the next request.
    pub(crate) fn unless_sampled<T>(&self, serve: impl FnOnce() -> Option<T>) -> Option<T> {
        let all = self.traffic.borrow();
        let is_sampled = all.iter().any(|traffic| traffic.borrow().next_weight().is_some());
        let served = if is_sampled { None } else { serve() }?;
        all.iter().for_each(|traffic| traffic.borrow_mut().requests += 1);
        Some(served)
    }

    /// Updates `first_read`. Call it after counting reads or their responses.
    pub(crate) fn note_reads(&self) {
        let all = self.traffic.borrow();
        let firsts = all.iter().filter_map(|traffic| traffic.borrow().reads.keys().next().copied());
        self.first_read.set(firsts.min());
    }

    /// Whether this response may be tracked. This cheap check rules out most, because few reads are tracked
    /// and responses come roughly in request order.
    pub(crate) fn may_wait_for(&self, id: RequestId) -> bool {
        self.first_read.get().is_some_and(|first| first <= id)
    }

    /// Whether any measurement is running. If none is, this check is a request's only overhead.
    pub(crate) fn is_counting(&self) -> bool {
        !self.traffic.borrow().is_empty()
    }
}

/// How requests are grouped. Each group has one counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Grouping {
    /// Keys with the same [`prefix`] of this depth.
    Prefix(usize),
    #[default]
    Key,
    Client,
}

/// The first `depth` path segments of a key, up to its last slash. At depth 2: `/a/b/` for `/a/b/c/d`, and
/// `/a/` for `/a/b`.
pub(super) fn prefix(key: &[u8], depth: usize) -> &[u8] {
    let key = &key[..key.len().min(NAME_BYTES_MAX)];
    let slashes = depth + usize::from(key.starts_with(b"/"));
    let ends = (1..).zip(key).filter_map(|(end, &byte)| (byte == b'/').then_some(end));
    &key[..ends.take(slashes).last().unwrap_or(0)]
}

/// A read or write of a key, or of a range that begins there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access<'a> {
    pub(crate) key: &'a [u8],
    /// The length of the value; none for a read.
    pub(crate) written: Option<usize>,
}

/// What was counted under one name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) writes: u64,
    pub(crate) reads: u64,
    pub(crate) bytes: u64,
    pub(crate) watchers: u64,
    pub(crate) denied: u64,
    /// The cost in visited keys, as client limits count it.
    pub(crate) cost: u64,
    /// An upper bound on the operations that this name had before it got its counter.
    missed: u64,
    /// The sampling variance of the number of operations.
    variance: u64,
}

impl Load {
    pub(crate) fn operations(&self) -> u64 {
        self.writes + self.reads + self.denied
    }
}

/// The phase of a measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    Requests,
    /// The measuring period has ended, and watchers are being counted. Holds the last watcher counted so far.
    Watchers(Option<Watcher>),
    Done,
}

/// One measurement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) phase: Phase,
    pub(crate) loads: BTreeMap<Vec<u8>, Load>,
    /// The total over all names, including evicted ones.
    pub(crate) operations: u64,
    /// An upper bound on the counted operations of any name that has no counter.
    floor: u64,
    grouping: Grouping,
    began: Instant,
    requests: u64,
    /// The number of sampled requests.
    samples: u64,
    /// The number of requests skipped per sampled one.
    passed_over: u64,
    /// The highest value of `passed_over` so far.
    passed_over_max: u64,
    /// The name and weight with which each tracked read's response will be counted.
    reads: BTreeMap<RequestId, (Vec<u8>, u64)>,
}

impl Traffic {
    /// The error bound of a name's operation count. For a name without a counter (`None`), it is an upper
    /// bound on the count itself.
    ///
    /// It is the sketch's bound plus three standard deviations of the sampling. The deviation depends on the
    /// unknown true count, so nine samples are added, which covers the upper end of the Wilson interval.
    pub(crate) fn error(&self, load: Option<&Load>) -> u64 {
        let (missed, variance) = load.map_or((self.floor, 0), |load| (load.missed, load.variance));
        missed + 3 * (variance + missed * self.passed_over_max).isqrt() + 9 * self.passed_over_max
    }

    fn thin(&mut self, now: Instant) {
        let milliseconds = now.since(self.began).as_millis() as u64;
        self.passed_over =
            self.requests / (SAMPLES_AT_ONCE + SAMPLES_PER_MILLISECOND * milliseconds);
        self.passed_over_max = self.passed_over_max.max(self.passed_over);
    }

    /// Returns the next request's weight, or `None` if it is not sampled.
    pub(crate) fn sample(&mut self) -> Option<u64> {
        let weight = self.next_weight();
        self.requests += 1;
        self.samples += u64::from(weight.is_some());
        weight
    }

    fn next_weight(&self) -> Option<u64> {
        let weight = 1 + self.passed_over;
        // Hash the counter: with clients in round robin, every n-th request could be from the same client.
        let mixed = (self.requests + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ (mixed >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32;
        (self.phase == Phase::Requests && (mixed * weight) >> 32 == 0).then_some(weight)
    }

    /// Whether requests are grouped by client. Otherwise the caller need not identify the client.
    pub(crate) fn is_by_client(&self) -> bool {
        self.grouping == Grouping::Client
    }

    /// Counts an operation of the request that was sampled last.
    pub(crate) fn count(&mut self, id: RequestId, client: &str, access: Access<'_>, weight: u64) {
        let name = self.name(client, access.key);
        let load = match self.loads.get_mut(name) {
            Some(load) => load,
            None => self.admit(name),
        };
        load.variance += weight * (weight - 1);
        if let Some(bytes) = access.written {
            load.writes += weight;
            load.bytes += weight * (access.key.len() + bytes) as u64;
        } else {
            load.reads += weight;
            self.follow(id, name, weight);
        }
        self.operations += weight;
    }

    /// Reclassifies an operation that [`Self::count`] has counted as denied.
    pub(crate) fn deny(&mut self, client: &str, access: Access<'_>, weight: u64) {
        let name = self.name(client, access.key);
        let Some(load) = self.loads.get_mut(name) else { return };
        let counted = if access.written.is_some() { &mut load.writes } else { &mut load.reads };
        let weight = weight.min(*counted);
        *counted -= weight;
        load.denied += weight;
    }

    /// Counts a denied request that was not an operation on keys, such as a login.
    pub(crate) fn count_denial(&mut self, client: &str) {
        if let Some(load) = self.load_of_client(client) {
            load.denied += 1;
            self.operations += 1;
        }
    }

    /// The counter of `client`. `None` unless requests are being counted by client.
    pub(crate) fn load_of_client(&mut self, client: &str) -> Option<&mut Load> {
        match client.as_bytes() {
            _ if !self.is_by_client() || self.phase != Phase::Requests => None,
            name if self.loads.contains_key(name) => self.loads.get_mut(name),
            name => Some(self.admit(name)),
        }
    }

    /// Creates the counter for a name that has none.
    fn admit(&mut self, name: &[u8]) -> &mut Load {
        if self.loads.len() == COUNTERS {
            self.evict();
        }
        let new = Load { missed: self.floor, ..Load::default() };
        self.loads.entry(name.to_vec()).or_insert(new)
    }

    /// Tracks a read to count its response's size: every read under light load, and a fraction while
    /// sampling.
    fn follow(&mut self, id: RequestId, name: &[u8], weight: u64) {
        let one_in = if weight == 1 { 1 } else { SAMPLES_PER_ANSWER };
        if self.samples.is_multiple_of(one_in) && self.reads.len() < READS_MAX {
            self.reads.entry(id).or_insert_with(|| (name.to_vec(), weight * one_in));
        }
    }

    /// Counts a response. `bytes` is called only for a tracked read.
    pub(crate) fn count_answer(&mut self, id: RequestId, bytes: impl FnOnce() -> usize) {
        if let Some((name, weight)) = self.reads.remove(&id)
            && let Some(load) = self.loads.get_mut(&name)
        {
            load.bytes += weight * bytes() as u64;
        }
    }

    /// Counts watchers. A name that has only watchers gets a counter only if one is free.
    pub(crate) fn count_watchers(&mut self, client: &str, key: &[u8], watchers: u64) {
        let name = self.name(client, key);
        if let Some(load) = self.loads.get_mut(name) {
            load.watchers += watchers;
        } else if self.loads.len() < COUNTERS {
            let load = Load { watchers, missed: self.floor, ..Load::default() };
            self.loads.insert(name.to_vec(), load);
        }
    }

    pub(crate) fn name<'a>(&self, client: &'a str, key: &'a [u8]) -> &'a [u8] {
        let name = match self.grouping {
            Grouping::Prefix(depth) => prefix(key, depth),
            Grouping::Key => key,
            Grouping::Client => client.as_bytes(),
        };
        &name[..name.len().min(NAME_BYTES_MAX)]
    }

    fn evict(&mut self) {
        let most = |load: &Load| load.operations() + load.missed;
        let mut counts: Vec<_> = self.loads.values().map(most).collect();
        self.floor = *counts.select_nth_unstable(COUNTERS / 2).1;
        self.loads.retain(|_, load| most(load) > self.floor);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_whole_folders() {
        let rows =
            [("/a/b/c/d", "/a/b/"), ("a/b/c", "a/b/"), ("/a/b", "/a/"), ("/a", "/"), ("a", "")];
        for (key, expected) in rows {
            assert_eq!(prefix(key.as_bytes(), 2), expected.as_bytes(), "{key}");
        }
    }

    /// The sample must stay small: counting a sixth of the requests cost 3% of the read throughput.
    #[test]
    fn a_second_has_a_few_thousand_samples_and_light_load_is_counted_exactly() {
        for (rate, expected) in
            [(3_000, 3_000..=3_000), (100_000, 3_000..=5_500), (1_000_000, 3_000..=6_500)]
        {
            let mut traffic = Traffic::default();
            let samples = (0..rate).filter_map(|number| {
                traffic.thin(Instant(number * 1_000_000_000 / rate));
                traffic.sample()
            });
            let samples = samples.count();
            assert!(expected.contains(&samples), "{samples} of {rate}");
            assert_eq!(traffic.error(None) == 0, rate == 3_000);
        }
    }

    #[test]
    fn heavy_names_stand_out_of_many_within_the_error_that_is_told() {
        let mut traffic = Traffic::default();
        // The keys repeat with the sampling period, which is the worst case.
        for number in 0..320_000 {
            traffic.thin(Instant(number * 17_000));
            let Some(weight) = traffic.sample() else { continue };
            let key = match number % 16 {
                0..4 => "a".to_owned(),
                4..6 => "b".to_owned(),
                6 => "c".to_owned(),
                _ => number.to_string(),
            };
            let access = Access { key: key.as_bytes(), written: None };
            traffic.count(RequestId(number), "", access, weight);
            assert!(traffic.loads.len() <= COUNTERS && traffic.reads.len() <= READS_MAX);
        }
        assert!((1..=traffic.operations / 128).contains(&traffic.floor));
        for (name, expected) in [("a", 80_000), ("b", 40_000), ("c", 20_000)] {
            let load = traffic.loads[name.as_bytes()];
            let error = traffic.error(Some(&load));
            assert!(load.reads.abs_diff(expected) <= error, "{name}: {load:?}");
            assert!(error <= expected / 10, "{name}: {load:?}");
        }
    }

    /// Tracking the response of every sampled read cost 2.8% of the read throughput.
    #[test]
    fn few_answers_tell_the_bytes_of_heavy_load_and_all_those_of_light_load() {
        for (rate, answers_max, percent) in [(3_000, 3_000, 0), (100_000, 1_500, 10)] {
            let (mut traffic, mut answers) = (Traffic::default(), 0);
            for number in 0..rate {
                traffic.thin(Instant(number * 1_000_000_000 / rate));
                let Some(weight) = traffic.sample() else { continue };
                // Two alternating keys, which the sampling must treat equally.
                let key = [b"a", b"b"][number as usize % 2];
                traffic.count(RequestId(number), "", Access { key, written: None }, weight);
                traffic.count_answer(RequestId(number), || {
                    answers += 1;
                    100
                });
            }
            assert!(answers <= answers_max, "{answers} of {rate}");
            for load in traffic.loads.values() {
                assert!(load.bytes.abs_diff(rate * 50) <= rate / 2 * percent, "{load:?}");
            }
        }
    }

    /// The error bound must also cover a name that was seen only before sampling started, and one that was
    /// never sampled.
    #[test]
    fn light_names_are_within_the_error_too() {
        let (mut traffic, mut truth) = (Traffic::default(), BTreeMap::<_, u64>::new());
        for number in 0..100_000 {
            traffic.thin(Instant(number * 10_000));
            let is_light = number < 50 || number % 100 == 0;
            let key = if is_light { (number % 199).to_string() } else { "heavy".to_owned() };
            if let Some(weight) = traffic.sample() {
                let access = Access { key: key.as_bytes(), written: None };
                traffic.count(RequestId(number), "", access, weight);
            }
            *truth.entry(key).or_default() += 1;
        }
        assert!(traffic.loads.len() < truth.len(), "some were never met");
        for (name, expected) in truth {
            let load = traffic.loads.get(name.as_bytes());
            let counted = load.map_or(0, Load::operations);
            assert!(counted.abs_diff(expected) <= traffic.error(load), "{name}: {load:?}");
        }
    }
}
