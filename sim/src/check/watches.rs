//! What v3 watches have delivered, compared with what the committed log changes.
//!
//! From its first revision on, a watch delivers every change of its keys that its filter lets through:
//! in order, once, and by whole revisions. A revision in a header promises that nothing up to it is
//! missing.

use quorra_core::store::v3::{Filter, Interval, Record};

use super::{Rule, Verdict};
use crate::describe::{Describe, list};
use crate::model::v3::{Change, holds};

/// The request of one watch, and the responses that it has received.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    pub(crate) call: usize,
    pub(crate) interval: Interval,
    pub(crate) filter: Filter,
    /// Whether the watch requests the previous value with each event (`prev_kv`).
    pub(crate) wants_previous: bool,
    /// The requested start revision. Zero starts after the current revision.
    pub(crate) start: i64,
    /// The store's revision when the watch was created. `None` until then.
    pub(crate) opened: Option<i64>,
    /// The responses, each with its arrival time.
    pub(crate) responses: Vec<(u64, Response)>,
    pub(crate) end: Option<End>,
}

#[derive(Clone, Debug)]
pub(crate) enum Response {
    /// Events, each with its previous value if that was sent.
    Events(Vec<(Change, Option<Record>)>),
    /// Nothing is missing up to this revision.
    Progress(i64),
    /// The member had reached this revision, and then sent nothing for a long time.
    Silence(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// At this time, everything below this revision was reported as compacted.
    Compacted(u64, i64),
    Cancelled,
}

impl Describe for Change {
    fn describe(&self) -> String {
        format!("{} {}", if self.is_removal { "delete" } else { "put" }, self.record.describe())
    }
}

impl Describe for Watch {
    fn describe(&self) -> String {
        let options = [
            (self.start > 0, format!(" from revision {}", self.start)),
            (self.filter.no_puts, ", without puts".into()),
            (self.filter.no_removals, ", without deletions".into()),
            (self.wants_previous, ", with previous values".into()),
        ];
        let options: String =
            options.into_iter().filter_map(|(is_set, it)| is_set.then_some(it)).collect();
        format!("watch {}{options}", self.interval.describe())
    }
}

impl Response {
    /// The revision up to which this response implies that all events were delivered.
    fn last(&self) -> i64 {
        match self {
            Self::Events(events) => events.last().map_or(0, |(it, _)| it.record.mod_revision()),
            Self::Progress(revision) | Self::Silence(revision) => *revision,
        }
    }
}

impl Watch {
    /// A watch without a filter and without previous values.
    pub(crate) fn new(interval: Interval, start: i64) -> Self {
        let (filter, responses) = (Filter::default(), Vec::new());
        Self {
            call: 0,
            interval,
            filter,
            wants_previous: false,
            start,
            opened: None,
            responses,
            end: None,
        }
    }

    /// A watch that resumes this one after its last delivered revision, or at the compaction revision if that
    /// is later.
    pub(crate) fn resumed(&self) -> Self {
        let oldest = if let Some(End::Compacted(_, revision)) = self.end { revision } else { 0 };
        let fresh = Self::new(self.interval.clone(), self.next().max(oldest));
        Self { filter: self.filter, wants_previous: self.wants_previous, ..fresh }
    }

    /// Whether the watch still waits to be created, or for an event among `changes`.
    pub(crate) fn is_behind(&self, changes: &[Change]) -> bool {
        let is_due = self.due(changes, self.next(), i64::MAX).next().is_some();
        self.end.is_none() && (self.opened.is_none() || is_due)
    }

