//! Members with equal IDs but different histories stay apart.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`.

use std::fs;

use serde_json::Value;

use crate::api::Api;
use crate::cluster::{Cluster, Member, wait_for};
use crate::data_directory::doctor;
use crate::snapshots::quorractl;

pub(crate) fn put(member: &Member, value: &str) {
    wait_for("a write", || Api::V3.put(member, "k/1", value).ok());
}

pub(crate) fn local_value(member: &Member) -> String {
    wait_for("a value", || Api::V3.local_pairs(member, "k/")?.into_values().next())
}

/// Kills a member, and replaces its data with a snapshot.
pub(crate) fn restore(member: &mut Member, file: &str) {
    member.kill();
    fs::remove_dir_all(&member.data_dir).expect("it is there");
    let shared = ["--name", "--data-dir", "--initial-advertise-peer-urls", "--initial-cluster"];
    let flags = member.flags().windows(2).filter(|pair| shared.contains(&pair[0].as_str()));
    let command =
        ["snapshot", "restore", file].into_iter().chain(flags.flatten().map(String::as_str));
    quorractl(&Vec::from_iter(command)).expect("it is restored");
}

/// What a stopped member's directory says about its history.
fn history(member: &Member) -> String {
    let report = doctor(&["--data-dir", &member.data_dir.display().to_string()]);
    let contents = report["then"].as_str().unwrap_or_default();
    contents.split_once("History ").unwrap_or_else(|| panic!("{report}")).1.replace('.', "")
}

fn wipe_quorum(mut cluster: Cluster) {
    cluster.members.iter_mut().for_each(Member::start);
    (0..20).for_each(|_| put(&cluster.members[0], "precious"));
    cluster.members.iter_mut().for_each(Member::kill);
    let kept = history(&cluster.members[0]);
    for member in &mut cluster.members[1..] {
        fs::remove_dir_all(&member.data_dir).expect("it is there");
        member.start();
    }
    (0..40).for_each(|_| put(&cluster.members[1], "new"));
    let keeper = &mut cluster.members[0];
    keeper.start();
    keeper.wait_for_line(&["was bootstrapped separately", &format!("infra0 holds history {kept}")]);
    let report = doctor(&["--endpoints", &keeper.client.to_string()]);
    let findings = report["findings"].as_array().expect("it has findings");
    let is_about_keeper = |it: &Value| it["id"] == "cluster-replaced" && it["about"] == "infra0";
    assert!(findings.iter().any(is_about_keeper), "{report}");
    keeper.terminate();
    let [directory, file] = [keeper.data_dir.clone(), keeper.data_dir.with_extension("db")]
        .map(|it| it.display().to_string());
    quorractl(&["snapshot", "save", "--data-dir", &directory, &file]).expect("it is exported");
    let exported = fs::read(file).expect("it was written");
    assert!(exported.windows(8).any(|bytes| bytes == b"precious"));
}

#[test]
fn a_wiped_quorum_does_not_replace_the_last_copy() {
    wipe_quorum(Cluster::new("wiped-quorum", 3));
}

#[test]
fn a_wiped_quorum_with_the_peer_secret_does_not_replace_the_last_copy() {
    let cluster = Cluster::new("wiped-quorum-with-secret", 3);
    let secret = cluster.path().join("secret");
    fs::write(&secret, "0123456789abcdef0123456789abcdef").expect("it can be written");
    wipe_quorum(cluster.with(&["--peer-secret-file", &secret.display().to_string()]));
}

#[test]
fn a_host_that_a_second_restore_missed_stays_out_and_a_late_one_joins() {
    let mut cluster = Cluster::start("missed-host", 3);
    put(&cluster.members[0], "saved");
    let file = cluster.path().join("saved.db").display().to_string();
    quorractl(&["--endpoints", &cluster.members[0].client.to_string(), "snapshot", "save", &file])
        .expect("it is saved");
    let restore = |member: &mut Member| restore(member, &file);
    cluster.members.iter_mut().for_each(restore);
    cluster.members.iter_mut().for_each(Member::start);
    put(&cluster.members[2], "ruined");

    cluster.members[..2].iter_mut().for_each(restore);
    cluster.members[0].start();
    cluster.members[0].wait_for_line(&["wait until a quorum has the same history"]);
    cluster.members[1].start();
    cluster.members[0].wait_until_healthy();
    assert_eq!(local_value(&cluster.members[0]), "saved");
    cluster.members[2].wait_for_line(&["different histories"]);
    cluster.members[2].wait_for_line(&["infra2 serves no clients"]);
    assert_eq!(Api::V3.local_pairs(&cluster.members[2], "k/"), None);

    put(&cluster.members[0], "later");
    restore(&mut cluster.members[2]);
    cluster.members[2].start();
    wait_for("it to catch up", || (local_value(&cluster.members[2]) == "later").then_some(()));
}

#[test]
fn a_forced_cluster_has_a_new_history_that_names_its_parent() {
    let mut cluster = Cluster::start("forced-history", 1);
    let member = &mut cluster.members[0];
    member.wait_for_line(&["raised the format level"]);
    put(member, "before");
    member.terminate();
    let parent = history(member);
    member.start_with(&["--force-new-cluster".into()]);
    put(member, "after");
    member.terminate();
    let child = history(member);
    assert!(child.ends_with(&format!(", which left history {parent} at revision 2")), "{child}");
    assert!(!child.starts_with(&parent), "{child}");
}

#[test]
fn restore_if_new_fills_a_new_cluster_but_not_a_lost_volume() {
    let source = Cluster::start("if-new-source", 1);
    put(&source.members[0], "saved");
    let file = source.path().join("saved.db").display().to_string();
    quorractl(&["--endpoints", &source.endpoints(), "snapshot", "save", &file])
        .expect("it is saved");
    let mut cluster = Cluster::new("if-new", 3).with(&["--bootstrap-requires-all-members"]);
    let restore = |member: &Member| {
        let command = ["restore", &file, "--if-new", "--"].into_iter();
        quorractl(&Vec::from_iter(command.chain(member.flags().iter().map(String::as_str))))
    };
    std::thread::scope(|scope| {
        for member in &mut cluster.members {
            scope.spawn(|| {
                restore(member).expect("it is restored");
                member.start();
            });
        }
    });
    cluster.members.iter().for_each(Member::wait_until_healthy);
    assert_eq!(local_value(&cluster.members[2]), "saved");
    put(&cluster.members[2], "newer");
    put(&cluster.members[0], "newer");

    for member in &mut cluster.members[1..] {
        member.kill();
        fs::remove_dir_all(&member.data_dir).expect("it is there");
    }
    let said = restore(&cluster.members[2]).expect("it succeeds");
    assert!(said.contains("nothing was restored"), "{said}");
}

#[test]
fn doctor_shows_the_last_log_entry_by_which_a_survivor_is_chosen() {
    let mut cluster = Cluster::start("last-entry", 1);
    let member = &mut cluster.members[0];
    member.wait_for_line(&["raised the format level"]);
    member.wait_for_line(&["belongs to history"]);
    put(member, "acknowledged");
    let status = ["--endpoints", &member.client.to_string(), "endpoint", "status", "-w", "json"];
    let status: Value =
        serde_json::from_str(&quorractl(&status).expect("it responds")).expect("it is JSON");
    member.kill();
    let (term, index) = (&status[0]["Status"]["raftTerm"], &status[0]["Status"]["raftIndex"]);
    let report = doctor(&["--data-dir", &member.data_dir.display().to_string()]).to_string();
    assert!(report.contains(&format!("Last log entry: term {term}, index {index}.")), "{report}");
}
