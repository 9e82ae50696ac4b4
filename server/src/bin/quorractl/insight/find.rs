//! `find`: the keys that have a text in their names, or in their values.

use std::io::Write;

use clap::Command;
use serde_json::json;

use super::source::{Source, decoded, encoded};
use super::{only, wants_json};
use crate::failure::Outcome;
use crate::flags::{Flags, boolean, valued, verb};

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let prefix = "Search only the keys with this prefix [default: all keys].";
    verb("find", "List the keys that contain a text.", "TEXT")
        .arg(valued("prefix", prefix).value_name("PREFIX"))
        .arg(boolean("values", "Search the values instead of the keys."))
        .after_help("TEXT is matched literally, is case-sensitive, and has at most 1,024 bytes.")
}

/// Runs the subcommand. Each request scans one slice of the keys, at the then current revision.
pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let mut asked = json!({
        "text": encoded(only(flags, "one text to search for")?.as_bytes()),
        "prefix": encoded(flags.text("prefix").unwrap_or_default().as_bytes()),
        "in_values": flags.is_set("values"),
    });
    let (is_json, mut source) = (wants_json(flags)?, Source::open(flags, out)?);
    loop {
        let mut told = source.call("quorra/find", &asked)?;
        if is_json {
            writeln!(out, "{told}")?;
        } else {
            for row in told["rows"].as_array().into_iter().flatten() {
                out.write_all(&decoded(&row["key"]))?;
                writeln!(out)?;
            }
        }
        if !told["after"].is_string() {
            return Ok(());
        }
        asked["after"] = told["after"].take();
    }
}
