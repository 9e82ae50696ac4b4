//! `config diff`: shows a [`Plan`].

use std::io::Write;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Command;
use serde_json::{Value, json};
use similar::TextDiff;

use super::desired::{self, Desired};
use super::plan::{Change, Plan};
use super::{failure, read};
use crate::exclusions::{Line, Patterns};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, byte_verb, repeated};
use crate::go;
use crate::insight::wants_json;
use crate::v3::client::Client;
use crate::v3::report::printable;

/// The exit codes of diff(1).
const DIFFERENT: u8 = 1;
pub(crate) const TROUBLE: u8 = 2;
pub(crate) const EXIT_CODES: [(u8, &str); 2] =
    [(DIFFERENT, "There are differences."), (TROUBLE, "There was an error.")];
/// The time limit of the search for a minimal diff. After it, diffs are still correct but may be longer.
const SEARCH_TIME: Duration = Duration::from_secs(2);

pub(super) fn command() -> Command {
    let mask = "Print only the sizes of the values whose keys match this pattern, which is written as \
                for --exclude. Can be repeated.";
    byte_verb("config diff", "Show what config apply would change.", "DIRECTORY... PREFIX")
        .args(desired::flags())
        .arg(repeated("mask", mask).value_name("PATTERN"))
        .arg(boolean(
            "show-deleted",
            "Print the values that --prune would delete, not only their sizes.",
        ))
        .after_help("The exit code is 0 without differences, 1 with them, and 2 for an error.")
}

pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    match show(flags, out) {
        Ok(plan) if plan.changes.is_empty() => Ok(()),
        Ok(_) => Err(Failure { code: DIFFERENT, message: String::new() }),
        Err(failure) => Err(Failure { code: TROUBLE, ..failure }),
    }
}

fn show(flags: &Flags<'_>, out: &mut dyn Write) -> Result<Plan, Failure> {
    let (is_json, desired) = (wants_json(flags)?, Desired::of_flags(flags)?);
    desired::check_patterns(flags, "mask", &desired.paths, desired.prefix).map_err(failure)?;
    let masked = Patterns::new(desired.prefix, &Line::of_flag(flags, "mask")).map_err(failure)?;
    let (live, revision) =
        read(&Client::open(flags, out)?, desired.prefix, None).map_err(failure)?;
    let plan = desired.plan(&live).map_err(failure)?;
    desired.warn_of_conflicts(&plan);
    if is_json {
        let mut json = as_json(&plan, revision);
        json["plan"] = plan.digest().into();
        writeln!(out, "{json}")?;
        return Ok(plan);
    }
    let deadline = Instant::now() + SEARCH_TIME;
    for change in &plan.changes {
        let name = &change.key[desired.prefix.len()..];
        // A key without a file may be a secret that was put by hand.
        let is_hidden = change.new.is_none() && !flags.is_set("show-deleted")
            || masked.matches(name)
            || desired.is_git_ignored_above(name);
        let details = if is_hidden { sizes("Hidden", change) } else { hunks(change, deadline) };
        write!(out, "{} {}\n{details}", change.action(), go::quote(&change.key))?;
    }
    writeln!(out, "{}Plan: {}", desired.describe_kept(&plan), plan.digest())?;
    match plan.counts() {
        [0, 0, 0] => writeln!(out, "No differences at revision {revision}.")?,
        [created, updated, deleted] => writeln!(
            out,
            "At revision {revision}: {created} to create, {updated} to update, {deleted} to delete."
        )?,
    }
    Ok(plan)
}

fn hunks(change: &Change, deadline: Instant) -> String {
    let [old, new] = [&change.old, &change.new].map(|it| it.as_deref().unwrap_or_default());
    match [old, new].map(|bytes| str::from_utf8(bytes).ok().filter(|it| !it.contains('\0'))) {
        [Some(old), Some(new)] => {
            let diff = TextDiff::configure().deadline(deadline).diff_lines(old, new);
            // The diff library also ends a line at a lone carriage return, so add a newline after each of
            // those.
            let text = diff.unified_diff().to_string().replace("\r\n", "\r");
            printable(&text.replace('\r', "\r\n"))
        }
        _ => sizes("Binary", change),
    }
}

fn sizes(kind: &str, change: &Change) -> String {
    let [old, new] = [&change.old, &change.new].map(|it| it.as_deref().unwrap_or_default().len());
    format!("{kind} value: {old} bytes before, {new} after.\n")
}

/// The plan as JSON. Keys are in base64, as in all JSON output of the v3 API.
pub(super) fn as_json(plan: &Plan, revision: i64) -> Value {
    let change = |it: &Change| json!({ "action": it.action(), "key": STANDARD.encode(&it.key) });
    json!({
        "revision": revision,
        "changes": Value::from_iter(plan.changes.iter().map(change)),
        "kept": Value::from_iter(plan.kept.iter().map(|key| STANDARD.encode(key))),
    })
}
