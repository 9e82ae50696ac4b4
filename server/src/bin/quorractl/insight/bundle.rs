//! `debug-bundle`: one archive for a bug report, with the diagnostics of every member that answers.

mod archive;

use std::io::Write;
use std::time::Duration;

use clap::Command;
use quorra::transport::client::{Limits, Request};
use serde_json::{Value, json};

use super::source::{Source, number, text};
use super::survey::{Survey, at_once, reason};
use super::{doctor, wants_json};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, verb};
use crate::new_files::{NewFiles, PRIVATE};
use crate::{connect, go};

const NOTES: &str = "\
The archive has the version, settings, findings, timeline and metrics of every member that answers, \
and lists what is missing. It has names, addresses and paths, but no keys, values, secrets or logs. \
It needs no quorum, and any user may create it. The default FILE is quorra-debug-TIME.tar.gz.";

const REQUEST_TIME: Duration = Duration::from_secs(5);
const DAY_MILLISECONDS: u64 = 24 * 3600 * 1000;
/// Bounds the pagination loop. A member's event timeline has fewer pages than this.
const TIMELINE_PAGES_MAX: usize = 32;

/// A path in the archive, with the content or the reason why it is missing.
type Part = (String, Result<String, String>);

pub(super) fn command() -> Command {
    verb("debug-bundle", "Write an archive to attach to a bug report.", "[FILE]").after_help(NOTES)
}

pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let (is_json, now) = (wants_json(flags)?, jiff::Timestamp::now());
    let root = format!("quorra-debug-{}", now.strftime("%Y%m%dT%H%M%S%.3fZ"));
    let file = match flags.arguments()[..] {
        [] => format!("{root}.tar.gz"),
        [file] if !["", "-"].contains(&file) => file.to_owned(),
        _ => return Err(Failure::usage("debug-bundle takes one file name, or none")),
    };
    let (mut files, mut missing) = (Vec::new(), Vec::new());
    for (path, content) in collect(&Source::open(flags, out)?)? {
        match content {
            Ok(content) => files.push((format!("{root}/{path}"), content)),
            Err(reason) => missing.push(quorra::redact_urls(&format!("{path}: {reason}"))),
        }
    }
    let version = quorra_net::version::with_commit(quorra::COMMIT);
    let manifest = json!({ "time": now.to_string(), "quorractl": version, "missing": missing });
    files.push((format!("{root}/manifest.json"), render(manifest)));
    let mut new = NewFiles::default();
    new.add(file.as_str().into(), PRIVATE, archive::pack(&files, now.as_second().unsigned_abs())?);
    new.write("Give another file name").map_err(Failure::usage)?;
    if is_json {
        return Ok(writeln!(out, "{}", json!({ "file": file, "missing": missing }))?);
    }
    for part in &missing {
        eprintln!("Warning: the bundle lacks {}", go::visible(part));
    }
    Ok(writeln!(out, "Wrote {file}. It has names and addresses, but no keys, values or secrets.")?)
}

fn collect(source: &Source) -> Result<Vec<Part>, Failure> {
    let members = Survey::of(source)?.into_members(source);
    let parts = at_once(members.into_iter().enumerate(), |(at, (member, source))| {
        // A member's name may be any text, and need not be unique.
        let name = text(&member["name"]).chars().take(32);
        let name =
            name.map(|c| if c.is_ascii_alphanumeric() || "-.".contains(c) { c } else { '_' });
        let directory = format!("{}-{}", at + 1, String::from_iter(name));
        match source.and_then(|source| of_member(source, &member["id"])) {
            Ok(parts) => Vec::from_iter(
                parts.into_iter().map(|(file, it)| (format!("{directory}/{file}"), it)),
            ),
            Err(reason) => vec![(directory, Err(reason))],
        }
    });
    let report = doctor::examine(source).map(render).map_err(|failure| reason(&failure));
    Ok(parts.into_iter().flatten().chain([("doctor.json".into(), report)]).collect())
}

