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
        what: it.summary.clone() + if it.is_over { ", as of its last contact" } else { "" },
        evidence: it.evidence.clone(),
        follows: match it.is_over {
            true => format!(
                "Ignore this if it has been restored, has rejoined or is stopped for good. {}",
                it.advice
            ),
            false => it.advice.clone(),
        },
        mend: String::new(),
    };
    view.statistics.split.disputes().map(finding).collect()
}
