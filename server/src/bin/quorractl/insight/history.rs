//! `history`: what a key was, when, and who made it so.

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

/// The verb.
pub(super) fn command() -> Command {
    let limit = "Maximum number of versions to list, newest first [default: 20].";
    verb("history", "List the versions of a key, with the time and author of each.", "KEY")
        .arg(boolean("values", "Also print the value of each version."))
        .arg(number_flag("limit", limit).value_name("COUNT"))
        .after_help(
            "History goes back to the last compaction. \"quorractl undo\" restores an older version.",
        )
}

/// Performs it.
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
        return Ok(writeln!(out, "The key {} has no history.", go::quote(key.as_bytes()))?);
    }
    writeln!(out, "{:>12}  {:<20}  {:<16}  {:>9}", "REVISION", "TIME (UTC)", "AUTHOR", "BYTES")?;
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

/// One answer with as many versions as are asked for: each of a member's is bounded.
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
        // Whoever makes a certificate chooses its name: it must not steer the terminal.
        Some(name) => &name.escape_debug().to_string(),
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
    format!("{revision:>12}  {time:<20}  {by:<16}  {size:>9}  {value}")
}

/// Milliseconds since 1970 as a date and a time of day.
pub(super) fn utc(millis: i64) -> String {
    if millis <= 0 {
        return "-".to_owned();
    }
    let (days, seconds) = (millis / 86_400_000, millis / 1_000 % 86_400);
    // Of the Gregorian calendar, whose years are taken to begin in March (H. Hinnant, "days from civil").
    let day = days + 719_468;
    let (era, of_era) = (day / 146_097, day % 146_097);
    let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let march = (5 * of_year + 2) / 153;
    let date = of_year - (153 * march + 2) / 5 + 1;
    let month = if march < 10 { march + 3 } else { march - 9 };
    let year = year + era * 400 + i64::from(month <= 2);
    let (hour, minute, second) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
    format!("{year:04}-{month:02}-{date:02} {hour:02}:{minute:02}:{second:02}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_told_in_utc() {
        let rows = [
            (1_700_000_000_123, "2023-11-14 22:13:20"),
            (951_782_400_000, "2000-02-29 00:00:00"),
            (4_102_444_799_000, "2099-12-31 23:59:59"),
            (0, "-"),
        ];
        for (millis, expected) in rows {
            assert_eq!(utc(millis), expected);
        }
    }

    #[test]
    fn a_version_is_a_line() {
        let version = json!({ "mod_revision": "7", "time": "1700000000000", "by": "ann", "size": "2", "value": "aGk=" });
        let expected = "           7  2023-11-14 22:13:20   ann                       2  \"hi\"";
        assert_eq!(line(&version), expected);
        assert!(!line(&json!({ "by": "\x1b[2J" })).contains('\x1b'));
        let gone = json!({ "mod_revision": "8", "deleted": true, "by_cluster": true });
        assert!(line(&gone).contains("(lease expiry)      deleted"), "{}", line(&gone));
    }
}
