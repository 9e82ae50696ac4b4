//! Which prefixes, keys or clients make the most requests, counted only while somebody asks.
//!
//! A sketch of 256 counters: when all are taken the lighter half goes, and a name that comes later
//! may have missed as much as the heaviest of those had. That is at most 1/128 of all operations.
//! Under heavy load only a sample of the requests is counted, each with the weight of those passed
//! over, so that measuring does not slow down what is measured.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use quorra_core::replica::RequestId;
use quorra_core::store::v3::Watcher;
use quorra_core::time::Instant;

use super::survey::Surveys;

const COUNTERS: usize = 256;
/// Longer names are cut, so that all counters fit one answer.
const NAME_BYTES_MAX: usize = 512;
/// So many requests are counted at once, and about so many more each millisecond. One that is counted
/// takes the slower way through the member.
const SAMPLES_AT_ONCE: u64 = 256;
const SAMPLES_PER_MILLISECOND: u64 = 3;
/// Of a sample's reads, one in so many is followed to its answer: that costs more than all else.
const SAMPLES_PER_ANSWER: u64 = 4;
/// Reads whose answers are waited for; of further ones the answer's bytes are not counted.
const READS_MAX: usize = 4_096;
const MEASUREMENTS_MAX: usize = 8;

/// The measurements of `top` that are under way. Each ends when its call drops it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    pub(crate) traffic: RefCell<Vec<Rc<RefCell<Traffic>>>>,
    /// No answer to a request before this one is waited for.
    first_read: Cell<Option<RequestId>>,
    permits: Rc<()>,
    pub(crate) surveys: Surveys,
}

impl Measurements {
    /// The right to measure, until it is dropped; none while too many do.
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

    /// Fits each sample to the rate of requests until now; due each turn.
    pub(crate) fn thin(&self, now: Instant) {
        self.traffic.borrow().iter().for_each(|traffic| traffic.borrow_mut().thin(now));
    }

    pub(crate) fn forget_ended(&self) {
        self.traffic.borrow_mut().retain(|traffic| Rc::strong_count(traffic) > 1);
    }

    /// Lets the next request be served in a way that is not counted, unless it is part of a sample.
    pub(crate) fn unless_sampled<T>(&self, serve: impl FnOnce() -> Option<T>) -> Option<T> {
        let all = self.traffic.borrow();
        let is_sampled = all.iter().any(|traffic| traffic.borrow().next_weight().is_some());
        let served = if is_sampled { None } else { serve() }?;
        all.iter().for_each(|traffic| traffic.borrow_mut().requests += 1);
        Some(served)
    }

    /// Due when reads were counted, or their answers.
    pub(crate) fn note_reads(&self) {
        let all = self.traffic.borrow();
        let firsts = all.iter().filter_map(|traffic| traffic.borrow().reads.keys().next().copied());
        self.first_read.set(firsts.min());
    }

    /// All that most answers cost: they come in about the order of their requests, of which few are counted.
    pub(crate) fn may_wait_for(&self, id: RequestId) -> bool {
        self.first_read.get().is_some_and(|first| first <= id)
    }

    /// All that a request costs while nobody measures.
    pub(crate) fn is_counting(&self) -> bool {
        !self.traffic.borrow().is_empty()
    }
}

/// What shares a counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Grouping {
    /// Keys with the same [`prefix`] of this depth.
    Prefix(usize),
    #[default]
    Key,
    Client,
}

/// The first `depth` folders of a key, or as many as it has: `/a/b/` of `/a/b/c/d`, `/a/` of `/a/b`.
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
    /// Visited keys, as a limit counts them.
    pub(crate) cost: u64,
    /// Operations that it may have had before it got its counter.
    missed: u64,
    /// Of the operations, by sampling.
    variance: u64,
}

impl Load {
    pub(crate) fn operations(&self) -> u64 {
        self.writes + self.reads + self.denied
    }
}

/// How far a measurement is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    Requests,
    /// Its time is over; the watchers behind this one are yet to be counted.
    Watchers(Option<Watcher>),
    Done,
}

