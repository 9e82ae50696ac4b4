//! `config diff`: shows a [`Plan`].

use std::io::{self, Write};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use similar::TextDiff;

use super::plan::{Change, Plan};
use super::{failure, files_and_prefix, listed, read, warn_of_conflicts};
use crate::failure::{Failure, Outcome};
use crate::flags::Flags;
use crate::go;
use crate::insight::wants_json;
use crate::v3::client::Client;
use crate::v3::report::printable;

/// The exit codes of diff(1).
const DIFFERENT: u8 = 1;
pub(crate) const TROUBLE: u8 = 2;
pub(crate) const EXIT_CODES: [(u8, &str); 2] =
    [(DIFFERENT, "There are differences."), (TROUBLE, "There was an error.")];
/// After this time, diffs are still correct but no longer minimal.
const SEARCH_TIME: Duration = Duration::from_secs(2);

pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    match show(flags, out) {
        Ok(plan) if plan.changes.is_empty() => Ok(()),
        Ok(_) => Err(Failure { code: DIFFERENT, message: String::new() }),
        Err(failure) => Err(Failure { code: TROUBLE, ..failure }),
    }
}

fn show(flags: &Flags<'_>, out: &mut dyn Write) -> Result<Plan, Failure> {
    let (is_json, prunes) = (wants_json(flags)?, flags.is_set("prune"));
    let (files, prefix) = files_and_prefix(flags)?;
    let (live, revision) = read(&Client::open(flags, out)?, prefix, None).map_err(failure)?;
    let plan = Plan::new(prefix, &files, &live, prunes).map_err(failure)?;
    warn_of_conflicts(prefix, &files, &plan);
    if is_json {
        writeln!(out, "{}", as_json(&plan, revision))?;
        return Ok(plan);
    }
    let deadline = Instant::now() + SEARCH_TIME;
    for change in &plan.changes {
        write!(out, "{} {}\n{}", change.action(), go::quote(&change.key), hunks(change, deadline))?;
    }
    print_kept(&plan, prunes, out)?;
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
            // The library also ends a line at a lone carriage return.
            let text = diff.unified_diff().to_string().replace("\r\n", "\r");
            printable(&text.replace('\r', "\r\n"))
        }
        _ => format!("Binary value: {} bytes before, {} after.\n", old.len(), new.len()),
    }
}

/// Lists the keys that have no file, and are not deleted.
pub(super) fn print_kept(plan: &Plan, prunes: bool, out: &mut dyn Write) -> io::Result<()> {
    if plan.kept.is_empty() {
        return Ok(());
    }
    let reason = if prunes { "because they have a lease" } else { "without --prune" };
    let keys = listed(plan.kept.iter().map(|key| go::quote(key)));
    writeln!(out, "These keys have no file, and are kept {reason}:{keys}")
}

/// Keys are in base64, as in all JSON output of the v3 API.
pub(super) fn as_json(plan: &Plan, revision: i64) -> Value {
    let change = |it: &Change| json!({ "action": it.action(), "key": STANDARD.encode(&it.key) });
    json!({
        "revision": revision,
        "changes": Value::from_iter(plan.changes.iter().map(change)),
        "kept": Value::from_iter(plan.kept.iter().map(|key| STANDARD.encode(key))),
    })
}
