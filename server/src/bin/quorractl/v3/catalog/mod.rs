//! `catalog`: instances of services register themselves, with keys on a lease.
//!
//! [`quorra_net::catalog`] has the keys and [`policy`] makes the decisions. Neither does any I/O.

mod check;
mod drain;
mod entry;
mod lease;
mod list;
mod policy;
pub(super) mod record;
mod register;
mod registration;
mod requests;
mod status;

use std::io::Write;

use clap::{Arg, Command};
use quorra_net::catalog::DEFAULT_PREFIX;

use super::options;
use crate::failure::{Failure, Outcome};
use crate::flags::Flags;

/// The subcommand.
pub(super) fn command() -> Command {
    let subcommands = [register::command(), list::command()].into_iter().chain(drain::commands());
    let subcommands = subcommands.map(|it| it.arg(prefix_flag().alias("prefix")));
    Command::new("catalog")
        .about("Register, find and drain instances of services.")
        .subcommands(subcommands)
}

pub(super) fn prefix_flag() -> Arg {
    let help = "Prefix of the service records [default: /skydns/internal/svc/].";
    options::text("catalog-prefix", "PREFIX", help)
}

/// The value of [`prefix_flag`].
pub(super) fn prefix<'a>(flags: &Flags<'a>) -> Result<&'a str, Failure> {
    options::prefix(flags.text("catalog-prefix").unwrap_or(DEFAULT_PREFIX))
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    match path[1] {
        "register" => register::run(flags, out),
        "list" => list::run(flags, out),
        verb => drain::run(verb, flags, out),
    }
}
