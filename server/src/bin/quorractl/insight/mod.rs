//! Subcommands that etcdctl lacks: cluster diagnostics, key history and undo.
//!
//! They use the same API as the dashboard (`docs/reference/diagnostics-api.md`). Most query one endpoint, and
//! `doctor` and `top` query every member.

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

/// The exit codes for a warning, for a critical finding or an error, and for an unreachable cluster.
const WARNING: u8 = 1;
const ERROR: u8 = 2;
const UNREACHABLE: u8 = 3;

/// The functions that declare and run a subcommand.
type Verb = (fn() -> Command, fn(&Flags<'_>, &mut dyn Write) -> Outcome);

/// Cluster-wide subcommands, which are available with either API.
const OF_CLUSTER: [Verb; 4] = [
    (bundle::command, bundle::run),
    (doctor::command, doctor::run),
    (top::command, top::run),
    (ui::command, ui::run),
];
/// Subcommands about v3's keys.
const OF_KEYS: [Verb; 4] = [
    (find::command, find::run),
    (history::command, history::run),
    (ls::command, ls::run),
    (undo::command, undo::run),
];

fn verbs(api: Api) -> impl Iterator<Item = &'static Verb> {
    OF_CLUSTER.iter().chain(OF_KEYS.iter().filter(move |_| api == Api::V3))
}

/// The subcommands that go with an API.
pub(crate) fn commands(api: Api) -> Vec<Command> {
    verbs(api).map(|(command, _)| command()).collect()
}

/// Performs a subcommand, if it is one of these.
pub(crate) fn run(api: Api, verb: &str, flags: &Flags<'_>, out: &mut dyn Write) -> Option<Outcome> {
    let (_, run) = verbs(api).find(|(command, _)| command().get_name() == verb)?;
    Some(run(flags, out))
}

/// Whether `--write-out` selects JSON.
pub(crate) fn wants_json(flags: &Flags<'_>) -> Result<bool, Failure> {
    match flags.text_or("write-out", &["WRITE_OUT"]) {
        None | Some("simple" | "table") => Ok(false),
        Some("json") => Ok(true),
        Some(other) => {
            Err(Failure::usage(format!("--write-out must be simple or json, not {other}")))
        }
    }
}

/// The only argument of a subcommand.
fn only<'a>(flags: &Flags<'a>, what: &str) -> Result<&'a str, Failure> {
    match flags.arguments().as_slice() {
        [argument] => Ok(argument),
        _ => Err(Failure::usage(format!("this subcommand needs {what}"))),
    }
}
