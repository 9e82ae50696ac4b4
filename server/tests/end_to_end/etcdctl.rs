//! The real etcdctl against a cluster, where one is installed (`.ci/run` installs it).

use std::process::{Command, Stdio};

use quorra_core::identity::MemberId;

use crate::cluster::Cluster;

/// Global flags for etcdctl and quorractl. Their default timeouts are as short as two seconds, and one fsync can
/// take longer on a busy machine.
pub(crate) fn long_timeouts(api: &str) -> [&'static str; 2] {
    match api {
        "2" => ["--timeout=30s", "--total-timeout=30s"],
        _ => ["--dial-timeout=30s", "--command-timeout=30s"],
    }
}

/// Runs etcdctl, and returns its output. A failure shows both stdout and stderr.
pub(crate) fn etcdctl(api: &str, endpoints: &str, arguments: &[&str], input: &str) -> String {
    let mut child = Command::new("etcdctl")
        .env("ETCDCTL_API", api)
        .arg(format!("--endpoints={endpoints}"))
        .args(long_timeouts(api))
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("etcdctl was found before");
    let mut stdin = child.stdin.take().expect("it was piped");
    std::io::Write::write_all(&mut stdin, input.as_bytes()).expect("etcdctl reads its input");
    drop(stdin);
    let output = child.wait_with_output().expect("a child can be waited for");
    let (out, err) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "etcdctl {arguments:?}: {}\n{out}\n{err}", output.status);
    out.into_owned()
}

pub(crate) fn is_installed() -> bool {
    crate::skipped::has_tool("etcdctl", Command::new("etcdctl").arg("--help").output().is_ok())
}

/// The minor version of `etcd` or `etcdctl`, such as 4 for 3.4.23. None if it is not installed.
fn minor_version(program: &str) -> Option<u32> {
    let argument = if program == "etcdctl" { "version" } else { "--version" };
    let output = Command::new(program).env("ETCDCTL_API", "3").arg(argument).output().ok()?;
    String::from_utf8_lossy(&output.stdout).split('.').nth(1)?.parse().ok()
}

/// Whether `etcd` or `etcdctl` has the v2 API, which 3.6 has removed. If not, that is reported.
pub(crate) fn has_v2(program: &str) -> bool {
    let is_found = minor_version(program).is_some_and(|minor| minor < 6);
    crate::skipped::has_tool(&format!("{program} 3.5 or older"), is_found)
}

/// The program that has `snapshot restore`. If it is missing, that is reported.
pub(crate) fn restore_tool() -> Option<&'static str> {
    let is_old = minor_version("etcdctl").is_some_and(|minor| minor < 6);
    let tool = if is_old { "etcdctl" } else { "etcdutl" };
    crate::skipped::has_tool(tool, Command::new(tool).arg("--help").output().is_ok())
        .then_some(tool)
}

#[test]
fn etcdctl_finds_a_healthy_cluster_with_etcds_ids_and_one_leader() {
    if !has_v2("etcdctl") {
        return;
    }
    let cluster = Cluster::start("etcdctl-v2", 3);
    let v2 = |arguments: &[&str]| etcdctl("2", &cluster.endpoints(), arguments, "");
    assert!(v2(&["cluster-health"]).contains("cluster is healthy"));
    let list = v2(&["member", "list"]);
    for member in &cluster.members {
        let id = MemberId::of_bootstrap(&[member.peer.to_string()], "etcd-cluster-1");
        let line = format!(
            "{id}: name={} peerURLs={} clientURLs={}",
            member.name, member.peer, member.client
        );
        assert!(list.contains(&line), "{line} is not in\n{list}");
    }
    assert_eq!(list.matches("isLeader=true").count(), 1, "{list}");
    assert_eq!(v2(&["set", "/message", "Hello"]), "Hello\n");
    assert_eq!(v2(&["get", "/message"]), "Hello\n");
}

#[test]
fn etcdctl_writes_and_reads_v3_through_every_member() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start("etcdctl-v3", 3);
    for member in &cluster.members {
        let endpoint = &member.client.address;
        let v3 = |arguments: &[&str]| etcdctl("3", endpoint, arguments, "");
        assert_eq!(v3(&["put", "key", &member.name]), "OK\n");
        assert_eq!(v3(&["get", "key"]), format!("key\n{}\n", member.name));
        let txn =
            format!("value(\"key\") = \"{}\"\n\nput key then\n\nput key else\n\n", member.name);
        assert!(etcdctl("3", endpoint, &["txn"], &txn).contains("SUCCESS"));
        assert_eq!(v3(&["get", "key", "--print-value-only"]), "then\n");
        assert_eq!(v3(&["del", "key"]), "1\n");
        assert_eq!(v3(&["member", "list"]).lines().count(), 3);
        assert!(v3(&["endpoint", "status", "-w", "table"]).contains(endpoint.as_str()));
    }
    // Some releases print the result to stderr, so only the exit code is checked.
    etcdctl("3", &cluster.endpoints(), &["endpoint", "health"], "");
}