fn of_member(mut source: Source, id: &Value) -> Result<Vec<Part>, String> {
    let overview = match source.call("quorra/overview", &json!({})) {
        Ok(overview) if overview["member"] != *id => {
            return Err("its client URL leads to a different member".into());
        }
        Err(failure) if failure.code == super::UNREACHABLE => return Err(reason(&failure)),
        // Go on after other errors: a member that is still joining rejects the overview request, but serves
        // metrics.
        overview => overview,
    };
    let calls = [
        ("overview.json", overview),
        ("findings.json", source.call("quorra/findings", &json!({}))),
        ("timeline.json", timeline(&mut source)),
        ("series-15m.json", source.call("quorra/series", &json!({}))),
        ("series-24h.json", source.call("quorra/series", &json!({ "ago": DAY_MILLISECONDS }))),
    ];
    let calls = calls.map(|(file, it)| (file, it.map(render).map_err(|failure| reason(&failure))));
    let pages = [
        ("version.json", get(&source, "/version")),
        ("metrics.txt", get(&source, "/metrics")),
        ("settings.json", get(&source, "/debug/vars").and_then(|page| settings(&page))),
    ];
    Ok(calls.into_iter().chain(pages).map(|(file, content)| (file.into(), content)).collect())
}

/// The timeline with the events of all its pages, oldest first.
fn timeline(source: &mut Source) -> Result<Value, Failure> {
    let mut all = source.call("quorra/timeline", &json!({}))?;
    for _ in 1..TIMELINE_PAGES_MAX {
        if number(&all["before"]) == 0 {
            break;
        }
        let older = source.call("quorra/timeline", &json!({ "before": all["before"] }))?;
        all["events"] = [&older, &all].map(|it| super::source::list(&it["events"])).concat().into();
        all["before"] = older["before"].clone();
    }
    Ok(all)
}

fn get(source: &Source, path: &str) -> Result<String, String> {
    let (client, endpoint) = source.answering();
    let path = &format!("{}{path}", endpoint.base);
    let request = Request { method: "GET", path, content_type: "", body: b"" };
    match client.unconnected().exchange(&endpoint.url, &request, Limits::within(REQUEST_TIME)) {
        Ok(response) if response.status == 200 => Ok(response.text()),
        Ok(response) => Err(format!("{path} returned HTTP status {}", response.status)),
        Err(error) => Err(connect::describe(&error)),
    }
}

/// Renders `/debug/vars` without the secrets in its command line. Members before version 0.3.0 do not redact
/// them.
fn settings(page: &str) -> Result<String, String> {
    let invalid = |_| "/debug/vars has an unknown format";
    let mut variables: Value = serde_json::from_str(page).map_err(invalid)?;
    let words: Vec<String> =
        serde_json::from_value(variables["cmdline"].clone()).map_err(invalid)?;
    variables["cmdline"] = quorra::redact_command_line(&words).into();
    Ok(render(variables))
}

fn render(mut value: Value) -> String {
    redact(&mut value);
    format!("{value:#}\n")
}

fn redact(value: &mut Value) {
    // The `evidence` field of a `doctor` finding about a live import can quote users' keys, so omit it.
    if text(&value["id"]).starts_with("import") {
        value["evidence"] = "Omitted. See: quorractl import status".into();
    }
    match value {
        Value::String(text) => *text = quorra::redact_urls(text),
        Value::Array(values) => values.iter_mut().for_each(redact),
        Value::Object(fields) => fields.values_mut().for_each(redact),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_passwords_that_a_member_reports_are_removed() {
        let findings = render(json!({ "findings": [
            { "id": "import-second-writer", "evidence": "Their keys include: \"/hidden\"." },
            { "id": "member-down", "evidence": "http://user:hidden@kept:1 is down" },
        ]}));
        let page = r#"{"cmdline": ["quorra", "--discovery-password", "hidden", "--name=kept"]}"#;
        for text in [findings, settings(page).expect("it is valid")] {
            assert!(text.contains("kept") && !text.contains("hidden"), "{text}");
        }
    }
}
