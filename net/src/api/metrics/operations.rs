//! Continuous backup and a live import.

use quorra_core::time::WallTime;

use super::families::Families;
use crate::api::View;

pub(super) fn put(families: &mut Families, view: View<'_>) {
    let status = view.replica.backups().map(|(_, status)| status.clone()).unwrap_or_default();
    let seconds = |time: Option<WallTime>| time.map_or(0.0, |time| time.0 as f64 / 1e9);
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
    let help = "1 while writes are rejected because a live import is not finished, else 0.";
    families.gauge("quorra_importing", help, view.replica.is_importing().into());
}
