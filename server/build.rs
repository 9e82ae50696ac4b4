//! Records the commit that is being built, for `--version` and `quorra_build_info`.
//!
//! A build from a source archive has no git history. It can set `QUORRA_COMMIT` instead.

use std::path::Path;
use std::process::Command;

/// The version that peers are sent has a limited length.
const COMMIT_CHARACTERS: usize = 7;

fn main() {
    println!("cargo::rerun-if-env-changed=QUORRA_COMMIT");
    let commit = std::env::var("QUORRA_COMMIT").ok().or_else(head).unwrap_or_default();
    let commit: String =
        commit.chars().filter(char::is_ascii_alphanumeric).take(COMMIT_CHARACTERS).collect();
    let commit = if commit.is_empty() { "unknown" } else { &commit };
    println!("cargo::rustc-env=QUORRA_BUILD_COMMIT={commit}");
}

fn head() -> Option<String> {
    // An archive may have been unpacked inside another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // Every commit and checkout appends to the reflog.
    let watched = ["HEAD", "logs/HEAD"].map(|name| git(&["rev-parse", "--git-path", name]));
    for path in watched.into_iter().flatten().filter(|path| Path::new(path).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
