//! `limit set`, `limit list` and `limit delete`: manage per-client limits on requests, bytes and watches.

use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use clap::Command;
use quorra_core::store::client_limits::DEFAULT_IDENTITY;
use serde_json::{Value, json};

use super::source::{self, Source, decoded, list, text};
use super::survey::{ANSWER_TIME, Answers, Survey};
use super::{WARNING, only, wants_json};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, count, size, verb};
use crate::go;

/// How long `--dry-run` counts requests.
const MEASURE_SECONDS: u64 = 2;
/// The quantities that a limit can restrict. Each has the name of its flag and JSON field, the field of a
/// `top` row that measures it, and its unit.
const PARTS: [(&str, &str, &str); 3] = [
    ("requests", "cost", "requests/s"),
    ("bytes", "bytes", "bytes/s"),
    ("watches", "watchers", "watches"),
];

const ABOUT: &str = "\
The identity is a name that top --by client shows: a user, else the common name of a certificate, \
else an IP address. The limit of '*' applies to each client that has none of its own. Each member \
enforces a limit separately. A flag that is left out, or is 0, means unlimited.";

pub(crate) fn command() -> Command {
    let requests = "Requests per second. Visiting 100 keys counts as one request.";
    let dry =
        "Count requests for two seconds, print whom the limit would slow, and change nothing.";
    Command::new("limit").about("Limit the requests, bytes and watches of a client.").subcommands([
        verb("limit set", "Set or replace the limit of a client.", "IDENTITY")
            .arg(count("requests", requests))
            .arg(size(
                "bytes",
                "Bytes of keys and values per second, written and read, such as 5MB.",
            ))
            .arg(count("watches", "Open watches. Those that exist stay open."))
            .arg(boolean("dry-run", dry))
            .after_help(ABOUT),
        verb(
            "limit list",
            "List the limits, and how many requests each has delayed and refused.",
            "",
        ),
        verb("limit delete", "Delete the limit of a client.", "IDENTITY")
            .arg(boolean("dry-run", "Check that the limit exists, and change nothing.")),
    ])
}

pub(crate) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let is_json = wants_json(flags)?;
    let mut silent = Vec::new();
    let (value, lines) = match path[1] {
        "set" => set(flags, out, &mut silent)?,
        "delete" => delete(flags, out)?,
        _ => show(flags, out, &mut silent)?,
    };
    writeln!(out, "{}", if is_json { value.to_string() } else { lines })?;
    let note = |(name, reason): &(String, String)| {
        go::visible(&format!("Requests to {name} are not counted: {reason}"))
    };
    match silent.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(WARNING, Vec::from_iter(silent.iter().map(note)).join("\n"))),
    }
}

/// The output as JSON, and as text.
type Report = Result<(Value, String), Failure>;
/// The members that did not respond, each with the reason.
type Silent = Vec<(String, String)>;

fn identity<'a>(flags: &Flags<'a>) -> Result<&'a str, Failure> {
    only(flags, "one identity, as \"quorractl top --by client\" shows it")
}

/// The identity of a client at this address, which may have brackets or a port.
fn address_as_shown(text: &str) -> Option<String> {
    let with_port = text.parse::<SocketAddr>().map(|it| it.ip());
    let address = with_port.or_else(|_| text.trim_matches(['[', ']']).parse::<IpAddr>());
    Some(address.ok()?.to_canonical().to_string())
}

/// Whether the text stands for several addresses: a subnet, a range, a list or a pattern.
fn is_address_range(text: &str) -> bool {
    let address = |text: &str| text.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let is_pattern =
        text.contains(".*") && text.chars().all(|c| c.is_ascii_digit() || ".*".contains(c));
    let is_list = text.split_once(['/', '-', ',', ' ']).is_some_and(|(first, rest)| {
        address(first).is_some()
            && rest.chars().all(|c| c.is_ascii_hexdigit() || ".:/-, []".contains(c))
    });
    is_pattern || is_list || address(text).is_some_and(|it| it.is_unspecified())
}

