//! `doctor`: reports the cluster's health and suggests fixes.

use std::cmp::Reverse;
use std::io::Write;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Command;
use serde_json::{Value, json};

use super::source::{Source, list, number, text};
use super::survey::{ANSWER_TIME, Answers, Survey};
use super::{ERROR, WARNING, checklist, stopped, wants_json};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, valued, verb};
use crate::go;

const ABOUT: &str = "\
The first line reports the health of the cluster and how many member failures it tolerates. Each \
finding has a severity (critical, warning or info), a stable ID, the evidence, and what to do. \
\"quorractl doctor explain ID\" describes one finding; without an ID it describes all of them.

Exit codes:
  0  There are no findings, or only info findings.
  1  There is a warning, or the command line is invalid.
  2  There is a critical finding, or the request was rejected (for example, --user is needed).
  3  No endpoint is reachable, or the data directory cannot be read.";

/// The wait before an apparent split brain is checked again. Member lists differ for a moment during a
/// membership change.
const MEMBERSHIP_CHANGE_TIME: Duration = Duration::from_secs(1);

const EXPLANATIONS: &str = include_str!("../../../../../docs/reference/findings.md");

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let data_dir = "Check the data directory of a stopped member instead of a running cluster. \
                    Nothing is written.";
    let wal_dir = "WAL directory of the stopped member, for use with --data-dir \
                   [default: the directory that the member last used].";
    verb("doctor", "Check the health of the cluster, and suggest fixes.", "[explain [ID]]")
        .arg(valued("data-dir", data_dir).value_name("DIR"))
        .arg(valued("wal-dir", wal_dir).value_name("DIR"))
        .after_help(ABOUT)
}

