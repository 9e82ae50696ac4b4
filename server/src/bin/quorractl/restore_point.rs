//! The flags that select a point in a backup, and the progress line while it is read.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use clap::Arg;
use quorra::backup::{Location, Wanted};
use quorra_core::backup::{Goal, Piece};
use quorra_core::time::WallTime;

use crate::failure::Failure;
use crate::flags::{Flags, valued};
use crate::go;

pub(crate) fn key_file_flag() -> Arg {
    valued(
        "backup-key-file",
        "File with the age key that the backup is encrypted with [default: $ETCD_BACKUP_KEY_FILE].",
    )
    .value_name("FILE")
}

pub(crate) fn series_flag() -> Arg {
    let help = "Use only this series of the backup, as \"backup list\" names it. This is needed if two \
                clusters wrote to the same place.";
    valued("series", help).value_name("NAME")
}

pub(crate) fn key_file(flags: &Flags<'_>) -> Option<PathBuf> {
    let given = flags.text_or("backup-key-file", &["BACKUP_KEY_FILE"]).map(PathBuf::from);
    given.or_else(|| {
        std::env::var_os("ETCD_BACKUP_KEY_FILE").filter(|it| !it.is_empty()).map(PathBuf::from)
    })
}

pub(crate) fn location(text: &str) -> Result<Location, Failure> {
    Location::parse(text)
        .map_err(|reason| Failure::usage(format!("the backup's location is invalid: {reason}")))
}

pub(crate) fn wanted(source: &str, goal: Goal, flags: &Flags<'_>) -> Result<Wanted, Failure> {
    let (key_file, series) = (key_file(flags), flags.text("series").map(str::to_owned));
    Ok(Wanted { source: location(source)?, key_file, series, goal, on_progress: show_progress })
}

/// The value of a flag as a time in RFC 3339. Without an offset it is in UTC.
pub(crate) fn time(flag: &str, text: &str) -> Result<WallTime, Failure> {
    parse_time(text).ok_or_else(|| {
        Failure::usage(format!(
            "--{flag} must be a time such as 2026-03-01T12:30:00Z or 2026-03-01T13:30:00+01:00"
        ))
    })
}

fn parse_time(text: &str) -> Option<WallTime> {
    let text = text.trim().trim_end_matches(" UTC");
    let (local, east_minutes) = match text.split_at_checked(text.len().saturating_sub(6))? {
        (local, offset) if offset.starts_with(['+', '-']) && local.contains(':') => {
            let (hours, minutes) = offset[1..].split_once(':')?;
            let minutes =
                i64::from(hours.parse::<u8>().ok()?) * 60 + i64::from(minutes.parse::<u8>().ok()?);
            (local.trim_end(), if offset.starts_with('-') { -minutes } else { minutes })
        }
        _ => (text, 0),
    };
    let since = humantime::parse_rfc3339_weak(local).ok()?.duration_since(UNIX_EPOCH).ok()?;
    i64::try_from(since.as_nanos()).ok()?.checked_sub(east_minutes * 60_000_000_000).map(WallTime)
}

/// Replaces the progress line on a terminal. An empty text clears it.
pub(crate) fn show(text: &str) {
    if std::io::stderr().is_terminal() {
        eprint!("\r\x1b[K{text}");
    }
}

pub(crate) fn show_progress(piece: &Piece, bytes: u64) {
    let kind = if piece.taken().is_some() { "full backup at" } else { "log up to" };
    show(&format!("Reading the {kind} entry {}: {}", piece.end.index, go::humanize(bytes)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_may_have_an_offset() {
        let noon = Some(WallTime(12 * 3_600 * 1_000_000_000));
        for text in
            ["T12:00:00Z", " 12:00:00", " 12:00:00 UTC", "T13:30:00+01:30", "T07:00:00.0-05:00"]
        {
            assert_eq!(parse_time(&format!("1970-01-01{text}")), noon, "{text}");
        }
        for wrong in [
            "",
            "yesterday",
            "2026-03-01",
            "2026-03-01T12:30:00+1",
            "9999-01-01T00:00:00Z",
            "é12:00",
        ] {
            assert_eq!(parse_time(wrong), None, "{wrong}");
        }
    }
}
