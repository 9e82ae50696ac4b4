//! `catalog`: instances of services register themselves, with keys on a lease.
//!
//! [`record`] is the format and [`policy`] makes the decisions. Neither does any I/O.

mod check;
mod child;
mod policy;
pub(super) mod record;
mod register;
mod registration;

use std::collections::BTreeMap;
use std::io::Write;

use clap::{Arg, Command};

use self::record::{Catalog, Instance};
use super::client::{Client, wait};
use super::options::{self, invalid};
use super::report::Warnings;
use super::revision_reader::{Query, RevisionReader};
use super::{ERROR, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, verb};
use crate::go;
use crate::insight::wants_json;

/// CoreDNS serves these keys as `NAME.svc.internal`.
const DEFAULT_PREFIX: &str = "/skydns/internal/svc/";

/// The subcommand.
pub(super) fn command() -> Command {
    let list = verb("catalog list", "List the addresses of a service, or all services.", "[NAME]")
        .after_help("It fails if there are none. With -w json, it also prints the metadata.");
    let subcommands = [register::command(), list].map(|it| it.arg(prefix_flag().alias("prefix")));
    Command::new("catalog")
        .about("Register and find instances of services.")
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

/// Performs a subcommand of it.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    match path[1] {
        "register" => register::run(flags, out),
        _ => list(flags, out),
    }
}

fn list(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let (root, is_json) = (prefix(flags)?, wants_json(flags)?);
    let (name, prefix) = match flags.arguments()[..] {
        [] => (None, root.to_owned()),
        [name] => (Some(name), record::service_prefix(root, name).map_err(invalid)?),
        _ => return Err(invalid("catalog list takes at most one service name")),
    };
    let mut reader = RevisionReader::new(&Client::open(flags, out)?, None);
    let read = wait(reader.read(&Query::Prefix(prefix.clone())));
    let (pairs, _) = read.map_err(|error| failed(ERROR, error))?;
    let Catalog { services, warnings } = Catalog::parse(root, &pairs);
    Warnings::default().set(warnings);
    if services.is_empty() {
        return Err(failed(ERROR, format!("no instance is registered under {prefix:?}")));
    }
    let text = match (name.and_then(|name| services.get(name)), is_json) {
        (Some(instances), true) => go::json(&Instance::list(instances)),
        (Some(instances), false) => {
            Vec::from_iter(instances.keys().map(ToString::to_string)).join("\n")
        }
        (None, true) => go::json(&BTreeMap::from_iter(
            services.iter().map(|(name, it)| (name, Instance::list(it))),
        )),
        (None, false) => Vec::from_iter(services.into_keys()).join("\n"),
    };
    Ok(writeln!(out, "{text}")?)
}
