//! `undo`: reverts keys to an older revision.
//!
//! It finds the keys that have changed since that revision, and writes the old values in transactions that
//! compare revisions, so concurrent writes are not overwritten. An undo is an ordinary write, and can itself
//! be undone.

mod backup;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use clap::{ArgGroup, Command};
use quorra::util::shell;
use quorra_net::grpc::Code;
use serde_json::{Value, json};

use self::write::{Done, carry_out};
use super::source::{Source, decoded, encoded, list, number};
use super::{ERROR, WARNING, history, only, wants_json};
use crate::api::Api;
use crate::exclusions::{self, Exclusions};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, number as number_flag, valued, verb};
use crate::restore_point::{self, key_file_flag, metadata_flag, series_flag};
use crate::v3::request_bytes_max;
use crate::{endpoints, go};

/// The most keys in one range read, and in one transaction if the undo must be split into several.
const BATCH: usize = 50;
/// How many keys a warning or the confirmation prompt lists.
const SHOWN_KEYS: usize = 20;
const TOO_LONG_AGO: &str = "Error: that revision has been compacted, so it cannot be restored. If there is a backup, use --from-backup";
const UNDATED: &str = "came from a snapshot without timestamps, so it may be newer than";
/// How long to wait for a lagging member to catch up.
const PATIENCE: Duration = Duration::from_secs(5);

const ABOUT: &str = "\
Without --rev, --ago or --to-time, undo reverts the last change of KEY. It can go back to the last \
compaction, and with --from-backup to any point of a backup. At the end it prints the command that reverses the change. \
Up to about 4,000 keys are reverted in one revision. undo warns if it needs several.

A key that had a lease is restored only if it still has the same lease. With --prefix, a key that is \
attached to a live lease is never deleted, because it may be a lock. Skipped keys are listed, and the \
exit code is 1. A key that another client changes while undo runs is left alone, and the exit code is 2.

  quorractl undo /app/config
  quorractl undo --prefix /app/ --ago 10m --dry-run";

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let prefix = "Revert all keys that have KEY as their prefix. Needs --rev, --ago or --to-time.";
    let revision = "Revert to this revision, from the last compaction up to the current revision.";
    let ago = "Revert to the state this long ago, such as 90s, 10m or 2h.";
    let time = "Revert to the state at this time, in UTC, such as 2026-03-01T12:30:00Z.";
    let backup = "Read the old values from this backup or snapshot file, which is loaded into memory. \
                  Needs --rev, --ago or --to-time.";
    let yes = "Do not ask before --prefix deletes keys. undo asks only at a terminal.";
    verb("undo", "Revert a key, or all keys with a prefix, to an older revision.", "KEY")
        .arg(boolean("prefix", prefix))
        .arg(number_flag("rev", revision).value_name("REVISION"))
        .arg(valued("ago", ago).value_name("DURATION").value_parser(go::parse_duration))
        .arg(valued("to-time", time).value_name("TIME"))
        .group(ArgGroup::new("when").args(["rev", "ago", "to-time"]))
        .arg(valued("from-backup", backup).value_name("SOURCE"))
        .args([key_file_flag(), metadata_flag(), series_flag()])
        .args(exclusions::flags())
        .arg(boolean("dry-run", "List the keys that would change, and change nothing."))
        .arg(boolean("yes", yes))
        .after_help(ABOUT)
}

/// The write that reverts one key.
#[derive(Debug, PartialEq, Eq)]
struct Reversal {
    key: Vec<u8>,
    /// The key's current mod revision, or zero if it does not exist.
    now: i64,
    /// The value to restore. `None` if the key did not exist.
    then: Option<Vec<u8>>,
    /// The lease that the key had at the older revision, and still has. Zero means no lease.
    lease: i64,
}

