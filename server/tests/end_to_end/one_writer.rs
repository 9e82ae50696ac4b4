//! When two histories meet, one stops serving. The tests follow the advice in its log literally.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or a *forced start*
//! (`--force-new-cluster`). Two histories *meet* when their members connect to each other.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use crate::api::Api;
use crate::cluster::{Cluster, Member, free_urls, wait_for};
use crate::data_directory::doctor;
use crate::histories::{local_value, put, restore};
use crate::snapshots::quorractl;

/// The flag in the newest command that the member's log advises.
fn advised(member: &Member, flag: &str) -> String {
    wait_for("the advice", || {
        let log = member.log();
        let value = log.rsplit_once(&format!("quorra --{flag}="))?.1.split_once('\\')?.0;
        Some(format!("--{flag}={value}"))
    })
}

pub(crate) fn restart_as_advised(member: &mut Member, flag: &str) {
    let flag = advised(member, flag);
    member.terminate();
    member.add_flags(&[flag]);
    member.start();
}

pub(crate) fn wait_until_withdrawn(member: &Member) {
    let body = |path| String::from_utf8(member.get(path).ok()?.body).ok();
    wait_for("it to yield", || {
        body("/metrics")?.contains("\nquorra_history_yielded 1").then_some(())
    });
    for api in [Api::V2, Api::V3] {
        assert!(api.put(member, "k/2", "refused").is_err());
    }
    assert_eq!(Api::V3.local_pairs(member, "k/"), None);
    let statuses = ["/readyz", "/health", "/v2/keys/", "/livez"]
        .map(|it| member.get(it).map(|it| it.status).ok());
    assert_eq!(statuses, [503, 503, 500, 200].map(Some));
}

fn join(member: &mut Member) {
    member.start_with(&["--rejoin-wiped".into(), "--initial-cluster-state=existing".into()]);
    member.wait_for_line(&["has rejoined"]);
}

fn wipe(member: &mut Member) {
    member.kill();
    fs::remove_dir_all(&member.data_dir).expect("it is there");
}

fn unchecked(test: &str) -> Cluster {
    Cluster::new(test, 3).with(&["--strict-reconfig-check=false"])
}

fn started(test: &str) -> Cluster {
    let mut cluster = unchecked(test);
    cluster.members.iter_mut().for_each(Member::start);
    cluster.members.iter().rev().for_each(|it| put(it, "precious"));
    cluster
}

#[test]
fn a_wiped_first_member_serves_nothing_and_rejoins_with_its_data_set_aside() {
    let mut cluster = unchecked("first-wiped");
    let wal = cluster.path().join("wal");
    let [first, second, third] = &mut cluster.members[..] else { unreachable!() };
    first.add_flags(&[
        format!("--initial-cluster=infra0={}", first.peer),
        format!("--wal-dir={}", wal.display()),
    ]);
    first.start();
    put(first, "precious");
    join(second);
    join(third);
    second.kill();
    third.kill();
    wipe(first);
    fs::remove_dir_all(wal).expect("it is there");
    first.start();
    put(first, "mistaken");
    second.start();
    third.start();
    wait_until_withdrawn(first);
    second.wait_for_line(&["infra0 serves no clients"]);
    for member in [&*first, &*second] {
        let report = doctor(&["--endpoints", &member.client.to_string()]).to_string();
        assert!(
            report.contains("Two histories: infra0") && report.contains("--join-history="),
            "{report}"
        );
    }

    restart_as_advised(first, "join-history");
    first.wait_for_line(&["has rejoined"]);
    first.terminate();
    first.start();
    assert_eq!(local_value(first), "precious");
    let [aside, file] =
        ["yielded", "yielded.db"].map(|it| first.data_dir.join(it).display().to_string());
    quorractl(&["snapshot", "save", "--data-dir", &aside, &file]).expect("it is exported");
    assert!(fs::read(file).expect("it was written").windows(8).any(|it| it == b"mistaken"));
}

