//! Clients that cheaply cause much memory use or work, and their effect on other clients.
//!
//! A *turn* is one iteration of the event loop.

use super::*;
use crate::clients::Budget;
use crate::{http2, proto};

/// A frame of HTTP/2.
pub(super) fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let [_, length @ ..] = u32::try_from(payload.len()).expect("frames are short").to_be_bytes();
    [&length[..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

/// The frames of a gRPC call that sends these messages and leaves its stream open.
pub(super) fn call(stream: u8, path: &str, messages: &[Vec<u8>]) -> Vec<u8> {
    let length = u8::try_from(path.len()).expect("it is short");
    let head = [b"\x83\x86\x04", &[length][..], path.as_bytes(), b"\x01\x01h"].concat();
    let head = [&head[..], b"\x0f\x10\x10application/grpc"].concat();
    let framed = |message: &Vec<u8>| {
        let length = u32::try_from(message.len()).expect("it is short").to_be_bytes();
        [&[0][..], &length, message].concat()
    };
    let body: Vec<u8> = messages.iter().flat_map(framed).collect();
    let data = body.chunks(16_384).flat_map(|piece| frame(0, 0, stream, piece));
    frame(1, 4, stream, &head).into_iter().chain(data).collect()
}

pub(super) fn greeting() -> Vec<u8> {
    [http2::PREFACE, &frame(4, 0, 0, &[])].concat()
}

/// Watches must be limited by size, not by number: 326 with paths of 800 KB can take 800 MB.
#[test]
fn greedy_watchers_go_and_everybody_else_finds_room() {
    let mut driver = Driver::new();
    driver.host.options.connections_max = 1_000;
    let watch = |driver: &mut Driver, id: u64, key: &str| {
        driver.open(ConnectionId(id));
        driver.send(ConnectionId(id), get(&format!("/v2/keys/{key}?wait=true")).as_bytes());
        driver.settle();
    };
    let (early, late, writer) = (ConnectionId(0), ConnectionId(1_000), ConnectionId(1_002));
    watch(&mut driver, early.0, &format!("k/{}", "x".repeat(900_000)));
    for id in 1..=200 {
        watch(&mut driver, id * 2, &format!("{id}{}", "x".repeat(800_000)));
        assert!(driver.host.calls_bytes <= limits::OPEN_CALLS_BYTES_MAX);
    }
    watch(&mut driver, late.0, "k");
    let gone = driver.closed.len();
    assert!((30..45).contains(&gone), "{gone} had to go");
    for id in [early, late] {
        assert_eq!(driver.closed.get(&id), None, "who came before, or holds little, stays");
    }
    driver.open(writer);
    driver.send(writer, put("k", "1").as_bytes());
    driver.settle();
    assert!(driver.text(late).contains("\"value\":\"1\""));
}

/// Watchers must share an event. With a copy for each, one large event would fill the memory if a connection
/// has many watches and does not read.
#[test]
fn who_does_not_take_what_he_hears_gets_no_copies_and_goes() {
    for (value_bytes, puts_max) in [(300_000, 250), (30_000, 2_500)] {
        let mut driver = Driver::new();
        driver.host.clients.budget = Budget::new(8 << 20);
        let path = b"/v2/keys/a?wait=true&stream=true";
        let length = u8::try_from(path.len()).expect("it is short");
        let head = [&[0x82, 0x86, 0x04, length], &path[..], b"\x01\x01h"].concat();
        let watches = (0..100).flat_map(|watch| frame(1, 5, watch * 2 + 1, &head));
        driver.open(C);
        driver.send(C, &greeting().into_iter().chain(watches).collect::<Vec<_>>());
        driver.settle();
        assert_eq!(driver.host.clients.connections[&C].calls.len(), 100);
        driver.takes = false;
        let (writer, change) =
            (ConnectionId(2), put("a?noValueOnSuccess=true", &"x".repeat(value_bytes)));
        driver.open(writer);
        let is_gone = (0..puts_max).any(|_| {
            driver.send(writer, change.as_bytes());
            driver.settle();
            let (bytes, _) = driver.host.clients.budget.bytes();
            assert!(bytes < 2 << 20, "{bytes}");
            assert!(driver.host.backlog.bytes() <= limits::BACKLOG_BYTES_MAX);
            driver.take(writer, usize::MAX);
            assert!(driver.text(writer).starts_with("HTTP/1.1 20"));
            !driver.closed.is_empty()
        });
        assert!(is_gone && driver.closed == [(C, true)].into(), "{:?}", driver.closed);
        assert_eq!((driver.host.backlog.bytes(), driver.host.calls_bytes), (0, 0));
    }
}

/// A request counts against the memory budget until it has its response. Otherwise requests that wait for a
/// password check or a leader could take unbounded memory.
#[test]
fn a_request_counts_until_it_is_answered() {
    let mut driver = Driver::new();
    driver.open(C);
    driver.send(C, put("a", &"x".repeat(300_000)).as_bytes());
    assert!(driver.host.clients.budget.bytes().1 > 300_000, "it is being written");
    driver.settle();
    assert_eq!(driver.host.clients.budget.bytes(), (0, 0));
}

/// The work of a turn must be limited across all connections. With only a limit per connection, a burst on
/// many connections would stall all other clients and the peers.
#[test]
fn what_many_connections_ask_at_once_takes_many_turns() {
    const CONNECTIONS: u64 = 300;
    let mut driver = Driver::new();
    driver.host.options.connections_max = 1_000;
    for id in 0..CONNECTIONS {
        driver.open(ConnectionId(id * 2));
        driver.send(ConnectionId(id * 2), get("/v2/keys/").repeat(200).as_bytes());
    }
    let answered = |driver: &mut Driver| {
        let texts = (0..CONNECTIONS).map(|id| driver.text(ConnectionId(id * 2)));
        texts.map(|text| text.matches("HTTP/1.1 200").count()).sum::<usize>()
    };
    driver.turn();
    let at_once = answered(&mut driver);
    driver.turn();
    let next = answered(&mut driver);
    assert!((100..2_000).contains(&next), "{next} in a turn");
    driver.settle();
    assert_eq!(at_once + next + answered(&mut driver), 200 * CONNECTIONS as usize);
}

/// The watches and pending responses of a client that never reads must still count against the memory limit.
#[test]
fn who_takes_no_answer_is_counted_all_the_same() {
    use prost::Message;
    let key: bytes::Bytes = vec![b'x'; 50_000].into();
    let create = proto::WatchCreateRequest { key, ..Default::default() };
    let watch = proto::WatchRequest { request: Some(proto::WatchRequestKind::Create(create)) };
    let renewals: Vec<Vec<u8>> =
        (1..=128).map(|id| proto::LeaseKeepAliveRequest { id }.encode_to_vec()).collect();
    let mut driver = Driver::new();
    driver.open(C);
    let no_window = frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]);
    driver.send(C, &[http2::PREFACE, &no_window].concat());
    driver.send(C, &call(1, "/etcdserverpb.Watch/Watch", &[watch.encode_to_vec()]));
    driver.settle();
    let watched = driver.host.calls_bytes;
    assert!(watched > 50_000, "{watched}");
    driver.send(C, &call(3, "/etcdserverpb.Lease/LeaseKeepAlive", &renewals));
    driver.settle();
    assert!(driver.host.calls_bytes > watched + 10_000, "{}", driver.host.calls_bytes);
    driver.input(Input::Closed(C));
    assert_eq!(driver.host.calls_bytes, 0);
}