/// Runs the subcommand.
pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let key = only(flags, "one key, or --prefix and one prefix")?;
    let excluded =
        Exclusions::of_flags(flags, &[key]).map_err(|it| Failure::usage(it.to_string()))?;
    let key = key.as_bytes();
    let (is_json, mut source) = (wants_json(flags)?, Source::open(flags, out)?);
    let mut unread = std::io::sink();
    let (out, json_out): (&mut dyn Write, &mut dyn Write) =
        if is_json { (&mut unread, out) } else { (out, &mut unread) };
    // Writes after this revision are concurrent with the undo, and are preserved.
    let present = present(&mut source, key)?;
    let (mut steps, mut leased) = (Vec::new(), Vec::new());
    let is_prefix = flags.is_set("prefix");
    let (revision, plans) = match flags.text("from-backup") {
        Some(_) => backup::plans(&mut source, key, present, flags)?,
        None => {
            let span = (target(&mut source, key, (present, flags), out)?, present);
            let changed = Vec::from_iter(changed_since(&mut source, key, is_prefix, span)?);
            let plans = plans(&mut source, &changed, is_prefix, span)?;
            (span.0, changed.into_iter().zip(plans).collect())
        }
    };
    for (key, plan) in plans.into_iter().filter(|(key, _)| !excluded.contains(key)) {
        match plan {
            Plan::Write(step) => steps.push(step),
            Plan::Leased => leased.push((key, "it is no longer attached to the lease it had")),
            Plan::Held => leased.push((key, "it has a live lease, and may be a lock")),
            Plan::Nothing => {}
        }
    }
    if is_prefix {
        warn_of_reach(key, &steps);
    }
    let is_dry = flags.is_set("dry-run");
    if is_prefix && !is_dry && !flags.is_set("yes") && std::io::stdin().is_terminal() {
        out.flush()?;
        confirm(&steps)?;
    }
    let done = match is_dry {
        true => Done { written: steps.iter().collect(), ..Done::default() },
        false => carry_out(&mut source, &steps, (key, present), request_bytes_max(flags)?),
    };
    let folders = by_folder(&done.written);
    if is_dry {
        for step in &steps {
            let what = if step.then.is_some() { "restore" } else { "delete" };
            writeln!(out, "{what:<8} {}", go::quote(&step.key))?;
        }
        for (folder, (back, deleted)) in &folders {
            writeln!(out, "Prefix {}: {back} to restore, {deleted} to delete.", go::quote(folder))?;
        }
    }
    let back = done.written.iter().filter(|step| step.then.is_some()).count();
    let deleted = done.written.len() - back;
    writeln!(out, "{}", summary(revision, (back, deleted), is_dry, done.may_be_partial))?;
    for (key, why) in &leased {
        writeln!(out, "Skipped {}: {why}.", go::quote(key))?;
    }
    let has_written = !is_dry && (!done.written.is_empty() || done.may_be_partial);
    let reverse = has_written.then(|| reversing_command(key, present, flags));
    if let Some(command) = &reverse {
        writeln!(out, "To reverse this, run: {command}")?;
    }
    let folders = folders.iter().map(|(folder, (back, deleted))| json!({ "folder": encoded(folder), "put_back": back, "deleted": deleted }));
    let told = json!({
        "revision": revision, "dry_run": is_dry, "reverse": reverse, "put_back": back, "deleted": deleted,
        "split": done.is_split, "leased": leased.len(), "folders": Value::from_iter(folders),
        "left": Value::from_iter(leased.iter().map(|(key, _)| encoded(key))),
        "changed_meanwhile": Value::from_iter(done.lost.iter().map(|step| encoded(&step.key))),
    });
    writeln!(json_out, "{told}")?;
    if let Some(failure) = done.failure {
        return Err(failure);
    }
    match done.lost.is_empty() {
        true if leased.is_empty() => Ok(()),
        true => Err(Failure { code: WARNING, message: String::new() }),
        false => {
            let lost: Vec<_> = done.lost.iter().map(|step| go::quote(&step.key)).collect();
            let text = format!(
                "Error: another client changed these keys, so they were not reverted: {}",
                lost.join(", ")
            );
            Err(Failure::new(ERROR, text))
        }
    }
}

/// Warns if a prefix such as `/app` also reaches keys outside `/app/`, or is empty. That may be intended, but
/// often comes from a typo or an unset variable.
fn warn_of_reach(prefix: &[u8], steps: &[Reversal]) {
    if prefix.ends_with(b"/") {
        return;
    }
    let is_outside =
        |key: &&[u8]| prefix.is_empty() || key.get(prefix.len()).is_some_and(|it| *it != b'/');
    let others =
        BTreeSet::from_iter(steps.iter().map(|it| &it.key[..]).filter(is_outside).map(|key| {
            let slash = memchr::memchr_iter(b'/', key).find(|at| *at > prefix.len());
            slash.map_or(key, |at| &key[..=at])
        }));
    if prefix.is_empty() {
        eprintln!("Warning: the prefix is empty, so undo reaches every key in the cluster.");
    } else if !others.is_empty() {
        eprintln!(
            "Warning: the prefix {} does not end with a slash, so it also reaches:",
            go::quote(prefix)
        );
    }
    others.iter().take(SHOWN_KEYS).for_each(|key| eprintln!("  {}", go::quote(key)));
    if others.len() > SHOWN_KEYS {
        eprintln!("  and {} more (--dry-run lists them all)", others.len() - SHOWN_KEYS);
    }
}

