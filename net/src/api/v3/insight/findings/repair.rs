//! The findings `self-repair` and `repair-blocked`. Only a member itself knows what it has set aside.
//!
//! A member repairs itself by *setting aside* its damaged or diverged files (keeping them in a separate
//! directory), and fetching the data from the leader.

use quorra_core::limits::SET_ASIDE_STATES_MAX;

use super::{Finding, Level, Standing};
use crate::api::View;
use crate::statistics::SetAsideState;

pub(super) fn self_repair(standing: &Standing<'_>, view: View<'_>) -> Option<Finding> {
    let (name, states) = (standing.name(view.replica.id()), &view.statistics.set_aside);
    let deletion = Vec::from_iter(states.iter().map(|it| it.deletion_command.as_str())).join(" ; ");
    let (id, level, what, follows) = match view.replica.repair_obstacle() {
        Some(obstacle) => (
            "repair-blocked",
            Level::Bad,
            format!("{name} cannot repair itself: {obstacle}"),
            way_out(states),
        ),
        None if view.replica.is_repairing() && view.replica.raft().leader().is_none() => (
            "self-repair",
            Level::Bad,
            format!("{name} is repairing itself, and has no leader to fetch its data from"),
            "Start the other members. If no quorum of them is intact, no leader can be elected. \
             Then use --force-new-cluster on an intact member. If there is none, export what is \
             intact on each member with the command below, and restore the newest snapshot. Do \
             not delete any data directory."
                .into(),
        ),
        None if view.replica.is_repairing() => (
            "self-repair",
            Level::Warn,
            format!("{name} is repairing itself"),
            "It does not vote or serve until it has fetched its data from the leader.".into(),
        ),
        None if states.is_empty() => return None,
        None => (
            "self-repair",
            Level::Warn,
            format!("{name} has repaired itself"),
            format!(
                "Check its disk and memory. It keeps {} of at most {SET_ASIDE_STATES_MAX} states, \
                 and at that limit it no longer repairs itself. Precautionary copies do not count \
                 against it. The command below exports the \
                 newest. To delete them and clear this finding, run on its host: {deletion}",
                states.len()
            ),
        ),
    };
    let mut evidence: Vec<String> = states.iter().map(describe).collect();
    if states.iter().any(|state| state.is_outvoted) {
        evidence.push(
            "Before an upgrade is finalized, this is also a precaution if a voter may have restarted. \
             Such a state is needed only if a member was started from an older copy of its data."
                .into(),
        );
    }
    evidence.push("Its log has the details.".into());
    let mend = states.last().map(|newest| newest.export_command.clone()).unwrap_or_default();
    let (about, evidence) = (Some(name), evidence.join(" "));
    Some(Finding { id, level, about, what, evidence, follows, mend })
}

/// How the operator lets a blocked repair continue.
fn way_out(states: &[SetAsideState]) -> String {
    let need = format!(
        "A quorum may have another state, so it cannot follow. It needs disk space for a copy of \
         its state and the leader's snapshot, and fewer than {SET_ASIDE_STATES_MAX} older copies."
    );
    let Some(newest) = states.last() else { return format!("{need} Free disk space.") };
    format!(
        "{need} Export the newest copy with the command below. Then run on its host: {} ; after a \
         restart or an election, it makes one more copy.",
        newest.deletion_command
    )
}

fn describe(state: &SetAsideState) -> String {
    let cause = match state.is_outvoted {
        true => {
            "A quorum had another state, or could not show that it has all committed writes. It set \
             its own, which may be the only copy of some writes,"
        }
        false => "It found its WAL or a snapshot damaged at a start, and set its files",
    };
    format!("{cause} aside in {}.", state.directory)
}
