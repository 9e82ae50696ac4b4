//! Checks reads of older revisions: compacted revisions are rejected, and all others are served.

use quorra_core::replica::{Read, Request, Response};
use quorra_core::store::v3::Error;

use super::{Rule, Verdict};
use crate::history::{History, Outcome};

/// A compaction in the committed log.
#[derive(Clone, Copy, Debug)]
pub struct Compaction {
    /// Reads below it fail.
    pub revision: i64,
    /// When the first member applied it.
    pub applied: u64,
}

/// Checks that a read is rejected if its member must already have compacted that revision, and served if the
/// member cannot have compacted it yet. The returned data is checked by `replay`.
///
/// # Errors
///
/// When a compacted revision is served, or an available one is rejected.
pub fn check(history: &History, compactions: &[Compaction]) -> Verdict {
    for read in history.operations() {
        let (Request::Read(Read::V3Range { range, serializable }), Outcome::Answered(_, response)) =
            (&read.request, &read.outcome)
        else {
            continue;
        };
        if range.revision == 0 {
            continue;
        }
        let compacted =
            compactions.iter().find(|it| it.revision > range.revision).map(|it| it.applied);
        let (is_right, how) = match &**response {
            Response::V3(Ok(_)) => (
                *serializable || compacted.is_none_or(|time| time >= read.started),
                "succeeds, but it was compacted before the call began",
            ),
            Response::V3(Err(Error::Compacted)) => (
                compacted.is_some_and(|time| time <= read.ended),
                "fails, but it was not compacted",
            ),
            // The revision exists, but a serializable read may reach a member that has not applied it yet.
            Response::V3(Err(Error::FutureRevision)) => (*serializable, "fails, but it exists"),
            _ => continue,
        };
        Rule::Compaction.require_at(read.ended, is_right, || {
            format!("call {} reads revision {} and {how}", read.call, range.revision)
        })?;
    }
    Ok(())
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
        let range = Range { revision, ..Range::of(Interval::Key("a".into())) };
        let read = history.begin(0, 3, Request::Read(Read::V3Range { range, serializable }));
        history.end(read, 4, answer(finished));
        check(&history, &[Compaction { revision: 5, applied: 2 }]).is_ok()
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
