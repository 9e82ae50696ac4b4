//! The finding `self-repair`. Only a member itself knows that it has set damaged files aside.

use super::{Finding, Level, Standing};
use crate::api::View;

pub(super) fn self_repair(standing: &Standing<'_>, view: View<'_>) -> Option<Finding> {
    let (name, files) = (standing.name(view.replica.id()), view.statistics.measured.damaged_files);
    let (what, follows) = match (view.replica.is_repairing(), files) {
        (true, _) => (
            format!("{name} is repairing itself"),
            "It does not vote or serve until it has fetched its data from the leader.",
        ),
        (false, 0) => return None,
        (false, _) => (
            format!("{name} has repaired itself"),
            "Check its disk. Then delete the *.damaged files, which clears this finding.",
        ),
    };
    Some(Finding {
        id: "self-repair",
        level: Level::Warn,
        about: Some(name),
        what,
        evidence: "It found its WAL or a snapshot damaged at a start, and renamed its files to \
                   *.damaged. Its log has the details."
            .into(),
        follows: follows.into(),
        mend: String::new(),
    })
}
