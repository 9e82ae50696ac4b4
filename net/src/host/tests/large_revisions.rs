//! Revisions that are too large to encode at once. In these tests that is more than 100 events.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use serde_json::{Value, json};

use super::greed::{call, frame};
use super::watches::post;
use super::*;
use crate::http2;
use crate::proto::{WatchCreateRequest, WatchRequest, WatchRequestKind, WatchResponse};

const WRITER: ConnectionId = ConnectionId(2);
const KEYS: usize = 300;
/// The revision that deletes the test's keys.
const DELETION: i64 = 302;

impl Driver {
    fn with_values_of(bytes: usize) -> Self {
        let mut driver = Self::new();
        driver.open(C);
        driver.open(WRITER);
        for key in 0..KEYS {
            let (key, value) = (format!("a{key:03}"), "v".repeat(bytes));
            driver.write(
                "put",
                &json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)}),
            );
        }
        driver
    }

    fn write(&mut self, method: &str, request: &Value) {
        self.send(WRITER, post(&format!("kv/{method}"), &request.to_string()).as_bytes());
        self.settle();
        self.take(WRITER, usize::MAX);
        assert!(self.text(WRITER).starts_with("HTTP/1.1 200"));
    }

    fn delete_and_put(&mut self) {
        self.write("deleterange", &json!({"key": "YQ==", "range_end": "Yg=="}));
        self.write("put", &json!({"key": "YQ=="}));
    }

    fn compact_and_wait(&mut self, revision: i64, seconds: u64) {
        self.write("compaction", &json!({"revision": revision, "physical": true}));
        for _ in 0..seconds {
            // A client that reads nothing at all is disconnected.
            self.take(C, 4_000);
            self.run(Duration::from_secs(1));
        }
    }

    fn watch_as_json(&mut self, start_revision: i64, prev_kv: bool) {
        let create = json!({"key": "YQ==", "range_end": "Yg==", "start_revision": start_revision, "prev_kv": prev_kv});
        self.send(C, post("watch", &json!({"create_request": create}).to_string()).as_bytes());
        self.settle();
    }

    fn watch_over_grpc(&mut self, fragment: bool) {
        let (key, range_end) = ("a".into(), "b".into());
        let create =
            WatchCreateRequest { key, range_end, fragment, prev_kv: true, ..Default::default() };
        let watch = WatchRequest { request: Some(WatchRequestKind::Create(create)) };
        let windows = [frame(4, 0, 0, &[0, 4, 1, 0, 0, 0]), frame(8, 0, 0, &[1, 0, 0, 0])];
        self.send(C, &[http2::PREFACE, &windows.concat()].concat());
        self.send(C, &call(1, "/etcdserverpb.Watch/Watch", &[watch.encode_to_vec()]));
        self.settle();
    }

    fn read_all(&mut self) -> Vec<u8> {
        self.takes = true;
        self.take(C, usize::MAX);
        self.settle();
        self.written.remove(&C).unwrap_or_default()
    }

    /// Reads a gateway watch, which sends one response per HTTP chunk. Returns the header's revision and the
    /// number of events of each complete response, except the first, which confirms the watch.
    fn read_chunks(&mut self) -> Vec<(i64, usize)> {
        let text = String::from_utf8(self.read_all()).expect("JSON is text");
        assert!(!text.contains("fragment") && !text.contains("error"));
        let (_, mut rest) = text.split_once("\r\n\r\n").expect("there is a head");
        let mut responses = Vec::new();
        while let Some((size, behind)) = rest.split_once("\r\n")
            && let Some((chunk, behind)) =
                behind.split_at_checked(usize::from_str_radix(size, 16).expect("a size"))
        {
            let result =
                &serde_json::from_str::<Value>(chunk).expect("a chunk is a document")["result"];
            let revision = result["header"]["revision"].as_str().map_or(Ok(0), str::parse);
            responses.push((
                revision.expect("a number"),
                result["events"].as_array().map_or(0, Vec::len),
            ));
            rest = behind.strip_prefix("\r\n").expect("a chunk ends");
        }
        responses.split_off(1)
    }

    /// Reads a gRPC watch. Returns the number of events in each complete message except the first, which
    /// confirms the watch, and the text of the HTTP/2 header frames.
    fn read_messages(&mut self) -> (Vec<usize>, String) {
        let (bytes, mut data, mut fields) = (self.read_all(), Vec::new(), String::new());
        let length = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        let mut rest = &bytes[..];
        while let Some((head, behind)) = rest.split_at_checked(9) {
            let (payload, behind) = behind.split_at(length(&head[..3]));
            match head[3] {
                0 => data.extend_from_slice(payload),
                1 => fields += &String::from_utf8_lossy(payload),
                _ => {}
            }
            rest = behind;
        }
        let (mut rest, mut events) = (&data[..], Vec::new());
        while let Some((prefix, behind)) = rest.split_at_checked(5)
            && let Some((message, behind)) = behind.split_at_checked(length(prefix))
        {
            events.push(WatchResponse::decode(message).expect("it is valid").events.len());
            rest = behind;
        }
        (events.split_off(1), fields)
    }
}

