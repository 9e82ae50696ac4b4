//! Restores snapshots into new clusters, and exchanges them with etcd if that is installed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra::transport::client::{self, Client, Limits, Request};
use serde_json::{Value, json};

use crate::api::Api;
use crate::binaries;
use crate::cluster::{Cluster, Member, REQUEST_TIMEOUT, wait_for};
use crate::etcdctl::{etcdctl, is_installed};

/// Calls a method of the gateway.
pub(crate) fn ask(
    client: &quorra::transport::urls::Url,
    path: &str,
    body: &Value,
) -> Option<String> {
    let (path, body) = (format!("/v3/{path}"), body.to_string());
    let content_type = "application/json";
    let request = Request { method: "POST", path: &path, content_type, body: body.as_bytes() };
    let answer = client::exchange(client, &request, REQUEST_TIMEOUT).ok()?;
    (answer.status == 200).then(|| answer.text())
}

pub(crate) fn read(client: &quorra::transport::urls::Url, path: &str, body: &Value) -> Value {
    wait_for(path, || serde_json::from_str(&ask(client, path, body)?).ok())
}

/// Writes a history with updates, deletions, a lease, a multi-page value and a compaction.
pub(crate) fn fill(client: &quorra::transport::urls::Url) {
    let text = |text: &str| json!(STANDARD.encode(text));
    read(client, "lease/grant", &json!({"ID": "7", "TTL": "600"}));
    for n in 0..300 {
        let value = "v".repeat(if n == 9 { 50_000 } else { n });
        let lease = if n % 50 == 0 { "7" } else { "0" };
        let put =
            json!({"key": text(&format!("k{}", n % 120)), "value": text(&value), "lease": lease});
        read(client, "kv/put", &put);
    }
    read(client, "kv/deleterange", &json!({"key": text("k2"), "range_end": text("k3")}));
    read(client, "kv/compaction", &json!({"revision": "150", "physical": true}));
}

/// The KV hash and the lease's keys, which are equal on members with the same history.
pub(crate) fn facts(client: &quorra::transport::urls::Url) -> [String; 2] {
    let hash = read(client, "maintenance/hashkv", &json!({}));
    [hash["hash"].to_string(), lease_keys(client)]
}

/// Like `facts`, for a server that may be etcd 3.4, whose gateway has no `HashKV`.
fn facts_by_etcdctl(client: &quorra::transport::urls::Url) -> [String; 2] {
    let told = etcdctl("3", &client.address, &["endpoint", "hashkv"], "");
    let (_, hash) = told.trim().split_once(", ").expect("an endpoint and its hash");
    [hash.to_string(), lease_keys(client)]
}

fn lease_keys(client: &quorra::transport::urls::Url) -> String {
    let lease = read(client, "lease/timetolive", &json!({"ID": "7", "keys": true}));
    let keys = lease["keys"].as_array().into_iter().flatten();
    let mut keys: Vec<_> = keys.map(ToString::to_string).collect();
    // etcd returns the keys in arbitrary order.
    keys.sort();
    keys.join(" ")
}

/// Takes a snapshot through the gateway.
fn save(client: &quorra::transport::urls::Url, path: &Path) {
    let told = wait_for("a snapshot", || ask(client, "maintenance/snapshot", &json!({})));
    write_parts(&told, path);
}

/// Assembles the gateway's streamed snapshot responses into a file.
fn write_parts(told: &str, path: &Path) {
    let mut file = Vec::new();
    for line in told.lines() {
        let part: Value = serde_json::from_str(line).expect("each line is a document");
        let blob = part["result"]["blob"].as_str().expect("each part has something");
        file.extend(STANDARD.decode(blob).expect("it is base64"));
    }
    fs::write(path, file).expect("the test's directory takes files");
}

pub(crate) fn quorractl(arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(binaries::quorractl()).args(arguments).output();
    let output = output.expect("the binary under test starts");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout) + &text(&output.stderr)),
        false => Err(text(&output.stderr)),
    }
}

/// Restores a snapshot into the data directory of a member that was never started.
pub(crate) fn restore(
    snapshot: &Path,
    member: &Member,
    cluster: &Cluster,
) -> Result<String, String> {
    let peers = cluster.members.iter().map(|member| format!("{}={}", member.name, member.peer));
    let peers = peers.collect::<Vec<_>>().join(",");
    let (snapshot, data_dir) =
        (snapshot.display().to_string(), member.data_dir.display().to_string());
    quorractl(&[
        "snapshot",
        "restore",
        &snapshot,
        "--name",
        &member.name,
        "--data-dir",
        &data_dir,
        "--initial-cluster",
        &peers,
        "--initial-advertise-peer-urls",
        &member.peer.to_string(),
    ])
}

