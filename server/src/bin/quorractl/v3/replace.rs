//! `member replace` and `member retire`: membership changes by name, which can be run again.

use std::io::Write;

use clap::Command;
use quorra::replacement::{Error, Plan, Step, Survey, perform};
use quorra_net::proto::Member;
use serde_json::json;

use super::client::Client;
use super::member::{checked, start_settings};
use super::{BAD_ARGUMENTS, BAD_CONNECTION, BAD_FEATURE, ERROR, failed, only};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, valued, verb};

/// The verbs.
pub(super) fn commands() -> [Command; 2] {
    let about = "Replace a member: add a learner, wait until it has started, promote it, and remove \
                 the old member. If it is interrupted, run it again.";
    let peer_urls = "Peer URLs of the new member, separated by commas. The default is those of the old \
                     member, which must then be down.";
    let retire =
        "Remove members by name, one at a time. A name that is not in the cluster is skipped.";
    let dry_run = || boolean("dry-run", "List the steps, and change nothing.");
    [
        verb("member replace", about, "NAME")
            .args([valued("peer-urls", peer_urls).value_name("URLS"), dry_run()]),
        verb("member retire", retire, "NAME...").arg(dry_run()),
    ]
}

/// Prints each step as it begins: as a sentence, or as one line of JSON.
struct Progress<'a> {
    out: &'a mut dyn Write,
    is_json: bool,
}

impl Progress<'_> {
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
            "Start {name} now, with an empty data directory. Give it --rejoin-wiped, or these \
             settings:{}",
            lines.collect::<String>()
        );
        let settings =
            serde_json::Map::from_iter(settings.map(|(key, it)| (key.into(), it.into())));
        self.print(&text, &json!({ "step": "start", "settings": settings }))
    }
}

/// Performs `member replace`.
pub(super) fn replace(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let name = only(flags, "member replace needs the name of one member")?;
    if name.is_empty() {
        return Err(failed(BAD_ARGUMENTS, "the member's name is empty"));
    }
    let is_json = is_json(flags)?;
    let peer_urls = flags.text("peer-urls").map(checked).transpose()?.unwrap_or_default();
    let client = Client::open(flags, out)?;
    let survey = Survey::take(&client).map_err(failure)?;
    let plan = Plan::new(&survey.members, name, peer_urls, |member| survey.is_up(member));
    let plan = plan.map_err(|reason| failed(ERROR, reason))?;
    check_is_known(name, &plan, &survey.members)?;
    let mut progress = Progress { out, is_json };
    if plan.steps.is_empty() {
        let text = format!(
            "{name} is a running voter, so nothing was changed. To replace it, stop it first, or give \
             the --peer-urls of another host."
        );
        return progress.print(&text, &json!({ "step": "nothing" }));
    }
    let (mut members, is_dry) = (survey.members, flags.is_set("dry-run"));
    for (place, step) in plan.steps.iter().copied().enumerate() {
        progress.step(step, place, plan.steps.len())?;
        if is_dry {
            continue;
        }
        if let Some(new) = plan.successor(&members).filter(|_| step == Step::Await) {
            progress.start(name, new, &members)?;
        }
        members = perform(&client, &plan, step).map_err(|error| {
            let urls = plan.peer_urls.join(",");
            failed(
                ERROR,
                format!("{error}. When that is fixed, run it again with --peer-urls {urls}"),
            )
        })?;
    }
    let Some(new) = plan.successor(&members).filter(|_| !is_dry) else { return Ok(()) };
    let id = format!("{:x}", new.id);
    progress.print(
        &format!("{name} is replaced, and has the ID {id}."),
        &json!({ "step": "done", "id": id }),
    )
}

/// Performs `member retire`.
pub(super) fn retire(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let names = flags.arguments();
    if names.is_empty() || names.contains(&"") {
        return Err(failed(BAD_ARGUMENTS, "member retire needs the names of members"));
    }
    let is_json = is_json(flags)?;
    let client = Client::open(flags, out)?;
    let survey = Survey::take(&client).map_err(failure)?;
    let plan = Plan::retirement(&survey.members, &names, |member| survey.is_up(member));
    let plan = plan.map_err(|reason| failed(ERROR, reason))?;
    let mut progress = Progress { out, is_json };
    if plan.steps.is_empty() {
        let text = "No member has one of these names, so nothing was changed.";
        return progress.print(text, &json!({ "step": "nothing" }));
    }
    for (place, step) in plan.steps.iter().copied().enumerate() {
        progress.step(step, place, plan.steps.len())?;
        if !flags.is_set("dry-run") {
            perform(&client, &plan, step).map_err(failure)?;
        }
    }
    Ok(())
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

/// A mistyped name must not add a member. An even number of voters shows that one is missing.
fn check_is_known(name: &str, plan: &Plan, members: &[Member]) -> Outcome {
    let is_listed = members.iter().any(|it| it.name == name) || plan.successor(members).is_some();
    let voters = members.iter().filter(|member| !member.is_learner).count();
    match is_listed || voters.is_multiple_of(2) {
        true => Ok(()),
        false => {
            Err(failed(ERROR, format!("no member is named {name}. To add one, use \"member add\"")))
        }
    }
}

fn failure(error: Error) -> Failure {
    failed(if matches!(error, Error::NoQuorum(_)) { BAD_CONNECTION } else { ERROR }, error)
}
