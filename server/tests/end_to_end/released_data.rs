//! Data directories and backups from released versions open with all their data.
//!
//! `conformance/record_released_data` makes the files in `released_data/`. Each archive has the
//! directory, and the responses that the release gave to reads of everything in it.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorra::transport::client::{self, Request};
use quorra_core::format::Level;
use serde_json::Value;

use crate::cluster::{Cluster, Member, REQUEST_TIMEOUT, wait_for};
use crate::snapshots::quorractl;

/// A stopped member on a fixture's directory.
fn unpack(test: &str, fixture: &str) -> Cluster {
    let cluster = Cluster::new(test, 1);
    let archive = format!("tests/end_to_end/released_data/{fixture}.tar.gz");
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(archive);
    let unpacked =
        Command::new("tar").arg("-xmf").arg(archive).current_dir(cluster.path()).status();
    assert!(unpacked.is_ok_and(|status| status.success()), "{fixture} can be unpacked");
    fs::rename(cluster.path().join("data"), &cluster.members[0].data_dir).expect("it was unpacked");
    cluster
}

/// Whether everything that the release returned is returned now. Later versions may add fields.
fn includes(found: &Value, recorded: &Value) -> bool {
    match (found, recorded) {
        (Value::Object(found), Value::Object(recorded)) => recorded
            .iter()
            .all(|(name, value)| found.get(name).is_some_and(|it| includes(it, value))),
        (Value::Array(found), Value::Array(recorded)) => {
            found.len() == recorded.len()
                && found.iter().zip(recorded).all(|it| includes(it.0, it.1))
        }
        _ => found == recorded,
    }
}

fn assert_serves_recorded(member: &Member, reads: &[Value]) {
    assert!(reads.len() > 3, "the fixture has its reads");
    for read in reads {
        let text = |name: &str| read[name].as_str().expect("a read has it");
        let (method, path, body) = (text("method"), text("path"), text("body").as_bytes());
        let request = Request { method, path, content_type: "application/json", body };
        let response = client::exchange(&member.client, &request, REQUEST_TIMEOUT);
        let found = serde_json::from_slice(&response.expect("it responds").body).expect("JSON");
        assert!(includes(&found, &read["response"]), "{read}\nnow returns\n{found}");
    }
}

fn recorded_reads(cluster: &Cluster) -> Vec<Value> {
    let reads = fs::read(cluster.path().join("reads.json")).expect("it was unpacked");
    serde_json::from_slice(&reads).expect("JSON")
}

fn opens_whole(fixture: &str) {
    let mut cluster = unpack(&format!("released-{fixture}"), fixture);
    let reads = recorded_reads(&cluster);
    let member = &mut cluster.members[0];
    let data_dir = member.data_dir.display().to_string();
    let is_flat = member.data_dir.join("wal").exists();
    quorractl(&["doctor", "--data-dir", &data_dir]).expect("it is intact");
    assert_eq!(member.data_dir.join("wal").exists(), is_flat, "reading it does not migrate it");
    for _ in 0..2 {
        member.start();
        member.wait_until_healthy();
        assert_serves_recorded(member, &reads);
        member.kill();
    }
    let left = fs::read_dir(&member.data_dir).expect("it is there").flatten();
    assert_eq!(Vec::from_iter(left.map(|entry| entry.file_name())), ["member"]);
}

#[test]
fn a_directory_of_c6b1af8_opens_whole() {
    opens_whole("c6b1af8");
}

#[test]
fn a_directory_of_8a8526f_opens_whole() {
    opens_whole("8a8526f");
}

#[test]
fn a_directory_that_8a8526f_took_over_opens_whole() {
    opens_whole("8a8526f-takeover");
}

#[test]
fn a_directory_of_104d61e_opens_whole() {
    opens_whole("104d61e");
}

#[test]
fn a_directory_of_4c7f1df_opens_whole() {
    opens_whole("4c7f1df");
}

#[test]
fn a_directory_of_489f653b_opens_whole() {
    opens_whole("489f653b");
}

