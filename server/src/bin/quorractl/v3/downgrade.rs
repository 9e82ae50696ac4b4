//! `downgrade`: prepares the cluster for members of the release before.

use std::io::{self, Write};

use clap::Command;
use quorra_net::proto::{Declared, DowngradeAction, DowngradeRequest, DowngradeResponse};

use super::client::{Client, Kind};
use super::print::{Out, Printable, Style};
use super::{BAD_ARGUMENTS, failed};
use crate::failure::Outcome;
use crate::flags::{Flags, verb};

/// Declares the subcommand.
pub(super) fn command() -> Command {
    Command::new("downgrade")
        .about("Downgrade the cluster version to the previous etcd minor version.")
        .subcommands([
            verb(
                "downgrade validate",
                "Check whether the cluster can be downgraded to VERSION.",
                "VERSION",
            ),
            verb("downgrade enable", "Start a downgrade to VERSION.", "VERSION"),
            verb("downgrade cancel", "Cancel the downgrade that is in progress.", ""),
        ])
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let wrong = |text| Err(failed(BAD_ARGUMENTS, text));
    let (action, done) = match path[1] {
        "validate" => (DowngradeAction::VALIDATE, "validate"),
        "enable" => (DowngradeAction::ENABLE, "enable"),
        _ => (DowngradeAction::CANCEL, "cancel"),
    };
    let version = match flags.arguments().as_slice() {
        _ if done == "cancel" => String::new(),
        [] => return wrong("TARGET_VERSION not provided"),
        [""] => return wrong("target version not provided"),
        [version] => (*version).to_string(),
        _ => return wrong("too many arguments"),
    };
    let style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    let request = DowngradeRequest { action, version };
    let answer = client.call("etcdserverpb.Maintenance/Downgrade", &request, Kind::Write)?;
    style.print(&Answered { done, answer }, out)
}

struct Answered {
    done: &'static str,
    answer: DowngradeResponse,
}

impl Printable for Answered {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        let Self { done, answer } = self;
        writeln!(out, "Downgrade {done} success, cluster version {}", answer.version)
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.answer)
    }
}
