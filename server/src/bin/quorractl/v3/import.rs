//! `import status`, `finish`, `abort` and `end-watch`. The cluster does the work, so an interrupted
//! command changes nothing about it, and can be run again.
//!
//! An import copies a running etcd cluster, the *source*. `finish` *fences* the source: it raises an alarm
//! there that blocks writes. After `finish` or `abort`, the leader keeps checking the source until
//! `end-watch`.

mod renewals;

use std::io::Write;
use std::time::{Duration, Instant};

use clap::Command;
use quorra::util::shell;
use quorra_core::limits::{IMPORT_GRACE_SECONDS, IMPORT_LISTED_MAX};
use quorra_net::grpc::Code;
use quorra_net::proto::admin::{ImportRequest, ImportResponse};
use serde_json::json;

use super::client::{CallError, Client, Kind};
use super::replace::is_json;
use super::{ERROR, failed, none};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, verb};
use crate::go;
use crate::restore_point::show;

const POLL: Duration = Duration::from_millis(20);
/// How long the cluster may be unreachable, or the import stuck, before a command gives up.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long `abort` waits for the first check of the source.
const FENCE_CHECK: Duration = Duration::from_secs(5);
/// The most attempts of `finish`, if each finds that the imported data is outdated.
const ATTEMPTS_MAX: u64 = 3;

pub(super) fn command() -> Command {
    let finish = "Fence the source, compare both stores, and open this cluster for writes.";
    let abort = "End the import for good, and leave the source writable.";
    let end_watch = "Stop checking the source after finish or abort. Run it when the source is stopped for good.";
    let force = "End the watch even if clients may still renew leases at the source.";
    let dry_run = || boolean("dry-run", "Print what would be done, and change nothing.");
    Command::new("import")
        .about("Show, finish or abort a live import from etcd (--import-from).")
        .subcommands([
            verb(
                "import status",
                "Print the phase of the import, and how far it lags behind the source.",
                "",
            ),
            verb("import finish", finish, "").arg(dry_run()),
            verb("import abort", abort, "").arg(dry_run()),
            verb("import end-watch", end_watch, "").arg(dry_run()).arg(boolean("force", force)),
        ])
}

pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    none(flags, "this subcommand takes no arguments: the source is the members' --import-from")?;
    let (is_json, client) = (is_json(flags)?, Client::open(flags, out)?);
    let mut status = ask(&client, "status").map_err(Failure::of_admin_call)?;
    let is_dry = path[1] != "status" && flags.is_set("dry-run");
    check(path[1], &status)?;
    if is_dry && path[1] == "finish" && !status.problem.is_empty() {
        let problem = go::visible(&status.problem);
        return Err(failed(ERROR, format!("the import cannot finish: {problem}")));
    }
    let shares_leases = status.watching && status.phase == "finished";
    if path[1] == "end-watch" && shares_leases && !flags.is_set("force") {
        renewals::check(&client)?;
    }
    if path[1] == "end-watch" && !is_dry {
        status = end_watch(&client).map_err(Failure::of_admin_call)?;
    } else if path[1] != "status" && !is_dry {
        let outcome = drive(&client, path[1], &mut status);
        show("");
        outcome.map_err(|reason| failed(ERROR, format!("{reason}{}", state_of_source(&status))))?;
    }
    match is_json {
        true => writeln!(out, "{}", report(&status, is_dry))?,
        false => print(&status, out)?,
    }
    if path[1] == "status" && status.watching && status.slipped_revisions > 0 {
        let reason = "the source has accepted writes since the switch, and this cluster lacks them. Repeat \
                      the ones that are needed here. Then stop the source, and run: quorractl import end-watch";
        return Err(failed(ERROR, reason));
    }
    if is_json {
        return Ok(());
    }
    match (is_dry, path[1], status.phase.as_str()) {
        (true, "end-watch", _) if status.watching => {
            writeln!(out, "Dry run: this would stop checking the source's fence and leases.")?;
        }
        (false, ..) | (_, _, "finished" | "aborted") => {}
        (_, "finish", _) => writeln!(
            out,
            "Dry run: this would fence the source, and open this cluster for writes."
        )?,
        _ => writeln!(
            out,
            "Dry run: this would end the import for good, and leave the source writable."
        )?,
    }
    Ok(())
}

fn report(status: &ImportResponse, is_dry: bool) -> serde_json::Value {
    let ImportResponse {
        phase,
        source,
        revision,
        source_revision,
        warning,
        problem,
        failure,
        pause,
        ..
    } = status;
    json!({
        "phase": phase, "source": source, "revision": revision, "source_revision": source_revision,
        "warning": warning, "problem": problem, "failure": failure, "pause_ms": pause, "dry_run": is_dry,
        "id": format!("{:016x}", status.id), "watching": status.watching, "unverified": status.unverified,
        "slipped_revisions": status.slipped_revisions, "slipped_keys": slipped_keys(status),
        "renewed_leases": status.renewed_leases, "source_watchers": u64::try_from(status.source_watchers).ok(),
        "leases_suspended": status.leases_suspended, "other_fence": status.other_fence,
        "source_stopped": status.source_stopped, "source_member_urls": status.source_member_urls,
    })
}

