//! The findings about the continuous backup. Every member knows them from the others' reports.

use quorra_core::backup::{Fitness, Health, Progress, Series};
use quorra_core::identity::MemberId;

use super::{Finding, Level, Standing, span};
use crate::api::View;

pub(super) fn all(standing: &Standing<'_>, view: View<'_>) -> Vec<Finding> {
    let Some(health) = view.replica.backup_health() else { return Vec::new() };
    let leader = view.replica.raft().leader();
    let mut found = Vec::from_iter(leader.and_then(|leader| old(&health, leader, standing)));
    if !is_abandoned(&health) {
        let others = health.members.iter().filter(|(id, _)| Some(*id) != leader);
        found.extend(others.filter_map(|(id, fitness)| takeover(standing.name(*id), fitness)));
    }
    if let Some(progress) = &health.progress {
        found.extend([damaged, other_history, unpruned].iter().filter_map(|rule| rule(progress)));
    }
    found
}

fn warning(id: &'static str, what: &str, evidence: String, follows: &str) -> Finding {
    let (what, follows) = (what.into(), follows.into());
    Finding { id, level: Level::Warn, about: None, what, evidence, follows, mend: String::new() }
}

/// Whether no member is known to have a backup target (`--backup-to`) any more.
fn is_abandoned(health: &Health) -> bool {
    health.members.iter().all(|(_, it)| matches!(it, Fitness::NoTarget | Fitness::Unknown))
}

fn old(health: &Health, leader: MemberId, standing: &Standing<'_>) -> Option<Finding> {
    const LOG: &str =
        "Newer writes cannot be restored. The leader retries, and catches up by itself.";
    const FULL: &str = "The log is still stored, but a restore takes longer and longer.";
    let (what, cause, follows) = match &health.progress {
        None if *health.fitness(leader) == Fitness::NoTarget => (
            "The backup has stopped",
            format!("The leader, {}, has no --backup-to.", standing.name(leader)),
            "Newer writes cannot be restored. Give every member the backup flags. To end the backup \
             for good, remove them from all members, and run \"quorractl backup forget\".",
        ),
        Some(Progress { log_failure: Some(failure), .. }) => {
            ("The backup is failing", format!("The last error is: {failure}."), LOG)
        }
        Some(Progress { is_lagging: true, .. }) => (
            "The backup is lagging",
            "The target does not respond, or accepts data too slowly.".into(),
            LOG,
        ),
        Some(Progress { full_failure: Some(failure), .. }) => {
            ("Full backups are failing", format!("The last error is: {failure}."), FULL)
        }
        Some(Progress { is_full_overdue: true, .. }) => (
            "A full backup is overdue",
            "Check the leader's disk space and its upload speed.".into(),
            FULL,
        ),
        _ => return None,
    };
    let place = if health.target.is_empty() { "the target" } else { &health.target };
    let reach = match health.complete.map(|(_, age)| age.as_nanos().try_into().unwrap_or(i64::MAX))
    {
        Some(age) => format!("is complete until {} ago", span(age)),
        None => "has not been updated since this member started".into(),
    };
    Some(warning("backup-old", what, format!("The backup in {place} {reach}. {cause}"), follows))
}

fn takeover(name: String, fitness: &Fitness) -> Option<Finding> {
    let unable = format!("{name} could not take over the backup");
    let stops = "If it becomes the leader, its writes do not reach the backup.";
    let (what, evidence, follows) = match fitness {
        Fitness::NoTarget => (unable, "It has no --backup-to.".into(), stops),
        Fitness::Unable(reason) => (unable, format!("Its check has failed: {reason}."), stops),
        Fitness::UnusedKey => (
            format!("The backup is not encrypted, although {name} has a key"),
            "The leader has no --backup-key-file.".into(),
            "All values reach the target in plaintext. Give every member the same key file.",
        ),
        _ => return None,
    };
    Some(Finding { about: Some(name), ..warning("backup-takeover", &what, evidence, follows) })
}

fn damaged(progress: &Progress) -> Option<Finding> {
    let (what, evidence, follows) = match (&progress.losses[..], &progress.check_failure) {
        ([], Some(failure)) if progress.log_failure.is_none() => (
            "The backup cannot be verified",
            format!("The last error is: {failure}."),
            "A restore may fail in the same way, and a loss would go unnoticed.",
        ),
        ([], _) => return None,
        (losses, _) => (
            "Parts of the backup are damaged or missing",
            format!("The leader has found that {}.", losses.join("; ")),
            "Some points that --backup-keep covers may be lost. Find out what deletes or changes \
             files in the target, and keep old keys in --backup-key-file.",
        ),
    };
    let mend = "quorractl backup verify".into();
    Some(Finding { mend, ..warning("backup-damaged", what, evidence, follows) })
}

fn names(series: &[Series]) -> String {
    Vec::from_iter(series.iter().map(Series::to_string)).join(", ")
}

fn other_history(progress: &Progress) -> Option<Finding> {
    progress.rivals.first()?;
    let what = "Another history has written to the backup target";
    let evidence = format!("Its series include {}.", names(&progress.rivals));
    let follows = "A restore needs --series. If this cluster was started empty by mistake, the other \
                   history holds its data. If both have one history ID, a copy of a disk has run, and the series \
                   also holds this cluster's earlier backups. If it is a drill's, stop that, and delete \
                   the series with \"quorractl backup prune\".";
    let mend = "quorractl backup list".into();
    Some(Finding { mend, ..warning("backup-other-history", what, evidence, follows) })
}

fn unpruned(progress: &Progress) -> Option<Finding> {
    let (evidence, follows, mend) = match (&progress.prune_failure, progress.leftovers.first()) {
        (Some(failure), _) => (
            format!("The last error is: {failure}."),
            "The backup is intact, but it grows until the members may delete its files.",
            String::new(),
        ),
        (None, series) => (
            format!(
                "These series belong to an earlier history, or name none: {}.",
                names(&progress.leftovers)
            ),
            "Retention never deletes them, and a restore may ask for --series. They may hold the only copy \
             of writes that this cluster lacks. A dry run counts those.",
            format!("quorractl backup prune --series {} --dry-run", series?),
        ),
    };
    let finding = warning("backup-unpruned", "Old backups are not deleted", evidence, follows);
    Some(Finding { level: Level::Advice, mend, ..finding })
}
