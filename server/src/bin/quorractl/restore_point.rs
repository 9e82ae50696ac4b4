//! The flags that select a point in a backup, and the progress line while it is read.

mod time;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::Arg;
use jiff::tz::{Offset, TimeZone};
use quorra::jobs::backup::{Access, Location};
use quorra::restore::Wanted;
use quorra_core::backup::{Goal, Piece, PointName};
use quorra_core::time::WallTime;

use crate::failure::Failure;
use crate::flags::{Flags, boolean, valued};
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

pub(crate) fn metadata_flag() -> Arg {
    boolean(
        "backup-use-metadata-service",
        "If no credentials for the bucket are configured, request them from the cloud's metadata \
         service [default: $ETCD_BACKUP_USE_METADATA_SERVICE].",
    )
}

/// Reads [`metadata_flag`], or else the server's variable `ETCD_BACKUP_USE_METADATA_SERVICE`.
pub(crate) fn access(flags: &Flags<'_>) -> Result<Access, Failure> {
    let name = "BACKUP_USE_METADATA_SERVICE";
    let given = flags.bool_or("backup-use-metadata-service", name).map_err(Failure::usage)?;
    let mut access = Access::default();
    access.use_metadata_service = match (given, std::env::var(format!("ETCD_{name}"))) {
        (None, Ok(text)) if !text.is_empty() => go::parse_bool(&text)
            .map_err(|_| Failure::usage(format!("ETCD_{name} must be true or false")))?,
        (given, _) => given.unwrap_or_default(),
    };
    Ok(access)
}

pub(crate) fn location(text: &str) -> Result<Location, Failure> {
    // Check for a file first, because a name with a colon could be mistaken for HOST:PATH.
    if Path::new(text).is_file() {
        return Ok(Location::Directory(text.into()));
    }
    Location::parse(text)
        .map_err(|reason| Failure::usage(format!("the backup's location is invalid: {reason}")))
}

pub(crate) fn wanted(source: &str, goal: Goal, flags: &Flags<'_>) -> Result<Wanted, Failure> {
    let (key_file, series) = (key_file(flags), flags.text("series").map(str::to_owned));
    Ok(Wanted { source: location(source)?, key_file, series, goal, on_progress: show_progress })
}

/// Checks the flags that select a point, for any subcommand that has them, and prints to stderr how
/// a time is read.
pub(crate) fn check(flags: &Flags<'_>) -> Result<(), Failure> {
    // An empty value usually comes from a shell variable that is not set. The default would then
    // restore something other than what was meant.
    for flag in ["at-time", "at-point", "to-time", "series", "from-backup"] {
        if flags.given_text(flag) == Some("") {
            return Err(Failure::usage(format!(
                "--{flag} is empty. Give it a value, or leave it out"
            )));
        }
    }
    for flag in ["at-time", "to-time"] {
        let Some(text) = flags.given_text(flag) else { continue };
        let time::Time { timestamp, has_zone, .. } = parse_time(flag, text)?;
        if flags.text_or("write-out", &["WRITE_OUT"]) != Some("json") {
            eprintln!("Reading --{flag} as {} UTC.", timestamp.strftime("%F %T%.f"));
        }
        let local = timestamp.to_zoned_datetime(TimeZone::system());
        if !has_zone && local.offset() != Offset::UTC {
            let offset = local.strftime("%:z");
            eprintln!(
                "Warning: --{flag} has no time zone, so it is UTC. For this host's zone, append {offset}."
            );
        }
    }
    Ok(())
}

/// Reads the value of `--at-point`.
pub(crate) fn point(text: &str, flags: &Flags<'_>) -> Result<PointName, Failure> {
    let name = PointName::parse(text.trim()).ok_or_else(|| {
        Failure::usage(format!(
            "--at-point {text:?} is invalid. Give SERIES@INDEX, as \"backup list\" or a dry run prints it"
        ))
    })?;
    match flags.text("series").is_some_and(|series| series != name.series.to_string()) {
        true => Err(Failure::usage("--at-point names another series than --series. Give only one")),
        false => Ok(name),
    }
}

/// Parses the time in a flag's value. If the text stands for a whole millisecond, returns the end of it.
pub(crate) fn time(flag: &str, text: &str) -> Result<WallTime, Failure> {
    Ok(parse_time(flag, text)?.last)
}

fn parse_time(flag: &str, text: &str) -> Result<time::Time, Failure> {
    time::parse(text, &TimeZone::system())
        .map_err(|reason| Failure::usage(format!("--{flag} {text:?} is invalid: {reason}")))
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