#[test]
fn a_snapshot_of_one_cluster_is_the_beginning_of_another() {
    let first = Cluster::start("snapshot-from", 1);
    let source = &first.members[0].client;
    fill(source);
    let expected = facts(source);
    let snapshot = first.path().join("snapshot.db");
    save(source, &snapshot);
    let status = quorractl(&["snapshot", "status", &snapshot.display().to_string(), "-w", "json"]);
    let status: Value = serde_json::from_str(&status.expect("it is whole")).expect("JSON");
    assert_eq!(status["revision"], json!(302));

    let mut second = Cluster::new("snapshot-to", 3);
    for member in &second.members {
        restore(&snapshot, member, &second).expect("the snapshot is whole");
        let again = restore(&snapshot, member, &second).expect_err("something is there");
        assert!(again.contains("not empty or could not be read"), "{again}");
    }
    second.members.iter_mut().for_each(Member::start);
    second.members.iter().for_each(Member::wait_until_healthy);
    let key = json!({"key": STANDARD.encode("new"), "value": ""});
    for member in &second.members {
        assert_eq!(facts(&member.client), expected, "{}", member.name);
    }
    let history = |cluster: &Cluster| {
        let arguments = ["--endpoints", &cluster.endpoints(), "history", "k20"];
        quorractl(&arguments).expect("the key has a history")
    };
    assert_eq!(history(&second), history(&first), "times and authors are kept");
    let put = read(&second.members[1].client, "kv/put", &key);
    let next = status["revision"].as_i64().expect("a number") + 1;
    assert_eq!(put["header"]["revision"], json!(next.to_string()));
    // The restored state must survive a crash.
    second.members.iter_mut().for_each(Member::kill);
    second.members.iter_mut().for_each(Member::start);
    second.members.iter().for_each(Member::wait_until_healthy);
    let found = read(&second.members[2].client, "kv/range", &key);
    assert_eq!(found["count"], json!("1"));

    let mut damaged = fs::read(&snapshot).expect("it was written");
    damaged[9_000] ^= 1;
    fs::write(&snapshot, damaged).expect("it can be written");
    let third = Cluster::new("snapshot-damaged", 1);
    let refused = restore(&snapshot, &third.members[0], &third).expect_err("it is damaged");
    assert!(refused.contains("expected sha256 ["), "{refused}");
    assert!(!third.members[0].data_dir.exists());
}

#[test]
fn v2_comes_along_but_not_for_those_whom_its_users_keep_out() {
    let mut first = Cluster::new("snapshot-v2", 1).with(&["--bcrypt-cost", "4"]);
    let snapshot = first.path().join("snapshot.db");
    let source = &mut first.members[0];
    source.start();
    source.wait_until_healthy();
    Api::V2.put(source, "dir/key", "classified").expect("a healthy member writes");
    let call = |member: &Member, login: &str, method, path: &str, body: &str| {
        let mut client = Client::new(REQUEST_TIMEOUT);
        if !login.is_empty() {
            client.authorize(format!("Basic {}", STANDARD.encode(login)));
        }
        let request =
            Request { method, path, content_type: "application/json", body: body.as_bytes() };
        let limits = Limits::within(REQUEST_TIMEOUT);
        client.exchange(&member.client, &request, limits).expect("a healthy member answers")
    };
    for user in ["root", "ann"] {
        let body = json!({"user": user, "password": "pw"}).to_string();
        assert_eq!(call(source, "", "PUT", &format!("/v2/auth/users/{user}"), &body).status, 201);
    }
    assert_eq!(call(source, "", "PUT", "/v2/auth/enable", "").status, 200);
    let take = |login| call(source, login, "POST", "/v3/maintenance/snapshot", "{}");
    assert_eq!(take("root:guessed").status, 400);
    for (login, has_v2) in [("", false), ("ann:pw", false), ("root:pw", true)] {
        write_parts(&take(login).text(), &snapshot);
        let file = fs::read(&snapshot).expect("it was written");
        assert_eq!(String::from_utf8_lossy(&file).contains("classified"), has_v2, "{login}");
        let mut second = Cluster::new("snapshot-v2-to", 1);
        let said = restore(&snapshot, &second.members[0], &second).expect("it is whole");
        assert_eq!(said.contains("has no v2 keys or users"), !has_v2, "{login}: {said}");
        if has_v2 {
            let member = &mut second.members[0];
            member.start();
            member.wait_until_healthy();
            assert_eq!(member.json("/v2/keys/dir"), source.json("/v2/keys/dir"));
            let status = |login| call(member, login, "GET", "/v2/auth/users", "").status;
            assert_eq!(["", "root:pw"].map(status), [401, 200]);
        }
    }
}

/// An etcd process that uses a member's data directory and ports.
pub(crate) struct Etcd(std::process::Child);

impl Etcd {
    /// Whether both etcd and etcdctl are installed.
    pub(crate) fn is_installed() -> bool {
        is_installed()
            && crate::skipped::has_tool(
                "etcd",
                Command::new("etcd").arg("--version").output().is_ok(),
            )
    }

