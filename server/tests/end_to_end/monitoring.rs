//! etcd's metrics move as dashboards expect. `conformance/metrics` compares all of them with etcd.

use std::io::Write;
use std::net::TcpStream;

use crate::api::Api;
use crate::background::Background;
use crate::cluster::{Cluster, Member, wait_for};
use crate::insight::said;

/// The value of the first series with this name and label.
fn metric(member: &Member, name: &str, label: &str) -> u64 {
    let page = member.get("/metrics").expect("it serves metrics");
    let page = page.text();
    let line = page.lines().find(|line| line.starts_with(name) && line.contains(label));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect(name)
}

#[test]
fn only_v3_messages_count_as_client_traffic_and_each_message_of_a_stream_counts() {
    let cluster = Cluster::start("monitoring-traffic", 1);
    let member = &cluster.members[0];
    let bytes = |way| metric(member, &format!("etcd_network_client_grpc_{way}_bytes_total"), "");
    let before = ["sent", "received"].map(bytes);
    Api::V2.put(member, "k", "v").expect("a write");
    assert!(member.is_healthy());
    assert_eq!(["sent", "received"].map(bytes), before);
    said(&cluster.endpoints(), "put k v0", 0);
    assert_eq!(bytes("received") - before[1], 7, "two tags, two lengths, the key and the value");
    assert!(bytes("sent") > before[0]);

    let watch = Background::start(&cluster, "watch", &["watch", "k", "--rev=1"]);
    watch.wait_for_text("v0");
    said(&cluster.endpoints(), "put k v1", 0);
    watch.wait_for_text("v1");
    let messages =
        |way| metric(member, &format!("grpc_server_msg_{way}_total"), "etcdserverpb.Watch");
    assert_eq!(["sent", "received"].map(messages), [3, 1]);
}

#[test]
fn a_watcher_that_does_not_read_is_slow_until_it_leaves() {
    let cluster = Cluster::start("monitoring-slow", 1);
    let member = &cluster.members[0];
    let gauges = || {
        ["slow_watcher", "pending_events"]
            .map(|name| metric(member, &format!("etcd_debugging_mvcc_{name}_total"), ""))
    };
    let mut stream = TcpStream::connect(&member.client.address).expect("it listens");
    let body = r#"{"create_request":{"key":"AA==","range_end":"AA=="}}"#;
    write!(
        stream,
        "POST /v3/watch HTTP/1.1\r\nHost: h\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .expect("it reads");
    assert_eq!(gauges(), [0, 0]);
    wait_for("a slow watcher", || {
        Api::V3.put(member, "k", &"x".repeat(500_000)).expect("a write");
        (gauges() == [1, 1]).then_some(())
    });
    drop(stream);
    wait_for("no slow watcher", || (gauges() == [0, 0]).then_some(()));
}
