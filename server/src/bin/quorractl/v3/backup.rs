//! `backup now`, `backup list` and `backup verify`.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, Instant};

use clap::Command;
use quorra::backup::{Target, describe_hole, start_time, timestamp};
use quorra_core::backup::{self, Catalog, Content, Piece, Series};
use quorra_core::time::WallTime;
use quorra_net::proto::admin::{BackupRequest, BackupResponse};
use serde_json::{Value, json};

use super::client::{Client, Kind};
use super::replace::is_json;
use super::{BAD_ARGUMENTS, ERROR, failed, import, none};
use crate::endpoints::Endpoint;
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, verb};
use crate::go;
use crate::restore_point::{self, key_file_flag, metadata_flag, show, show_progress};

const POLL: Duration = Duration::from_millis(100);
/// How long `backup now` looks for a leader that backs up.
const PATIENCE: Duration = Duration::from_secs(15);
const NO_TARGET: &str = "the member has no backup target. Start every member with --backup-to";
const ABOUT_SOURCE: &str = "SOURCE is file:///DIR or s3://BUCKET/PREFIX. The default is the --backup-to of the \
                            cluster. The backup is read directly, so S3 needs the AWS_* variables here too.";

pub(super) fn command() -> Command {
    let now = "Make the leader take a full backup, and wait until it is verified.";
    let verify = "Read every piece of a backup, and check that it can be restored.";
    Command::new("backup")
        .about("Start, list or verify the continuous backup (--backup-to).")
        .subcommands([
            verb("backup now", now, "")
                .arg(boolean("dry-run", "Print the target, and start nothing.")),
            verb("backup list", "List the times that can be restored from a backup.", "[SOURCE]")
                .arg(metadata_flag())
                .after_help(ABOUT_SOURCE),
            verb("backup verify", verify, "[SOURCE]")
                .args([key_file_flag(), metadata_flag()])
                .after_help(ABOUT_SOURCE),
        ])
}

pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let is_json = is_json(flags)?;
    if path[1] == "now" {
        return now(flags, is_json, out);
    }
    let source = match flags.arguments().as_slice() {
        [source] => (*source).to_owned(),
        [] => status(&Client::open(flags, out)?, false)?.target,
        _ => return Err(failed(BAD_ARGUMENTS, "this subcommand takes at most one backup")),
    };
    let key_file = (path[1] == "verify").then(|| restore_point::key_file(flags)).flatten();
    let target = Target::with_access(
        &restore_point::location(&source)?,
        key_file.as_deref(),
        &restore_point::access(flags)?,
    );
    let named = |reason| failed(ERROR, format!("{source}: {reason}"));
    let mut target = target.map_err(named)?;
    let (catalog, sizes) = target.list().map_err(named)?;
    match path[1] {
        "list" if is_json => {
            let series =
                Value::from_iter(catalog.series().map(|it| series_json(&catalog, it, &sizes)));
            Ok(writeln!(out, "{}", json!({ "source": source, "series": series }))?)
        }
        _ if catalog.pieces().is_empty() => Err(named("there is no backup".into())),
        "list" => {
            catalog.series().try_for_each(|series| print_series(&catalog, series, &sizes, out))
        }
        _ => verify(&mut target, &catalog, is_json, out),
    }
}

fn status(client: &Client, start: bool) -> Result<BackupResponse, Failure> {
    let response: BackupResponse = client
        .call("quorra.Admin/Backup", &BackupRequest { start }, Kind::Read)
        .map_err(Failure::of_admin_call)?;
    if response.target.is_empty() { Err(failed(ERROR, NO_TARGET)) } else { Ok(response) }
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
    let (target, time) =
        (&last.target, timestamp(WallTime(last.last_full.saturating_mul(1_000_000))));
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

/// Sends the request to the leader: one of the endpoints, or else a URL that it advertises.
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

fn bytes<'a>(pieces: impl Iterator<Item = &'a Piece>, sizes: &BTreeMap<String, u64>) -> u64 {
    pieces.filter_map(|piece| sizes.get(&piece.to_string())).sum()
}