/// A large revision must not be fragmented unless the client has asked for that. A client that ignores the
/// `fragment` flag, and reconnects between two fragments, would lose events.
#[test]
fn a_slow_reader_gets_a_revision_as_one_message_even_if_it_is_compacted() {
    for is_grpc in [false, true] {
        let mut driver = Driver::with_values_of(3_000);
        if is_grpc {
            driver.watch_over_grpc(false);
        } else {
            driver.watch_as_json(0, true);
        }
        driver.takes = false;
        driver.delete_and_put();
        driver.compact_and_wait(DELETION, 1);
        driver.compact_and_wait(DELETION + 1, 100);
        let held = driver.host.clients.budget.bytes().0 + driver.host.calls_bytes;
        assert!(held < 400_000, "{held}");
        if is_grpc {
            assert_eq!(driver.read_messages().0, [KEYS, 1]);
        } else {
            assert_eq!(driver.read_chunks(), [(DELETION, KEYS), (DELETION + 1, 1)]);
        }
        (0..3).for_each(|_| driver.settle());
        assert_eq!(driver.host.backlog.revisions.borrow().count(), 0);
    }
}

#[test]
fn a_watch_that_catches_up_gets_the_revisions_around_it() {
    let mut driver = Driver::with_values_of(1);
    driver.delete_and_put();
    driver.watch_as_json(DELETION - 2, false);
    assert_eq!(driver.read_chunks(), [(DELETION - 1, 2), (DELETION, KEYS), (DELETION + 1, 1)]);
}

#[test]
fn a_member_that_rejects_writes_for_memory_drops_a_compacted_revision_sooner() {
    for (seconds, kept) in [(5, 1), (15, 0)] {
        let mut driver = Driver::with_values_of(4_000);
        driver.watch_as_json(0, true);
        driver.takes = false;
        driver.delete_and_put();
        driver.input(Input::Memory { resident_bytes: 1_001, bytes_max: 1_000 });
        driver.compact_and_wait(DELETION, seconds);
        assert_eq!(driver.host.backlog.revisions.borrow().count(), kept);
        assert_eq!(driver.log.concat().contains("responses for revision 302"), kept == 0);
    }
}

#[test]
fn a_compacted_revision_above_the_memory_limit_is_kept_for_a_minute() {
    for (seconds, is_kept) in [(55, true), (70, false)] {
        let [mut json, mut grpc] = [5_500; 2].map(Driver::with_values_of);
        json.watch_as_json(0, true);
        grpc.watch_over_grpc(true);
        for driver in [&mut json, &mut grpc] {
            driver.takes = false;
            driver.delete_and_put();
            driver.compact_and_wait(DELETION - 1, 100);
            driver.compact_and_wait(DELETION, seconds);
            assert_eq!(driver.host.backlog.revisions.borrow().count(), usize::from(is_kept));
            assert_eq!(driver.log.concat().contains("responses for revision 302"), !is_kept);
        }
        assert_eq!(json.read_chunks().len(), if is_kept { 2 } else { 0 });
        assert_eq!(json.closed.contains_key(&C), !is_kept);
        let (events, fields) = grpc.read_messages();
        assert_eq!(events.iter().sum::<usize>(), if is_kept { KEYS + 1 } else { 0 });
        assert_eq!(fields.contains("revision 302 was aborted"), !is_kept, "{fields}");
    }
}

