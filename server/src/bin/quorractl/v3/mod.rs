//! The subcommands of etcdctl 3.7: same flags, same output, same exit codes, over gRPC.
//!
//! Each subcommand or group has a module with its flags, requests and output. [`VERBS`] lists them,
//! [`client`] connects to the cluster, and [`mod@print`] formats responses.

mod alarm;
mod auth;
mod backup;
mod catalog;
mod check;
mod child;
mod client;
mod compaction;
pub(crate) mod config;
mod defrag;
mod del;
mod downgrade;
mod elect;
mod endpoint;
mod get;
mod hashkv;
mod hook;
mod import;
mod job;
mod keep_alive;
mod lease;
mod lock;
mod make_mirror;
mod member;
mod migrate;
mod move_leader;
mod named;
mod options;
mod print;
mod put;
mod range;
mod replace;
mod report;
mod restore;
mod revision_reader;
mod role;
pub(crate) mod sentinel;
mod session;
mod snapshot;
mod txn;
mod upgrade;
mod user;
mod version;
mod watch;
pub(crate) mod watchdog;
mod watches;

use std::io::Write;

use clap::Command;

pub(crate) use self::client::{request_bytes_max, wait};
pub(crate) use self::range::prefix_end;
use crate::failure::{Failure, Outcome};
use crate::flags::Flags;
use crate::insight::limit;

/// etcdctl's exit codes.
const ERROR: u8 = 1;
const BAD_CONNECTION: u8 = 2;
const INVALID_INPUT: u8 = 3;
const BAD_FEATURE: u8 = 4;
const INTERRUPTED: u8 = 5;
const BAD_ARGUMENTS: u8 = 128;

/// The meaning of each exit code, for the man page and the reference.
pub(crate) const EXIT_CODES: [(u8, &str); 6] = [
    (ERROR, "The request failed or timed out, or a subcommand or flag is unknown."),
    (BAD_CONNECTION, "Logging in failed, or a lease could not be read or renewed."),
    (INVALID_INPUT, "The input of txn or watch is invalid, or the prefix of check has keys."),
    (BAD_FEATURE, "The value of a flag, such as the output format, is not supported."),
    (INTERRUPTED, "The member canceled a watch, or snapshot save failed."),
    (BAD_ARGUMENTS, "The arguments are invalid."),
];

/// Runs the subcommand at a path of names, such as `member list`.
type Run = fn(&[&str], &Flags<'_>, &mut dyn Write) -> Outcome;

/// The functions that declare and run a subcommand.
type Verb = (fn() -> Command, Run);

/// All v3 subcommands.
const VERBS: &[Verb] = &[
    (alarm::command, alarm::run),
    (auth::command, auth::run),
    (backup::command, backup::run),
    (catalog::command, catalog::run),
    (check::command, check::run),
    (compaction::command, compaction::run),
    (config::command, config::run),
    (defrag::command, defrag::run),
    (del::command, del::run),
    (downgrade::command, downgrade::run),
    (elect::command, elect::run),
    (endpoint::command, endpoint::run),
    (get::command, get::run),
    (hashkv::command, hashkv::run),
    (import::command, import::run),
    (lease::command, lease::run),
    (limit::command, limit::run),
    (lock::command, lock::run),
    (make_mirror::command, make_mirror::run),
    (member::command, member::run),
    (migrate::command, migrate::run),
    (move_leader::command, move_leader::run),
    (put::command, put::run),
    (restore::command, restore::run),
    (role::command, role::run),
    (snapshot::command, snapshot::run),
    (txn::command, txn::run),
    (upgrade::command, upgrade::run),
    (user::command, user::run),
    (version::command, version::run),
    (watch::command, watch::run),
];

/// Declares the subcommands.
pub(crate) fn commands() -> Vec<Command> {
    VERBS.iter().map(|(command, _)| command()).collect()
}

/// Runs the subcommand at a path of names, such as `member list`.
pub(crate) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let verb = VERBS.iter().find(|(command, _)| command().get_name() == path[0]);
    let (_, run) = verb.expect("clap takes only the verbs above");
    run(path, flags, out)
}

/// A failure with etcdctl's `Error:` prefix.
fn failed(code: u8, error: impl std::fmt::Display) -> Failure {
    Failure::new(code, format!("Error: {error}"))
}

/// The only argument of a subcommand, or etcdctl's complaint.
fn only<'a>(flags: &Flags<'a>, complaint: &str) -> Result<&'a str, Failure> {
    match flags.arguments().as_slice() {
        [argument] => Ok(argument),
        _ => Err(failed(BAD_ARGUMENTS, complaint)),
    }
}

/// Refuses arguments where a subcommand takes none.
fn none(flags: &Flags<'_>, complaint: &str) -> Outcome {
    match flags.arguments().is_empty() {
        true => Ok(()),
        false => Err(failed(BAD_ARGUMENTS, complaint)),
    }
}