/// The line that counts the restored and the deleted keys.
fn summary(revision: i64, counts: (usize, usize), is_dry: bool, has_failed: bool) -> String {
    let (restored, deleted) = (keys(counts.0), keys(counts.1));
    if is_dry {
        format!(
            "Dry run: reverting to revision {revision} would restore {restored} and delete {deleted}."
        )
    } else if has_failed {
        // The transaction that failed may have been applied.
        format!(
            "Partly reverted to revision {revision}: restored at least {restored} and deleted at \
             least {deleted}."
        )
    } else if counts == (0, 0) {
        format!("No key was reverted to revision {revision}.")
    } else {
        format!("Reverted to revision {revision}: restored {restored} and deleted {deleted}.")
    }
}

fn keys(count: usize) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

/// Shows the keys that would be deleted, and asks. Fails unless the answer is yes.
fn confirm(steps: &[Reversal]) -> Outcome {
    let deleted = Vec::from_iter(steps.iter().filter(|step| step.then.is_none()));
    if deleted.is_empty() {
        return Ok(());
    }
    eprintln!("These keys did not exist at that revision, and will be deleted:");
    deleted.iter().take(SHOWN_KEYS).for_each(|step| eprintln!("  {}", go::quote(&step.key)));
    if deleted.len() > SHOWN_KEYS {
        eprintln!("  and {} more (--dry-run lists them all)", deleted.len() - SHOWN_KEYS);
    }
    eprint!(
        "Delete {} and restore {}? [y/N] ",
        keys(deleted.len()),
        keys(steps.len() - deleted.len())
    );
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(WARNING, "Nothing was changed.")),
    }
}

/// The command that returns the keys to `revision`. It repeats the endpoints, but no credentials.
fn reversing_command(key: &[u8], revision: i64, flags: &Flags<'_>) -> String {
    let (endpoints, revision) = (endpoints::given(flags).join(","), revision.to_string());
    let key = String::from_utf8_lossy(key);
    let mut words = vec!["quorractl"];
    if !endpoints.is_empty() {
        words.extend(["--endpoints", &endpoints]);
    }
    words.extend(["undo", "--rev", &revision]);
    words.extend(flags.is_set("prefix").then_some("--prefix"));
    for flag in ["--exclude", "--exclude-from"] {
        words.extend(flags.texts(&flag[2..]).into_iter().flat_map(|value| [flag, value]));
    }
    words.extend(key.starts_with('-').then_some("--"));
    words.push(&key);
    Vec::from_iter(words.into_iter().map(shell::quote)).join(" ")
}

/// The numbers of restored and deleted keys, by parent prefix.
fn by_folder<'a>(steps: &[&'a Reversal]) -> BTreeMap<&'a [u8], (usize, usize)> {
    let mut folders = BTreeMap::new();
    for step in steps {
        let end = step.key.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        let (back, deleted) = folders.entry(&step.key[..end]).or_default();
        *(if step.then.is_some() { back } else { deleted }) += 1;
    }
    folders
}

/// The present revision.
fn present(source: &mut Source, key: &[u8]) -> Result<i64, Failure> {
    // An empty key is invalid, so use the smallest valid one.
    let key = if key.is_empty() { &[0] } else { key };
    let told = source.call("kv/range", &json!({ "key": encoded(key), "count_only": true }))?;
    Ok(number(&told["header"]["revision"]))
}