/// One measurement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) phase: Phase,
    pub(crate) loads: BTreeMap<Vec<u8>, Load>,
    /// Of all names, with a counter or without.
    pub(crate) operations: u64,
    /// No name without a counter was counted more operations.
    floor: u64,
    grouping: Grouping,
    began: Instant,
    requests: u64,
    /// Those of them that were counted.
    samples: u64,
    /// How many requests are passed over for each that is counted.
    passed_over: u64,
    /// The most that this ever was.
    passed_over_max: u64,
    /// Under which name, and with what weight, an answer will count.
    reads: BTreeMap<RequestId, (Vec<u8>, u64)>,
}

impl Traffic {
    /// How far a name's operations may be off; without a counter, how many it may have had. That is the
    /// sketch's bound and three standard deviations of the sample. These are of the true count, which is
    /// not known: the upper end of Wilson's interval is at most nine samples further.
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

    /// For how many requests the next one counts; none if it is passed over.
    pub(crate) fn sample(&mut self) -> Option<u64> {
        let weight = self.next_weight();
        self.requests += 1;
        self.samples += u64::from(weight.is_some());
        weight
    }

    fn next_weight(&self) -> Option<u64> {
        let weight = 1 + self.passed_over;
        // Scrambled, because every n-th request of clients that take turns is the same client's.
        let mixed = (self.requests + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ (mixed >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32;
        (self.phase == Phase::Requests && (mixed * weight) >> 32 == 0).then_some(weight)
    }

    /// Whether names are those of clients; otherwise nobody has to find out who asks.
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

    /// Counts an operation as denied, in place of what [`Self::count`] took it for.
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

    /// None unless requests are being counted by client.
    pub(crate) fn load_of_client(&mut self, client: &str) -> Option<&mut Load> {
        match client.as_bytes() {
            _ if !self.is_by_client() || self.phase != Phase::Requests => None,
            name if self.loads.contains_key(name) => self.loads.get_mut(name),
            name => Some(self.admit(name)),
        }
    }

    /// A counter for a name that has none.
    fn admit(&mut self, name: &[u8]) -> &mut Load {
        if self.loads.len() == COUNTERS {
            self.evict();
        }
        let new = Load { missed: self.floor, ..Load::default() };
        self.loads.entry(name.to_vec()).or_insert(new)
    }

    /// Waits for a read's answer, to count its bytes: for each, as long as no request is passed over.
    fn follow(&mut self, id: RequestId, name: &[u8], weight: u64) {
        let one_in = if weight == 1 { 1 } else { SAMPLES_PER_ANSWER };
        if self.samples.is_multiple_of(one_in) && self.reads.len() < READS_MAX {
            self.reads.entry(id).or_insert_with(|| (name.to_vec(), weight * one_in));
        }
    }

    /// A request is answered; `bytes` is asked only if it was counted as a read.
    pub(crate) fn count_answer(&mut self, id: RequestId, bytes: impl FnOnce() -> usize) {
        if let Some((name, weight)) = self.reads.remove(&id)
            && let Some(load) = self.loads.get_mut(&name)
        {
            load.bytes += weight * bytes() as u64;
        }
    }

    /// What is only watched gets a counter as long as one is free.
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

    /// A sixth of a busy second's requests were counted, which cost reads 3 % of their rate.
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
        // The period is the sample's own, which is the worst for it.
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

    /// Each read of a sample was followed to its answer, and `top` cost a cluster 2.8 % of its reads.
    #[test]
    fn few_answers_tell_the_bytes_of_heavy_load_and_all_those_of_light_load() {
        for (rate, answers_max, percent) in [(3_000, 3_000, 0), (100_000, 1_500, 10)] {
            let (mut traffic, mut answers) = (Traffic::default(), 0);
            for number in 0..rate {
                traffic.thin(Instant(number * 1_000_000_000 / rate));
                let Some(weight) = traffic.sample() else { continue };
                // Two keys in turn, which no period of the sample may tell apart.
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

    /// A name that was counted before the sample began and then passed over was told with no error at all, and
    /// one that was never met could have had nothing.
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