/// Many tiny frames exceed the work limit of one read. Parsing must resume even if they have
/// produced no event, or the connection hangs.
#[test]
fn a_body_in_tiny_frames_is_read_to_its_end() {
    let mut head = vec![0x86, 0x02, 3, b'P', b'U', b'T', 0x04, 10];
    head.extend_from_slice(b"/v2/keys/a\x01\x01h\x0f\x10\x21application/x-www-form-urlencoded");
    let mut bytes = [greeting(), frame(1, 4, 1, &head)].concat();
    let body = format!("value={}", "x".repeat(6_000));
    body.bytes().for_each(|byte| bytes.extend(frame(0, 0, 1, &[byte])));
    bytes.extend(frame(0, 1, 1, b"!"));
    let mut driver = Driver::new();
    driver.open(C);
    driver.send(C, &bytes);
    driver.settle();
    driver.open(ConnectionId(4));
    driver.send(ConnectionId(4), get("/v2/keys/a").as_bytes());
    driver.settle();
    assert!(driver.text(ConnectionId(4)).contains("xxx!\""));
}

/// A response repeats the old and the new value, so a 60-byte refresh of a 10 MB value produces 20
/// MB. One turn must not apply many such writes.
#[test]
fn writes_that_quote_a_large_value_take_a_turn_each() {
    const CONNECTIONS: u64 = 20;
    let mut driver = Driver::new();
    driver.host.options.connections_max = 1_000;
    driver.open(C);
    driver.send(C, put("a", &"x".repeat(2_000_000)).as_bytes());
    driver.settle();
    assert!(driver.text(C).starts_with("HTTP/1.1 201 "));
    for id in 1..=CONNECTIONS {
        driver.open(ConnectionId(id * 2));
        let renewal = get("/v2/keys/a?refresh=true&ttl=100&prevExist=true");
        driver.send(ConnectionId(id * 2), renewal.replace("GET", "PUT").as_bytes());
    }
    let (mut answered, mut most) = (0, 0);
    for _ in 0..10 * CONNECTIONS {
        driver.turn();
        let texts = (1..=CONNECTIONS).map(|id| driver.text(ConnectionId(id * 2)));
        let now = texts.filter(|text| !text.is_empty()).count();
        (answered, most) = (answered + now, most.max(now));
    }
    assert_eq!((answered, most), (20, 1), "answers of four megabytes");
}