/// Repeats a local read, rotating through the endpoints, until a member has reached revision `present`.
fn look(source: &mut Source, call: &str, asked: &Value, present: i64) -> Result<Value, Failure> {
    let until = Instant::now() + PATIENCE;
    loop {
        let told = source.call(call, asked)?;
        if number(&told["header"]["revision"]) >= present {
            return Ok(told);
        }
        if Instant::now() > until {
            let text = "Error: this member has too much replication lag: use another endpoint";
            return Err(Failure::new(ERROR, text));
        }
        source.pass_over();
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// The revision to go back to.
fn target(
    source: &mut Source,
    key: &[u8],
    (present, flags): (i64, &Flags<'_>),
    out: &mut dyn Write,
) -> Result<i64, Failure> {
    if let Some(revision) = flags.given_number("rev") {
        return match (1..=present).contains(&revision) {
            true => Ok(revision),
            false => Err(Failure::usage(format!(
                "--rev must be between 1 and {present}, the current revision"
            ))),
        };
    }
    if let Some(asked) = moment(flags)? {
        let told = look(source, "quorra/times", &asked, present)?;
        // A member of an older version ignores the request's `at` field. It returns all its recorded times,
        // oldest first, instead of one.
        if !told["points"][1].is_null() {
            return Err(Failure::new(
                ERROR,
                "Error: this member's version does not support --to-time: use --ago",
            ));
        }
        let point = &told["points"][0];
        if point.is_null() {
            return Err(Failure::new(ERROR, TOO_LONG_AGO));
        }
        let (time, revision) = (history::utc(number(&point["time"])), number(&point["revision"]));
        match point["undated"] == true {
            true => writeln!(out, "Revision {revision} {UNDATED} {time} UTC.")?,
            false => writeln!(out, "Revision {revision} was current at {time} UTC.")?,
        }
        return Ok(revision.min(present));
    }
    if flags.is_set("prefix") {
        return Err(Failure::usage("--prefix needs --rev, --ago or --to-time"));
    }
    let before = present.saturating_add(1).to_string();
    let asked = json!({ "key": encoded(key), "before": before, "limit": 1 });
    let told = look(source, "quorra/history", &asked, present)?;
    match number(&told["versions"][0]["mod_revision"]) {
        0 => {
            Api::V3.hint(&String::from_utf8_lossy(key), source.answering().1, flags);
            Err(Failure::new(ERROR, "Error: this key has no history"))
        }
        newest => Ok(newest - 1),
    }
}

/// The body of the `quorra/times` request, which maps a time to a revision. `None` without `--to-time` or
/// `--ago`.
fn moment(flags: &Flags<'_>) -> Result<Option<Value>, Failure> {
    let millis = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX).max(1);
    let Some(text) = flags.text("to-time") else {
        return Ok(flags.duration("ago").map(|ago| json!({ "ago": millis(ago).to_string() })));
    };
    let at = restore_point::time("to-time", text)?.0 / 1_000_000;
    Ok(Some(json!({ "at": at.max(1).to_string() })))
}

/// The keys that have changed between two revisions.
fn changed_since(
    source: &mut Source,
    key: &[u8],
    is_prefix: bool,
    (revision, present): (i64, i64),
) -> Result<BTreeSet<Vec<u8>>, Failure> {
    let mut changed = BTreeSet::new();
    if !is_prefix {
        changed.insert(key.to_vec());
        return Ok(changed);
    }
    let (mut from, mut passed) = (json!(revision.saturating_add(1).to_string()), json!("0"));
    loop {
        let asked = json!({
            "prefix": encoded(key), "from": from, "told": passed, "to": present.to_string(), "limit": 1000,
        });
        let told = look(source, "quorra/changes", &asked, present)?;
        if revision < number(&told["header"]["compact_revision"]) {
            return Err(Failure::new(ERROR, TOO_LONG_AGO));
        }
        let changes = told["changes"].as_array().into_iter().flatten();
        changed.extend(changes.map(|change| decoded(&change["key"])));
        match &told["next"] {
            Value::Null => return Ok(changed),
            next => (from, passed) = (next.clone(), told["told"].clone()),
        }
        if passed.is_null() {
            passed = json!("0");
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Write(Reversal),
    /// The key's old lease has ended or was detached. It is not restored, because a released lock must not
    /// reappear.
    Leased,
    /// The key is new and has a live lease. It is deleted only if named explicitly, not by `--prefix`.
    Held,
    Nothing,
}

/// Keys in their order, each with its plan.
type Plans = Vec<(Vec<u8>, Plan)>;

/// A plan for each of these keys, which are in order.
fn plans(
    source: &mut Source,
    keys: &[Vec<u8>],
    is_prefix: bool,
    (revision, present): (i64, i64),
) -> Result<Vec<Plan>, Failure> {
    let (mut plans, mut count) = (Vec::new(), 1);
    while plans.len() < keys.len() {
        let rest = &keys[plans.len()..];
        let now = read(source, &rest[..count.min(rest.len())], present)?;
        let then = read(source, &rest[..now.len()], revision)?;
        // Adapt the batch size: a range read wastes work on any unchanged keys between the wanted ones.
        count = BATCH.min(2 * then.len());
        let versions = rest.iter().zip(now.iter().zip(&then));
        plans.extend(versions.map(|(key, (now, then))| plan(key.clone(), is_prefix, now, then)));
    }
    Ok(plans)
}

/// Reads as many of the leading `keys` at `revision` as one range request covers, at least one. A missing key
/// yields null.
fn read(source: &mut Source, keys: &[Vec<u8>], revision: i64) -> Result<Vec<Value>, Failure> {
    let mut asked =
        json!({ "key": encoded(&keys[0]), "revision": revision.to_string(), "limit": keys.len() });
    if let [_, .., last] = keys {
        asked["range_end"] = encoded(&[last, &[0][..]].concat()).into();
    }
    let told = source.try_call("kv/range", &asked).map_err(|error| match error.code {
        // The revision is not in the future, so it has been compacted.
        Some(Code::OutOfRange) => Failure::new(ERROR, TOO_LONG_AGO),
        _ => error.failure,
    })?;
    let found = BTreeMap::from_iter(list(&told["kvs"]).iter().map(|it| (decoded(&it["key"]), it)));
    let end = found.keys().next_back().filter(|_| told["more"] == true);
    let covered = keys.iter().take_while(|key| end.is_none_or(|end| *key <= end));
    Ok(covered.map(|key| found.get(key).copied().cloned().unwrap_or_default()).collect())
}

/// Plans how to revert a key from `now` to `then`. Null means that the key does not exist.
fn plan(key: Vec<u8>, is_prefix: bool, now: &Value, then: &Value) -> Plan {
    let (made_now, made_then) = (number(&now["mod_revision"]), number(&then["mod_revision"]));
    let is_same = ["value", "lease"].iter().all(|field| now[field] == then[field])
        && now.is_null() == then.is_null();
    // A key is restored with a lease only if it still has that lease. A lease's keys are deleted when it
    // ends, so the write's comparison of the key's revision also proves that the lease is alive.
    let (lease_now, lease) = (number(&now["lease"]), number(&then["lease"]));
    match then {
        _ if made_now == made_then || is_same => Plan::Nothing,
        _ if lease != 0 && lease != lease_now => Plan::Leased,
        Value::Null if is_prefix && lease_now != 0 => Plan::Held,
        Value::Null => Plan::Write(Reversal { key, now: made_now, then: None, lease }),
        then => {
            Plan::Write(Reversal { key, now: made_now, then: Some(decoded(&then["value"])), lease })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_becomes_what_it_was_unless_it_is() {
        let version =
            |revision: &str, value: &str| json!({ "mod_revision": revision, "value": value });
        let key = || b"k".to_vec();
        let write = |now, then: Option<&[u8]>| {
            Plan::Write(Reversal { key: key(), now, then: then.map(<[u8]>::to_vec), lease: 0 })
        };
        let leased = json!({ "mod_revision": "2", "value": "YQ==", "lease": "7" });
        let rows = [
            (version("5", "Yg=="), version("2", "YQ=="), write(5, Some(b"a"))),
            (Value::Null, version("2", "YQ=="), write(0, Some(b"a"))),
            (version("5", "Yg=="), Value::Null, write(5, None)),
            (version("5", "YQ=="), version("2", "YQ=="), Plan::Nothing),
            (version("2", "YQ=="), version("2", "YQ=="), Plan::Nothing),
            (Value::Null, Value::Null, Plan::Nothing),
            (version("5", "Yg=="), leased.clone(), Plan::Leased),
            (leased, version("1", "YQ=="), write(2, Some(b"a"))),
        ];
        for (now, then, expected) in rows {
            assert_eq!(plan(key(), true, &now, &then), expected, "{now} {then}");
        }
    }
}