#[test]
fn a_directory_that_yielded_under_489f653b_stays_so_until_that_is_overruled() {
    let mut cluster = unpack("released-yielded", "489f653b-yielded");
    let reads = recorded_reads(&cluster);
    let member = &mut cluster.members[0];
    member.start();
    crate::one_writer::wait_until_withdrawn(member);
    crate::one_writer::restart_as_advised(member, "overrule-history");
    member.wait_until_healthy();
    assert_serves_recorded(member, &reads);
    let layout = member.data_dir.join("member/layout");
    wait_for("the old layout", || fs::read_to_string(&layout).ok()?.find("\"version\":2"));
}

fn upgrade(member: &Member, subcommand: &str) -> Value {
    let endpoints = format!("--endpoints={}", member.client);
    let report =
        quorractl(&[&endpoints, "upgrade", subcommand, "-w", "json"]).expect("it responds");
    serde_json::from_str(&report).expect("JSON")
}

#[test]
fn backups_restore_whole_and_stay_at_their_level_until_finalized() {
    for (fixture, level) in [
        ("104d61e", 2),
        ("104d61e-encrypted", 2),
        ("4c7f1df", 3),
        ("4c7f1df-encrypted", 3),
        ("489f653b", 4),
    ] {
        let mut cluster = unpack(&format!("released-backup-{fixture}"), fixture);
        let (reads, key) = (recorded_reads(&cluster), cluster.path().join("key"));
        let source = format!("file://{}", cluster.path().join("backup").display());
        let member = &mut cluster.members[0];
        fs::remove_dir_all(&member.data_dir).expect("it was unpacked");
        let mut restore = vec![
            "restore".to_owned(),
            source,
            "--keep-revisions".to_owned(),
            format!("--name={}", member.name),
            format!("--data-dir={}", member.data_dir.display()),
            format!("--initial-advertise-peer-urls={}", member.peer),
        ];
        restore.extend(key.exists().then(|| format!("--backup-key-file={}", key.display())));
        quorractl(&Vec::from_iter(restore.iter().map(String::as_str))).expect("it is intact");
        member.start();
        member.wait_until_healthy();
        // A restored cluster has other IDs.
        assert_serves_recorded(member, &Vec::from_iter(reads.into_iter().map(without_ids)));
        assert_eq!(upgrade(member, "status")["level"], level);
        assert_eq!(upgrade(member, "finalize")["level"], Level::CURRENT.number());
    }
}

#[test]
fn a_backup_restores_at_every_point_and_is_continued() {
    for fixture in ["104d61e", "104d61e-encrypted", "4c7f1df", "489f653b"] {
        let mut cluster = unpack(&format!("released-points-{fixture}"), fixture);
        let (source, key) = (cluster.path().join("backup"), cluster.path().join("key"));
        let source = source.to_str().expect("it is text");
        let key = key.exists().then(|| format!("--backup-key-file={}", key.display()));
        let restore = |point: &[&str]| -> Value {
            let command = ["restore", source, "--dry-run", "-w", "json"].into_iter();
            let command =
                Vec::from_iter(command.chain(key.as_deref()).chain(point.iter().copied()));
            let output = quorractl(&command).expect("it is intact");
            let (json, warnings) = output.split_once('\n').expect("the report is one line");
            let is_usual =
                |it: &str| it.contains("leaves behind") || it.contains("--bump-revision");
            assert!(warnings.lines().all(is_usual), "{warnings}");
            let mut report: Value = serde_json::from_str(json).expect("JSON");
            // Ignore the warnings: they name the end of the backup, which moves.
            report["warnings"] = Value::Null;
            report
        };
        let last = restore(&[])["restored_revision"].as_i64().expect("it is a number");
        assert!(last > 9, "the log goes on after the second full backup");
        let check_points = |revisions: Vec<i64>| {
            for revision in revisions {
                let report = restore(&["--at-revision", &revision.to_string()]);
                assert_eq!(report["restored_revision"], revision);
                // Restoring by time or by point name must give the same report, which has a hash of the
                // state.
                let time = report["time"].as_str().expect("a write has a time");
                // Ignore the point's name: a restore to a time also includes the empty entry of a later
                // election.
                let mut at_time = restore(&["--at-time", time]);
                at_time["point"] = report["point"].clone();
                assert_eq!(at_time, report);
                let point = report["point"].as_str().expect("it has a name");
                assert_eq!(restore(&["--at-point", point]), report);
            }
        };
        check_points((2..=last).collect());

        let member = &mut cluster.members[0];
        let flags = [format!("--backup-to={source}"), "--backup-log-every=100ms".to_owned()];
        member.start_with(&Vec::from_iter(flags.into_iter().chain(key.clone())));
        member.wait_until_healthy();
        quorractl(&[&format!("--endpoints={}", member.client), "put", "new", "1"])
            .expect("it serves");
        wait_for("the write in the same series, which now names its history", || {
            let list = quorractl(&["backup", "list", source, "-w", "json"]).expect("it exists");
            let list: Value = serde_json::from_str(&list).expect("JSON");
            assert_eq!(list["series"].as_array().map(Vec::len), Some(1), "{list}");
            let is_stored = restore(&[])["restored_revision"] == last + 1;
            (is_stored && list["series"][0]["history"].is_string()).then_some(())
        });
        member.kill();
        check_points(vec![2, last, last + 1]);
    }
}

