//! `doctor --data-dir`: the findings for a stopped member, in the same format as for a running one.

use std::path::Path;

use quorra::restore::inspection::{Inspected, inspect_with_wal_dir};
use quorra::storage::data_dir::{SetAside, shell_word};
use quorra_core::replica::{RecoveryError, Replica};
use quorra_net::arbitration;
use serde_json::{Value, json};

use super::UNREACHABLE;
use crate::failure::Failure;

pub(super) fn findings(directory: &str, wal_dir: Option<&str>) -> Result<Value, Failure> {
    let unreadable = |reason| Failure::new(UNREACHABLE, format!("Error: {reason}"));
    let inspection =
        inspect_with_wal_dir(Path::new(directory), wal_dir.map(Path::new)).map_err(unreadable)?;
    let states = SetAside::list(inspection.directory.paths());
    let salvage = format!(
        "quorractl snapshot save --data-dir {} --salvage salvaged.db",
        shell_word(Path::new(directory))
    );
    let report = |verdict: &str, finding: Value| {
        let findings = Vec::from_iter([finding].into_iter().chain(states.iter().map(set_aside)));
        Ok(json!({ "level": "bad", "verdict": verdict, "findings": findings }))
    };
    let (replica, tail) = match inspection.member {
        Inspected::Whole(replica, tail) => (replica, tail),
        Inspected::Damaged(RecoveryError::Repairing) => {
            let finding = json!({
                "id": "data-damaged", "level": "bad",
                "what": format!("{directory} is in the middle of a self-repair"),
                "evidence": "The member has set its damaged files aside, and has not fetched its \
                             data from a leader yet.",
                "follows": "If the other members have quorum, start it. If all members are \
                            repairing, export what is intact on each, and restore the newest snapshot.",
                "mend": salvage,
            });
            return report("Repairing: this member needs a leader to get its data back.", finding);
        }
        Inspected::Damaged(error) => {
            let finding = json!({
                "id": "data-damaged", "level": "bad", "what": format!("{directory} is damaged"),
                "evidence": format!("{error}."),
                "follows": "Copy the directory before you change it. If the other members have quorum, \
                            a start repairs the member unless its vote or identity is in doubt.",
                "mend": salvage,
            });
            return report("Damaged: this member would not start from its own files.", finding);
        }
    };
    let alarms = replica.state().alarms().iter().map(|alarm| {
        json!({
            "id": "alarm", "level": "bad", "what": format!("Member {} has an alarm", alarm.member),
            "evidence": format!("The {} alarm is active.", format!("{:?}", alarm.kind).to_uppercase()),
            "follows": "Writes will still be rejected after the member starts.",
            "mend": "",
        })
    });
    let mut findings: Vec<_> = alarms.collect();
    let is_removed =
        inspection.directory.is_removed() || replica.membership().removed.contains(&replica.id());
    let record = inspection.directory.history_record().map_err(|it| unreadable(it.to_string()))?;
    let yielded = arbitration::explain(&record, &replica);
    findings.extend(yielded.iter().map(|it| {
        json!({
            "id": "history-yielded", "level": "bad", "what": it.summary, "evidence": it.evidence,
            "follows": it.advice, "mend": "",
        })
    }));
    if is_removed {
        findings.push(json!({
            "id": "member-removed", "level": "bad",
            "what": format!("Member {} was removed from its cluster", replica.id()),
            "evidence": "A removed member's ID can never be used again.",
            "follows": "If --force-new-cluster removed it, it may hold writes that the new cluster \
                        lacks: export them first with \"quorractl snapshot save --data-dir\". To rejoin, \
                        delete the data directory, and add the member again.",
            "mend": inspection.directory.deletion_command(),
        }));
    }
    if replica.has_only_copy() {
        findings.push(json!({
            "id": "only-copy", "level": "bad",
            "what": format!("{directory} may hold the only copy of some writes"),
            "evidence": "The member has found that the leader lacks entries that it had committed.",
            "follows": "Export the data with the command below before you delete the directory. \
                        Then replace the member.",
            "mend": format!(
                "quorractl snapshot save --data-dir {} exported.db",
                shell_word(Path::new(directory))
            ),
        }));
    }
    let level = if findings.is_empty() { "good" } else { "bad" };
    findings.extend(states.iter().map(set_aside));
    findings.extend(tail.map(|tail| {
        json!({
            "id": "torn-tail", "level": "note", "what": "The WAL ends in an incomplete write",
            "evidence": format!("{} at offset {}: {}.", tail.file, tail.offset, tail.reason),
            "follows": "The next start discards it. It was never acknowledged, unless the disk damaged it later.",
            "mend": "",
        })
    }));
    let verdict = match is_removed {
        true => "Removed: this member would start, and exit as soon as it reaches its cluster.",
        false if yielded.is_some() => "Yielded: this member would start, but serve no clients.",
        false if replica.has_only_copy() => {
            "Diverged: this member has writes that its cluster has lost."
        }
        false => "Intact: this member would start.",
    };
    Ok(json!({
        "level": level, "verdict": verdict, "then": contents(&replica), "members": members(&replica),
        "findings": findings,
    }))
}

fn set_aside(state: &SetAside) -> Value {
    let cause = match state.is_outvoted() {
        true => {
            "A quorum had another state than this member, or could not show that it has all \
             committed writes. This may be the only copy of some writes."
        }
        false => "The member found its WAL or a snapshot damaged at a start.",
    };
    json!({
        "id": "self-repair", "level": "note",
        "what": format!("A repair has set a state aside in {}", state.directory.display()),
        "evidence": cause,
        "follows": format!(
            "The command below exports it. Once the cluster is healthy, delete it with: {}",
            state.deletion_command()
        ),
        "mend": state.export_command(),
    })
}

fn contents(replica: &Replica) -> String {
    let (status, header) = (replica.status(), replica.header());
    let history = replica.state().history().map(|it| format!(" History {it}.")).unwrap_or_default();
    let last = replica.raft().last();
    format!(
        "Cluster ID {}, term {}, commit index {}, v3 revision {}, v2 index {}. Last log entry: term {}, \
         index {}.{history}",
        status.cluster,
        status.term.0,
        status.commit_index.0,
        header.revision,
        header.v2_index,
        last.term.0,
        last.index.0
    )
}

/// One line per member.
fn members(replica: &Replica) -> Vec<String> {
    let (own, members) = (replica.id(), replica.membership().members.values());
    members
        .map(|member| {
            let own = if member.id == own { " (this member)" } else { "" };
            format!("{} {} {}{own}", member.id, member.peer_urls.join(","), member.name)
        })
        .collect()
}