fn slipped_keys(status: &ImportResponse) -> Vec<String> {
    status.slipped_keys.iter().map(|key| key.escape_ascii().to_string()).collect()
}

/// Whether the cluster rejects writes because of an import.
pub(super) fn is_under_way(client: &Client) -> bool {
    ask(client, "status").is_ok_and(|status| !matches!(status.phase.as_str(), "none" | "finished"))
}

fn ask(client: &Client, action: &str) -> Result<ImportResponse, CallError> {
    client.call("quorra.Admin/Import", &ImportRequest { action: action.into() }, Kind::Write)
}

/// Ends the checks of the source, by force if necessary.
///
/// Force is justified: the caller has ruled out lease renewals at the source, which takes longer than one
/// request, or was given `--force`. The plain action is tried first, because version 0.3.0 knows only that
/// one, and never refuses it.
fn end_watch(client: &Client) -> Result<ImportResponse, CallError> {
    match ask(client, "end-watch") {
        Err(CallError::Refused(refusal)) if refusal.code == Code::FailedPrecondition => {
            ask(client, "force-end-watch")
        }
        outcome => outcome,
    }
}

/// Refuses an action that the import's current phase rules out.
fn check(action: &str, status: &ImportResponse) -> Outcome {
    let reason = match (action, status.phase.as_str()) {
        (_, "none") => "this cluster was not started with --import-from",
        ("finish", "aborted") => {
            "the import was aborted. To start again, delete the members' data directories"
        }
        ("abort", "finished") => {
            "the import is finished, and cannot be aborted. The source stays fenced, \
                                  because this cluster may have newer writes"
        }
        ("end-watch", "loading" | "following" | "finishing" | "releasing") => {
            "the import is not over. Run \"quorractl import finish\" or \"quorractl import abort\" first"
        }
        _ => return Ok(()),
    };
    Err(failed(ERROR, reason))
}

/// Asks for the action when the phase allows it, and waits for its end.
fn drive(client: &Client, action: &str, status: &mut ImportResponse) -> Result<(), String> {
    let attempts_before = status.attempts - u64::from(status.phase == "finishing");
    let (mut advanced, mut has_asked) = (Instant::now(), false);
    let (mut last_notice, mut aborted_at) = (String::new(), None);
    loop {
        check(action, status).map_err(|Failure { message, .. }| {
            message.trim_start_matches("Error: ").trim_end().to_owned()
        })?;
        let has_failed =
            action == "finish" && status.attempts > attempts_before && !status.failure.is_empty();
        let retries =
            has_failed && status.outdated && status.attempts - attempts_before < ATTEMPTS_MAX;
        let next = match (action, status.phase.as_str()) {
            // Wait for the leader to check the source: a delayed request may have fenced it after the abort.
            (_, "aborted")
                if status.watching
                    && !status.unverified.is_empty()
                    && aborted_at.get_or_insert_with(Instant::now).elapsed() < FENCE_CHECK =>
            {
                "status"
            }
            (_, "finished" | "aborted") => return Ok(()),
            (_, "following" | "loading") if has_failed && !retries => {
                return Err(format!("finish has failed: {}", status.failure));
            }
            // Request `finish` only while nothing blocks the import. Otherwise the request would stay
            // pending, and fence the source at an unexpected time.
            ("finish", "following") if status.problem.is_empty() => "finish",
            ("abort", phase) if !has_asked || phase != "releasing" => "abort",
            _ => "status",
        };
        if next == "finish" && !has_asked {
            if !status.warning.is_empty() {
                eprintln!("Warning: {}.", go::visible(&status.warning));
            }
            eprintln!("The source is about to be fenced. {}", way_back(status));
        }
        if let Some(notice) = delay(status, retries)
            .filter(|it| (next != "abort" || is_pending(status)) && *it != last_notice)
        {
            show("");
            eprintln!("{notice}");
            last_notice = notice;
        }
        has_asked |= next != "status";
        show(&format!("The import is {}, at revision {}", status.phase, status.revision));
        let obstacle = match ask(client, next) {
            Ok(newer) => {
                *status = newer;
                status.problem.clone()
            }
            Err(CallError::Refused(refusal)) if refusal.code != Code::Unavailable => {
                return Err(refusal.message.into());
            }
            Err(error) => {
                // The request may have been applied.
                if next == "finish" {
                    status.phase = "unknown".into();
                }
                format!("the cluster does not answer: {error}")
            }
        };
        if obstacle.is_empty() {
            advanced = Instant::now();
        } else if advanced.elapsed() > PATIENCE {
            return Err(format!("{obstacle}. Run this command again when that is fixed"));
        }
        std::thread::sleep(POLL);
    }
}

/// Whether the import cannot begin yet.
fn is_pending(status: &ImportResponse) -> bool {
    status.phase == "loading"
        && status.id == 0
        && status.source.is_empty()
        && !status.problem.is_empty()
}

