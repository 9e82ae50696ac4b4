//! `doctor`: how the cluster is, in words, and what to do about it.

use std::cmp::Reverse;
use std::io::Write;
use std::time::Duration;

use clap::Command;
use serde_json::{Value, json};

use super::source::{Source, list, number, text};
use super::survey::{ANSWER_TIME, Answers, Survey};
use super::{ERROR, WARNING, stopped, wants_json};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, valued, verb};
use crate::go;

const ABOUT: &str = "\
The first line says how the cluster is, and how many more members it can lose. Each finding has a name \
that stays, what was seen, what follows, and a command if one fixes it. Exit codes: 0 all is well (there may be advice), \
1 something will go wrong, 2 something is wrong (or --user is needed), 3 nobody answers.";

/// Members disagree about the membership for a moment while it changes.
const MEMBERSHIP_CHANGE_TIME: Duration = Duration::from_secs(1);

const EXPLANATIONS: &str = include_str!("findings.md");

/// The verb.
pub(super) fn command() -> Command {
    verb("doctor", "Say how the cluster is, and what to do about it.", "[explain [ID]]")
        .arg(valued("data-dir", "Read the data directory of a stopped member instead."))
        .arg(valued("wal-dir", "With --data-dir: where the WAL is, if it was moved."))
        .after_help(ABOUT)
}

/// Performs it.
pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let is_json = wants_json(flags)?;
    let told = match (flags.arguments().as_slice(), flags.text("data-dir")) {
        (["explain", ids @ ..], _) => return explain(ids, is_json, out),
        ([], Some(directory)) => stopped::findings(directory, flags.text("wal-dir"))?,
        ([], None) => examine(&Source::open(flags, out)?)?,
        _ => return Err(Failure::usage("try quorractl doctor, or quorractl doctor explain ID")),
    };
    match is_json {
        true => writeln!(out, "{told}")?,
        false => write!(out, "{}", report(&told))?,
    }
    match list(&told["findings"]).iter().map(severity).max() {
        None | Some(0) => Ok(()),
        Some(code) => Err(Failure { code, message: String::new() }),
    }
}

/// Asks every member, and every endpoint that was given.
fn examine(source: &Source) -> Result<Value, Failure> {
    let mut survey = Survey::of(source)?;
    if !survey.foreign.is_empty() {
        std::thread::sleep(MEMBERSHIP_CHANGE_TIME);
        survey = Survey::of(source)?;
    }
    let answers = survey.ask("quorra/findings", &json!({}), ANSWER_TIME)?;
    let mut report = merge(&answers);
    let mut findings = list(&report["findings"]).to_vec();
    // Otherwise they are most likely the members that are reported as down.
    if answers.silent.is_empty() && !survey.unanswered.is_empty() {
        findings.push(json!({
            "id": "endpoint-down", "level": "warn", "what": "An endpoint does not answer",
            "evidence": format!("{}.", survey.unanswered.join("; ")),
            "follows": "All members answer, so correct the list of endpoints.", "mend": "",
        }));
    }
    if !survey.foreign.is_empty() {
        let others = survey.foreign.iter().map(|(endpoint, overview)| (endpoint, overview));
        let all = [(&survey.endpoint, &survey.overview)].into_iter().chain(others);
        let sides = all.map(|(endpoint, overview)| {
            let names = list(&overview["members"]).iter().map(|member| text(&member["name"]));
            let (names, revision) =
                (Vec::from_iter(names).join(", "), number(&overview["revision"]));
            format!("{endpoint} has the members {names} and revision {revision}")
        });
        findings.push(json!({
            "id": "split-brain", "level": "bad", "what": "The endpoints belong to different clusters",
            "evidence": format!("{}.", Vec::from_iter(sides).join("; ")),
            "follows": "Clients see different data, and each cluster may accept writes.", "mend": "",
        }));
        report["verdict"] = "Split: the endpoints belong to different clusters.".into();
        report["level"] = "bad".into();
    }
    findings.sort_by_key(|finding| Reverse(severity(finding)));
    report["findings"] = findings.into();
    Ok(report)
}

