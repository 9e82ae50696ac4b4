//! What operators do to `DATA/member`, and moving between etcd and Quorra on one directory.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::api::Api;
use crate::cluster::{Cluster, Member, wait_for};
use crate::etcdctl::is_installed;
use crate::snapshots::{ask, facts, fill, quorractl, read, restore};

pub(crate) const ETCD: &str = "/usr/bin/etcd";

pub(crate) fn has_etcd() -> bool {
    is_installed() && crate::skipped::has_tool(ETCD, Path::new(ETCD).exists())
}

pub(crate) fn put(member: &Member, value: &str) {
    wait_for("a write", || Api::V3.put(member, "k/1", value).ok());
}

/// Starts a member and returns the value that [`put`] left.
fn served(member: &mut Member) -> Option<String> {
    member.start();
    member.wait_until_healthy();
    Api::V3.local_pairs(member, "k/").expect("it serves").into_values().next()
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

#[test]
fn deleting_copying_and_replacing_member_do_what_they_do_in_etcd() {
    let mut cluster = Cluster::start("member-directory", 1);
    let (snapshot, aside) = (cluster.path().join("backup.db"), cluster.path().join("aside"));
    let (root, own) = {
        let member = &mut cluster.members[0];
        put(member, "backed up");
        let endpoint = member.client.to_string();
        quorractl(&["--endpoints", &endpoint, "snapshot", "save", &text(&snapshot)])
            .expect("saved");
        put(member, "later");
        member.terminate();
        (member.data_dir.clone(), member.data_dir.join("member"))
    };
    fs::rename(&own, &aside).expect("it is there");
    assert_eq!(fs::read_dir(&root).expect("it is there").count(), 0, "nothing else outlives it");
    restore(&snapshot, &cluster.members[0], &cluster).expect("the directory is empty");
    let member = &mut cluster.members[0];
    assert_eq!(served(member).as_deref(), Some("backed up"));
    member.kill();
    fs::remove_dir_all(&own).expect("it is there");
    assert_eq!(served(member), None);
    member.kill();
    fs::remove_dir_all(&own).expect("it is there");
    fs::rename(&aside, &own).expect("it was moved away");
    assert_eq!(served(member).as_deref(), Some("later"));
}

#[test]
fn etcd_and_quorra_never_serve_stale_data_on_one_directory() {
    if !has_etcd() {
        return;
    }
    for wal_dir in [None, Some("infra0/wal"), Some("journal")] {
        let cluster = Cluster::new("swap", 1);
        let flag = wal_dir.map(|path| format!("--wal-dir={}", text(&cluster.path().join(path))));
        let mut cluster = cluster.with(&Vec::from_iter(flag.as_deref()));
        let member = &mut cluster.members[0];
        for value in ["before a failed start", "after it"] {
            member.start_as(ETCD);
            put(member, value);
            member.terminate();
            let taken = std::net::TcpListener::bind(&member.client.address).expect("it is free");
            member.start();
            assert_eq!(member.wait_for_end().code(), Some(1));
            drop(taken);
        }
        assert_eq!(served(member).as_deref(), Some("after it"));
        put(member, "by Quorra");
        member.terminate();
        let db = member.data_dir.join("member/snap/db");
        assert!(!db.exists() && member.data_dir.join("member/etcd/snap/db").exists());
        member.start_as(ETCD);
        assert!(!member.wait_for_end().success(), "etcd refuses with --wal-dir {wal_dir:?}");
        assert_eq!(served(member).as_deref(), Some("by Quorra"));
        assert!(!db.exists(), "the empty file of the refused start is gone");
        member.terminate();
        member.add_flags(&["--wal-dir=".to_owned()]);
        member.start_as(ETCD);
        assert!(!member.wait_for_end().success(), "etcd refuses without --wal-dir as well");
    }
}

#[test]
fn a_stopped_member_is_exported_with_every_acknowledged_write() {
    let mut cluster = Cluster::start("export", 3);
    let survivor = (cluster.wait_for_leader() + 1) % 3;
    let snapshot = cluster.path().join("export.db");
    let data_dir = text(&cluster.members[survivor].data_dir);
    let save = || quorractl(&["snapshot", "save", "--data-dir", &data_dir, &text(&snapshot)]);
    assert!(save().expect_err("the member runs").contains("is running"));
    assert!(!snapshot.exists());
    let member = &cluster.members[survivor];
    Api::V2.put(member, "v2/key", "value").expect("a healthy member writes");
    fill(&member.client);
    put(member, "the last write");
    let expected = (facts(&member.client), Api::V2.local_pairs(member, "v2/"));
    cluster.members.iter_mut().for_each(Member::kill);
    save().expect("the member is stopped");

    let mut restored = Cluster::new("exported", 1);
    restore(&snapshot, &restored.members[0], &restored).expect("it is intact");
    let member = &mut restored.members[0];
    assert_eq!(served(member).as_deref(), Some("the last write"));
    assert_eq!((facts(&member.client), Api::V2.local_pairs(member, "v2/")), expected);
}

#[test]
fn a_member_that_was_removed_while_down_says_to_delete_its_data() {
    let mut cluster = Cluster::start("removed-data", 3);
    let status = read(&cluster.members[2].client, "maintenance/status", &json!({}));
    cluster.members[2].terminate();
    let removal = json!({ "ID": status["header"]["member_id"] });
    wait_for("the removal", || ask(&cluster.members[0].client, "cluster/member/remove", &removal));
    let member = &mut cluster.members[2];
    member.start();
    assert_eq!(member.wait_for_end().code(), Some(0));
    let command = format!("rm -r {}", text(&member.data_dir.join("member")));
    let is_advice = |line: &str| line.contains(r#""level":"error""#) && line.contains(&command);
    assert!(member.log().lines().any(is_advice), "{}", member.log());
    let report = doctor(&["--data-dir", &text(&member.data_dir)]);
    assert_eq!(report["findings"][0]["id"], "member-removed");
    assert_eq!(report["findings"][0]["mend"], command);
}

#[test]
fn the_doctor_says_to_export_a_member_whose_writes_the_quorum_has_lost() {
    let mut cluster = Cluster::start("only-copy", 3);
    let copies = [0, 1].map(|at| cluster.path().join(format!("copy{at}")));
    for (member, copy) in cluster.members.iter_mut().zip(&copies) {
        member.terminate();
        let copied = Command::new("cp").arg("-a").args([&member.data_dir, copy]).status();
        assert!(copied.expect("cp starts").success());
    }
    cluster.members[..2].iter_mut().for_each(Member::start);
    (0..100).for_each(|_| put(&cluster.members[2], "lost"));
    cluster.members.iter_mut().rev().for_each(|member| _ = member.terminate());
    let keeper = text(&cluster.members[2].data_dir);
    assert_eq!(doctor(&["--data-dir", &keeper])["level"], "good");

    for (member, copy) in cluster.members.iter_mut().zip(&copies) {
        fs::remove_dir_all(&member.data_dir).expect("it is the test's own");
        fs::rename(copy, &member.data_dir).expect("it is there");
        member.start();
    }
    // Raft compares entries by term and index. The new log stays shorter than the lost one, and moves on to
    // a later term, so that its last entry conflicts. Otherwise the state hashes would reveal the loss.
    for _ in 0..3 {
        put(&cluster.members[0], "other");
        cluster.members[..2].iter_mut().for_each(Member::kill);
        cluster.members[..2].iter_mut().for_each(Member::start);
    }
    put(&cluster.members[0], "other");
    cluster.members[2].start();
    assert!(!cluster.members[2].wait_for_end().success());
    let report = doctor(&["--data-dir", &keeper]);
    assert_eq!(report["findings"][0]["id"], "only-copy", "{report}");
    let snapshot = text(&cluster.path().join("exported.db"));
    quorractl(&["snapshot", "save", "--data-dir", &keeper, &snapshot]).expect("it is intact");
}

/// What `doctor` reports, whatever its exit code.
pub(crate) fn doctor(flags: &[&str]) -> Value {
    let mut doctor = Command::new(crate::binaries::quorractl());
    let output = doctor.args(["doctor", "-w", "json"]).args(flags).output().expect("it starts");
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}