fn series_json(catalog: &Catalog, series: Series, sizes: &BTreeMap<String, u64>) -> Value {
    let ranges = catalog.spans(series).into_iter().map(|span| {
        json!({ "from": timestamp(start_time(&span.first)), "to": timestamp(span.until),
                "first_index": span.first.end.index.0, "last_index": span.end.index.0 })
    });
    let pieces = catalog.pieces_of(series).iter().map(|piece| {
        let (kind, revision) = match piece.content {
            Content::Full { revision, .. } => ("full", Some(revision)),
            Content::Log { .. } => ("log", None),
        };
        json!({ "name": piece.to_string(), "kind": kind, "time": timestamp(piece.end.time), "index": piece.end.index.0,
                "revision": revision, "bytes": bytes([piece].into_iter(), sizes), "encrypted": piece.is_encrypted })
    });
    json!({ "name": series.to_string(), "cluster_id": series.cluster.to_string(),
            "ranges": Value::from_iter(ranges), "pieces": Value::from_iter(pieces),
            "problems": Value::from_iter(catalog.holes(series).into_iter().map(describe_hole)) })
}

fn print_series(
    catalog: &Catalog,
    series: Series,
    sizes: &BTreeMap<String, u64>,
    out: &mut dyn Write,
) -> Outcome {
    writeln!(out, "Series {series}")?;
    for span in catalog.spans(series) {
        writeln!(
            out,
            "  Restorable from {} to {}",
            timestamp(start_time(&span.first)),
            timestamp(span.until)
        )?;
    }
    for full in catalog.fulls(series) {
        if let Content::Full { taken, revision } = full.content {
            let size = go::humanize(bytes([full].into_iter(), sizes));
            writeln!(out, "  Full backup of {}: revision {revision}, {size}", timestamp(taken))?;
        }
    }
    let logs = catalog.pieces_of(series).iter().filter(|piece| piece.taken().is_none());
    writeln!(out, "  Log pieces: {}, {}", logs.clone().count(), go::humanize(bytes(logs, sizes)))?;
    for hole in catalog.holes(series) {
        writeln!(out, "  Warning: {}", describe_hole(hole))?;
    }
    Ok(())
}

fn verify(target: &mut Target, catalog: &Catalog, is_json: bool, out: &mut dyn Write) -> Outcome {
    if !target.has_key() && catalog.pieces().iter().any(|piece| piece.is_encrypted) {
        return Err(failed(ERROR, "the backup is encrypted. Give the key in --backup-key-file"));
    }
    target.on_progress = Box::new(show_progress);
    let verdicts = catalog.pieces().iter().map(|piece| (piece, backup::verify(piece, target)));
    let mut failures =
        Vec::from_iter(verdicts.filter_map(|(piece, verdict)| Some((piece, verdict.err()?))));
    show("");
    // Retention may have deleted a piece meanwhile.
    if let Ok((later, _)) = target.list() {
        failures.retain(|(piece, _)| later.pieces().binary_search(piece).is_ok());
    }
    let mut problems =
        Vec::from_iter(failures.iter().map(|(piece, reason)| format!("{piece}: {reason}")));
    for series in catalog.series() {
        problems.extend(
            catalog
                .holes(series)
                .into_iter()
                .map(|hole| format!("{series}: {}", describe_hole(hole))),
        );
    }
    let count = catalog.pieces().len();
    match is_json {
        true => writeln!(out, "{}", json!({ "pieces": count, "problems": problems }))?,
        false if problems.is_empty() => {
            writeln!(out, "All {count} pieces are intact, and none is missing.")?;
        }
        false => problems.iter().try_for_each(|problem| writeln!(out, "{problem}"))?,
    }
    match problems.len() {
        0 => Ok(()),
        1 => Err(failed(ERROR, "1 piece is damaged, unreadable or missing")),
        count => Err(failed(ERROR, format!("{count} pieces are damaged, unreadable or missing"))),
    }
}
