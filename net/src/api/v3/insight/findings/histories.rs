//! Other histories that this member has met.

use super::{Finding, Level};
use crate::api::View;
use crate::api::v3::insight::standing::Standing;
use crate::arbitration::{Explanation, Outcome};

pub(super) fn disputes(standing: &Standing<'_>, view: View<'_>) -> Vec<Finding> {
    let finding = |it: &Explanation| Finding {
        id: if it.outcome == Outcome::Split { "split-brain" } else { "history-yielded" },
        level: if it.is_over { Level::Advice } else { Level::Bad },
        about: Some(standing.name(view.replica.id())),
        what: it.summary.clone(),
        evidence: it.evidence.clone(),
        follows: it.advice.clone(),
        mend: String::new(),
    };
    view.statistics.split.disputes().map(finding).collect()
}
