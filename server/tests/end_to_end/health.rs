//! `/health`, `endpoint status`, `top` and `doctor` report outages and unprotected access.

use std::fs;

use serde_json::Value;

use crate::api::Api;
use crate::cluster::{Cluster, Member, wait_for};
use crate::data_directory::{ETCD, has_etcd};
use crate::insight::{quorractl, said};
use crate::snapshots::restore;

/// Waits until `doctor` has this finding, and returns it.
fn finding(endpoints: &str, flags: &[&str], id: &str) -> Value {
    wait_for(id, || {
        let (text, _) = quorractl(endpoints, &[flags, &["doctor", "-w", "json"]].concat());
        let report: Value = serde_json::from_str(&text).ok()?;
        report["findings"].as_array()?.iter().find(|it| it["id"] == id).cloned()
    })
}

fn status(member: &Member, path: &str) -> u16 {
    member.get(path).expect("the member runs").status
}

#[test]
fn a_follower_at_its_memory_limit_stops_growth_until_keys_are_deleted() {
    let mut cluster = Cluster::start("memory-limit", 3);
    let leader = cluster.wait_for_leader();
    let small = &mut cluster.members[(leader + 1) % 3];
    small.terminate();
    small.start_with(&["--memory-limit=100MB".into()]);
    small.wait_until_healthy();
    let (name, endpoints) = (small.name.clone(), cluster.endpoints());
    let (member, value) = (&cluster.members[leader], "v".repeat(500_000));
    let mut refusals = (0..400).map(|key| Api::V3.put(member, &format!("k/{key}"), &value));
    let refusal = refusals.find_map(Result::err).expect("200 MB do not fit");
    assert!(refusal.contains("space exceeded") && refusal.contains("--memory-limit"), "{refusal}");

    let found = finding(&endpoints, &[], "memory-limit");
    assert_eq!([&found["level"], &found["about"]], ["bad", &name]);
    assert!(said(&endpoints, "doctor", 2).starts_with("Writes are rejected"));
    for member in &cluster.members {
        assert_eq!(member.json("/health").expect("it answers")["reason"], "ALARM NOSPACE");
        assert_eq!(
            [status(member, "/readyz"), status(member, "/health?exclude=NOSPACE")],
            [200; 2]
        );
    }
    assert_eq!(said(&endpoints, "endpoint status", 0).matches("alarm:NOSPACE").count(), 3);
    assert!(said(&endpoints, "alarm list", 0).contains("alarm:NOSPACE"));

    let deleted: Value =
        serde_json::from_str(&said(&endpoints, "del --prefix k/ -w json", 0)).expect("it is JSON");
    said(&endpoints, &format!("compaction {}", deleted["header"]["revision"]), 0);
    wait_for("a write", || Api::V3.put(member, "k/again", "v").ok());
}

#[test]
fn doctor_warns_before_the_memory_limit() {
    let mut cluster = Cluster::new("memory-warning", 1).with(&["--memory-limit=200MB"]);
    let member = &mut cluster.members[0];
    member.start();
    member.wait_until_healthy();
    let (endpoint, value) = (member.client.to_string(), "v".repeat(1_000_000));
    let report = (0..200).find_map(|key| {
        Api::V3.put(member, &format!("k/{key}"), &value).expect("the warning comes first");
        Some(quorractl(&endpoint, &["doctor"]).0).filter(|text| text.contains("(memory-limit)"))
    });
    assert!(report.is_some_and(|text| text.contains("% of its memory limit")));
}

#[test]
fn doctor_compares_all_endpoints_that_it_is_given() {
    let mut cluster = Cluster::start("split-brain", 3);
    let other = Cluster::start("split-brain-other", 1);
    let (own, foreign) = (cluster.endpoints(), other.endpoints());
    assert!(said(&format!("{own},{foreign}"), "doctor", 2).contains("(split-brain)"));
    drop(other);
    assert_eq!(finding(&format!("{own},{foreign}"), &[], "endpoint-down")["level"], "warn");

    // With another peer URL, the forced member cannot notify the others that it has removed them.
    let (forced, peer) = (&mut cluster.members[0], crate::cluster::free_urls(1).remove(0));
    forced.kill();
    forced.start_with(&[
        "--force-new-cluster".into(),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
    ]);
    forced.wait_until_healthy();
    let report = said(&own, "doctor", 2);
    assert!(
        report.starts_with("Split brain: ") && report.contains("infra0, infra1, infra2"),
        "{report}"
    );
}

