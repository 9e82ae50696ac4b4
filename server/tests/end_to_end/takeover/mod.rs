//! Takeovers of etcd's data directory, and what their tests share.

mod conflicts;
mod copies;

use std::path::Path;
use std::process::Command;

use quorra::transport::client::{self, Request};

use crate::api::Api;
use crate::cluster::{Cluster, Member, PATIENCE, free_urls, wait_for};
use crate::data_directory::{ETCD, put};
use crate::etcdctl::etcdctl;

fn force(member: &mut Member) {
    member.start_with(&["--force-new-cluster".to_owned()]);
}

fn value(member: &Member) -> Option<String> {
    member.wait_until_healthy();
    Api::V3.local_pairs(member, "k/").expect("it serves").into_values().next()
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().is_ok_and(|it| it.success()));
}

/// Kills a member, and gives it a copy of this data directory.
fn replace_data(member: &mut Member, from: &Path) {
    member.kill();
    std::fs::remove_dir_all(&member.data_dir).expect("it is there");
    copy(from, &member.data_dir);
}

/// Three running members of etcd. Each has written the key and knows the complete member list.
fn etcd_cluster(test: &str) -> Cluster {
    // The strict check would refuse a change of members in the first seconds.
    let mut cluster = Cluster::new(test, 3).with(&["--strict-reconfig-check=false"]);
    cluster.members.iter_mut().for_each(|member| member.start_as(ETCD));
    // The second round follows every member's publication.
    for _ in 0..2 {
        cluster.members.iter().for_each(|member| put(member, "by etcd"));
    }
    cluster
}

fn killed_etcd_cluster(test: &str) -> Cluster {
    let mut cluster = etcd_cluster(test);
    cluster.members.iter_mut().for_each(Member::kill);
    cluster
}

/// Stops all members, and restores one snapshot on each with the etcdctl that belongs to [`ETCD`]. They keep their
/// initial flags, and therefore their IDs.
fn restore_all(cluster: &mut Cluster) {
    let snapshot = cluster.path().join("snapshot.db");
    let run = |verb: &str, flags: &[String]| {
        let mut etcdctl = Command::new(Path::new(ETCD).with_file_name("etcdctl"));
        etcdctl.env("ETCDCTL_API", "3").args(["snapshot", verb]).arg(&snapshot).args(flags);
        let output = etcdctl.output().expect("it starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    run("save", &[format!("--endpoints={}", cluster.members[0].client)]);
    let peers = Vec::from_iter(cluster.members.iter().map(|it| format!("{}={}", it.name, it.peer)));
    for member in &mut cluster.members {
        member.kill();
        std::fs::remove_dir_all(&member.data_dir).expect("it is there");
        let flags = [
            format!("--name={}", member.name),
            format!("--data-dir={}", member.data_dir.display()),
            format!("--initial-cluster={}", peers.join(",")),
            format!("--initial-advertise-peer-urls={}", member.peer),
            "--initial-cluster-token=etcd-cluster-1".to_owned(),
        ];
        run("restore", &flags);
    }
}

fn member_command(via: &Member, arguments: &[&str]) -> String {
    etcdctl("3", &via.client.address, &[&["member"], arguments].concat(), "")
}

fn id_of(member: &Member, via: &Member) -> String {
    let list = member_command(via, &["list"]);
    let line = list.lines().find(|it| it.contains(&member.name)).expect("it is listed");
    line.split(',').next().expect("the ID comes first").to_owned()
}

/// Adds an etcd member through the first of `members`, and gives it its flags. `flag` is one of `member add`.
fn add(added: &mut Member, members: &[&Member], flag: &str) {
    member_command(members[0], &["add", &added.name, &format!("--peer-urls={}", added.peer), flag]);
    let peers =
        members.iter().copied().chain([&*added]).map(|it| format!("{}={}", it.name, it.peer));
    let peers = format!("--initial-cluster={}", Vec::from_iter(peers).join(","));
    added.add_flags(&[peers, "--initial-cluster-state=existing".to_owned()]);
}

/// Adds a voter, and writes through it.
fn join(added: &mut Member, members: &[&Member]) {
    add(added, members, "--learner=false");
    added.start_as(ETCD);
    put(added, "with the new member");
}

/// Waits until an etcd lists this many members on its peer port, which it serves without a leader too.
fn wait_for_list(etcd: &Member, count: usize) {
    wait_for("etcd's member list", || {
        let request = Request { method: "GET", path: "/members", content_type: "", body: b"" };
        let list = client::exchange_by(None, &etcd.peer, &request, PATIENCE).ok()?.body;
        (serde_json::from_slice::<Vec<serde_json::Value>>(&list).ok()?.len() == count).then_some(())
    });
}

fn wait_for_loss_of_leader(etcd: &Member) {
    wait_for("etcd to lose its leader", || {
        let metrics = etcd.get("/metrics").ok()?.body;
        String::from_utf8_lossy(&metrics).contains("etcd_server_has_leader 0").then_some(())
    });
}

/// Makes the next starts of an etcd wait longer for an election than a test takes.
fn delay_elections(etcd: &mut Member) {
    etcd.add_flags(
        &["--election-timeout=50000", "--initial-election-tick-advance=false"].map(String::from),
    );
}

/// A running etcd cluster of one voter and one learner, which has caught up.
fn voter_and_learner(test: &str) -> (Cluster, Member) {
    let mut cluster = Cluster::new(test, 1).with(&["--strict-reconfig-check=false"]);
    let urls = free_urls(2);
    let mut learner = Member::new(cluster.path(), "learner", &urls[0], &urls[1]);
    let voter = &mut cluster.members[0];
    voter.start_as(ETCD);
    put(voter, "by etcd");
    add(&mut learner, &[voter], "--learner");
    learner.start_as(ETCD);
    // A member serves clients once it has applied its own publication.
    wait_for("the learner to catch up", || learner.json("/version"));
    (cluster, learner)
}

fn assert_refused(member: &mut Member, reason: &str) {
    assert_eq!(member.wait_for_end().code(), Some(1));
    assert!(member.log().contains(reason), "{reason:?} is not in the log");
    assert!(member.data_dir.join("member/snap/db").exists());
}
