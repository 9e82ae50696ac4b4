//! `find`: the keys that have a text in their names, or in their values.

use std::io::Write;

use clap::Command;
use serde_json::json;

use super::source::{Source, decoded, encoded};
use super::{only, wants_json};
use crate::failure::Outcome;
use crate::flags::{Flags, boolean, valued, verb};

/// The verb.
pub(super) fn command() -> Command {
    verb("find", "List the keys whose names contain a text.", "TEXT")
        .arg(valued("prefix", "Only among the keys that begin so."))
        .arg(boolean("values", "Look in their values instead."))
}

/// Performs it. Each call looks at a slice of the keys, as they are then.
pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let mut asked = json!({
        "text": encoded(only(flags, "a text")?.as_bytes()),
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
