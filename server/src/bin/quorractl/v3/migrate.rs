//! `migrate`: etcdutl's verb, which makes a stopped member's files fit for another cluster version.
//!
//! Log and checkpoints have one format whatever that version is. So a playbook's step is checked as etcdutl
//! checks it, and nothing is rewritten.

use std::io::Write;
use std::path::Path;

use clap::Command;

use super::{BAD_ARGUMENTS, ERROR, defrag, failed};
use crate::failure::Outcome;
use crate::flags::{Flags, boolean, valued, verb};

const OLDEST: (u64, u64) = (3, 5);

/// The verb.
pub(super) fn command() -> Command {
    verb("migrate", "Check a stopped member's directory for another cluster version.", "").args([
        valued("data-dir", "The directory."),
        valued("target-version", "The version, as X.Y: 3.5 or later."),
        boolean("force", "Taken as etcdutl takes it; there is nothing to override."),
    ])
}

/// Performs it.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, _: &mut dyn Write) -> Outcome {
    let required = |name: &str| {
        flags.text(name).ok_or_else(|| failed(ERROR, format!("required flag(s) {name:?} not set")))
    };
    let (root, target) = (required("data-dir")?, required("target-version")?);
    check_version(target).map_err(|reason| failed(BAD_ARGUMENTS, reason))?;
    defrag::tidy(Path::new(root)).map_err(|reason| failed(ERROR, format!("{root}: {reason}")))?;
    eprintln!(
        "Nothing to rewrite: Quorra's files are the same for {target}. \
         etcd itself cannot read them: give it what `quorractl snapshot save` makes."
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
