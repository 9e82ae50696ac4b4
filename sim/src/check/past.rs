//! Reads of the past: what was compacted is refused, and nothing else.

use quorra_core::replica::{Read, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{Error, Write};

use super::{Verdict, require};
use crate::history::{History, Operation, Outcome};

/// Holds each answer against the compactions that its member must have heard of, and those that it may have.
/// What the past was is for the replay of the log to say.
///
/// # Errors
/// When somebody is shown what had gone, or refused what was there.
pub fn check(history: &History) -> Verdict {
    let compactions: Vec<(i64, &Operation)> = history
        .operations()
        .iter()
        .filter_map(|operation| match &operation.request {
            Request::Write(Body::V3(Write::Compact { revision, .. })) => {
                Some((*revision, operation))
            }
            _ => None,
        })
        .collect();
    for read in history.operations() {
        let (Request::Read(Read::V3Range { range, serializable }), Outcome::Answered(_, response)) =
            (&read.request, &read.outcome)
        else {
            continue;
        };
        if range.revision == 0 {
            continue;
        }
        let mut reaching = compactions.iter().filter(|(revision, _)| *revision > range.revision);
        let is_right = match &**response {
            Response::V3(Ok(_)) => {
                *serializable || !reaching.any(|(_, it)| is_done(it) && it.ended < read.started)
            }
            Response::V3(Err(Error::Compacted)) => reaching.any(|(_, it)| it.started < read.ended),
            // Somebody had seen that revision, but not everybody.
            Response::V3(Err(Error::FutureRevision)) => *serializable,
            _ => true,
        };
        require(is_right, || {
            let revisions: Vec<i64> = compactions.iter().map(|(revision, _)| *revision).collect();
            format!("{read:?}, where compactions to {revisions:?} were asked for")
        })?;
    }
    Ok(())
}

fn is_done(compaction: &Operation) -> bool {
    matches!(&compaction.outcome, Outcome::Answered(_, answer) if matches!(**answer, Response::V3(Ok(_))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorra_core::replica::Header;
    use quorra_core::store::v3::{Answer, Finished, Interval, Range, RangeAnswer};

    fn judged(serializable: bool, revision: i64, finished: Finished) -> bool {
        let mut history = History::default();
        let answer =
            |finished| Outcome::Answered(Header::default(), Box::new(Response::V3(finished)));
        let compact = Request::Write(Body::V3(Write::Compact { revision: 5, physical: false }));
        let compaction = history.begin(0, 1, compact);
        history.end(compaction, 2, answer(Ok(Answer::Compact { revision: 9 })));
        let range = Range { revision, ..Range::of(Interval::Key("a".into())) };
        let read = history.begin(0, 3, Request::Read(Read::V3Range { range, serializable }));
        history.end(read, 4, answer(finished));
        check(&history).is_ok()
    }

    #[test]
    fn what_was_forgotten_is_told_to_nobody_and_what_was_not_to_everybody() {
        let shown = || Ok(Answer::Range(RangeAnswer::default()));
        assert!(
            judged(false, 5, shown()) && !judged(false, 4, shown()) && judged(true, 4, shown())
        );
        assert!(
            judged(false, 4, Err(Error::Compacted)) && !judged(false, 5, Err(Error::Compacted))
        );
        assert!(!judged(false, 9, Err(Error::FutureRevision)));
        assert!(judged(true, 9, Err(Error::FutureRevision)));
    }
}