/// Whether the text is probably not meant literally. It is not refused, because a user or a
/// certificate may have such a name: `*.example.com` is a usual common name.
fn is_unlikely_name(text: &str) -> bool {
    let has_syntax = text.contains(['*', '?', ',', ';', '|', '=', '/', '"', '\''])
        || text.contains(char::is_whitespace);
    text == "localhost" || has_syntax && text != DEFAULT_IDENTITY
}

fn has_limit(limits: &Value, identity: &str) -> bool {
    list(&limits["limits"]).iter().any(|limit| limit["identity"] == identity)
}

fn set(flags: &Flags<'_>, out: &mut dyn Write, silent: &mut Silent) -> Report {
    let (identity, given) = (identity(flags)?, PARTS.map(|(flag, ..)| flags.given_number(flag)));
    if given == [None; 3] || given.iter().flatten().any(|number| *number < 0) {
        return Err(Failure::usage("give --requests, --bytes or --watches a number from 0 up"));
    }
    if is_address_range(identity) {
        return Err(Failure::usage(format!(
            "{identity} would match no client, because a limit is for one address. Set one for each \
             address, or for '*', which applies to every client"
        )));
    }
    if let Some(shown) = address_as_shown(identity).filter(|shown| shown != identity) {
        return Err(Failure::usage(format!(
            "{identity} would match no client. Write it as {shown}"
        )));
    }
    let [requests, bytes, watches] = given.map(Option::unwrap_or_default);
    let mut limit =
        json!({ "identity": identity, "requests": requests, "bytes": bytes, "watches": watches });
    let mut source = Source::open(flags, out)?;
    let name = go::quote(identity.as_bytes());
    if is_unlikely_name(identity) {
        eprintln!(
            "Warning: this limits only a user or certificate that is named exactly {name}. Patterns, \
             lists and host names are not expanded. \"quorractl top --by client\" shows the identities."
        );
    }
    if !flags.is_set("dry-run") {
        // Read first, to learn whether the endpoint needs the JSON gateway instead of gRPC. The write could
        // not fall back, because it is not repeated after a broken connection.
        source.call("quorra/limit/list", &json!({}))?;
        source.call("quorra/limit/set", &limit)?;
        let parts = PARTS.map(|(field, _, unit)| format!("{} {unit}", amount(&limit[field])));
        return Ok((limit, format!("On each member, {name} may use {}.", parts.join(", "))));
    }
    let limits = source.call("quorra/limit/list", &json!({}))?;
    let asked = json!({ "by": "client", "seconds": MEASURE_SECONDS, "limit": 256 });
    let time = Duration::from_secs(MEASURE_SECONDS) + ANSWER_TIME;
    let answers = Survey::of(&source)?.ask("quorra/top", &asked, time)?;
    let applies = |client: &str| {
        client == identity || identity == DEFAULT_IDENTITY && !has_limit(&limits, client)
    };
    let (slowed, lines): (Vec<_>, String) = excesses(&answers, &limit, applies).into_iter().unzip();
    let whom = if slowed.is_empty() { " no client now." } else { ":" };
    (limit["dry_run"], limit["slowed"], *silent) = (true.into(), slowed.into(), answers.silent);
    Ok((limit, format!("Dry run: the limit of {name} would slow{whom}{lines}")))
}

/// Finds where the load measured in `tops` exceeds `limit`: one entry per client, member and limited
/// quantity.
fn excesses(tops: &Answers, limit: &Value, applies: impl Fn(&str) -> bool) -> Vec<(Value, String)> {
    let mut found = Vec::new();
    for (member, top) in &tops.told {
        for row in list(&top["rows"]) {
            let client = String::from_utf8_lossy(&decoded(&row["name"])).into_owned();
            for (field, measured, unit) in PARTS {
                let (used, most) =
                    (row[measured].as_f64().unwrap_or(0.0), source::number(&limit[field]));
                if most > 0 && used > most as f64 && applies(&client) {
                    let (name, at) = (go::quote(client.as_bytes()), go::visible(member));
                    let value = json!({ "identity": client, "member": member, "limit": field, "used": used });
                    found.push((
                        value,
                        format!("\n  {name} on {at}, from {used:.0} to {most} {unit}"),
                    ));
                }
            }
        }
    }
    found
}

