//! Watches by gRPC that catch up with more than their streams have room for.

use prost::Message;

use super::greed::{call, frame, greeting};
use super::reflection::messages;
use super::watches::post;
use super::*;
use crate::proto::{WatchCreateRequest, WatchRequest, WatchRequestKind, WatchResponse};

const WRITER: ConnectionId = ConnectionId(100);

fn write(driver: &mut Driver, path: &str, body: &str) {
    driver.send(WRITER, post(path, body).as_bytes());
    driver.settle();
    assert!(driver.text(WRITER).starts_with("HTTP/1.1 200"));
}

/// A member whose revisions 2 to 11 put 150,000 bytes each.
fn with_history() -> Driver {
    let mut driver = Driver::new();
    driver.host.options.connections_max = 100;
    driver.open(WRITER);
    let put = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "A".repeat(200_000));
    (0..10).for_each(|_| write(&mut driver, "kv/put", &put));
    driver
}

/// Begins a watch of all that, which stalls when its first window is used up.
fn watch(driver: &mut Driver, id: ConnectionId, fragment: bool) {
    let (key, start_revision, prev_kv) = ("a".into(), 1, true);
    let create =
        WatchCreateRequest { key, start_revision, prev_kv, fragment, ..Default::default() };
    let request = WatchRequest { request: Some(WatchRequestKind::Create(create)) }.encode_to_vec();
    driver.open(id);
    driver.send(id, &[greeting(), call(1, "/etcdserverpb.Watch/Watch", &[request])].concat());
    driver.settle();
}

/// Opens the windows. Of each answer behind the first: its revisions, and whether it is a fragment.
fn heard(driver: &mut Driver, id: ConnectionId) -> Vec<(Vec<i64>, bool)> {
    driver.send(id, &[0, 1].map(|stream| frame(8, 0, stream, &[1, 0, 0, 0])).concat());
    driver.settle();
    let answers = messages::<WatchResponse>(&driver.written[&id]).into_iter().skip(1);
    let told = |answer: WatchResponse| {
        let pairs = answer.events.into_iter().filter_map(|event| event.kv);
        (pairs.map(|pair| pair.mod_revision).collect(), answer.fragment)
    };
    answers.map(told).collect()
}

/// Large revisions came in an answer each, where clients of etcd get one, or the fragments of one.
#[test]
fn the_past_is_one_answer_also_if_it_is_compacted_on_its_way() {
    let (mut driver, fragmented) = (with_history(), ConnectionId(2));
    watch(&mut driver, C, false);
    watch(&mut driver, fragmented, true);
    write(&mut driver, "kv/compaction", r#"{"revision":11,"physical":true}"#);
    write(&mut driver, "kv/deleterange", r#"{"key":"YQ=="}"#);
    assert_eq!(heard(&mut driver, C), [((2..=11).collect(), false), (vec![12], false)]);
    let expected = [((2..=8).collect(), true), (vec![9, 10, 11], false), (vec![12], false)];
    assert_eq!(heard(&mut driver, fragmented), expected);
}

#[test]
fn stalled_watchers_hold_few_batches_and_keep_nobody_waiting() {
    let mut driver = with_history();
    (0..5).for_each(|number| watch(&mut driver, ConnectionId(2 * number), false));
    let singly: Vec<_> = (2..=11).map(|revision| (vec![revision], false)).collect();
    assert_eq!(heard(&mut driver, ConnectionId(8)), singly);
    driver.input(Input::Closed(ConnectionId(2)));
    watch(&mut driver, ConnectionId(10), false);
    assert_eq!(heard(&mut driver, ConnectionId(10)), [((2..=11).collect(), false)]);
}
