//! `watch`: changes as they happen, printed or given to a command.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::process::{Command as Process, Stdio};

use bytes::Bytes;
use clap::{Arg, Command};
use prost::Message;
use quorra_net::proto::{Event, WatchCreateRequest, WatchResponse};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::client::{CallError, Client, wait};
use super::print::{Fields, Object, Out, Printable, Style, header, json_of, nullable, print_pair};
use super::txn::words;
use super::watches::{Watches, reason};
use super::{BAD_ARGUMENTS, ERROR, INTERRUPTED, INVALID_INPUT, failed, range};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, byte_verb, number};
use crate::go;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let usage = "[KEY [RANGE_END]] [-- COMMAND [ARGUMENT]...]";
    byte_verb("watch", "Print the changes of a key or a range of keys until interrupted.", usage)
        .args([
            boolean(
                "interactive",
                "Read commands from stdin, one per line: \"watch [OPTIONS] KEY [RANGE_END]\" \
                 starts a watch, and \"progress\" requests a progress notification.",
            )
            .short('i'),
            boolean("prefix", "Watch all keys that have the prefix KEY."),
            number("rev", "Start at this revision. 0 means only new changes [default: 0].")
                .value_name("REVISION"),
            boolean("prev-kv", "Also print the previous key and value of each event."),
            boolean("progress-notify", "Request periodic progress notifications from the member."),
            Arg::new("command").num_args(0..).last(true).hide(true),
        ])
        .after_help(
            "COMMAND runs for each event, with $ETCD_WATCH_REVISION, $ETCD_WATCH_EVENT_TYPE, \
             $ETCD_WATCH_KEY and $ETCD_WATCH_VALUE set.\n\
             KEY and RANGE_END can also be set in $ETCDCTL_WATCH_KEY and $ETCDCTL_WATCH_RANGE_END.",
        )
}

/// What is watched, and the command to run at each change; empty if there is none.
struct Wanted {
    request: WatchCreateRequest,
    command: Vec<String>,
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    if let (None, Some(end)) = (flags.variable("WATCH_KEY"), flags.variable("WATCH_RANGE_END")) {
        let end = go::quote(end.as_bytes());
        let text = format!("ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end}");
        return Err(failed(BAD_ARGUMENTS, text));
    }
    let style = Style::of(flags)?;
    if flags.is_set("interactive") {
        return converse(&Client::open(flags, out)?, flags, style, out);
    }
    let dangling = std::env::args_os().next_back().is_some_and(|last| last == "--");
    let wanted = wanted(flags, dangling).map_err(|reason| failed(BAD_ARGUMENTS, reason))?;
    let mut watches = Watches::under_leader(&Client::open(flags, out)?);
    watches.add(wanted.request);
    loop {
        let told = match wait(watches.next()) {
            Ok((_, told)) => told,
            Err(error) => refused(&error),
        };
        print(&told, &wanted.command, style, out)?;
        if told.canceled {
            return Err(failed(INTERRUPTED, "watch is canceled by the server"));
        }
    }
}

/// Represents a rejected stream as the cancellation of all its watches.
fn refused(error: &CallError) -> WatchResponse {
    let cancel_reason = error.to_string();
    WatchResponse { canceled: true, watch_id: -1, cancel_reason, ..WatchResponse::default() }
}

const END_WITH_PREFIX: &str = "`range_end` and `--prefix` are mutually exclusive";

/// Builds the watch from the flags and arguments. `dangling` means that they end with `--`.
fn wanted(flags: &Flags<'_>, dangling: bool) -> Result<Wanted, String> {
    let command: Vec<_> = flags.texts("command").into_iter().map(str::to_string).collect();
    let mut arguments = flags.byte_arguments();
    if dangling && command.is_empty() {
        return Err("bad number of arguments (found separator --, but no commands)".into());
    }
    if let Some(key) = flags.variable("WATCH_KEY") {
        if !arguments.is_empty() {
            return Err("bad number of arguments (found conflicting environment key)".into());
        }
        let variables = [Some(key), flags.variable("WATCH_RANGE_END")];
        arguments = variables.into_iter().flatten().map(str::as_bytes).collect();
    }
    let key = *arguments.first().ok_or("bad number of arguments")?;
    let prefix = flags.is_set("prefix");
    let (key, end) = match arguments.as_slice() {
        [_, _] if prefix => {
            return Err(END_WITH_PREFIX.into());
        }
        [_, end] => (key, end.to_vec()),
        _ if prefix && key.is_empty() => (&b"\0"[..], b"\0".to_vec()),
        _ if prefix => (key, range::prefix_end(key)),
        _ => (key, Vec::new()),
    };
    let request = WatchCreateRequest {
        key: Bytes::copy_from_slice(key),
        range_end: end.into(),
        start_revision: flags.number("rev"),
        progress_notify: flags.is_set("progress-notify"),
        prev_kv: flags.is_set("prev-kv"),
        ..WatchCreateRequest::default()
    };
    Ok(Wanted { request, command })
}

