//! Spans, from a client's `traceparent` to a collector.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};

use crate::cluster::{Cluster, Member, PATIENCE, wait_for};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "00f067aa0ba902b7";

/// Calls the gateway within a trace that has these flags.
fn call(member: &Member, flags: &str, path: &str, body: &str) {
    let mut stream = TcpStream::connect(&member.client.address).expect("the member listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("the timeout is not zero");
    let length = body.len();
    let request = format!(
        "POST /v3/{path} HTTP/1.1\r\nHost: x\r\nTraceparent: 00-{TRACE}-{PARENT}-{flags}\r\n\
         Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).expect("the member reads");
    stream.read_to_end(&mut Vec::new()).expect("the member answers and closes");
}

/// Receives one batch of spans, as a collector does.
fn collect(listener: &TcpListener) -> Value {
    let (mut stream, _) = wait_for("a batch of spans", || listener.accept().ok());
    stream.set_read_timeout(Some(PATIENCE)).expect("the timeout is not zero");
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    assert_eq!(head[0], "POST /v1/traces HTTP/1.1");
    let batch = serde_json::Deserializer::from_reader(reader).into_iter().next();
    let taken = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}";
    stream.write_all(taken).expect("the member waits for it");
    batch.expect("there is a body").expect("it is JSON")
}

#[test]
fn sampled_calls_reach_the_collector_within_their_clients_trace() {
    let collector = TcpListener::bind("127.0.0.1:0").expect("loopback has a port");
    collector.set_nonblocking(true).expect("a listener can");
    let address = collector.local_addr().expect("it is bound");
    let mut cluster = Cluster::new("traces", 1).with(&[
        "--enable-distributed-tracing",
        &format!("--distributed-tracing-address={address}"),
        "--experimental-distributed-tracing-instance-id=one",
    ]);
    let member = &mut cluster.members[0];
    member.start();
    member.wait_until_healthy();
    call(member, "00", "kv/deleterange", r#"{"key":"YQ=="}"#);
    call(member, "01", "kv/put", r#"{"key":"YQ=="}"#);
    call(member, "01", "kv/range", "{}");
    call(member, "01", "maintenance/snapshot", "{}");
    let mut spans = Vec::new();
    while spans.len() < 3 {
        let batch = &collect(&collector)["resourceSpans"][0];
        let instance = json!({"key": "service.instance.id", "value": {"stringValue": "one"}});
        assert_eq!(batch["resource"]["attributes"][1], instance);
        spans.extend_from_slice(batch["scopeSpans"][0]["spans"].as_array().expect("a list"));
    }
    let expected = [("KV/Put", "0"), ("KV/Range", "3"), ("Maintenance/Snapshot", "0")];
    for (span, (name, code)) in spans.iter().zip(expected) {
        assert_eq!(span["name"], format!("etcdserverpb.{name}"));
        assert_eq!([&span["traceId"], &span["parentSpanId"]], [TRACE, PARENT]);
        assert_eq!(span["attributes"][3]["value"]["intValue"], code);
    }
    let [start, end] = ["startTimeUnixNano", "endTimeUnixNano"].map(|it| spans[0][it].as_str());
    assert!(start < end, "a put waits for the disk");
}
