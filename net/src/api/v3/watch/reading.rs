//! Reads events from the store, and encodes them once for consecutive identical watches of a stream.
//!
//! The work of a read is limited, and is counted in *visits*: roughly, the changes that it examines.

use bytes::BytesMut;
use quorra_core::plant::Bug;
use quorra_core::store::v3::{Change, Interval, Reached, Record, Store};

use super::options::Options;
use crate::api::v3::Format;
use crate::json;
use crate::proto::{self, WatchAnswer};

/// The most revisions in one response, as in etcd.
const REVISIONS_MAX: usize = 1_000;
/// This many operations of a revision count as one visit. They cost time even if they produce no output.
const OPERATIONS_PER_VISIT: usize = 4;
/// A revision with more events or bytes is sent in slices, by the module `large`. Thousands of watches
/// may get it, and all other streams wait while each of them takes its turn.
const AT_ONCE_EVENTS: usize = if cfg!(test) { 100 } else { 1_024 };
const AT_ONCE_BYTES: usize = 256 << 10;

/// The events that a watch needs next.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub(super) interval: &'a Interval,
    pub(super) options: Options,
    /// The first revision.
    pub(super) from: i64,
}

/// The encoded events of the last read.
#[derive(Debug, Default)]
pub(super) struct EncodedEvents {
    /// The cache key: the interval, options and first revision of that read.
    of: Option<(Interval, Options, i64)>,
    events: BytesMut,
    /// Where each event ends.
    ends: Vec<usize>,
    /// Each revision that has events, with the total number of events up to and including that revision.
    revisions: Vec<(i64, usize)>,
    /// Everything before this revision was read.
    pub(super) next: i64,
    /// Set if revision `next` is too large to encode at once: the bytes that were encoded and then discarded.
    pub(super) dropped_bytes: Option<usize>,
}

impl EncodedEvents {
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Whether nothing was read yet.
    pub(super) fn is_unused(&self) -> bool {
        self.of.is_none()
    }

    /// Whether these are the wanted events.
    pub(super) fn are(&self, wanted: Wanted<'_>) -> bool {
        self.of.as_ref().is_some_and(|(interval, options, from)| {
            *from == wanted.from && *options == wanted.options && interval == wanted.interval
        })
    }

    /// Whether a new read with a size limit of about `bytes` would also return all of these events.
    pub(super) fn fit(&self, bytes: usize) -> bool {
        self.revisions.iter().nth_back(1).is_none_or(|(_, events)| self.ends[events - 1] < bytes)
    }

    /// About how large the responses are that [`Self::for_each_answer`] makes.
    pub(super) fn response_bytes(&self, is_behind: bool) -> usize {
        const ENVELOPE_BYTES: usize = 48;
        self.events.len() + ENVELOPE_BYTES * if is_behind { 1 } else { self.revisions.len() }
    }

    /// Reads events until there are about `bytes` of them, none are left, or `visits` is used up.
    pub(super) fn read(
        &mut self,
        wanted: Wanted<'_>,
        store: &Store,
        format: Format,
        bytes: usize,
        visits: &mut usize,
    ) {
        let Wanted { interval, options, from } = wanted;
        if self.are(wanted) {
            return;
        }
        self.of = Some((interval.clone(), options, from));
        self.events.clear();
        self.ends.clear();
        self.revisions.clear();
        (self.next, self.dropped_bytes) = (from, None);
        while *visits > 0
            && self.dropped_bytes.is_none()
            && self.next <= store.shown_revision()
            && self.events.len() < bytes
            && self.revisions.len() < REVISIONS_MAX
        {
            match store.next_change(interval, self.next, visits) {
                Reached::Nothing(next) => self.next = next,
                Reached::Change(revision) => {
                    *visits =
                        visits.saturating_sub(store.operations_of(revision) / OPERATIONS_PER_VISIT);
                    self.next = revision;
                    // Many events grow the buffer in large steps, so that it is copied less often.
                    let length = self.events.len();
                    if self.events.capacity() - length < length / self.revisions.len().max(1) {
                        self.events.reserve((7 * length).min(bytes));
                    }
                    self.encode_next(wanted, store, format);
                }
            }
        }
    }

    /// Encodes the next revision and moves past it, unless it is too large.
    fn encode_next(&mut self, wanted: Wanted<'_>, store: &Store, format: Format) {
        let Options { previous, filter, .. } = wanted.options;
        let (before, start) = (self.ends.len(), self.events.len());
        for change in store.filtered_changes(wanted.interval, filter, self.next, 0) {
            let bytes = self.events.len() - start;
            if bytes >= AT_ONCE_BYTES || self.ends.len() - before >= AT_ONCE_EVENTS {
                self.dropped_bytes = Some(bytes);
                self.events.truncate(start);
                return self.ends.truncate(before);
            }
            let previous = previous.then(|| store.previous(change)).flatten();
            put_event(&mut self.events, change, previous.as_ref(), format);
            self.ends.push(self.events.len());
        }
        if self.ends.len() > before {
            self.revisions.push((self.next, self.ends.len()));
        }
        self.next += 1;
    }

    /// Calls `tell` with each response and its events.
    ///
    /// A watch that is behind gets all revisions in one response, and any other gets one per
    /// revision. A response that reaches `bytes_max` is fragmented.
    pub(super) fn for_each_answer(
        &self,
        is_behind: bool,
        mut answer: WatchAnswer,
        bytes_max: Option<usize>,
        mut tell: impl FnMut(&WatchAnswer, &[u8]),
    ) {
        if is_behind {
            // Clients resume after the header's revision, so it must not pass events that are still to come.
            // Only a response with `REVISIONS_MAX` revisions still names the newest revision, as in etcd.
            if let Some((last, _)) = self.revisions.last()
                && self.next <= answer.header.revision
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

    /// Emits the events in fragments that stay below `bytes_max`. Each fragment has at least one event.
    fn split(
        &self,
        events: std::ops::Range<usize>,
        answer: WatchAnswer,
        bytes_max: Option<usize>,
        tell: &mut impl FnMut(&WatchAnswer, &[u8]),
    ) {
        let end_of = |event: usize| event.checked_sub(1).map_or(0, |last| self.ends[last]);
        let bytes_max = if Bug::SplitRevisions.is_planted() { Some(0) } else { bytes_max };
        let room =
            bytes_max.map_or(usize::MAX, |bytes_max| bytes_max.saturating_sub(answer.bytes()));
        let mut first = events.start;
        while first < events.end {
            let mut behind = first + 1;
            while behind < events.end && end_of(behind + 1) - end_of(first) < room {
                behind += 1;
            }
            let answer = WatchAnswer { fragment: behind < events.end, ..answer };
            tell(&answer, &self.events[end_of(first)..end_of(behind)]);
            first = behind;
        }
    }
}

/// Appends the event of a change.
pub(super) fn put_event(
    out: &mut BytesMut,
    change: Change<'_>,
    previous: Option<&Record>,
    format: Format,
) {
    match format {
        Format::Grpc => proto::put_event(out, change, previous),
        Format::Json => json::put_event(out, change, previous),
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
