//! `version`: of this program, and of the API that it speaks.

use std::io::Write;

use clap::Command;
use quorra_net::api::VERSION;

use crate::failure::Outcome;
use crate::flags::{Flags, verb};

/// The release of etcdctl whose verbs these are.
const API_VERSION: &str = "3.7";

/// The verb.
pub(super) fn command() -> Command {
    verb("version", "Print the version of quorractl.", "")
}

/// Performs it.
pub(super) fn run(_: &[&str], _: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    // Scripts look for the line of the program whose place it takes.
    match quorra::program::etcd_name() {
        Some(name) => writeln!(out, "{name} version: {VERSION}")?,
        None => writeln!(out, "quorractl version: {}", env!("CARGO_PKG_VERSION"))?,
    }
    Ok(writeln!(out, "API version: {API_VERSION}")?)
}
