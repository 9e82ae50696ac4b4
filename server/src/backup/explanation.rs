//! Says what cannot be restored from a backup, and what can.

use std::time::{Duration, UNIX_EPOCH};

use quorra_core::backup::{Catalog, Content, Damaged, Hole, Piece, RestoreError, Series};
use quorra_core::time::WallTime;

/// In RFC 3339 and UTC, exact enough for `--at-time` to select the same entry.
#[must_use]
pub fn timestamp(time: WallTime) -> String {
    humantime::format_rfc3339_nanos(UNIX_EPOCH + Duration::from_nanos(time.0.max(0).unsigned_abs()))
        .to_string()
}

/// The oldest time that a full backup restores. One that precedes the cluster's first write has no
/// time of its own, and counts from the start of its series.
#[must_use]
pub fn start_time(full: &Piece) -> WallTime {
    if full.end.time.0 > 0 { full.end.time } else { full.series.begun }
}

/// A sentence without its period.
#[must_use]
pub fn describe_hole(Hole { after, last }: Hole) -> String {
    match after.index.0 {
        0 => format!(
            "the full backup before entry {}, or its .verified file, is missing",
            last.next()
        ),
        _ => format!("the log piece with the entries {} to {last} is missing", after.index.next()),
    }
}

pub(super) fn describe_damage(Damaged { piece, reason }: &Damaged) -> String {
    format!("{piece} cannot be used: {reason}")
}

/// The warning for a restore that ends at `end`, before the time that was asked for.
pub(super) fn describe_end(catalog: &Catalog, series: Series, end: WallTime) -> String {
    let own = catalog.series().filter(|other| other.cluster == series.cluster);
    let starts = own.flat_map(|other| catalog.fulls(other)).map(start_time);
    match starts.filter(|start| *start > end).min().map(timestamp) {
        Some(next) => format!(
            "the backup has a gap from {} to {next}. Any writes in it are missing",
            timestamp(end)
        ),
        None => {
            format!("the backup has no write after {}. Any later ones are missing", timestamp(end))
        }
    }
}

pub(super) fn describe(error: &RestoreError) -> String {
    match error {
        RestoreError::TooEarly(None) => "there is no verified full backup".into(),
        RestoreError::TooEarly(Some(oldest)) => {
            let revision = match oldest.content {
                Content::Full { revision, .. } => format!(" with revision {revision},"),
                Content::Log { .. } => String::new(),
            };
            format!(
                "the backup does not go back that far. It starts{revision} at {}",
                timestamp(start_time(oldest))
            )
        }
        RestoreError::Ambiguous(one, other) => format!(
            "two clusters wrote to this backup at that time. Choose --series {one} or --series {other}"
        ),
        RestoreError::Unreached { last, damaged, hole } => {
            let hole = hole
                .as_ref()
                .map(|hole| format!("{}, or retention has deleted it", describe_hole(**hole)));
            let mut causes = Vec::from_iter(damaged.iter().map(describe_damage).chain(hole));
            if causes.is_empty() {
                causes.push("the backup ends before that revision".into());
            }
            let advice = match last {
                Some((point, revision)) => format!(
                    "The last point before it that can be restored is revision {revision}, at {}",
                    timestamp(point.time)
                ),
                None => "No earlier point of this series can be restored. If \"quorractl backup list\" shows \
                         another series, try it with --series".into(),
            };
            format!("{}. {advice}", causes.join("; "))
        }
    }
}