/// Why the command takes longer than usual.
fn delay(status: &ImportResponse, retries: bool) -> Option<String> {
    let (problem, failure) = (go::visible(&status.problem), go::visible(&status.failure));
    match status.problem.is_empty() {
        false => Some(format!("Waiting up to {} s: {problem}.", PATIENCE.as_secs())),
        true => retries.then(|| format!("Trying again with a new snapshot: {failure}.")),
    }
}

/// The source's endpoints, as one shell word. Its members' own URLs are preferred, because a load balancer
/// may have dropped fenced members.
fn source_members(status: &ImportResponse) -> String {
    let members = status.source_member_urls.join(",");
    shell::quote(&go::visible(if members.is_empty() { &status.source } else { &members }))
}

fn way_back(status: &ImportResponse) -> String {
    format!(
        "To undo that, run \"quorractl import abort\". Only if this cluster is lost, and will never be \
         started again, run: etcdctl --endpoints {} alarm disarm",
        source_members(status)
    )
}

fn state_of_source(status: &ImportResponse) -> String {
    match status.phase.as_str() {
        _ if is_pending(status) => {
            ". The import has not begun, and the source is unchanged. To give it up, \
             stop the members."
                .into()
        }
        "loading" | "following" | "aborted" => ". This import does not fence the source.".into(),
        "finished" => String::new(),
        "releasing" => format!(
            ". The source may be fenced. To make it writable, run: etcdctl --endpoints {} alarm disarm",
            source_members(status)
        ),
        _ => format!(". The source may be fenced. {}", way_back(status)),
    }
}

fn print(status: &ImportResponse, out: &mut dyn Write) -> Outcome {
    let (source, revision) = (go::visible(&status.source), status.revision);
    let lag = (status.source_revision - revision).max(0);
    match status.phase.as_str() {
        _ if is_pending(status) => writeln!(out, "The import has not begun."),
        "loading" => writeln!(out, "The import is loading a snapshot of the source."),
        "following" if !status.problem.is_empty() => {
            writeln!(out, "The import has copied {source} up to revision {revision}.")
        }
        "following" => writeln!(
            out,
            "The import follows {source}, at revision {revision}, and lags by {lag} revisions.\nTo switch, \
             run: quorractl import finish"
        ),
        "finishing" => {
            writeln!(out, "The import is finishing. {source} may be fenced. {}", way_back(status))
        }
        "releasing" => writeln!(out, "The import is removing its fence from {source}."),
        "aborted" if !status.unverified.is_empty() => writeln!(
            out,
            "The import is aborted. Fence unverified: {}.\nIf the source rejects writes, run: etcdctl \
             --endpoints {} alarm disarm",
            go::visible(&status.unverified),
            source_members(status)
        ),
        "aborted" => writeln!(
            out,
            "The import is aborted, and does not fence the source. Check that the source has its data. \
             Then stop this cluster, and delete its data."
        ),
        _ if !status.unverified.is_empty() => writeln!(
            out,
            "The import is finished. Writes were paused for {} ms.\nThis cluster accepts writes. The state \
             of {source} is: fence unverified, because {}.",
            status.pause,
            go::visible(&status.unverified)
        ),
        _ => writeln!(
            out,
            "The import is finished. Writes were paused for {} ms.\nThis cluster accepts writes, and {source} \
             stays fenced. Point the clients here, and stop the source.",
            status.pause
        ),
    }?;
    if status.phase == "finished" {
        print_watch(status, out)?;
    }
    let notes = [
        ("Warning", &status.warning),
        ("It does not advance", &status.problem),
        ("The last finish has failed", &status.failure),
    ];
    for (label, text) in notes.into_iter().filter(|(_, text)| !text.is_empty()) {
        writeln!(out, "{label}: {}.", go::visible(text))?;
    }
    Ok(())
}

/// Prints what the leader has seen at the source since the import finished: writes, watchers and lease
/// renewals.
fn print_watch(status: &ImportResponse, out: &mut dyn Write) -> Outcome {
    let list = |items: &[String]| {
        let more = if items.len() >= IMPORT_LISTED_MAX { ", and perhaps more" } else { "" };
        if items.is_empty() { "none seen".into() } else { items.join(", ") + more }
    };
    if status.slipped_revisions > 0 {
        let (count, keys) = (status.slipped_revisions, list(&slipped_keys(status)));
        writeln!(out, "Writes have slipped through the fence. Revisions: {count}. Keys: {keys}.")?;
    }
    if status.other_fence {
        writeln!(
            out,
            "The source has another CORRUPT alarm. Check that no other cluster has imported it."
        )?;
    }
    if !status.watching {
        return Ok(());
    }
    if status.leases_suspended {
        let minutes = IMPORT_GRACE_SECONDS / 60;
        writeln!(
            out,
            "Imported leases do not expire until the source answers, or has been silent for {minutes} minutes."
        )?;
    }
    if status.unverified.is_empty() {
        let watchers = u64::try_from(status.source_watchers)
            .map_or_else(|_| "unknown".into(), |it| it.to_string());
        let leases = go::visible(&list(&status.renewed_leases));
        writeln!(
            out,
            "Watchers at the source: {watchers}. Leases that are renewed there: {leases}."
        )?;
    }
    Ok(writeln!(out, "When the source is stopped for good, run: quorractl import end-watch")?)
}