    fn due<'a>(
        &self,
        changes: &'a [Change],
        first: i64,
        last: i64,
    ) -> impl Iterator<Item = &'a Change> {
        let start = changes.partition_point(|change| change.record.mod_revision() < first);
        let within = changes[start..].iter().take_while(move |it| it.record.mod_revision() <= last);
        within.filter(|change| {
            let Filter { no_puts, no_removals } = self.filter;
            let is_filtered = if change.is_removal { no_removals } else { no_puts };
            !is_filtered && holds(&self.interval, &change.record.key().to_vec().into())
        })
    }

    fn first(&self) -> i64 {
        match (self.start, self.opened) {
            (0, Some(newest)) => newest + 1,
            (start, _) => start,
        }
    }

    /// The first revision that the watch's responses do not cover.
    pub(crate) fn next(&self) -> i64 {
        self.responses.iter().map(|(_, response)| response.last() + 1).fold(self.first(), i64::max)
    }

    /// Checks the responses against all changes, in order, and the revisions of all compactions.
    pub(crate) fn check(&self, changes: &[Change], compactions: &[i64]) -> Verdict {
        let (call, mut next) = (self.call, self.first());
        for (time, response) in &self.responses {
            let events = if let Response::Events(events) = response { &events[..] } else { &[] };
            let due: Vec<&Change> = self.due(changes, next, response.last()).collect();
            let is_right = events.iter().map(|(change, _)| change).eq(due.iter().copied());
            if let (Response::Silence(_), Some(first)) = (response, due.first()) {
                return Rule::Answered.require_at(*time, false, || {
                    format!(
                        "the watch of call {call} is silent, although its member has {}",
                        first.describe()
                    )
                });
            }
            Rule::Watch.require_at(*time, is_right, || {
                format!(
                    "the watch of call {call} has delivered everything before revision {next}. Its \
                     next response reaches revision {} and delivers {}, but the log has {}",
                    response.last(),
                    list(events.iter().map(|(change, _)| change.describe())),
                    list(due.iter().map(|change| change.describe()))
                )
            })?;
            for (change, sent) in events {
                let revision = change.record.mod_revision();
                let wanted = previous(changes, change).filter(|_| self.wants_previous);
                let may_be_gone = sent.is_none() && compactions.last() >= Some(&revision);
                Rule::Watch.require_at(*time, sent.as_ref() == wanted || may_be_gone, || {
                    let [sent, wanted] = [sent.as_ref(), wanted]
                        .map(|record| record.map_or_else(|| "none".into(), Describe::describe));
                    let event = change.describe();
                    format!("call {call} gets {event} with previous value {sent}, not {wanted}")
                })?;
            }
            next = next.max(response.last() + 1);
        }
        let Some(End::Compacted(time, revision)) = self.end else { return Ok(()) };
        Rule::Compaction.require_at(time, compactions.contains(&revision) && next < revision, || {
            format!(
                "the watch of call {call} needs revision {next}, and ends as compacted at revision \
                 {revision}. The log has the compactions {compactions:?}"
            )
        })
    }
}

/// The value that a key had before the revision of a change.
fn previous<'a>(changes: &'a [Change], change: &Change) -> Option<&'a Record> {
    let revision = change.record.mod_revision();
    let before = &changes[..changes.partition_point(|it| it.record.mod_revision() < revision)];
    let last = before.iter().rfind(|it| it.record.key() == change.record.key())?;
    (!last.is_removal).then_some(&last.record)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log() -> [Change; 6] {
        [(2, "a"), (3, "a"), (3, "b"), (4, "x"), (5, "a"), (6, "b")].map(|(revision, key)| {
            let record = Record::new(revision, revision, 1, 0, key.as_bytes(), b"");
            Change { is_removal: false, record }
        })
    }

    fn events(places: &[usize]) -> Response {
        Response::Events(places.iter().map(|at| (log()[*at].clone(), None)).collect())
    }

    fn watch(responses: &[Response]) -> Watch {
        let responses = responses.iter().map(|response| (0, response.clone())).collect();
        let began = Watch::new(Interval::Between("a".into(), "c".into()), 0);
        Watch { opened: Some(2), responses, ..began }
    }

    #[test]
    fn gaps_doubles_halves_and_early_progress_are_caught() {
        let check = |heard: &[Response]| watch(heard).check(&log(), &[]).is_ok();
        assert!(check(&[events(&[1, 2]), Response::Progress(4), events(&[4, 5])]));
        assert!(check(&[events(&[1, 2, 4]), events(&[5])]) && check(&[]));
        assert!(!check(&[events(&[1, 2]), events(&[5])]), "a gap");
        assert!(!check(&[events(&[1, 2]), events(&[1, 2])]), "a double");
        assert!(!check(&[events(&[1]), events(&[2])]), "a revision in parts");
        assert!(!check(&[events(&[2, 1])]), "out of order");
        assert!(!check(&[events(&[0, 1, 2])]), "from before the watch");
        assert!(!check(&[events(&[1, 2, 3])]), "another key");
        assert!(!check(&[Response::Progress(3), events(&[1, 2])]), "progress before events");
        assert!(!check(&[Response::Progress(3)]), "progress instead of events");
        assert!(watch(&[events(&[1, 2])]).is_behind(&log()), "silence");
        assert!(!watch(&[events(&[1, 2]), events(&[4]), events(&[5])]).is_behind(&log()));
        for (compacted, is_right) in [(4, false), (5, true), (6, false)] {
            let end = Some(End::Compacted(0, compacted));
            let ended = Watch { end, ..watch(&[events(&[1, 2])]) };
            assert_eq!(ended.check(&log(), &[4, 5]).is_ok(), is_right, "{compacted}");
        }
    }

    #[test]
    fn a_previous_value_may_be_missing_only_after_a_compaction() {
        let without = Watch { wants_previous: true, ..watch(&[events(&[1, 2])]) };
        assert!(without.check(&log(), &[2]).is_err() && without.check(&log(), &[3]).is_ok());
        let [first, second, third, ..] = log();
        let sent = Response::Events(vec![(second, Some(first.record)), (third, None)]);
        assert!(watch(std::slice::from_ref(&sent)).check(&log(), &[]).is_err(), "not asked for");
        assert!(Watch { wants_previous: true, ..watch(&[sent]) }.check(&log(), &[]).is_ok());
    }
}
