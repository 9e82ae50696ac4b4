//! Records the commit that is being built, for `--version` and `quorra_build_info`.
//!
//! A build from a source archive has no git history. It can set `QUORRA_COMMIT` instead.

use std::process::Command;

/// The version that peers are sent has a limited length.
const COMMIT_CHARACTERS: usize = 7;
/// The commit is read again only when these change. Otherwise every commit would cost a build of this crate.
const SOURCES: [&str; 5] = ["src", "../core/src", "../net/src", "../net/ui", "../Cargo.lock"];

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
    for path in SOURCES {
        println!("cargo::rerun-if-changed={path}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
