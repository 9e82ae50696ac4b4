//! `ls`: the next level of names below a prefix.

use std::io::Write;

use clap::Command;
use serde_json::json;

use super::source::{Source, decoded, encoded, list};
use super::wants_json;
use crate::api;
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, number, valued, verb};

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let revision = "List the keys as they were at this revision [default: the current revision].";
    let delimiter = "Text that separates the levels of a key, at most 1,024 bytes [default: /].";
    verb("ls", "List the keys and prefixes one level below a prefix.", "[PREFIX]")
        .arg(number("rev", revision).value_name("REVISION"))
        .arg(valued("delimiter", delimiter).value_name("TEXT"))
        .after_help("A line that ends with the delimiter is a prefix that has keys below it.")
}

/// Runs the subcommand.
pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let prefix = match flags.arguments().as_slice() {
        [] => "",
        [prefix] => prefix,
        _ => return Err(Failure::usage("ls takes at most one prefix")),
    };
    let (is_json, mut source) = (wants_json(flags)?, Source::open(flags, out)?);
    let mut asked = json!({
        "prefix": encoded(prefix.as_bytes()), "limit": 1000, "revision": flags.number("rev"),
        "delimiter": encoded(flags.text("delimiter").unwrap_or_default().as_bytes()),
    });
    loop {
        let told = source.call("quorra/children", &asked)?;
        if is_json {
            writeln!(out, "{told}")?;
        } else {
            for row in told["rows"].as_array().into_iter().flatten() {
                out.write_all(&[prefix.as_bytes(), &decoded(&row["name"]), b"\n"].concat())?;
            }
        }
        let is_whole = asked["after"].is_null() && told["after"].is_null();
        if is_whole && list(&told["rows"]).is_empty() {
            api::hint_at_v2_directory(prefix, source.answering().1, flags);
        }
        // All pages are of one revision.
        asked["revision"] = match &asked["revision"] {
            now if *now == 0 => told["header"]["revision"].clone(),
            then => then.clone(),
        };
        match &told["after"] {
            after if after.is_string() => asked["after"] = after.clone(),
            _ => return Ok(()),
        }
    }
}
