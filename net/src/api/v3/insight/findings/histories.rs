//! The findings about a split brain or diverged data. A *history* is one line of committed entries, from a
//! bootstrap, a restore or a `--force-new-cluster` onwards.

use super::{Finding, Level};
use crate::api::View;
use crate::api::v3::insight::standing::Standing;
use crate::arbitration::{Explanation, Outcome};

pub(super) fn disputes(standing: &Standing<'_>, view: View<'_>) -> Vec<Finding> {
    let finding = |it: &Explanation| Finding {
        id: if it.outcome == Outcome::Split { "split-brain" } else { "history-yielded" },
        level: if it.is_over { Level::Advice } else { Level::Bad },
        // If this member's history was chosen over the other, the finding concerns the members of the other
        // history. They may be missing from this member's list, so only the evidence names them.
        about: (it.outcome != Outcome::Won).then(|| standing.name(view.replica.id())),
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

/// This member and a peer have different states, and no quorum says which is right.
pub(super) fn disagreement(standing: &Standing<'_>, view: View<'_>) -> Option<Finding> {
    let ((peer, index), own) = (view.replica.disagreement()?, standing.name(view.replica.id()));
    Some(Finding {
        id: "alarm",
        level: Level::Bad,
        what: format!("{own} has data that differs from that of {}", standing.name(peer)),
        about: Some(own),
        evidence: format!(
            "The CORRUPT alarm is active: their state hashes differ at log index {index}."
        ),
        follows:
            "Clients see different data. Start the other voters, so that a quorum decides. If that \
                  is not possible, save a snapshot of each, and replace the wrong member."
                .into(),
        mend: String::new(),
    })
}
