//! `config`: a directory of files is a prefix of keys.
//!
//! [`tree`] and [`plan`] decide, and do no I/O. Everything uses the ordinary v3 API, and needs permissions
//! only on the prefix.

mod apply;
mod diff;
mod directory;
mod plan;
mod render;
mod tree;

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::Command;
use quorra_net::proto::KeyValue;
use serde_json::json;

pub(crate) use self::diff::{EXIT_CODES as DIFF_EXIT_CODES, TROUBLE as DIFF_TROUBLE};
use super::client::{Client, wait};
use super::options::{self, invalid};
use super::report::{log, printable};
use super::revision_reader::{Query, ReadError, RevisionReader};
use super::{ERROR, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, byte_verb, number};
use crate::go;
use crate::insight::wants_json;

/// The subcommand.
pub(super) fn command() -> Command {
    let pruning = [
        boolean(
            "prune",
            "Include the deletion of keys that have no file, unless they have a lease.",
        ),
        boolean("allow-empty", "Accept --prune with a directory that has no files."),
    ];
    let if_revision = "Change nothing if the prefix differs from what it was at this revision, \
                       such as the one that config diff printed.";
    let revision = "Read this revision [default: the current one].";
    Command::new("config").about("Keep files in keys, and deliver them to programs.").subcommands([
        byte_verb("config diff", "Show what config apply would change.", "DIRECTORY PREFIX")
            .args(pruning.clone())
            .after_help("The exit code is 0 without differences, 1 with them, and 2 for an error."),
        byte_verb("config apply", "Write files to keys in one revision.", "DIRECTORY PREFIX")
            .args(pruning)
            .arg(number("if-revision", if_revision).value_name("REVISION"))
            .after_help(
                "Each file is one key, and only changed keys are written. PREFIX must end with a \
                 slash. .git is skipped, and symbolic links are refused.",
            ),
        byte_verb("config export", "Write keys to a new or empty directory.", "PREFIX DIRECTORY")
            .arg(number("rev", revision).value_name("REVISION")),
        render::command(),
    ])
}

/// Performs a subcommand of it.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    match path[1] {
        "diff" => diff::run(flags, out),
        "apply" => apply::run(flags, out),
        "export" => export(flags, out),
        _ => render::run(flags, out),
    }
}

fn export(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let [prefix, path] = flags.byte_arguments()[..] else {
        return Err(invalid("config export needs a prefix and a directory"));
    };
    let (path, prefix) = path_and_prefix(path, prefix)?;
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

/// The files and the prefix that `diff` and `apply` are given.
fn files_and_prefix<'a>(flags: &Flags<'a>) -> Result<(tree::Files, &'a str), Failure> {
    let [path, prefix] = flags.byte_arguments()[..] else {
        return Err(invalid("this subcommand needs a directory and a prefix"));
    };
    let (path, prefix) = path_and_prefix(path, prefix)?;
    let files = directory::read(path).map_err(failure)?;
    if files.is_empty() && flags.is_set("prune") && !flags.is_set("allow-empty") {
        return Err(failure(format!(
            "{path:?} has no files, so --prune would delete all keys of {prefix:?}. If you mean \
             that, add --allow-empty"
        )));
    }
    Ok((files, prefix))
}

fn path_and_prefix<'a>(path: &'a [u8], prefix: &'a [u8]) -> Result<(&'a Path, &'a str), Failure> {
    if path.is_empty() {
        return Err(invalid("the directory's name is empty. For the current directory, give ."));
    }
    let prefix = str::from_utf8(prefix).map_err(|_| invalid("the prefix is not UTF-8"))?;
    if prefix.starts_with("./") || prefix.starts_with("../") {
        return Err(invalid(format!(
            "the prefix {prefix:?} looks like a directory. Check the order of the arguments"
        )));
    }
    Ok((Path::new(OsStr::from_bytes(path)), options::prefix(prefix)?))
}

/// Warns if kept keys will stop `render` and `export`, as when a file has become a directory.
///
/// This is no error, because programs that read the keys themselves may use such names.
fn warn_of_conflicts(prefix: &str, files: &tree::Files, plan: &plan::Plan) {
    if plan.kept.is_empty() {
        return;
    }
    let applied = files.keys().map(|name| [prefix.as_bytes(), name].concat().into());
    let keys = plan.kept.iter().cloned().chain(applied);
    let pairs = Vec::from_iter(keys.map(|key| KeyValue { key, ..Default::default() }));
    if let Err(error) = tree::from_keys(prefix, &pairs) {
        log(format_args!("Warning: export and render --prefix will fail, because {error}"));
    }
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