/// Prints the sections of these findings, or all.
fn explain(ids: &[&str], is_json: bool, out: &mut dyn Write) -> Outcome {
    let sections = EXPLANATIONS.split("\n## ").skip(1).filter_map(|it| it.split_once("\n\n"));
    let known: Vec<_> = sections.clone().map(|(id, _)| id).collect();
    if let Some(id) = ids.iter().find(|id| !known.contains(id)) {
        return Err(Failure::usage(format!("{id} is none of the findings: {}", known.join(", "))));
    }
    for (id, text) in sections.filter(|(id, _)| ids.is_empty() || ids.contains(id)) {
        match is_json {
            true => writeln!(out, "{}", json!({ "id": id, "text": text }))?,
            false => writeln!(out, "{id}\n\n{text}")?,
        }
    }
    Ok(())
}

/// One report of all. A member that is cut off sees no leader though there is one: so the best view
/// counts for the cluster, and each member adds what it knows of itself.
fn merge(Answers { told, silent, .. }: &Answers) -> Value {
    let views = told.iter().map(|(_, told)| told);
    let mut best = views.min_by_key(|told| severity(told)).cloned().unwrap_or_default();
    let mut findings = list(&best["findings"]).to_vec();
    let own = told.iter().flat_map(|(name, told)| {
        list(&told["findings"]).iter().filter(move |finding| finding["about"] == *name).cloned()
    });
    let down = silent.iter().map(|(name, reason)| {
        json!({
            "id": "member-down", "level": "warn", "about": name,
            "what": format!("{name} does not answer"), "evidence": format!("{reason}."),
            "follows": "Clients here cannot use it.", "mend": "",
        })
    });
    for finding in own.chain(down) {
        if !findings.iter().any(|it| it["id"] == finding["id"] && it["about"] == finding["about"]) {
            findings.push(finding);
        }
    }
    best["findings"] = findings.into();
    if !silent.is_empty() && best["level"] == "good" {
        let (answering, all, said) =
            (told.len(), told.len() + silent.len(), text(&best["verdict"]));
        best["verdict"] =
            format!("Only {answering} of {all} members answer here. They say: {said}").into();
        best["level"] = "warn".into();
    }
    best
}

fn severity(told: &Value) -> u8 {
    match text(&told["level"]) {
        "bad" => ERROR,
        "warn" => WARNING,
        _ => 0,
    }
}

fn report(told: &Value) -> String {
    let lines = [&told["verdict"], &told["then"]].into_iter().filter_map(Value::as_str);
    let mut report: String = lines.map(|line| go::visible(line) + "\n").collect();
    report.extend(list(&told["members"]).iter().map(|it| format!("  {}\n", go::visible(text(it)))));
    for finding in list(&told["findings"]) {
        let level = match finding["level"].as_str() {
            Some("bad") => "NOW",
            Some("warn") => "SOON",
            _ => "ADVICE",
        };
        let [id, what, evidence, follows, mend] = ["id", "what", "evidence", "follows", "mend"]
            .map(|field| go::visible(text(&finding[field])));
        let last = match mend.is_empty() {
            true => format!("See: quorractl doctor explain {id}"),
            false => format!("$ {mend}"),
        };
        report +=
            &format!("\n{level:<7} {what} ({id})\n        {evidence} {follows}\n        {last}\n");
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_says_what_is_what_follows_and_what_to_do() {
        let told = json!({ "verdict": "Working without reserve: 2 of 3 members.", "findings": [{
            "id": "member-down", "level": "warn", "what": "infra\x1b\n2 does not answer",
            "evidence": "It has said nothing for 40 seconds.", "follows": "No further member may fail.",
            "mend": "",
        }, {
            "id": "no-compaction", "what": "W", "evidence": "E.", "follows": "F.", "mend": "fix it",
        }]});
        let expected = "\
Working without reserve: 2 of 3 members.

SOON    infra\\x1b\\n2 does not answer (member-down)
        It has said nothing for 40 seconds. No further member may fail.
        See: quorractl doctor explain member-down

ADVICE  W (no-compaction)
        E. F.
        $ fix it
";
        assert_eq!(report(&told), expected);
    }
}
