//! The findings `backup-old` and `import`. Only the leader knows how the backup is doing.

use quorra_core::store::live_import::Phase;
use quorra_core::time::{Duration, WallTime};

use super::{Finding, Level, span};
use crate::api::View;

/// How much later than two of its intervals a backup may be.
const SLACK: Duration = Duration::from_secs(600);

pub(super) fn backup_old(view: View<'_>) -> Option<Finding> {
    let (policy, status) = view.replica.backups()?;
    let (since, now) = (status.active_since?, view.now.wall);
    let is_late = |last: Option<WallTime>, interval: Duration| {
        last.unwrap_or(since).max(since) + interval.saturating_mul(2).saturating_add(SLACK) < now
    };
    let (what, cause) = match status.failure() {
        Some(failure) => ("The backup is failing", format!("The last error is: {failure}.")),
        None if is_late(status.last_full, policy.full_interval) => (
            "A full backup is overdue",
            "Check the leader's disk space and its upload speed.".into(),
        ),
        None if is_late(status.complete_until, policy.log_interval) => (
            "The backup is lagging",
            "The target accepts data more slowly than it is written.".into(),
        ),
        None => return None,
    };
    let reach = match status.complete_until {
        Some(time) => format!("is complete until {} ago", span(now.0.saturating_sub(time.0))),
        None => "has not been updated by this leader".into(),
    };
    Some(Finding {
        id: "backup-old",
        level: Level::Warn,
        about: None,
        what: what.into(),
        evidence: format!("The backup in {} {reach}. {cause}", policy.target),
        follows: "Newer writes cannot be restored. The leader retries, and catches up by itself."
            .into(),
        mend: String::new(),
    })
}

pub(super) fn import(view: View<'_>) -> Option<Finding> {
    let import = view.replica.state().live_import().filter(|it| it.phase != Phase::Finished)?;
    let (follows, mend) = match import.phase {
        Phase::Aborted => {
            ("This cluster will never accept writes. Stop it, and delete its data.", "")
        }
        Phase::Following => {
            ("Writes and watches are rejected until it is finished.", "quorractl import finish")
        }
        Phase::Loading => ("Requests for keys are rejected until the snapshot is loaded.", ""),
        _ => ("The source may be fenced, so neither cluster accepts writes.", ""),
    };
    let problem = match import.problem.as_str() {
        "" => String::new(),
        problem => format!(" It does not advance: {problem}."),
    };
    Some(Finding {
        id: "import",
        level: Level::Warn,
        about: None,
        what: "The import from etcd is not finished".into(),
        evidence: format!("Its phase is {}.{problem}", import.phase.name()),
        follows: follows.into(),
        mend: mend.into(),
    })
}