fn delete(flags: &Flags<'_>, out: &mut dyn Write) -> Report {
    let (identity, is_dry) = (identity(flags)?, flags.is_set("dry-run"));
    let (mut source, name) = (Source::open(flags, out)?, go::quote(identity.as_bytes()));
    if !has_limit(&source.call("quorra/limit/list", &json!({}))?, identity) {
        let text = format!("Error: {name} has no limit. Run: quorractl limit list");
        return Err(Failure::new(WARNING, text));
    }
    if !is_dry {
        source.call("quorra/limit/delete", &json!({ "identity": identity }))?;
    }
    let done = if is_dry { "Dry run: this would delete" } else { "Deleted" };
    Ok((json!({ "identity": identity, "dry_run": is_dry }), format!("{done} the limit of {name}.")))
}

fn show(flags: &Flags<'_>, out: &mut dyn Write, silent: &mut Silent) -> Report {
    if !flags.arguments().is_empty() {
        return Err(Failure::usage("this subcommand takes no arguments"));
    }
    let mut survey = Survey::of(&Source::open(flags, out)?)?;
    let answers = survey.ask("quorra/limit/list", &json!({}), ANSWER_TIME)?;
    let line = |[requests, bytes, watches, delayed, refused, name]: [String; 6]| {
        format!("{requests:>10} {bytes:>10} {watches:>10} {delayed:>10} {refused:>10}  {name}")
    };
    let mut lines = vec![line(
        ["REQUESTS/s", "BYTES/s", "WATCHES", "DELAYED", "REFUSED", "CLIENT"].map(String::from),
    )];
    let mut limits = Vec::new();
    for limit in list(&answers.told[0].1["limits"]) {
        let identity = text(&limit["identity"]);
        let all = answers.told.iter().flat_map(|(_, told)| list(&told["limits"]));
        let same = all.filter(|it| it["identity"] == identity);
        let [delayed, refused] = ["delayed", "refused"]
            .map(|field| same.clone().map(|it| source::number(&it[field])).sum::<i64>());
        let mut row = json!({ "identity": identity, "delayed": delayed, "refused": refused });
        PARTS.iter().for_each(|(field, ..)| row[field] = source::number(&limit[field]).into());
        let [requests, bytes, watches] = PARTS.map(|(field, ..)| amount(&limit[field]));
        lines.push(line([
            requests,
            bytes,
            watches,
            delayed.to_string(),
            refused.to_string(),
            go::quote(identity.as_bytes()),
        ]));
        limits.push(row);
    }
    *silent = answers.silent;
    let lines = if limits.is_empty() { "No client has a limit.".into() } else { lines.join("\n") };
    Ok((json!({ "limits": limits }), lines))
}

fn amount(part: &Value) -> String {
    match source::number(part) {
        0 => "unlimited".into(),
        number => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_address_gives_the_identity() {
        for text in ["::1", "[::1]", "[::1]:4000", "0:0:0:0:0:0:0:1"] {
            assert_eq!(address_as_shown(text).as_deref(), Some("::1"));
        }
        for text in ["10.0.0.1", "10.0.0.1:4000", "::ffff:10.0.0.1"] {
            assert_eq!(address_as_shown(text).as_deref(), Some("10.0.0.1"));
        }
        assert_eq!(address_as_shown("batch"), None);
    }

    #[test]
    fn identities_that_would_match_no_client_are_recognized() {
        for text in ["127.0.0.0/8", "fd00::/8", "10.0.*", "10.0.0.1-9", "::1,::2", "0.0.0.0"] {
            assert!(is_address_range(text), "{text}");
        }
        for text in ["app*", "a,b", "CN=app", "app ", "localhost", "*.example.com"] {
            assert!(is_unlikely_name(text) && !is_address_range(text), "{text}");
        }
        for text in ["*", "10.0.0.1", "::1", "web-1", "10.0.0.1-worker", "system:node:a"] {
            assert!(!is_unlikely_name(text) && !is_address_range(text), "{text}");
        }
    }
}