#[test]
fn a_wiped_quorum_pauses_until_the_operator_overrules_that() {
    let mut cluster = started("overruled");
    let (keeper, wiped) = cluster.members.split_first_mut().expect("there are three");
    keeper.terminate();
    wiped.iter_mut().for_each(wipe);
    wiped.iter_mut().for_each(Member::start);
    wiped.iter().for_each(|it| put(it, "new"));
    keeper.start();
    wiped.iter().for_each(wait_until_withdrawn);

    restart_as_advised(&mut wiped[0], "overrule-history");
    assert_eq!(local_value(&wiped[1]), "new");
    keeper.wait_for_line(&["An operator has decided that"]);
    keeper.terminate();
    let layout = fs::read_to_string(keeper.data_dir.join("member/layout")).expect("it is there");
    assert!(layout.contains("\"version\":3"), "earlier releases must refuse the directory");
    let report = doctor(&["--data-dir", &keeper.data_dir.display().to_string()]);
    assert_eq!(report["findings"][0]["id"], "history-yielded");
    keeper.start();
    wait_until_withdrawn(keeper);

    // With a mistyped history ID, the member exits and keeps its data.
    let flag = advised(keeper, "join-history");
    keeper.terminate();
    keeper.start_with(&[format!("--join-history={}", "a".repeat(32))]);
    assert!(!keeper.wait_for_end().success());
    keeper.wait_for_line(&["no member of history", "nothing was changed"]);
    assert!(!keeper.data_dir.join("yielded").exists());

    keeper.start_with(&[flag]);
    assert_eq!(local_value(keeper), "new");
}

#[test]
fn the_force_flag_is_ignored_beside_a_running_quorum_and_when_all_members_have_it() {
    let mut cluster = started("force-ignored");
    for member in &mut cluster.members {
        member.terminate();
        member.add_flags(&["--force-new-cluster".into()]);
        member.start();
        member.wait_for_line(&["--force-new-cluster is ignored"]);
        member.wait_until_healthy();
    }
    cluster.members.iter_mut().for_each(|it| assert!(it.terminate().success()));
    cluster.members[0].start();
    cluster.members[0].wait_for_line(&["Unless the other members respond"]);
    cluster.members[1].start();
    put(&cluster.members[0], "together");
    wait_for("the write", || (local_value(&cluster.members[1]) == "together").then_some(()));
}

#[test]
fn lost_hosts_that_return_before_the_forced_survivor_yield_to_it() {
    let mut cluster = started("lost-hosts-return");
    cluster.members.iter_mut().for_each(Member::kill);
    let (survivor, lost) = cluster.members.split_first_mut().expect("there are three");
    survivor.add_flags(&["--force-new-cluster".into()]);
    survivor.start();
    put(survivor, "recovered");
    survivor.terminate();
    lost.iter_mut().for_each(Member::start);
    lost.iter().for_each(|it| put(it, "unnoticed"));
    survivor.start();
    lost.iter().for_each(wait_until_withdrawn);
    let finding = wait_for("doctor to name both", || {
        let report = doctor(&["--endpoints", &survivor.client.to_string()]);
        Some(report["findings"][0].to_string()).filter(|it| it.contains("Each of infra"))
    });
    assert!(
        lost.iter().all(|it| finding.contains(&it.peer.to_string()))
            && !finding.contains("member's host"),
        "{finding}"
    );
    assert_eq!(local_value(survivor), "recovered");
    restart_as_advised(&mut lost[0], "join-history");
    assert_eq!(local_value(&lost[0]), "recovered");
}

#[test]
fn a_second_survivor_is_not_forced_beside_the_first() {
    let mut cluster = started("forced-twice");
    cluster.members.iter_mut().for_each(Member::kill);
    let [first, second, _] = &mut cluster.members[..] else { unreachable!() };
    first.start_with(&["--force-new-cluster".into()]);
    put(first, "recovered");
    second.start_with(&["--force-new-cluster".into()]);
    second.wait_for_line(&["a former peer already serves another history"]);
    second.wait_for_line(&["infra1 serves no clients"]);
}

