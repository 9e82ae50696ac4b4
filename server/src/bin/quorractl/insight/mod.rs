//! Verbs that etcdctl does not have: how the cluster is, what a key was, and how it becomes that again.
//!
//! They ask what the page at `/ui/` asks (`docs/reference/diagnostics-api.md`), of the first
//! endpoint that answers or, for `doctor` and `top`, of every member.

mod bundle;
mod checklist;
mod doctor;
mod find;
mod history;
pub(crate) mod limit;
mod ls;
mod rpc;
mod source;
mod stopped;
mod survey;
mod top;
mod ui;
mod undo;

use std::io::Write;

use clap::Command;

use crate::api::Api;
use crate::failure::{Failure, Outcome};
use crate::flags::Flags;

/// Exit codes, beside 0: there is something to mend soon, or now, or nobody answers.
const WARNING: u8 = 1;
const ERROR: u8 = 2;
const UNREACHABLE: u8 = 3;

/// How a verb's command line looks, and what performs it.
type Verb = (fn() -> Command, fn(&Flags<'_>, &mut dyn Write) -> Outcome);

/// Verbs about the cluster, which has both APIs.
const OF_CLUSTER: [Verb; 4] = [
    (bundle::command, bundle::run),
    (doctor::command, doctor::run),
    (top::command, top::run),
    (ui::command, ui::run),
];
/// Verbs about v3's keys.
const OF_KEYS: [Verb; 4] = [
    (find::command, find::run),
    (history::command, history::run),
    (ls::command, ls::run),
    (undo::command, undo::run),
];

fn verbs(api: Api) -> impl Iterator<Item = &'static Verb> {
    OF_CLUSTER.iter().chain(OF_KEYS.iter().filter(move |_| api == Api::V3))
}

/// The verbs that go with an API.
pub(crate) fn commands(api: Api) -> Vec<Command> {
    verbs(api).map(|(command, _)| command()).collect()
}

/// Performs a verb, if it is one of these.
pub(crate) fn run(api: Api, verb: &str, flags: &Flags<'_>, out: &mut dyn Write) -> Option<Outcome> {
    let (_, run) = verbs(api).find(|(command, _)| command().get_name() == verb)?;
    Some(run(flags, out))
}

/// Whether the answer is wanted as it came.
pub(crate) fn wants_json(flags: &Flags<'_>) -> Result<bool, Failure> {
    match flags.text_or("write-out", &["WRITE_OUT"]) {
        None | Some("simple" | "table") => Ok(false),
        Some("json") => Ok(true),
        Some(other) => {
            Err(Failure::usage(format!("--write-out must be simple or json, not {other}")))
        }
    }
}

/// The only argument of a verb.
fn only<'a>(flags: &Flags<'a>, what: &str) -> Result<&'a str, Failure> {
    match flags.arguments().as_slice() {
        [argument] => Ok(argument),
        _ => Err(Failure::usage(format!("this subcommand needs {what}"))),
    }
}