    pub(crate) fn start(member: &Member) -> Self {
        let (client, peer) = (member.client.to_string(), member.peer.to_string());
        let child = Command::new("etcd")
            .args(["--name", &member.name, "--data-dir"])
            .arg(&member.data_dir)
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("{}={peer}", member.name)])
            // Releases without v2 ignore the variable.
            .env("ETCD_ENABLE_V2", "true")
            .stderr(Stdio::null())
            .spawn();
        let etcd = Self(child.expect("etcd was found before"));
        member.wait_until_healthy();
        etcd
    }

    pub(crate) fn stop(mut self) {
        let sent = Command::new("kill").args(["-TERM", &self.0.id().to_string()]).status();
        assert!(sent.is_ok_and(|status| status.success()), "SIGTERM cannot be sent");
        wait_for("etcd to end", || self.0.try_wait().expect("a child can be asked"));
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        // The process may have exited already.
        let _gone = self.0.kill();
        let _gone = self.0.wait();
    }
}

/// All files below a directory, with what is in them.
fn files(root: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let entries =
        fs::read_dir(root).expect("it is there").map(|entry| entry.expect("listed").path());
    let mut found: Vec<_> = entries
        .flat_map(|path| match path.is_dir() {
            true => files(&path),
            false => vec![(path.clone(), fs::read(&path).expect("it can be read"))],
        })
        .collect();
    found.sort();
    found
}

#[test]
fn data_goes_to_etcd_and_comes_back() {
    if !Etcd::is_installed() {
        return;
    }
    let Some(tool) = crate::etcdctl::restore_tool() else { return };
    let first = Cluster::start("snapshot-ours", 1);
    let source = &first.members[0].client;
    fill(source);
    Api::V2.put(&first.members[0], "v2/ours", "value").expect("a healthy member writes");
    let expected = facts_by_etcdctl(source);
    let snapshot = first.path().join("snapshot.db").display().to_string();
    etcdctl("3", &source.address, &["snapshot", "save", &snapshot], "");

    // Restore the snapshot with etcd's tool, and start Quorra on the resulting directory.
    let mut second = Cluster::new("snapshot-etcd", 1);
    let member = &mut second.members[0];
    let (peer, data_dir) = (member.peer.to_string(), member.data_dir.display().to_string());
    let members = format!("{}={peer}", member.name);
    let name = member.name.clone();
    let restore = ["snapshot", "restore", &snapshot, "--name", &name, "--data-dir", &data_dir];
    let cluster = ["--initial-cluster", &members, "--initial-advertise-peer-urls", &peer];
    let restore_for_etcd = || {
        let output =
            Command::new(tool).env("ETCDCTL_API", "3").args(restore).args(cluster).output();
        assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{output:?}");
    };
    restore_for_etcd();
    // The directory that etcd's tool has restored still contains Quorra's v2 store.
    member.start();
    member.wait_until_healthy();
    assert_eq!(Api::V2.local_pairs(member, "v2/"), Api::V2.local_pairs(&first.members[0], "v2/"));
    member.kill();
    fs::remove_dir_all(&member.data_dir).expect("it was made");
    restore_for_etcd();
    let etcd = Etcd::start(member);
    assert_eq!(facts_by_etcdctl(&member.client), expected);
    read(&member.client, "kv/put", &json!({"key": STANDARD.encode("etcd"), "value": ""}));
    let _not_in_later_releases = Api::V2.put(member, "v2/key", "value");
    let v2 = Api::V2.local_pairs(member, "v2/").unwrap_or_default();
    let expected = facts_by_etcdctl(&member.client);
    // etcd keeps Quorra's v2 data in its database, but never updates it. So a restore must ignore that data
    // once etcd has run.
    etcdctl("3", &member.client.address, &["snapshot", "save", &snapshot], "");
    let third = Cluster::new("snapshot-stale", 1);
    let said = self::restore(Path::new(&snapshot), &third.members[0], &third).expect("it is whole");
    assert!(said.contains("has no v2 keys or users"), "{said}");
    etcd.stop();
    let untouched = files(&member.data_dir.join("member"));
    member.start();
    member.wait_until_healthy();
    assert_eq!(facts_by_etcdctl(&member.client), expected);
    assert_eq!(Api::V2.local_pairs(member, "v2/").unwrap_or_default(), v2);
    let contents =
        |files: Vec<(PathBuf, Vec<u8>)>| Vec::from_iter(files.into_iter().map(|it| it.1));
    let moved = files(&member.data_dir.join("member/etcd"));
    assert!(contents(moved) == contents(untouched), "etcd's files are moved unchanged");
    let undo = ["--endpoints", &member.client.address, "undo", "new", "--ago", "10m", "--dry-run"];
    let said = quorractl(&undo).expect("there is nothing to do");
    assert!(said.starts_with("Revision 303 came from a snapshot"), "its time is not known: {said}");
}
