//! An operator finds a client that floods the cluster, limits it, and reads the audit log.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::mpsc::{TryRecvError, channel};

use serde_json::{Value, json};

use crate::binaries;
use crate::cluster::{Cluster, Member, wait_for};
use crate::insight::quorractl;
use crate::v3_auth::{call, log_in, set_up};

#[test]
fn a_flooding_user_is_found_and_limited_and_the_audit_log_names_readers() {
    let mut cluster = Cluster::new("clients", 3).with(&["--audit-level=all", "--bcrypt-cost=4"]);
    let logs = [0, 1, 2].map(|number| cluster.path().join(format!("audit{number}")));
    for (member, log) in cluster.members.iter_mut().zip(&logs) {
        member.add_flags(&[format!("--audit-log={}", log.display())]);
        member.start();
    }
    cluster.members.iter().for_each(Member::wait_until_healthy);
    set_up(&cluster.members[0]);
    let endpoint = cluster.members[0].client.to_string();
    let root = |line: &str| -> Value {
        let line = format!("--user root:secret -w json {line}");
        wait_for(&line, || {
            let (text, code) = quorractl(&endpoint, &Vec::from_iter(line.split(' ')));
            println!("{line}: {text}");
            (code == Some(0)).then(|| serde_json::from_str(&text).expect(&text))
        })
    };
    let token = log_in(&cluster.members[1], "ann", "pass").expect("the password is right");
    assert_eq!(log_in(&cluster.members[1], "ann", "guess"), Err(400));
    let (own, foreign) = (json!({ "key": "YQ==" }), json!({ "key": "Yg==" }));
    root("put a confidential");

    std::thread::scope(|scope| {
        let (_running, stop) = channel::<()>();
        let (member, token, keys) = (&cluster.members[2], &token, [&own, &foreign]);
        scope.spawn(move || {
            while stop.try_recv() == Err(TryRecvError::Empty) {
                keys.iter().for_each(|key| _ = call(member, token, "kv/range", key));
            }
        });
        wait_for("top to name ann", || {
            let row = &root("top --by client")["top"]["rows"][0];
            let has = |field: &str| row[field].as_f64() > Some(0.0);
            (row["name"] == "YW5u" && has("reads") && has("denied")).then_some(())
        });
        wait_for("the dry run to name ann", || {
            let slowed = &root("limit set * --requests 2 --dry-run")["slowed"][0];
            (slowed["identity"] == "ann" && slowed["member"] == member.name).then_some(())
        });
        assert_eq!(root("limit list"), json!({ "limits": [] }));
        root("limit set ann --requests 2");
        wait_for("delays", || {
            root("limit list")["limits"][0]["delayed"].as_u64().filter(|it| *it > 1)
        });
        for (command, expected) in
            [("top", "The limit of \"ann\" is slowing"), ("doctor", "client-limited")]
        {
            wait_for(expected, || {
                quorractl(&endpoint, &["--user=root:secret", command])
                    .0
                    .contains(expected)
                    .then_some(())
            });
        }
    });
    let deleted = root("del a")["header"]["revision"].clone();

    cluster.members[2].terminate();
    cluster.members[2].start();
    let limit = json!({ "identity": "ann", "requests": 2, "bytes": 0, "watches": 0, "delayed": 0, "refused": 0 });
    assert_eq!(root("limit list"), json!({ "limits": [limit] }));
    root("limit delete ann");
    cluster.members.iter_mut().for_each(|member| _ = member.terminate());

    let text = logs.each_ref().map(|log| fs::read_to_string(log).expect("it exists")).concat();
    for secret in ["secret", "guess", "confidential", &token] {
        assert!(!text.contains(secret), "{secret}");
    }
    let records: Vec<Value> = text.lines().map(|it| serde_json::from_str(it).expect(it)).collect();
    let who = |op: &str, key: &str, outcome: &str| {
        let ranges = json!([{ "op": op, "key": key }]);
        let found = records.iter().find(|it| it["ranges"] == ranges && it["outcome"] == outcome);
        found.expect("it was recorded")
    };
    assert_eq!(who("get", "a", "ok")["identity"], "ann");
    assert_eq!(who("get", "b", "denied")["identity"], "ann");
    let deletion = who("delete", "a", "ok");
    assert_eq!([&deletion["identity"], &deletion["revision"]], [&json!("root"), &deleted]);
    assert!(records.iter().any(|it| it["claimed_user"] == "ann" && it["outcome"] == "denied"));
    assert_eq!(records.iter().filter(|it| it["event"] == "stop").count(), 4);
    assert_eq!(fs::metadata(&logs[0]).expect("it exists").permissions().mode() & 0o777, 0o600);
}

#[test]
fn top_counts_the_lease_grants_of_a_client() {
    let cluster = Cluster::start("clients-leases", 1);
    std::thread::scope(|scope| {
        let (_running, stop) = channel::<()>();
        let member = &cluster.members[0];
        scope.spawn(move || {
            while stop.try_recv() == Err(TryRecvError::Empty) {
                _ = call(member, "", "lease/grant", &json!({ "TTL": 600 }));
            }
        });
        wait_for("top to count them", || {
            let (text, _) = quorractl(&cluster.endpoints(), &["top", "--by=client", "-w=json"]);
            let top: Value = serde_json::from_str(&text).ok()?;
            top["top"]["rows"][0]["writes"].as_f64().filter(|it| *it > 0.0)
        });
    });
}

#[test]
fn the_audit_log_cannot_share_a_pipe_with_the_log() {
    // The data directory is invalid too, so that no member starts if the pipe is accepted.
    let script = "\"$0\" --audit-log=stdout --data-dir=/dev/null/data 2>&1";
    let output = Command::new("sh").args(["-c", script, &binaries::quorra()]).output();
    let output = output.expect("there is a shell");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.code() == Some(1) && text.contains("the same pipe"), "{text}");
}
