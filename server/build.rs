//! Records the commit that is being built, for `--version` and `quorra_build_info`.
//!
//! It also selects the Linux or the portable implementation of `src/system/os`, and links the allocator's
//! settings into the binary.
//!
//! A build from a source archive has no git history. It can set `QUORRA_COMMIT` instead.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

/// The commit hash is cut to this length, because it is part of the version text that is sent to peers, whose
/// length is limited.
const COMMIT_CHARACTERS: usize = 7;
/// The commit is read again only when these change. Otherwise every commit would cost a build of this crate.
const SOURCES: [&str; 5] = ["src", "../core/src", "../net/src", "../net/ui", "../Cargo.lock"];

fn main() {
    choose_os();
    if env::var_os("CARGO_FEATURE_JEMALLOC").is_some() {
        link_allocator_settings();
    }
    println!("cargo::rerun-if-env-changed=QUORRA_COMMIT");
    let commit = env::var("QUORRA_COMMIT").ok().or_else(head).unwrap_or_default();
    let commit: String =
        commit.chars().filter(char::is_ascii_alphanumeric).take(COMMIT_CHARACTERS).collect();
    let commit = if commit.is_empty() { "unknown" } else { &commit };
    println!("cargo::rustc-env=QUORRA_BUILD_COMMIT={commit}");
}

fn choose_os() {
    println!("cargo::rustc-check-cfg=cfg(portable)");
    let is = |name, value| env::var(name).is_ok_and(|it| it == value);
    if is("CARGO_FEATURE_PORTABLE", "1") || !is("CARGO_CFG_TARGET_OS", "linux") {
        println!("cargo::rustc-cfg=portable");
    }
}

/// `cargo install --git` ignores `.cargo/config.toml`, so the settings in that file also become
/// jemalloc's global variable `malloc_conf`. It is defined in C, because Rust needs `unsafe` for that.
fn link_allocator_settings() {
    const FILE: &str = "../.cargo/config.toml";
    const VARIABLE: &str = "JEMALLOC_SYS_WITH_MALLOC_CONF";
    let file = fs::read_to_string(FILE).unwrap_or_default();
    let value = file.lines().find_map(|line| line.strip_prefix(VARIABLE)?.split('"').nth(1));
    let Some(defaults) = value else {
        return println!("cargo::warning={FILE} has no {VARIABLE}, so quorra may use more memory");
    };
    println!("cargo::rerun-if-changed={FILE}");
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let settings = match env::var(VARIABLE) {
        Ok(given) if !given.is_empty() && given != defaults => format!("{defaults},{given}"),
        _ => defaults.into(),
    };
    let source = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it")).join("allocator.c");
    fs::write(&source, format!("const char *_rjem_malloc_conf = {settings:?};\n"))
        .expect("OUT_DIR is writable");
    for object in cc::Build::new().file(source).compile_intermediates() {
        println!("cargo::rustc-link-arg-bin=quorra={}", object.display());
    }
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