/// Runs the subcommand.
pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let is_json = wants_json(flags)?;
    let told = match (flags.arguments().as_slice(), flags.text("data-dir")) {
        (["explain", ids @ ..], _) => return explain(ids, is_json, out),
        ([], Some(directory)) => stopped::findings(directory, flags.text("wal-dir"))?,
        ([], None) => examine_with_client(flags, out)?,
        _ => return Err(Failure::usage("doctor takes no arguments other than: explain [ID]")),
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

/// Also checks this client's certificate, which may be why no member responds.
fn examine_with_client(flags: &Flags<'_>, out: &mut dyn Write) -> Result<Value, Failure> {
    let report = Source::open(flags, out).and_then(|source| examine(&source));
    let advise = |mut finding| {
        checklist::add_command(&mut finding, flags);
        finding
    };
    let own = checklist::of_own_certificate(flags).map(advise);
    let report = report.map_err(|mut failure| {
        if let Some(own) = &own {
            let [what, evidence, fix] = ["what", "evidence", "mend"].map(|it| text(&own[it]));
            let label = if fix.is_empty() { "" } else { " To renew it, run: " };
            failure.message += &format!("{what}. {evidence}{label}{fix}\n");
        }
        failure
    })?;
    let findings = list(&report["findings"]).iter().cloned().map(advise).chain(own).collect();
    Ok(conclude(report, findings))
}

/// Completes a report. If the exit code is not 0, its first line does not say "Healthy".
fn conclude(mut report: Value, mut findings: Vec<Value>) -> Value {
    findings.sort_by_key(|finding| Reverse(severity(finding)));
    if let Some(worst) = findings.first().filter(|it| severity(it) > 0)
        && let Some(rest) = text(&report["verdict"]).strip_prefix("Healthy: ")
    {
        let what = text(&worst["what"]);
        let rest = rest.strip_suffix(&format!(" {what}.")).unwrap_or(rest);
        report["verdict"] = format!("Needs attention: {what}. {rest}").into();
    }
    if let Some(fields) = report.as_object_mut() {
        fields.remove("protections");
    }
    report["findings"] = findings.into();
    report
}

/// Asks every member, and every endpoint that was given.
pub(super) fn examine(source: &Source) -> Result<Value, Failure> {
    let take_survey = || Survey::of(source).map(Survey::with_foreign_members);
    let mut survey = take_survey()?;
    if !survey.foreign.is_empty() {
        std::thread::sleep(MEMBERSHIP_CHANGE_TIME);
        survey = take_survey()?;
    }
    let answers = survey.ask("quorra/findings", &json!({}), ANSWER_TIME)?;
    let mut report = merge(&answers);
    let mut findings = list(&report["findings"]).to_vec();
    if let Some(finding) = findings.iter_mut().find(|it| it["id"] == "import-second-writer") {
        add_slipped_keys(finding, &mut survey);
    }
    // Report unreachable endpoints only if all members have responded. Otherwise those endpoints most likely
    // belong to the members that are already reported as down.
    if answers.silent.is_empty() && !survey.unanswered.is_empty() {
        findings.push(json!({
            "id": "endpoint-down", "level": "warn", "what": "An endpoint is unreachable",
            "evidence": format!("{}.", survey.unanswered.join("; ")),
            "follows": "All members are reachable, so correct the list of endpoints.", "mend": "",
        }));
    }
    let has_yielded =
        findings.iter().any(|it| it["id"] == "history-yielded" && it["level"] == "bad");
    if !survey.foreign.is_empty() && !has_yielded {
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
        report["verdict"] = "Split brain: the endpoints belong to different clusters.".into();
        report["level"] = "bad".into();
    }
    findings.extend(checklist::of_settings(&answers.told, &findings));
    Ok(conclude(report, findings))
}

/// Adds to the finding the keys that were written to the old etcd cluster after an import had blocked writes
/// there.
///
/// With authentication enabled, the member leaves them out of the finding. They are taken from the import's
/// status, which only `root` may read.
fn add_slipped_keys(finding: &mut Value, survey: &mut Survey) {
    const LABEL: &str = "Their keys include";
    let Ok(answers) = survey.ask("quorra/import", &json!({}), ANSWER_TIME) else { return };
    let listed = answers.told.iter().map(|(_, status)| list(&status["slipped_keys"]));
    let keys = listed.max_by_key(|keys| keys.len()).unwrap_or_default().iter().take(10);
    let keys = keys.filter_map(|key| STANDARD.decode(key.as_str()?).ok());
    let keys = Vec::from_iter(keys.map(|key| format!("\"{}\"", key.escape_ascii()))).join(", ");
    let evidence = text(&finding["evidence"]);
    if !keys.is_empty() && !evidence.contains(LABEL) {
        finding["evidence"] = format!("{evidence} {LABEL}: {keys}.").into();
    }
}

/// Prints the reference documentation of the findings with these IDs, or of all findings if `ids` is empty.
fn explain(ids: &[&str], is_json: bool, out: &mut dyn Write) -> Outcome {
    let sections = EXPLANATIONS.split("\n## ").skip(1).filter_map(|it| it.split_once("\n\n"));
    let known: Vec<_> = sections.clone().map(|(id, _)| id).collect();
    if let Some(id) = ids.iter().find(|id| !known.contains(id)) {
        return Err(Failure::usage(format!(
            "unknown finding {id}. The IDs are: {}",
            known.join(", ")
        )));
    }
    for (id, text) in sections.filter(|(id, _)| ids.is_empty() || ids.contains(id)) {
        let text = plain(text);
        match is_json {
            true => writeln!(out, "{}", json!({ "id": id, "text": text }))?,
            false => writeln!(out, "{id}\n\n{text}")?,
        }
    }
    Ok(())
}

/// Converts the reference documentation's Markdown for a terminal: removes bold marks, and shows each link as
/// its path in the repository.
fn plain(markdown: &str) -> String {
    let (mut text, mut rest) = (String::new(), markdown);
    while let Some((before, after)) = rest.split_once("](../")
        && let Some((before, label)) = before.rsplit_once('[')
    {
        text += &format!("{before}{label} (docs/");
        rest = after;
    }
    (text + rest).replace("**", "")
}

/// Merges the members' reports. A partitioned member sees no leader even if there is one, so the healthiest
/// report describes the cluster, and each member adds its findings about itself.
fn merge(Answers { told, silent, .. }: &Answers) -> Value {
    let views = told.iter().map(|(_, told)| told);
    let mut best = views.min_by_key(|told| severity(told)).cloned().unwrap_or_default();
    let mut findings = list(&best["findings"]).to_vec();
    let own = told.iter().flat_map(|(name, told)| {
        // Some findings are taken even if they do not name the member: only the leader has the latest state
        // of the backup, and a member that repairs itself knows its ID but not its name.
        let is_own = move |it: &&Value| {
            it["about"] == *name
                || text(&it["id"]).starts_with("backup-")
                || it["id"] == "self-repair"
                || is_about_histories(it)
        };
        list(&told["findings"]).iter().filter(is_own).cloned()
    });
    let down = silent.iter().map(|(name, reason)| {
        json!({
            "id": "member-down", "level": "warn", "about": name,
            "what": format!("{name} is unreachable"), "evidence": format!("The check failed: {reason}."),
            "follows": "Clients on this host cannot use the member.", "mend": "",
        })
    });
    for finding in own.chain(down) {
        let subject = if is_about_histories(&finding) { "follows" } else { "about" };
        if !findings.iter().any(|it| it["id"] == finding["id"] && it[subject] == finding[subject]) {
            findings.push(finding);
        }
    }
    let is_stalled = |it: &&Value| it["id"] == "self-repair" && it["level"] == "bad";
    let stalled = findings.iter().filter(is_stalled).count();
    if stalled > 0 && stalled == told.len() {
        findings.retain(|it| it["id"] != "no-leader");
        best["verdict"] = format!(
            "Unavailable: every member that responds ({stalled}) is repairing itself, and none has a \
             leader to fetch its data from."
        )
        .into();
    }
    if let Some(dispute) = findings.iter().find(|it| is_about_histories(it) && it["level"] == "bad")
    {
        best["verdict"] = format!("Two histories: {}.", text(&dispute["what"])).into();
        best["level"] = "bad".into();
    }
    // Whether the cluster itself reports each member that this host cannot reach as down or stuck. The cause
    // is then not this host's network. If the cluster is healthy all the same, those members must be
    // learners.
    let are_learners = silent.iter().all(|(name, _)| {
        let mut about = list(&best["findings"]).iter().filter(|it| it["about"] == *name);
        about.any(|it| it["id"] == "member-down" || it["id"] == "learner-stuck")
    });
    // `conclude` puts a critical finding into the first line.
    let is_critical = findings.iter().any(|it| severity(it) == ERROR);
    best["findings"] = findings.into();
    if !silent.is_empty() && best["level"] == "good" {
        let (answering, all, said) =
            (told.len(), told.len() + silent.len(), text(&best["verdict"]));
        if !are_learners && !is_critical {
            best["verdict"] = format!(
                "Partly unreachable: this host reaches only {answering} of {all} members. \
                     They report: {said}"
            )
            .into();
        }
        best["level"] = "warn".into();
    }
    best
}

fn is_about_histories(finding: &Value) -> bool {
    finding["id"] == "history-yielded" || finding["id"] == "split-brain"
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
            Some("bad") => "CRITICAL",
            Some("warn") => "WARNING",
            _ => "INFO",
        };
        let [id, what, evidence, follows, mend] = ["id", "what", "evidence", "follows", "mend"]
            .map(|field| go::visible(text(&finding[field])));
        report += &format!("\n{level:<9} {what} ({id})\n");
        let command = (!mend.is_empty()).then(|| format!("$ {mend}"));
        let details = format!("See: quorractl doctor explain {id}");
        for line in [evidence, follows].into_iter().chain(command).chain([details]) {
            report += &format!("{:<9} {line}\n", "");
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leaders_backup_finding_counts_although_the_followers_are_healthy() {
        let failing = json!({ "id": "backup-old", "level": "warn" });
        let told = vec![
            ("follower".into(), json!({ "level": "good", "findings": [] })),
            ("leader".into(), json!({ "level": "warn", "findings": [failing] })),
        ];
        let merged = merge(&Answers { told, silent: Vec::new(), endpoints: Vec::new() });
        assert_eq!(merged["findings"], json!([failing]));
    }

    #[test]
    fn a_critical_finding_comes_before_unreachable_members_in_the_verdict() {
        let stall = json!({ "level": "bad", "about": "b", "what": "b leads, but cannot commit" });
        let told = vec![
            ("a".into(), json!({ "level": "good", "verdict": "Healthy: 3 of 3 are reachable." })),
            ("b".into(), json!({ "level": "bad", "findings": [stall] })),
        ];
        let silent = vec![("c".into(), "refused".into())];
        let merged = merge(&Answers { told, silent, endpoints: Vec::new() });
        let findings = list(&merged["findings"]).to_vec();
        assert_eq!(
            conclude(merged, findings)["verdict"],
            "Needs attention: b leads, but cannot commit. 3 of 3 are reachable."
        );
    }

    #[test]
    fn the_verdict_does_not_repeat_its_finding() {
        let verdict = "Healthy: 2 of 2 members are reachable. The cluster tolerates 0 failures.";
        let finding = json!({ "level": "warn", "what": "The cluster tolerates 0 failures" });
        assert_eq!(
            conclude(json!({ "verdict": verdict }), vec![finding])["verdict"],
            "Needs attention: The cluster tolerates 0 failures. 2 of 2 members are reachable."
        );
    }

    #[test]
    fn a_finding_says_what_is_what_follows_and_what_to_do() {
        let told = json!({ "verdict": "Degraded: 2 of 3 members are reachable.", "findings": [{
            "id": "member-down", "level": "warn", "what": "infra\x1b\n2 is unreachable",
            "evidence": "No message has arrived from it for 40 seconds.", "follows": "Start it.",
            "mend": "",
        }, {
            "id": "no-compaction", "what": "W", "evidence": "E.", "follows": "F.", "mend": "fix it",
        }]});
        let expected = "\
Degraded: 2 of 3 members are reachable.

WARNING   infra\\x1b\\n2 is unreachable (member-down)
          No message has arrived from it for 40 seconds.
          Start it.
          See: quorractl doctor explain member-down

INFO      W (no-compaction)
          E.
          F.
          $ fix it
          See: quorractl doctor explain no-compaction
";
        assert_eq!(report(&told), expected);
    }

    #[test]
    fn every_explanation_has_the_same_parts_and_no_markup() {
        for section in EXPLANATIONS.split("\n## ").skip(1).map(plain) {
            for part in ["\n\nSeverity: ", "\n\nWhen it appears: ", "\n\nWhat to do: "] {
                assert!(section.contains(part), "{part:?} is missing in {section}");
            }
            assert!(!section.contains("]("), "a link must begin with ../ in {section}");
        }
        let text = plain("**Do:** [x] and see [the runbook](../runbooks/a.md), [b](../b.md).");
        assert_eq!(text, "Do: [x] and see the runbook (docs/runbooks/a.md), b (docs/b.md).");
    }
}