/// A hundred thousand calls may share one deadline, and must not stall the event loop.
#[test]
fn calls_that_end_together_end_in_many_turns() {
    const CONNECTIONS: u64 = 2_500;
    let mut driver = Driver::new();
    driver.host.options.connections_max = 10_000;
    for id in 0..CONNECTIONS {
        driver.open(ConnectionId(id * 2));
        let watch = watches::post("watch", r#"{"create_request":{"key":"YQ=="}}"#);
        let watch = watch.replace("Host: h", "Host: h\r\nGrpc-Timeout: 1S");
        driver.send(ConnectionId(id * 2), watch.as_bytes());
    }
    driver.settle();
    assert_eq!(driver.host.call_deadlines.len(), 2_500);
    driver.now.monotonic = driver.now.monotonic + Duration::from_secs(1);
    driver.turn();
    assert_eq!(driver.host.call_deadlines.len(), 1_500);
    driver.settle();
    assert!(driver.host.call_deadlines.is_empty());
}

/// Concurrent scrapes share one rendering of the metrics.
#[test]
fn who_asks_for_metrics_together_gets_one_page() {
    let mut driver = Driver::new();
    for id in [0, 2, 4] {
        driver.open(ConnectionId(id));
        driver.send(ConnectionId(id), get("/metrics").as_bytes());
    }
    driver.settle();
    driver.input(Input::Measured(Box::default()));
    driver.settle();
    let pages = [0, 2, 4].map(|id| driver.text(ConnectionId(id)));
    assert!(pages[0].contains("etcd_server_has_leader 1"), "{}", pages[0]);
    assert_eq!([&pages[1], &pages[2]], [&pages[0]; 2]);
    assert!(driver.host.statistics.page.get().is_none(), "the next one is of its own time");
}
