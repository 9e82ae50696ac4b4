//! `version`: prints the version of quorractl and of the etcd API that it uses.

use std::io::Write;

use clap::Command;
use quorra_net::api::VERSION;

use crate::failure::Outcome;
use crate::flags::{Flags, verb};

/// The release of etcdctl whose subcommands these are.
const API_VERSION: &str = "3.7";

/// Declares the subcommand.
pub(super) fn command() -> Command {
    verb("version", "Print the version of quorractl.", "")
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], _: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    // When installed as etcdctl or etcdutl, print that tool's version line, which scripts parse.
    match quorra::util::program::etcd_name() {
        Some(name) => writeln!(out, "{name} version: {VERSION}")?,
        None => writeln!(out, "quorractl version: {}", env!("CARGO_PKG_VERSION"))?,
    }
    Ok(writeln!(out, "API version: {API_VERSION}")?)
}