fn without_ids(mut read: Value) -> Value {
    if let Some(response) = read["response"].as_object_mut() {
        response.remove("member");
        if let Some(Value::Object(header)) = response.get_mut("header") {
            header.retain(|name, _| name == "revision");
        }
    }
    read
}

#[test]
fn an_upgrade_from_104d61e_is_finalized_at_its_deadline() {
    let mut cluster = unpack("released-deadline", "104d61e");
    let member = &mut cluster.members[0];
    member.start_with(&["--upgrade-finalize-after=never".to_owned()]);
    member.wait_until_healthy();
    let status = upgrade(member, "status");
    assert_eq!((&status["level"], &status["deadline"]), (&2.into(), &Value::Null));
    member.kill();
    member.start_with(&["--upgrade-finalize-after=1s".to_owned()]);
    member.wait_until_healthy();
    wait_for("level 4", || (upgrade(member, "status")["level"] == 4).then_some(()));
}

/// Starts a member on a directory that etcd used again after Quorra had converted it.
///
/// The member refuses to start, and suggests two shell commands. This runs the one at index `command`, and
/// returns the cluster with the member running.
fn choose(fixture: &str, command: usize) -> Cluster {
    let mut cluster = unpack(&format!("choice-{fixture}-{command}"), fixture);
    let member = &mut cluster.members[0];
    member.start();
    assert_eq!(member.wait_for_end().code(), Some(1));
    let log = member.log();
    let line: Value = serde_json::from_str(log.lines().last().expect("it says why")).expect("JSON");
    let message = line["msg"].as_str().expect("it has a message");
    let rest = message.split("run: ").nth(1 + command).expect("it has two commands");
    let command = rest.split(" ; ").next().expect("there is a first part");
    let moved = Command::new("sh").args(["-c", command]).status();
    assert!(moved.is_ok_and(|status| status.success()), "{command}");
    member.start();
    member.wait_until_healthy();
    cluster
}

#[test]
fn a_directory_that_etcd_used_again_is_refused_with_a_command_for_each_choice() {
    use crate::api::Api;
    for (fixture, api) in [("8a8526f-etcd-wrote-v3", Api::V3), ("8a8526f-etcd-wrote-v2", Api::V2)] {
        for (command, expected) in [(0, "quorra"), (1, "etcd")] {
            let cluster = choose(fixture, command);
            let pairs = api.local_pairs(&cluster.members[0], "last/").expect("it serves");
            assert_eq!(Vec::from_iter(pairs.values()), [expected], "{fixture}");
        }
    }
}
