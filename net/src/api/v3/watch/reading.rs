//! Events, read from the store and encoded once for all watches of a stream that hear the same.

use bytes::BytesMut;
use quorra_core::plant::Bug;
use quorra_core::store::v3::{Interval, Reached, Store};

use super::options::Options;
use crate::api::v3::Format;
use crate::json;
use crate::proto::{self, WatchAnswer};

/// Revisions in one answer at most (etcd).
const REVISIONS_MAX: usize = 1_000;
/// So many operations of a revision that is read count as one visit: they may make no bytes at all.
const OPERATIONS_PER_VISIT: usize = 4;
/// What of one revision is told at once. The removal of a million keys goes in several answers,
/// marked as fragments whether or not they were wanted: all at once would take the memory, and the
/// time, that others need.
const PART_BYTES: usize = if cfg!(test) { 8 << 10 } else { 8 << 20 };

/// What a watch wants to hear next.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub(super) interval: &'a Interval,
    pub(super) options: Options,
    /// The first revision, and how many changes of it were told.
    pub(super) from: (i64, usize),
}

/// What was read last.
#[derive(Debug, Default)]
pub(super) struct EncodedEvents {
    /// For whom.
    of: Option<(Interval, Options, (i64, usize))>,
    events: BytesMut,
    /// Where each event ends.
    ends: Vec<usize>,
    /// Each revision that has events, and how many there are up to its end.
    revisions: Vec<(i64, usize)>,
    /// Everything before this revision was read, and so many changes of it.
    pub(super) next: (i64, usize),
}

impl EncodedEvents {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Reads on until there is so much, nothing is left, or it takes too long.
    pub(super) fn read(
        &mut self,
        wanted: Wanted<'_>,
        store: &Store,
        format: Format,
        bytes: usize,
        visits: &mut usize,
    ) {
        let Wanted { interval, options, from } = wanted;
        let is_same = |(of, with, start): &(Interval, Options, (i64, usize))| {
            of == interval && *with == options && *start == from
        };
        if self.of.as_ref().is_some_and(is_same) {
            return;
        }
        self.of = Some((interval.clone(), options, from));
        self.events.clear();
        self.ends.clear();
        self.revisions.clear();
        self.next = from;
        while *visits > 0
            && self.next.0 <= store.shown_revision()
            && self.events.len() < bytes
            && self.revisions.len() < REVISIONS_MAX
        {
            let (from, told) = self.next;
            match store.next_change(interval, from, visits) {
                Reached::Nothing(next) => self.next = (next, 0),
                Reached::Change(revision) => {
                    *visits =
                        visits.saturating_sub(store.operations_of(revision) / OPERATIONS_PER_VISIT);
                    let told = if revision == from { told } else { 0 };
                    self.next = match self.encode(wanted, (revision, told), store, format) {
                        Some(told) => (revision, told),
                        None => (revision + 1, 0),
                    };
                    if self.is_cut() {
                        return;
                    }
                }
            }
        }
    }

    /// Whether a revision was told in part.
    pub(super) fn is_cut(&self) -> bool {
        self.next.1 > 0
    }

    /// Encodes the changes of a revision behind those that were told. How many are told then, if
    /// there are more.
    fn encode(
        &mut self,
        wanted: Wanted<'_>,
        (revision, mut told): (i64, usize),
        store: &Store,
        format: Format,
    ) -> Option<usize> {
        let Options { previous, filter, .. } = wanted.options;
        let (before, start) = (self.ends.len(), self.events.len());
        let mut changes = store.filtered_changes(wanted.interval, filter, revision, told);
        let mut is_cut = false;
        while !is_cut && let Some(change) = changes.next() {
            told += 1;
            let previous = previous.then(|| store.previous(change)).flatten();
            let put = match format {
                Format::Grpc => proto::put_event,
                Format::Json => json::put_event,
            };
            put(&mut self.events, change, previous.as_ref());
            self.ends.push(self.events.len());
            is_cut = self.events.len() - start
                >= if Bug::SplitRevisions.is_planted() { 1 } else { PART_BYTES };
        }
        if self.ends.len() > before {
            self.revisions.push((revision, self.ends.len()));
        }
        (is_cut && changes.next().is_some()).then_some(told)
    }

    /// Tells the answers that this makes, each with its events: all revisions in one for a watch that
    /// is behind, else one a revision. What reaches `bytes_max` goes in parts.
    pub(super) fn for_each_answer(
        &self,
        is_behind: bool,
        mut answer: WatchAnswer,
        bytes_max: Option<usize>,
        mut tell: impl FnMut(&WatchAnswer, &[u8]),
    ) {
        if is_behind {
            // Clients resume after the header's revision, so it must not pass events that are still to
            // come. Only at etcd's own limit does it name the newest revision, as in etcd.
            if let Some((last, _)) = self.revisions.last()
                && self.next.0 <= answer.header.revision
                && self.revisions.len() < REVISIONS_MAX
            {
                answer.header.revision = *last;
            }
            return self.split(0..self.ends.len(), answer, bytes_max, &mut tell);
        }
        let mut first = 0;
        for (revision, end) in &self.revisions {
            let mut answer = answer;
            answer.header.revision = *revision;
            self.split(first..*end, answer, bytes_max, &mut tell);
            first = *end;
        }
    }

    /// Tells some events: in parts, each filled as far as the next event does not reach the bound.
    fn split(
        &self,
        events: std::ops::Range<usize>,
        answer: WatchAnswer,
        bytes_max: Option<usize>,
        tell: &mut impl FnMut(&WatchAnswer, &[u8]),
    ) {
        let end_of = |event: usize| event.checked_sub(1).map_or(0, |last| self.ends[last]);
        let room =
            bytes_max.map_or(usize::MAX, |bytes_max| bytes_max.saturating_sub(answer.bytes()));
        let mut first = events.start;
        while first < events.end {
            let mut behind = first + 1;
            while behind < events.end && end_of(behind + 1) - end_of(first) < room {
                behind += 1;
            }
            let is_last = behind == self.ends.len();
            let fragment = behind < events.end || (is_last && self.is_cut());
            let answer = WatchAnswer { fragment, ..answer };
            tell(&answer, &self.events[end_of(first)..end_of(behind)]);
            first = behind;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(ends: &[usize], bytes_max: usize) -> Vec<(bool, usize)> {
        let events = EncodedEvents {
            events: BytesMut::zeroed(*ends.last().expect("there are some")),
            ends: ends.to_vec(),
            revisions: vec![(5, ends.len())],
            ..EncodedEvents::default()
        };
        let mut parts = Vec::new();
        let header = proto::Header { revision: 5, ..proto::Header::default() };
        let answer = WatchAnswer { header, ..WatchAnswer::default() };
        let bytes_max = Some(bytes_max + answer.bytes());
        events.for_each_answer(false, answer, bytes_max, |answer, events| {
            parts.push((answer.fragment, events.len()));
        });
        parts
    }

    #[test]
    fn long_answers_go_in_parts_that_stay_below_the_bound() {
        assert_eq!(parts(&[10, 20, 30], 31), [(false, 30)]);
        assert_eq!(parts(&[10, 20, 30], 30), [(true, 20), (false, 10)]);
        assert_eq!(parts(&[10, 20, 30], 10), [(true, 10), (true, 10), (false, 10)]);
        assert_eq!(parts(&[50, 60], 20), [(true, 50), (false, 10)], "one event is never split");
        assert_eq!(parts(&[50], 20), [(false, 50)]);
    }
}