/// If each of 500 watches encoded a large revision at once, keep-alives would wait until their
/// leases expire.
#[test]
fn many_watches_share_a_revision_and_let_a_keep_alive_pass() {
    const WATCHES: u64 = 40;
    let mut driver = Driver::with_values_of(2_000);
    driver.host.options.connections_max = 1_000;
    let watch = r#"{"create_request":{"key":"YQ==","range_end":"Yg==","prev_kv":true}}"#;
    let watchers = || (0..WATCHES).map(|number| ConnectionId(4 + 2 * number));
    for id in watchers() {
        driver.open(id);
        driver.send(id, post("watch", watch).as_bytes());
    }
    driver.settle();
    driver.send(WRITER, post("kv/deleterange", r#"{"key":"YQ==","range_end":"Yg=="}"#).as_bytes());
    while driver.host.backlog.revisions.borrow().count() == 0 {
        assert!(driver.turn());
    }
    driver.send(C, post("lease/keepalive", r#"{"ID":"7"}"#).as_bytes());
    while !driver.text(C).contains("result") {
        assert!(driver.turn());
    }
    assert_eq!(driver.host.backlog.revisions.borrow().count(), 1);
    assert!(watchers().all(|id| !driver.text(id).contains("events")));
    driver.settle();
    assert!(watchers().all(|id| driver.text(id).matches("DELETE").count() == KEYS));
}

#[test]
fn a_revision_above_the_message_limit_needs_fragments() {
    for fragment in [false, true] {
        let mut driver = Driver::with_values_of(4_000);
        driver.watch_over_grpc(fragment);
        driver.delete_and_put();
        let (events, fields) = driver.read_messages();
        assert_eq!(events.iter().sum::<usize>(), if fragment { KEYS + 1 } else { 0 });
        assert_eq!(
            fields.contains("trying to send message larger than max"),
            !fragment,
            "{fields}"
        );
    }
}

#[test]
fn only_the_largest_revision_is_dropped_at_the_memory_limit() {
    for (middle, is_kept) in [("a135", [true, false]), ("a165", [false, true])] {
        let mut driver = Driver::with_values_of(6_000);
        let revisions = [(DELETION, middle), (DELETION + 1, "b")].map(|(revision, end)| {
            driver.write("deleterange", &json!({"key": "YQ==", "range_end": STANDARD.encode(end)}));
            let store = driver.host.replica.state().v3();
            let shared = driver.host.backlog.revisions.get_mut().share(revision, store);
            driver.compact_and_wait(revision, 70);
            shared
        });
        assert_eq!(revisions.map(|shared| shared.borrow().is_some()), is_kept);
    }
}

#[test]
fn a_lasting_shortage_closes_watchers_that_read_nothing() {
    let v3 = post("watch", r#"{"create_request":{"key":"YQ=="}}"#);
    for watch in [v3, get("/v2/keys/a?wait=true&stream=true")] {
        for (resident_bytes, seconds, is_closed) in
            [(1, 12, false), (1_001, 9, false), (1_001, 12, true)]
        {
            let (mut driver, value) = (Driver::new(), "v".repeat(400_000));
            driver.open(C);
            driver.open(WRITER);
            driver.send(C, watch.as_bytes());
            driver.settle();
            driver.takes = false;
            driver.write("put", &json!({"key": "YQ==", "value": value}));
            driver.send(WRITER, put("a", &value).as_bytes());
            for _ in 0..20 {
                driver.settle();
                driver.take(WRITER, usize::MAX);
            }
            driver.input(Input::Memory {
                resident_bytes: resident_bytes << 20,
                bytes_max: 1_000 << 20,
            });
            (0..seconds).for_each(|_| driver.run(Duration::from_secs(1)));
            assert_eq!(driver.closed.contains_key(&C), is_closed, "{watch} after {seconds} s");
        }
    }
}

#[test]
fn a_watcher_gets_time_to_read_a_deletion_late_in_a_shortage() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.open(WRITER);
    driver.send(WRITER, put("a?noValueOnSuccess=true", &"v".repeat(400_000)).as_bytes());
    driver.settle();
    driver.send(C, get("/v2/keys/a?wait=true&stream=true").as_bytes());
    driver.input(Input::Memory { resident_bytes: 1_001 << 20, bytes_max: 1_000 << 20 });
    (0..12).for_each(|_| driver.run(Duration::from_secs(1)));
    driver.takes = false;
    driver.send(WRITER, b"DELETE /v2/keys/a HTTP/1.1\r\nHost: h\r\n\r\n");
    for (seconds, is_closed) in [(8, false), (5, true)] {
        (0..seconds).for_each(|_| driver.run(Duration::from_secs(1)));
        assert_eq!(driver.closed.contains_key(&C), is_closed);
    }
}