#[test]
fn a_late_restored_host_with_one_peer_joins_when_the_operator_confirms() {
    let mut cluster = started("late-confirmed");
    let file = cluster.path().join("saved.db").display().to_string();
    quorractl(&["--endpoints", &cluster.members[0].client.to_string(), "snapshot", "save", &file])
        .expect("it is saved");
    cluster.members.iter_mut().for_each(|it| restore(it, &file));
    let [first, second, late] = &mut cluster.members[..] else { unreachable!() };
    first.start();
    second.start();
    put(first, "later");
    second.kill();
    late.start();
    restart_as_advised(late, "join-history");
    assert_eq!(local_value(late), "later");

    // Restore again, without the first member. `late` still has `--join-history` from the previous restore in
    // its flags, and must now ignore it.
    for member in [&mut *late, &mut *second] {
        restore(member, &file);
    }
    late.start();
    late.wait_for_line(&["--join-history is ignored"]);
    second.start();
    assert_eq!(local_value(late), "precious");
}

#[test]
fn a_copy_of_a_member_at_another_address_is_refused_and_the_member_goes_on() {
    let mut cluster = started("volume-copy");
    let urls = free_urls(2);
    let mut copy = Member::new(cluster.path(), "copy", &urls[0], &urls[1]);
    let original = &mut cluster.members[0];
    original.terminate();
    let copied = Command::new("cp").arg("-a").args([&original.data_dir, &copy.data_dir]).status();
    assert!(copied.is_ok_and(|it| it.success()));
    original.start();
    original.wait_until_healthy();
    copy.start();
    for peer in ["(infra1)", "(infra2)"] {
        copy.wait_for_line(&[peer, "may run on a copy"]);
    }
    put(original, "still here");
    assert_eq!(local_value(original), "still here");

    // On a copy of the member, unlike on the original, `--force-new-cluster` works even while the others have
    // quorum.
    copy.kill();
    copy.start_with(&["--force-new-cluster".into()]);
    copy.wait_until_healthy();
    put(&copy, "copied");
    put(original, "not the copy");
    assert_eq!(local_value(&copy), "copied");
}

#[test]
fn a_removed_member_serves_after_an_interrupted_forced_start() {
    let mut cluster = started("forced-interrupted");
    let [removed, history] =
        ["member/removed", "member/history"].map(|it| cluster.members[0].data_dir.join(it));
    let record = wait_for("the history file", || fs::read(&history).ok());
    cluster.members.iter_mut().for_each(Member::kill);
    let member = &mut cluster.members[0];
    member.start_with(&["--force-new-cluster".into()]);
    member.wait_until_healthy();
    member.kill();
    // A forced start first writes its WAL, and then changes these two files. Reverting the files simulates a
    // crash between the two steps.
    fs::write(&removed, "").expect("the directory is writable");
    fs::write(history, record).expect("the directory is writable");

    member.start();
    assert_eq!(local_value(member), "precious");
    put(member, "alone");
    assert!(!removed.exists());
}

#[test]
fn an_etcd_member_that_a_forced_start_has_removed_is_told_so() {
    let mut cluster = started("removed-etcd");
    let status =
        ["--endpoints", &cluster.members[1].client.to_string(), "endpoint", "status", "-w", "json"];
    let status: serde_json::Value =
        serde_json::from_str(&quorractl(&status).expect("it responds")).expect("it is JSON");
    let [own, lost] = ["cluster_id", "member_id"]
        .map(|it| status[0]["Status"]["header"][it].as_u64().expect("it is a number"));
    cluster.members.iter_mut().for_each(Member::kill);
    let survivor = &mut cluster.members[0];
    survivor.start_with(&["--force-new-cluster".into()]);
    survivor.wait_until_healthy();
    for (cluster, from, expected) in [(own, lost, b"410"), (1, lost, b"412"), (own, 1, b"412")] {
        let mut stream = TcpStream::connect(&survivor.peer.address).expect("it listens");
        let fields =
            format!("Host: h\r\nX-Etcd-Cluster-ID: {cluster:x}\r\nX-Server-From: {from:x}");
        write!(stream, "GET /raft/stream/message/{from:x} HTTP/1.1\r\n{fields}\r\n\r\n")
            .expect("it reads");
        let mut start = [0; 12];
        stream.read_exact(&mut start).expect("it responds");
        assert_eq!(&start[9..], expected);
    }
}
