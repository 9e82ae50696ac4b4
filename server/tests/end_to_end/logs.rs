//! The log has what operators and their scripts search etcd's log for.

use std::fs;
use std::io::{self, Write};
use std::net::TcpListener;

use serde_json::json;

use crate::cluster::{Cluster, free_urls, wait_for};
use crate::insight::{quorractl, said};
use crate::snapshots::read;

#[test]
fn listeners_and_administrative_changes_are_logged_once() {
    let mut cluster = Cluster::start("logs", 1);
    let (endpoint, member) = (cluster.endpoints(), &mut cluster.members[0]);
    member.wait_for_line(&["serving client traffic", &member.client.address]);
    member.wait_for_line(&["grpc service status changed", r#""status":"SERVING""#]);
    member.wait_for_line(&["serving peer traffic", &member.peer.address]);
    member.wait_for_line(&["serving the dashboard", &format!("{endpoint}/ui/")]);
    read(&member.client, "maintenance/alarm", &json!({ "action": "ACTIVATE", "alarm": "NOSPACE" }));
    member.wait_for_line(&["alarm raised", r#""alarm":"NOSPACE""#]);
    let learner = free_urls(1).remove(0).to_string();
    let rows: [(&str, &[&str]); 9] = [
        ("alarm disarm", &["alarm disarmed"]),
        ("compaction 1", &["finished scheduled compaction", r#""compact-revision":1"#]),
        (&format!("member add new --learner --peer-urls {learner}"), &["added member", &learner]),
        ("role add readers", &["created a role", r#""role-name":"readers""#]),
        ("role grant-permission readers read a b", &["granted/updated a permission", "READ"]),
        ("user add root:unlogged", &["added a user", r#""user-name":"root""#]),
        ("user grant-role root readers", &["granted a role to a user", "readers"]),
        ("--api 2 role add old", &["created a role", r#""api":"v2""#]),
        ("auth enable", &["enabled authentication"]),
    ];
    for (command, texts) in rows {
        said(&endpoint, command, 0);
        member.wait_for_line(texts);
    }
    assert_eq!(quorractl(&endpoint, &["user", "add", "refused:p"]).1, Some(1));
    member.terminate();
    member.start();
    member.wait_until_healthy();
    let log = member.log();
    assert_eq!(log.matches("added a user").count(), 1, "neither a refusal nor a replay is logged");
    assert!(!log.contains("unlogged") && !log.contains("$2"), "no password, and no hash of one");
}

#[test]
fn peers_are_named_and_another_cluster_is_reported_in_the_words_of_etcd() {
    let mut cluster = Cluster::start("logs-peers", 3);
    wait_for("a line with the name", || {
        cluster.members[2].terminate();
        let is_named = cluster.members[0].log().contains("(infra2) is disconnected");
        cluster.members[2].start();
        cluster.members[2].wait_until_healthy();
        is_named.then_some(())
    });
    cluster.members[2].wait_for_line(&["elected leader", r#""name":"infra"#]);
    for member in &mut cluster.members[..2] {
        member.kill();
        fs::remove_dir_all(&member.data_dir).expect("it is there");
    }
    for member in &mut cluster.members[..2] {
        member.start_with(&["--initial-cluster-token=another".into()]);
    }
    cluster.members[2].wait_for_line(&[r#""error":"cluster ID mismatch""#]);
}

#[test]
fn a_peer_url_that_leads_to_an_http_proxy_is_named() {
    let mut cluster = Cluster::new("logs-proxy", 2);
    let proxy = TcpListener::bind(&cluster.members[1].peer.address).expect("the port is free");
    std::thread::spawn(move || {
        for mut stream in proxy.incoming().flatten() {
            let refusal =
                b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
            let _closed =
                stream.write_all(refusal).and_then(|()| io::copy(&mut stream, &mut io::sink()));
        }
    });
    cluster.members[0].start();
    cluster.members[0].wait_for_line(&["responds with HTTP", "a proxy in TCP mode"]);
}
