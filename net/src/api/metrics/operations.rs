//! The metrics of the continuous backup, and of a live import from a running etcd cluster.

use quorra_core::store::live_import::Phase;
use quorra_core::time::WallTime;

use super::families::Families;
use crate::api::View;
use crate::api::v3::unverified_fence;

pub(super) fn put(families: &mut Families, view: View<'_>) {
    let status = view.replica.backups().map(|(_, status)| status.clone()).unwrap_or_default();
    let help = "1 if this member is the leader and takes backups (--backup-to), else 0.";
    families.gauge("quorra_backup_active", help, status.active_since.is_some().into());
    let help = "1 if the last attempt to store the log or a full backup has failed, else 0.";
    families.gauge("quorra_backup_failing", help, status.failure().is_some().into());
    let help = "The total number of failed attempts to read or write the backup target.";
    families.counter("quorra_backup_failures_total", help, status.failures);
    let help = "The Unix time up to which every write is in the backup. 0 unless this member takes \
                backups and knows it.";
    families.gauge(
        "quorra_backup_complete_timestamp_seconds",
        help,
        seconds(status.complete_until),
    );
    let help = "The Unix time of the newest verified full backup. 0 unless this member takes backups \
                and knows it.";
    families.gauge("quorra_backup_last_full_timestamp_seconds", help, seconds(status.last_full));
    put_cluster_backup(families, view);
    let help = "1 while writes are rejected because a live import is not finished, else 0.";
    families.gauge("quorra_importing", help, view.replica.is_importing().into());
    put_fence(families, view);
}

fn put_fence(families: &mut Families, view: View<'_>) {
    let state = view.replica.state();
    let help = "1 while an import may have fenced its source and has not switched, so that neither \
                accepts writes, else 0.";
    let phase = state.live_import().map(|import| import.phase);
    let is_switching = matches!(phase, Some(Phase::Finishing | Phase::Releasing));
    families.gauge("quorra_import_switching", help, is_switching.into());
    let help =
        "1 if the source of an import should be watched, but its fence cannot be checked, else 0.";
    let is_due = state.watches_source() || view.replica.has_lost_import_watch();
    let is_unverified = is_due && !unverified_fence(view).is_empty();
    families.gauge("quorra_import_fence_unverified", help, is_unverified.into());
    let help = "The revisions that the watched source of an import has made since the switch.";
    let watch = state.source_watch().filter(|_| state.watches_source());
    let slipped = watch.map_or(0, |watch| watch.observed.slipped_revisions);
    families.gauge("quorra_import_slipped_revisions", help, slipped as f64);
}

/// What every member knows about the backup.
fn put_cluster_backup(families: &mut Families, view: View<'_>) {
    let health = view.replica.backup_health();
    let help = "1 if any member has --backup-to, or the cluster has been backed up before, else 0.";
    families.gauge("quorra_backup_expected", help, health.is_some().into());
    let health = health.unwrap_or_default();
    let help = "1 if this member takes backups, or could if it became the leader, else 0.";
    let is_ready = health.fitness(view.replica.id()).is_ready();
    families.gauge("quorra_backup_can_take_over", help, is_ready.into());
    let help = "The age of the last restorable point, on every member. -1 if it knows none.";
    let age = health.complete.map_or(-1.0, |(_, age)| age.as_secs_f64());
    families.gauge("quorra_backup_age_seconds", help, age);
    let progress = health.progress.unwrap_or_default();
    let help = "The Unix time at which the leader last verified all kept pieces, or 0.";
    families.gauge("quorra_backup_verified_timestamp_seconds", help, seconds(progress.verified));
    let help = "1 if kept pieces are damaged or missing, or cannot be verified, else 0.";
    let is_damaged = !progress.losses.is_empty() || progress.check_failure.is_some();
    families.gauge("quorra_backup_damaged", help, is_damaged.into());
    let help = "1 if retention could not delete some files in its last run, else 0.";
    families.gauge("quorra_backup_prune_failing", help, progress.prune_failure.is_some().into());
}

fn seconds(time: Option<WallTime>) -> f64 {
    time.map_or(0.0, |time| time.0 as f64 / 1e9)
}
