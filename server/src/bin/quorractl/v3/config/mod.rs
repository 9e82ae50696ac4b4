//! `config`: a directory of files is a prefix of keys.
//!
//! [`tree`] and [`plan`] hold the logic, and do no I/O. Everything uses the ordinary v3 API, and needs
//! permissions only on the prefix. A [`release`], the log record that `apply --message` writes, also needs
//! them on its own key.

mod apply;
mod desired;
mod diff;
mod directory;
mod exec;
mod layer;
mod plan;
mod release;
mod release_log;
mod render;
mod schedule;
mod syntax;
mod tracked;
mod tree;

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::Command;
use quorra_net::proto::KeyValue;
use serde_json::json;

pub(crate) use self::diff::{EXIT_CODES as DIFF_EXIT_CODES, TROUBLE as DIFF_TROUBLE};
pub(crate) use self::render::sweeper;
use super::client::{Client, wait};
use super::options::{self, invalid};
use super::report::{log, printable};
use super::revision_reader::{Query, ReadError, RevisionReader};
use super::{ERROR, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, byte_verb, number};
use crate::go;
use crate::insight::wants_json;

/// The subcommand.
pub(super) fn command() -> Command {
    let revision = "Read this revision [default: the current one].";
    Command::new("config").about("Keep files in keys, and deliver them to programs.").subcommands([
        diff::command(),
        apply::command(),
        release_log::command(),
        byte_verb("config export", "Write keys to a new or empty directory.", "PREFIX DIRECTORY")
            .arg(number("rev", revision).value_name("REVISION")),
        render::command(),
        exec::command(),
    ])
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    match path[1] {
        "diff" => diff::run(flags, out),
        "apply" => apply::run(flags, out),
        "log" => release_log::run(flags, out),
        "exec" => exec::run(flags, out),
        "export" => export(flags, out),
        _ => render::run(flags, out),
    }
}

fn export(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let [prefix, path] = flags.byte_arguments()[..] else {
        return Err(invalid("config export needs a prefix and a directory"));
    };
    let (path, prefix) = (options::destination(path_argument(path)?)?, prefix_argument(prefix)?);
    let (revision, is_json) = (revision_flag(flags, "rev")?, wants_json(flags)?);
    let (pairs, revision) = read(&Client::open(flags, out)?, prefix, revision).map_err(failure)?;
    let files = tree::from_keys(prefix, &pairs).map_err(failure)?;
    directory::export(path, &files).map_err(failure)?;
    for pair in pairs.iter().filter(|pair| pair.lease != 0) {
        log(format_args!("Warning: {} was exported without its lease.", go::quote(&pair.key)));
    }
    let count = files.len();
    let noun = if count == 1 { "key" } else { "keys" };
    Ok(match is_json {
        true => writeln!(out, "{}", json!({ "revision": revision, "keys": count })),
        false => writeln!(out, "Exported {count} {noun} of revision {revision}."),
    }?)
}

fn path_argument(path: &[u8]) -> Result<&Path, Failure> {
    if path.is_empty() {
        return Err(invalid("the directory's name is empty. For the current directory, give ."));
    }
    Ok(Path::new(OsStr::from_bytes(path)))
}

fn prefix_argument(prefix: &[u8]) -> Result<&str, Failure> {
    let prefix = str::from_utf8(prefix).map_err(|_| invalid("the prefix is not UTF-8"))?;
    if prefix.starts_with("./") || prefix.starts_with("../") {
        return Err(invalid(format!(
            "the prefix {prefix:?} looks like a directory. Check the order of the arguments"
        )));
    }
    options::prefix(prefix)
}

fn revision_flag(flags: &Flags<'_>, name: &str) -> Result<Option<i64>, Failure> {
    match flags.given_number(name) {
        Some(..=0) => Err(invalid(format!("--{name} must be at least 1"))),
        revision => Ok(revision),
    }
}

/// The keys of a prefix, and the revision at which they were read.
fn read(
    client: &Client,
    prefix: &str,
    revision: Option<i64>,
) -> Result<(Vec<KeyValue>, i64), ReadError> {
    let query = Query::Prefix(prefix.to_owned());
    let (pairs, position) = wait(RevisionReader::new(client, revision).read(&query))?;
    Ok((pairs, position.revision))
}

fn failure(error: impl std::fmt::Display) -> Failure {
    failed(ERROR, printable(&error.to_string()))
}

/// The first few of `items`, each on a new, indented line.
fn listed(items: impl ExactSizeIterator<Item = String>) -> String {
    const SHOWN: usize = 20;
    let rest = (items.len() > SHOWN).then(|| format!("and {} more", items.len() - SHOWN));
    items.take(SHOWN).chain(rest).fold(String::new(), |list, item| list + "\n  " + &item)
}
