//! `quorractl` with a first endpoint that cannot serve, beside others that can.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::background::Background;
use crate::cluster::{Cluster, wait_for};
use crate::insight::{quorractl, said};
use crate::relay;

fn version(endpoints: &str, key: &str) -> Value {
    let text = said(endpoints, &format!("get {key} -w json"), 0);
    serde_json::from_str::<Value>(&text).expect(&text)["kvs"][0]["version"].take()
}

fn assert_others_serve(cluster: &Cluster) {
    let (all, healthy) = (cluster.endpoints(), cluster.members[1].client.to_string());
    wait_for("a leader", || (quorractl(&healthy, &["put", "a", "1"]).1 == Some(0)).then_some(()));
    let run = |line: &str| said(&all, line, 0);
    run("put key old");
    run("put key new");
    assert!(run("history key --values").contains("new"));
    run("undo key");
    assert_eq!(run("get key --stream"), "key\nold\n");
    assert_eq!(version(&all, "key"), 3);
    assert_eq!(run("member list").lines().count(), 3);
    Background::start(cluster, "watch", &["watch", "--rev=1", "key"]).wait_for_text("new");
    run("lock job true");
    let status = said(&healthy, "endpoint status", 0);
    run(&format!("move-leader {}", status.split(", ").nth(1).expect("a member ID")));

    for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
        said(&healthy, line, 0);
    }
    run("--user root:secret put key authenticated");
    assert!(run("--user root:secret history key --values").contains("authenticated"));
}

#[test]
fn commands_pass_over_a_member_that_is_cut_off() {
    let mut cluster = Cluster::new("endpoint-cut-off", 3);
    let [shared, other] = ["a", "b"].map(|name| {
        let path = cluster.path().join(format!("secret-{name}"));
        fs::write(&path, name.repeat(40)).expect("the directory is writable");
        [format!("--peer-secret-file={}", path.display())]
    });
    cluster.members.iter_mut().for_each(|member| member.start_with(&shared));
    cluster.members.iter().for_each(|member| member.wait_until_healthy());
    cluster.members[0].kill();
    cluster.members[0].start_with(&other);
    wait_for("the listener", || cluster.members[0].get("/version").ok());
    assert_others_serve(&cluster);
}

#[test]
fn commands_pass_over_a_member_that_is_frozen() {
    let cluster = Cluster::start("endpoint-frozen", 3);
    let process = Pid::from_raw(cluster.members[0].process_id().cast_signed()).expect("a PID");
    kill_process(process, Signal::STOP).expect("it runs");
    assert_others_serve(&cluster);
}

#[test]
fn local_reads_need_no_quorum() {
    let mut cluster = Cluster::start("endpoint-no-quorum", 2);
    said(&cluster.members[1].client.to_string(), "put key value", 0);
    cluster.members[0].kill();
    assert_eq!(said(&cluster.endpoints(), "get key --consistency=s", 0), "key\nvalue\n");
    assert!(said(&cluster.endpoints(), "history key --values", 0).contains("value"));
}

#[test]
fn a_write_whose_response_is_lost_is_not_sent_again() {
    let cluster = Cluster::start("endpoint-lost-response", 1);
    let direct = cluster.endpoints();
    // Only the first response is lost, so a second attempt would succeed.
    let lossy = || {
        let relay = relay::intercepting("MARKER", &cluster.members[0], || false);
        format!("{relay},{relay}")
    };
    said(&lossy(), "put key MARKER", 1);
    assert_eq!(version(&direct, "key"), 1);
    said(&direct, "put key other", 0);
    assert!(said(&lossy(), "undo key", 2).contains("the write may have been applied"));
    assert_eq!(version(&direct, "key"), 3);
}
