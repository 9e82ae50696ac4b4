//! `backup` and its subcommands. This file implements `now` and `forget`, which only send requests to the
//! cluster, and do not access the backup's files.

mod contents;
mod readiness;

use std::io::Write;
use std::time::{Duration, Instant};

use clap::Command;
use quorra::jobs::backup::{short_time, timestamp};
use quorra_core::time::WallTime;
use quorra_net::proto::admin::{BackupRequest, BackupResponse};
use serde_json::json;

use self::contents::Contents;
use super::client::{Client, Kind};
use super::replace::is_json;
use super::{BAD_ARGUMENTS, ERROR, failed, import, none};
use crate::endpoints::{self, Endpoint};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, valued, verb};
use crate::restore_point::{key_file_flag, metadata_flag, series_flag, show};

const POLL: Duration = Duration::from_millis(100);
/// How long `backup now` looks for a leader that backs up.
const PATIENCE: Duration = Duration::from_secs(15);
const NO_TARGET: &str = "the member has no backup target. Start every member with --backup-to";
const ABOUT_SOURCE: &str = "SOURCE is a backup target such as file:///DIR or s3://BUCKET/PREFIX. The default is the \
                            --backup-to of the cluster. The target is accessed directly, so a bucket needs its \
                            credentials here too. With SOURCE, the cluster is asked for its series only if \
                            --endpoints is given.";
const METHOD: &str = "quorra.Admin/Backup";

pub(super) fn command() -> Command {
    let now = "Make the leader take a full backup, and wait until it is verified.";
    let verify = "Read every piece of a backup, and check that it can be restored.";
    let prune = "Delete a series that retention leaves alone, such as that of a drill or a restored cluster's parent.";
    let forget = "Tell the cluster that its backup has ended, after --backup-to was removed from all members. \
                  No file is deleted.";
    let status = "Say whether a restore is possible now, and to when. With SOURCE, restore its end in memory. \
                  Without, print what the cluster has verified.";
    let on_target = |path, about| {
        let series = valued("series", "Only the series with this name.").value_name("NAME");
        verb(path, about, "[SOURCE]").args([series, metadata_flag()]).after_help(ABOUT_SOURCE)
    };
    Command::new("backup")
        .about("Start, list, verify or prune the continuous backup (--backup-to).")
        .subcommands([
            verb("backup now", now, "")
                .arg(boolean("dry-run", "Print the target, and start nothing.")),
            verb("backup status", status, "[SOURCE]").args([
                series_flag(),
                metadata_flag(),
                key_file_flag(),
            ]),
            on_target("backup list", "List the times that can be restored from a backup."),
            on_target("backup verify", verify).arg(key_file_flag()),
            on_target("backup prune", prune)
                .arg(key_file_flag())
                .arg(boolean("dry-run", "Print the series, and delete nothing."))
                .arg(boolean("yes", "Confirm the deletion.")),
            verb("backup forget", forget, ""),
        ])
}

pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let is_json = is_json(flags)?;
    match path[1] {
        "now" => now(flags, is_json, out),
        "forget" => forget(flags, is_json, out),
        "status" => readiness::run(flags, is_json, out),
        "list" => contents(flags, false, out)?.list(is_json, out),
        "prune" => contents(flags, false, out)?.prune(flags, is_json, out),
        _ => contents(flags, true, out)?.verify(is_json, out),
    }
}

fn contents(flags: &Flags<'_>, verifies: bool, out: &mut dyn Write) -> Result<Contents, Failure> {
    let mut ask = || status(&Client::open(flags, out)?, false);
    let (source, running) = match flags.arguments()[..] {
        [] => ask().map(|status| (status.target, status.series))?,
        [source] if verifies || endpoints::given(flags).is_empty() => {
            (source.into(), String::new())
        }
        // Ignore an error: the backup must be usable even if its cluster is lost.
        [source] => (source.into(), ask().map(|status| status.series).unwrap_or_default()),
        _ => return Err(failed(BAD_ARGUMENTS, "this subcommand takes at most one backup")),
    };
    Contents::read(source, &running, verifies, flags)
}

fn status(client: &Client, start: bool) -> Result<BackupResponse, Failure> {
    let response: BackupResponse = client
        .call(METHOD, &BackupRequest { start, forget: false }, Kind::Read)
        .map_err(Failure::of_admin_call)?;
    if response.target.is_empty() { Err(failed(ERROR, NO_TARGET)) } else { Ok(response) }
}

fn forget(flags: &Flags<'_>, is_json: bool, out: &mut dyn Write) -> Outcome {
    none(flags, "backup forget takes no arguments")?;
    let request = BackupRequest { start: false, forget: true };
    let called = Client::open(flags, out)?.call(METHOD, &request, Kind::Read);
    let _: BackupResponse = called.map_err(Failure::of_admin_call)?;
    Ok(match is_json {
        true => writeln!(out, "{}", json!({ "forgotten": true })),
        false => writeln!(out, "The cluster no longer expects to be backed up."),
    }?)
}

fn now(flags: &Flags<'_>, is_json: bool, out: &mut dyn Write) -> Outcome {
    none(flags, "backup now takes no arguments: the target is the members' --backup-to")?;
    let (is_dry, began) = (flags.is_set("dry-run"), Instant::now());
    let (leader, started) = start(&Client::open(flags, out)?, !is_dry)?;
    let mut last = started.clone();
    while !is_dry && last.last_full < started.now {
        show(&format!("Waiting for the full backup: {} s", began.elapsed().as_secs()));
        std::thread::sleep(POLL);
        last = status(&leader, false).inspect_err(|_| show(""))?;
        show("");
        if last.active_since != started.active_since {
            return Err(failed(
                ERROR,
                "the leader has changed before the backup was complete. Run it again",
            ));
        }
        if last.failures > started.failures && !last.failure.is_empty() {
            return Err(failed(ERROR, format!("{}: {}", last.target, last.failure)));
        }
    }
    let (target, taken) = (&last.target, WallTime(last.last_full.saturating_mul(1_000_000)));
    let time = if is_json { timestamp(taken) } else { short_time(taken) };
    Ok(match (is_json, is_dry) {
        (true, _) => writeln!(
            out,
            "{}",
            json!({ "target": target, "time": (!is_dry).then_some(time), "dry_run": is_dry })
        ),
        (false, true) => {
            writeln!(out, "Dry run: the leader would store a full backup in {target}.")
        }
        (false, false) => {
            writeln!(out, "Stored and verified a full backup in {target}, started at {time}.")
        }
    }?)
}

/// Sends the backup request to the leader, which is looked for among the given endpoints and then at its
/// advertised client URLs.
fn start(client: &Client, starts: bool) -> Result<(Client, BackupResponse), Failure> {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        let advertised = status(client, false)?.leader_urls;
        let advertised = advertised.iter().filter_map(|url| Endpoint::parse(url, "http").ok());
        let (given, advertised): (Vec<_>, Vec<_>) =
            advertised.partition(|it| client.endpoints.contains(it));
        for endpoint in given.iter().chain(client.endpoints.iter()).chain(&advertised) {
            let member = client.at(endpoint);
            if let Some(response) = status(&member, starts).ok().filter(|it| it.active_since > 0) {
                return Ok((member, response));
            }
        }
        if import::is_under_way(client) {
            let text = "no backup is taken until the import from etcd is finished. Run \"quorractl import status\"";
            return Err(failed(ERROR, text));
        }
        std::thread::sleep(POLL);
    }
    let text = "no leader takes backups. Check that there is a leader, that it is among --endpoints, and \
                that it has --backup-to";
    Err(failed(ERROR, text))
}