#[test]
fn a_dead_member_is_behind_and_its_host_is_named() {
    let mut cluster = Cluster::start("dead-member", 3);
    let leader = cluster.wait_for_leader();
    let (endpoint, dead) = (cluster.members[leader].client.to_string(), (leader + 1) % 3);
    // Kill the follower only after the leader has received that follower's status.
    let shown = || {
        let overview = quorractl(&endpoint, &["top", "--once", "-w", "json"]).0;
        serde_json::from_str::<Value>(&overview).expect(&overview)["members"][dead].clone()
    };
    wait_for("its report", || shown()["version"].is_string().then_some(()));
    cluster.members[dead].kill();
    let found = finding(&endpoint, &[], "no-margin");
    assert!(found["follows"].to_string().contains(&format!("Start infra{dead} on 127.0.0.1")));
    assert_ne!(shown()["behind"], 0);
    (0..5).for_each(|_| drop(said(&endpoint, "put k v", 0)));
    assert!(shown()["behind"].as_u64() >= Some(5), "{}", shown());
    let report = said(&endpoint, "doctor", 1);
    assert!(report.contains("host is 127.0.0.1") && !report.contains("$ "), "{report}");
}

#[test]
fn doctor_warns_of_a_directory_of_etcd_that_is_not_used() {
    let mut cluster = Cluster::new("unused-etcd-data", 1);
    let directory = cluster.path().to_path_buf();
    fs::create_dir_all(directory.join("infra0.etcd/member/wal")).expect("it is writable");
    cluster.members[0].start_in(&directory);
    let found = finding(&cluster.endpoints(), &[], "unused-etcd-data");
    assert!(found["level"] == "warn" && found.to_string().contains("--data-dir infra0.etcd"));
}

#[test]
fn health_has_a_reason_without_the_v2_api() {
    let mut cluster = Cluster::new("health-reason", 1).with(&["--enable-v2=false"]);
    let member = &mut cluster.members[0];
    member.start();
    member.wait_until_healthy();
    assert_eq!(member.get("/health").expect("it runs").text(), r#"{"health":"true","reason":""}"#);
}

fn enable_auth(endpoint: &str) -> String {
    wait_for("a user", || {
        (quorractl(endpoint, &["user", "add", "root:p"]).1 == Some(0)).then_some(())
    });
    said(endpoint, "auth enable", 0)
}

#[test]
fn v2_that_stays_open_beside_v3_authentication_is_warned_of() {
    let cluster = Cluster::start("open-v2", 1);
    let (member, endpoint) = (&cluster.members[0], cluster.endpoints());
    assert!(enable_auth(&endpoint).contains("Warning: the v2 API still accepts writes"));
    member.wait_for_line(&["\"warn\"", "--enable-v2=false"]);
    assert_eq!(finding(&endpoint, &["--user", "root:p"], "open-access")["level"], "warn");
    assert!(Api::V2.put(member, "k", "v").is_ok());
}

#[test]
fn v2_stays_closed_for_data_that_v3_authentication_protected_in_etcd() {
    if !has_etcd() {
        return;
    }
    let mut cluster = Cluster::new("closed-v2", 1);
    let (endpoint, snapshot) = (cluster.endpoints(), cluster.path().join("backup.db"));
    let serves_v2 = |member: &mut Member, flags: &[String]| {
        member.start_with(flags);
        member.wait_until_healthy();
        let serves = Api::V2.put(member, "k", "v").is_ok();
        member.kill();
        serves
    };
    let member = &mut cluster.members[0];
    member.start_as(ETCD);
    assert!(!enable_auth(&endpoint).contains("Warning"));
    member.terminate();
    assert!(!serves_v2(member, &[]) && !serves_v2(member, &[]));

    member.start();
    member.wait_until_healthy();
    said(&endpoint, &format!("--user root:p snapshot save {}", snapshot.display()), 0);
    member.kill();
    let mut restored = Cluster::new("closed-v2-restored", 1);
    restore(&snapshot, &restored.members[0], &restored).expect("it is intact");
    assert!(!serves_v2(&mut restored.members[0], &[]));
    assert!(serves_v2(member, &["--enable-v2".into()]));
}
