//! `migrate`: etcdutl's subcommand, which makes a stopped member's files fit for another cluster version.
//!
//! Quorra's WAL and checkpoint formats do not depend on that version. So the arguments are validated as in
//! etcdutl, which keeps playbooks working, and nothing is rewritten.

use std::io::Write;
use std::path::Path;

use clap::Command;

use super::{BAD_ARGUMENTS, ERROR, defrag, failed};
use crate::failure::Outcome;
use crate::flags::{Flags, boolean, valued, verb};

const OLDEST: (u64, u64) = (3, 5);

/// Declares the subcommand.
pub(super) fn command() -> Command {
    verb("migrate", "Check a stopped member's data for another etcd version.", "").args([
        valued("data-dir", "Data directory of the stopped member. This flag is required.")
            .value_name("DIR"),
        valued(
            "target-version",
            "Target etcd version in the form X.Y, 3.5 or later. This flag is required.",
        )
        .value_name("VERSION"),
        boolean("force", "This flag of etcdutl is accepted, but has no effect."),
    ])
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, _: &mut dyn Write) -> Outcome {
    let required = |name: &str| {
        flags.text(name).ok_or_else(|| failed(ERROR, format!("required flag(s) {name:?} not set")))
    };
    let (root, target) = (required("data-dir")?, required("target-version")?);
    check_version(target).map_err(|reason| failed(BAD_ARGUMENTS, reason))?;
    defrag::tidy(Path::new(root)).map_err(|reason| failed(ERROR, format!("{root}: {reason}")))?;
    eprintln!(
        "Nothing to migrate: Quorra's files are the same for version {target}. etcd cannot read \
         them. To move to etcd, run `quorractl snapshot save` and restore the file with etcdutl."
    );
    Ok(())
}

fn check_version(text: &str) -> Result<(), String> {
    let parts = text.split_once('.');
    match parts.and_then(|(major, minor)| major.parse().ok().zip(minor.parse().ok())) {
        None => Err(format!("wrong target version format, expected \"X.Y\", got {text:?}")),
        Some(version) if OLDEST > version => {
            Err(format!("target version {text:?} not supported. Minimal \"3.5\""))
        }
        Some(_) => Ok(()),
    }
}
