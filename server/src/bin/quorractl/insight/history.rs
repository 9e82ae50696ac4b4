//! `history`: the versions of a key, with the time and author of each.

use std::io::Write;

use clap::Command;
use serde_json::{Value, json};

use super::source::{Source, decoded, encoded, list, number};
use super::{only, wants_json};
use crate::api::Api;
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, number as number_flag, verb};
use crate::go;

const VERSIONS: i64 = 20;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let limit = "Maximum number of versions to list, newest first [default: 20].";
    verb("history", "List the versions of a key, with the time and author of each.", "KEY")
        .arg(boolean("values", "Also print the value of each version."))
        .arg(number_flag("limit", limit).value_name("COUNT"))
        .after_help(
            "History goes back to the last compaction. \"quorractl undo\" restores an older version.",
        )
}

/// Runs the subcommand.
pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let key = only(flags, "one key")?;
    let is_json = wants_json(flags)?;
    let limit = match flags.number("limit") {
        none if none <= 0 => VERSIONS,
        limit => limit,
    };
    let asked = json!({
        "key": encoded(key.as_bytes()), "limit": limit, "values": flags.is_set("values"),
    });
    let mut source = Source::open(flags, out)?;
    let told = all_pages(&mut source, asked)?;
    let versions = list(&told["versions"]);
    if versions.is_empty() {
        Api::V3.hint(key, source.answering().1, flags);
    }
    if is_json {
        return Ok(writeln!(out, "{told}")?);
    }
    if versions.is_empty() {
        writeln!(out, "The key {} has no history.", go::quote(key.as_bytes()))?;
        let compacted = number(&told["header"]["compact_revision"]);
        if compacted > 0 {
            writeln!(
                out,
                "It may have been deleted before the compaction at revision {compacted}. Check the \
                 audit log, or restore it with \"quorractl undo --from-backup\"."
            )?;
        }
        return Ok(());
    }
    writeln!(out, "{:>12}  {:<23}  {:<16}  {:>9}", "REVISION", "TIME (UTC)", "AUTHOR", "BYTES")?;
    for version in versions {
        writeln!(out, "{}", line(version).trim_end())?;
    }
    if told["more"] == true {
        writeln!(
            out,
            "Older versions exist. To list more, use --limit {}.",
            limit.saturating_mul(10)
        )?;
    }
    Ok(())
}

/// Fetches pages until the requested number of versions is reached, and merges them into one response.
fn all_pages(source: &mut Source, mut asked: Value) -> Result<Value, Failure> {
    let mut versions = Vec::new();
    loop {
        let mut told = source.call("quorra/history", &asked)?;
        let page = list(&told["versions"]);
        let left = number(&asked["limit"]) - page.len() as i64;
        versions.extend_from_slice(page);
        let Some(oldest) = page.last().filter(|_| told["more"] == true && left > 0) else {
            told["versions"] = versions.into();
            return Ok(told);
        };
        asked["before"] = oldest["mod_revision"].clone();
        asked["limit"] = left.into();
    }
}

fn line(version: &Value) -> String {
    let by = match version["by"].as_str() {
        // The name may come from a certificate and is untrusted, so escape control characters.
        Some(name) => &go::visible(name),
        None if version["by_cluster"] == true => "(lease expiry)",
        None => "-",
    };
    let size = match version["deleted"] == true {
        true => "deleted".to_owned(),
        false => number(&version["size"]).to_string(),
    };
    let value = go::quote(&decoded(&version["value"]));
    let value = if version["value"].is_string() { value } else { String::new() };
    let (revision, time) = (number(&version["mod_revision"]), utc(number(&version["time"])));
    format!("{revision:>12}  {time:<23}  {by:<16}  {size:>9}  {value}")
}

/// Milliseconds since 1970 as a date and a time of day.
pub(super) fn utc(millis: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(millis).ok().filter(|_| millis > 0);
    time.map_or_else(|| "-".to_owned(), |time| time.strftime("%F %T%.3f").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_told_in_utc() {
        let rows = [
            (1_700_000_000_123, "2023-11-14 22:13:20.123"),
            (951_782_400_000, "2000-02-29 00:00:00.000"),
            (4_102_444_799_000, "2099-12-31 23:59:59.000"),
            (0, "-"),
        ];
        for (millis, expected) in rows {
            assert_eq!(utc(millis), expected);
        }
    }

    #[test]
    fn a_version_is_a_line() {
        let version = json!({ "mod_revision": "7", "time": "1700000000000", "by": "ann", "size": "2", "value": "aGk=" });
        let expected = "           7  2023-11-14 22:13:20.000  ann                       2  \"hi\"";
        assert_eq!(line(&version), expected);
        assert!(!line(&json!({ "by": "\x1b[2J" })).contains('\x1b'));
        let gone = json!({ "mod_revision": "8", "deleted": true, "by_cluster": true });
        assert!(line(&gone).contains("(lease expiry)      deleted"), "{}", line(&gone));
    }
}
