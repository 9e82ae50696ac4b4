//! The findings about a live import, which copies a running etcd cluster (the *source*) into this one.

use quorra_core::limits::IMPORT_GRACE_SECONDS;
use quorra_core::store::live_import::Phase;

use super::{Finding, Level};
use crate::api::View;
use crate::api::v3::admin::import_status;

pub(super) fn import(view: View<'_>) -> Option<Finding> {
    if !view.replica.is_importing() {
        return None;
    }
    let mut import = view.replica.state().live_import().cloned().unwrap_or_default();
    import.problem = view.replica.import_waits_for().unwrap_or(import.problem);
    let (follows, mend) = match import.phase {
        Phase::Aborted => (
            "This cluster will never accept writes. If the source has the data, stop this cluster and delete its data.",
            "",
        ),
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

pub(super) fn import_watch(view: View<'_>) -> Option<Finding> {
    let is_lost = view.replica.has_lost_import_watch();
    let status = (is_lost || view.replica.state().watches_source()).then(|| import_status(view))?;
    let (level, what, evidence) = match status.unverified.as_str() {
        "" if status.phase == Phase::Aborted.name() => return None,
        "" => (
            Level::Advice,
            "The source of the import is still running",
            format!(
                "It is fenced. Leases that are renewed there: {}.",
                status.renewed_leases.len()
            ),
        ),
        reason => {
            (Level::Warn, "The fence of the import is unverified", format!("The reason: {reason}."))
        }
    };
    let leases = match status.leases_suspended {
        true => format!(
            "The expiry of imported leases is suspended until the source answers, the watch is ended, or \
             it has been silent for {} minutes. ",
            IMPORT_GRACE_SECONDS / 60
        ),
        false => String::new(),
    };
    let follows = match status.phase == Phase::Aborted.name() {
        _ if is_lost => "Stop the source for good, and remove the --import-* flags.".into(),
        true => "A delayed fence may keep the source from accepting writes.".into(),
        false => {
            format!("{leases}Move the source's clients, stop it for good, and then end the watch.")
        }
    };
    let mend = "quorractl import status".into();
    Some(Finding {
        id: "import-watch",
        level,
        about: None,
        what: what.into(),
        evidence,
        follows,
        mend,
    })
}

pub(super) fn import_second_writer(view: View<'_>) -> Option<Finding> {
    /// The most keys that the finding names. `quorractl import status` lists more.
    const KEYS: usize = 10;
    let status = view.replica.state().watches_source().then(|| import_status(view))?;
    let keys =
        status.slipped_keys.iter().take(KEYS).map(|key| format!("\"{}\"", key.escape_ascii()));
    let (what, evidence) = match status.slipped_revisions {
        0 if !status.other_fence => return None,
        0 => (
            "Another cluster may have imported the same source",
            "The source has a CORRUPT alarm that is not this import's.".into(),
        ),
        count => (
            "The source of the import has accepted writes since the switch",
            // Name no keys while authentication is enabled: every user may read the findings, but not every
            // key.
            match view.replica.state().v3_auth().is_enabled() {
                true => format!("Revisions made there: {count}."),
                false => format!(
                    "Revisions made there: {count}. Their keys include: {}.",
                    Vec::from_iter(keys).join(", ")
                ),
            },
        ),
    };
    Some(Finding {
        id: "import-second-writer",
        level: Level::Bad,
        about: None,
        what: what.into(),
        evidence,
        follows: "This cluster lacks those writes. Repeat the ones that are needed here, before you stop \
                  the source and end the watch."
            .into(),
        mend: "quorractl import status".into(),
    })
}
