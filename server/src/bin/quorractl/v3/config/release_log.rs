//! `config log`: lists the *releases* of a prefix, the records that `config apply --message` writes with its
//! changes.

use std::io::{self, BufWriter, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Command;
use serde::Serialize;
use serde_json::json;

use super::release::{self, Release};
use super::{failure, prefix_argument};
use crate::failure::Outcome;
use crate::flags::{Flags, count, verb};
use crate::go;
use crate::insight::wants_json;
use crate::v3::client::Client;
use crate::v3::only;
use crate::v3::options::invalid;
use crate::v3::report::{log, printable};

pub(super) fn command() -> Command {
    verb(
        "config log",
        "List the releases that config apply --message has recorded, newest first.",
        "PREFIX",
    )
    .arg(count("limit", "List at most this many releases [default: all]."))
    .after_help("This needs read permission on quorra-releases:PREFIX.")
}

#[derive(Serialize)]
struct Entry {
    release: u64,
    revision: i64,
    #[serde(flatten)]
    record: Release,
}

pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let prefix = prefix_argument(only(flags, "config log needs one prefix")?.as_bytes())?;
    let limit = match usize::try_from(flags.number("limit")) {
        Ok(0) => usize::MAX,
        limit => limit.map_err(|_| invalid("--limit must not be negative"))?,
    };
    let is_json = wants_json(flags)?;
    let pairs = release::read(&Client::open(flags, out)?, prefix).map_err(failure)?;
    let entries = pairs.iter().rev().filter_map(|pair| {
        let parsed =
            release::number_of(prefix, &pair.key).zip(serde_json::from_slice(&pair.value).ok());
        if parsed.is_none() {
            log(format_args!("Warning: skipped {}, which is not a release.", go::quote(&pair.key)));
        }
        parsed.map(|(release, record)| Entry { release, revision: pair.create_revision, record })
    });
    let (entries, mut out) = (Vec::from_iter(entries.take(limit)), BufWriter::new(out));
    if is_json {
        writeln!(out, "{}", json!({ "releases": entries }))?;
    } else if entries.is_empty() {
        writeln!(out, "{prefix:?} has no releases. config apply --message records one.")?;
    } else {
        entries.iter().try_for_each(|entry| print(entry, &mut out))?;
    }
    Ok(out.flush()?)
}

/// Prints one release. Its message is indented, so that the text cannot be mistaken for a change or for
/// another release.
fn print(Entry { release, revision, record }: &Entry, out: &mut dyn Write) -> io::Result<()> {
    let Release { note, created, updated, deleted, changes } = record;
    let (time, author) = (go::visible(&note.time), go::visible(&note.author));
    writeln!(out, "Release {release} at revision {revision}, {time}, by {author}")?;
    for line in note.message.lines() {
        writeln!(out, "    {}", printable(line))?;
    }
    for change in changes {
        let key = STANDARD.decode(&change.key).unwrap_or_else(|_| change.key.clone().into());
        writeln!(out, "  {} {}", go::visible(&change.action), go::quote(&key))?;
    }
    if created.saturating_add(*updated).saturating_add(*deleted) > changes.len() {
        writeln!(
            out,
            "  and more, in all {created} created, {updated} updated, {deleted} deleted"
        )?;
    }
    writeln!(out)
}