/// Interactive mode: reads commands from stdin, and prints the responses of all watches.
fn converse(client: &Client, flags: &Flags<'_>, style: Style, out: &mut dyn Write) -> Outcome {
    enum Happened {
        Line(io::Result<Option<String>>),
        Told(Result<(i64, WatchResponse), CallError>),
    }
    let mut watches = Watches::under_leader(client);
    let mut commands = BTreeMap::new();
    let mut lines = wait(async { BufReader::new(tokio::io::stdin()).lines() });
    loop {
        let happened = wait(async {
            tokio::select! {
                line = lines.next_line() => Happened::Line(line),
                told = watches.next() => Happened::Told(told),
            }
        });
        match happened {
            Happened::Line(Ok(Some(line))) => {
                if let Some(wanted) = heard(&line, flags, &mut watches)? {
                    commands.insert(watches.add(wanted.request), wanted.command);
                }
            }
            Happened::Line(ended) => {
                let reason = ended.err();
                let reason = reason.map_or_else(|| "EOF".to_string(), |error| error.to_string());
                let text = format!("error reading watch request line: {reason}");
                return Err(failed(INVALID_INPUT, text));
            }
            Happened::Told(Ok((id, told))) => {
                let command = commands.get(&id).map(Vec::as_slice).unwrap_or_default();
                print(&told, command, style, out)?;
            }
            Happened::Told(Err(error)) => return Err(error.into()),
        }
    }
}

/// Handles one line of interactive input, and returns the watch that it requests, if any.
fn heard(line: &str, flags: &Flags<'_>, watches: &mut Watches) -> Result<Option<Wanted>, Failure> {
    let invalid = |reason: &str| eprintln!("Invalid command {line} ({reason})");
    let words = words(line).ok_or_else(|| failed(INVALID_INPUT, "unbalanced or invalid quotes"))?;
    match words.first().map(String::as_str) {
        None => eprintln!("Invalid command: {line} (watch and progress supported)"),
        Some("progress") => watches.ask_progress(),
        Some("watch") if words.len() < 2 && flags.variable("WATCH_KEY").is_none() => {
            invalid("command type or key is not provided");
        }
        Some("watch") => {
            let dangling = words.last().is_some_and(|last| last == "--");
            let matches = command().try_get_matches_from(words);
            let matches = matches
                .map_err(|error| Failure { code: BAD_ARGUMENTS, message: error.to_string() })?;
            match wanted(&flags.with(&matches), dangling) {
                Ok(wanted) => return Ok(Some(wanted)),
                // This is the only argument error after which etcdctl continues.
                Err(reason) if reason == END_WITH_PREFIX => invalid(&reason),
                Err(reason) => return Err(failed(BAD_ARGUMENTS, reason)),
            }
        }
        Some(_) => invalid("only support watch"),
    }
    Ok(None)
}

/// Prints a watch response, and runs the command for each event.
fn print(told: &WatchResponse, command: &[String], style: Style, out: &mut dyn Write) -> Outcome {
    if told.canceled {
        eprintln!("watch was canceled ({})", reason(told));
    }
    let revision = header(told.header.as_ref()).revision;
    let progress = told.events.is_empty() && !told.canceled && !told.created && revision != 0;
    if progress {
        writeln!(out, "progress notify: {revision}")?;
    }
    style.print(told, out)?;
    let Some((program, arguments)) = command.split_first() else { return Ok(()) };
    for event in &told.events {
        let pair = event.kv.clone().unwrap_or_default();
        let status = Process::new(program)
            .args(arguments)
            // Otherwise the command would consume the input of `--interactive`.
            .stdin(Stdio::null())
            .env("ETCD_WATCH_REVISION", revision.to_string())
            .env("ETCD_WATCH_EVENT_TYPE", go::quote(kind(event).as_bytes()))
            .env("ETCD_WATCH_KEY", go::quote(&pair.key))
            .env("ETCD_WATCH_VALUE", go::quote(&pair.value))
            .status();
        let reason = match status {
            Ok(status) if status.success() => continue,
            Ok(status) => go::exit_reason(status),
            Err(error) => go::start_error(program, &error),
        };
        let words: Vec<_> = command.iter().map(|word| go::quote(word.as_bytes())).collect();
        let message = format!("command [{}] error ({reason})\n", words.join(" "));
        return Err(Failure { code: ERROR, message });
    }
    Ok(())
}

fn kind(event: &Event) -> &'static str {
    if event.kind == 0 { "PUT" } else { "DELETE" }
}

impl Printable for WatchResponse {
    fn simple(&self, style: Style, out: Out<'_>) -> io::Result<()> {
        for event in &self.events {
            writeln!(out, "{}", kind(event))?;
            let pairs = event.prev_kv.iter().chain(&event.kv);
            pairs.into_iter().try_for_each(|pair| print_pair(pair, style, out))?;
        }
        Ok(())
    }

    fn json(&self, _: Style) -> Option<String> {
        let header = header(self.header.as_ref());
        let events: Vec<_> = self.events.iter().map(|event| json_of(event)).collect();
        let object = Object::default()
            .field("Header", json_of(&header))
            .field("Events", nullable(&events))
            .field("CompactRevision", self.compact_revision)
            .field("Canceled", self.canceled)
            .field("Created", self.created)
            .field("CancelReason", go::json(&self.cancel_reason));
        Some(object.finish())
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        Some(fields.header(self.header.as_ref()).each(&self.events, |fields, event| {
            let fields = fields.field("Type", kind(event));
            let fields = fields.each(&event.prev_kv, |fields, pair| fields.pair("Prev", pair));
            fields.each(&event.kv, |fields, pair| fields.pair("", pair))
        }))
    }

    fn protobuf(&self) -> Option<Vec<u8>> {
        // etcdctl prints no watch ID, because etcd's client does not expose it.
        Some(Self { watch_id: 0, ..self.clone() }.encode_to_vec())
    }
}
