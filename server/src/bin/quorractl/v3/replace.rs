//! `member replace` and `member retire`: membership changes by name or ID, which can be run again.

use std::io::Write;

use clap::Command;
use quorra::bootstrap::replacement::Sockets;
use quorra_net::procedures::{self, Error, Progress, Retirement, Step};
use quorra_net::proto::Member;
use serde_json::json;

use super::client::{Client, wait};
use super::member::{checked, start_settings};
use super::{BAD_ARGUMENTS, BAD_CONNECTION, BAD_FEATURE, ERROR, failed, only};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, valued, verb};

/// Declares the subcommands.
pub(super) fn commands() -> [Command; 2] {
    let about = "Replace a member: add a learner, wait until it has started, and promote it. The old \
                 member is removed first if it is down, and otherwise last. After an interruption, run \
                 it again with --peer-urls.";
    let peer_urls = "Peer URLs of the new member, separated by commas. The default is those of the old \
                     member, which must then be down.";
    let retire = "Remove members, one at a time. Each is given by its name, its ID, or as NAME=PEER_URL, \
                  which also finds a member that has never started. One that is not in the cluster is \
                  skipped.";
    let keep = "Remove every member except these, given as NAME=PEER_URL and separated by commas.";
    let if_reachable = "With --keep, exit with 0 and change nothing if no member answers at all.";
    let dry_run = || boolean("dry-run", "List the steps, and change nothing.");
    [
        verb("member replace", about, "NAME|ID")
            .args([valued("peer-urls", peer_urls).value_name("URLS"), dry_run()]),
        verb("member retire", retire, "[MEMBER...]").args([
            valued("keep", keep).value_name("MEMBERS"),
            boolean("if-reachable", if_reachable),
            dry_run(),
        ]),
    ]
}

/// Prints each step as it begins: as a sentence, or as one line of JSON.
struct Printer<'a> {
    out: &'a mut dyn Write,
    is_json: bool,
    /// The first failure to print.
    printed: Outcome,
}

impl Printer<'_> {
    fn report(&mut self, progress: Progress<'_>) {
        let printed = match progress {
            Progress::Step(plan, place) => self.step(plan.steps[place], place, plan.steps.len()),
            Progress::Vacating(name, plan) if !self.is_json => {
                let urls = plan.peer_urls.join(",");
                let text = format!(
                    "If this is interrupted, continue with: quorractl member replace {name} --peer-urls {urls}"
                );
                self.print(&text, &json!(null))
            }
            Progress::Start { name, new, members } => self.start(name, new, members),
            Progress::Replaced(name, id) => self.print(
                &format!("{name} is replaced, and has the ID {id:x}."),
                &json!({ "step": "done", "id": format!("{id:x}") }),
            ),
            Progress::Nothing(text) => self.print(text, &json!({ "step": "nothing" })),
            _ => Ok(()),
        };
        if self.printed.is_ok() {
            self.printed = printed;
        }
    }

    fn print(&mut self, text: &str, event: &serde_json::Value) -> Outcome {
        match self.is_json {
            true => writeln!(self.out, "{event}")?,
            false => writeln!(self.out, "{text}")?,
        }
        Ok(self.out.flush()?)
    }

    fn step(&mut self, step: Step, place: usize, count: usize) -> Outcome {
        let event = match step {
            Step::Remove(id) => json!({ "step": "remove", "id": format!("{id:x}") }),
            Step::Add => json!({ "step": "add" }),
            Step::Await => json!({ "step": "wait" }),
            Step::Promote => json!({ "step": "promote" }),
        };
        self.print(&format!("Step {} of {count}: {step}", place + 1), &event)
    }

    fn start(&mut self, name: &str, new: &Member, members: &[Member]) -> Outcome {
        let settings = start_settings(name, new, members);
        let lines = settings.iter().map(|(variable, value)| format!("\n  {variable}={value:?}"));
        let text = format!(
            "Start {name} now, with an empty data directory and these settings:{}",
            lines.collect::<String>()
        );
        let settings =
            serde_json::Map::from_iter(settings.map(|(key, it)| (key.into(), it.into())));
        self.print(&text, &json!({ "step": "start", "settings": settings }))
    }
}

/// Performs `member replace`.
pub(super) fn replace(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let name = only(flags, "member replace needs the name or ID of one member")?;
    if name.is_empty() {
        return Err(failed(BAD_ARGUMENTS, "the member's name is empty"));
    }
    let is_json = is_json(flags)?;
    let peer_urls = flags.text("peer-urls").map(checked).transpose()?.unwrap_or_default();
    let client = Client::open(flags, out)?;
    let sockets = Sockets::of_client(&client);
    let mut printer = Printer { out, is_json, printed: Ok(()) };
    let (cluster, is_dry) = (&mut sockets.cluster(), flags.is_set("dry-run"));
    wait(procedures::replace(cluster, name, peer_urls, is_dry, |it| printer.report(it)))
        .map_err(failure)?;
    printer.printed
}

/// Performs `member retire`.
pub(super) fn retire(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let words = flags.arguments();
    let kept: Vec<_> =
        flags.text("keep").iter().flat_map(|it| it.split(',')).map(str::trim).collect();
    let bad = |text: &str| Err(failed(BAD_ARGUMENTS, text));
    if let Some(word) = kept.iter().find(|word| !word.contains('=')) {
        return bad(&format!("--keep has {word:?}, which is not NAME=PEER_URL"));
    }
    for (_, url) in words.iter().chain(&kept).filter_map(|word| word.split_once('=')) {
        checked(url)?;
    }
    let retirement = match (words.is_empty(), kept.is_empty(), flags.is_set("if-reachable")) {
        (false, true, false) if !words.contains(&"") => Retirement::Listed(&words),
        (true, false, false) => Retirement::AllBut(&kept),
        (true, false, true) => Retirement::AllButIfReachable(&kept),
        (false, false, _) => return bad("give either the members to retire or --keep, not both"),
        (_, _, true) => return bad("--if-reachable needs --keep"),
        _ => return bad("member retire needs the names of members, or --keep"),
    };
    let is_json = is_json(flags)?;
    // With --keep, do not log in yet: a login needs a quorum, and --keep may succeed without one.
    let client =
        if kept.is_empty() { Client::open(flags, out)? } else { Client::prepare(flags, out)? };
    let sockets = Sockets::of_client(&client);
    let mut printer = Printer { out, is_json, printed: Ok(()) };
    let (cluster, is_dry) = (&mut sockets.cluster(), flags.is_set("dry-run"));
    wait(procedures::retire(cluster, retirement, is_dry, |it| printer.report(it)))
        .map_err(failure)?;
    printer.printed
}

pub(super) fn is_json(flags: &Flags<'_>) -> Result<bool, Failure> {
    match flags.text_or("write-out", &["WRITE_OUT"]) {
        None | Some("simple") => Ok(false),
        Some("json") => Ok(true),
        Some(other) => {
            Err(failed(BAD_FEATURE, format!("--write-out must be simple or json, not {other}")))
        }
    }
}

fn failure(error: Error) -> Failure {
    failed(if matches!(error, Error::NoQuorum(_)) { BAD_CONNECTION } else { ERROR }, error)
}
