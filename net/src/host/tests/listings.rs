//! Large v2 reads and events, and their effect on other clients.

use super::*;

const LISTING: &str = "/v2/keys/d?recursive=true";

/// A member with a directory that is too large to list at once.
fn with_keys() -> Driver {
    let mut driver = Driver::new();
    let (loader, keys) = (ConnectionId(100), 2_000);
    driver.open(loader);
    for start in (0..keys).step_by(50) {
        let puts = (start..start + 50).map(|key| put(&format!("d/{key:04}"), "v"));
        driver.send(loader, puts.collect::<String>().as_bytes());
        driver.settle();
    }
    assert_eq!(driver.text(loader).matches("HTTP/1.1 201 ").count(), keys);
    driver.input(Input::Closed(loader));
    driver
}

/// Decodes a chunked response. Returns its body, and the text that follows it.
fn unchunked(answer: &str) -> (String, &str) {
    let (head, mut rest) = answer.split_once("\r\n\r\n").expect("a head ends");
    assert!(head.contains("Transfer-Encoding: chunked"), "{head}");
    let mut content = String::new();
    loop {
        let (size, behind) = rest.split_once("\r\n").expect("a chunk has a size");
        let size = usize::from_str_radix(size, 16).expect("it is hexadecimal");
        content.push_str(&behind[..size]);
        rest = behind[size..].strip_prefix("\r\n").expect("a chunk ends");
        if size == 0 {
            return (content, rest);
        }
    }
}

/// A listing shows one consistent state. It is a cursor into the tree as it was, so a slow reader
/// must not block writes.
#[test]
fn a_reader_of_a_few_bytes_at_a_time_sees_one_state_and_makes_nobody_wait() {
    let mut driver = with_keys();
    let (slow, writer) = (C, ConnectionId(2));
    driver.open(writer);
    driver.send(writer, get(LISTING).as_bytes());
    driver.settle();
    let text = driver.text(writer);
    let (expected, _) = unchunked(&text);
    assert_eq!(expected.matches("\"value\":\"v\"").count(), 2_000);
    driver.open(slow);
    driver.takes = false;
    driver.send(slow, (get(LISTING) + &get("/v2/keys/d/0000")).as_bytes());
    driver.settle();
    for round in 0.. {
        driver.take(slow, 1_000);
        driver.send(writer, put(&format!("d/{:04}", round * 7 % 2_003), "new").as_bytes());
        driver.settle();
        driver.take(writer, usize::MAX);
        assert!(driver.text(writer).starts_with("HTTP/1.1 20"), "a write is answered in its turn");
        assert!(driver.host.output(slow).len() < 80 << 10, "what waits is one piece");
        let taken = String::from_utf8_lossy(&driver.written[&slow]);
        if taken.matches("HTTP/1.1 200 ").count() == 2 && taken.ends_with("}}\n") {
            break;
        }
        assert!(round < 1_000, "a listing comes to its end");
    }
    let text = driver.text(slow);
    let (content, behind) = unchunked(&text);
    assert!(content == expected, "it shows what there was when it began");
    assert!(behind.starts_with("HTTP/1.1 200 ") && behind.contains("\"value\":\"new\""));
    driver.settle();
    assert_eq!(driver.host.replica.state().v2().listings(), 0);
}

#[test]
fn a_reader_that_vanishes_leaves_no_listing_behind() {
    let mut driver = with_keys();
    driver.takes = false;
    for (id, target) in [(0, LISTING.to_owned()), (2, format!("{LISTING}&quorum=true"))] {
        let id = ConnectionId(id);
        driver.open(id);
        driver.send(id, get(&target).as_bytes());
        if target == LISTING {
            driver.settle();
            assert_eq!(driver.host.replica.state().v2().listings(), 1);
        }
        // The read with `quorum=true` has not been served yet, so its connection closes while it is pending.
        driver.input(Input::Closed(id));
        driver.settle();
        assert_eq!(driver.host.replica.state().v2().listings(), 0);
    }
    assert!(driver.host.owners.is_empty() && driver.host.clients.pullable.is_empty());
}

/// A response to HEAD has no body, so the listing is never produced.
#[test]
fn the_head_of_a_large_listing_tells_no_length() {
    let mut driver = with_keys();
    driver.open(C);
    let head = format!("HEAD {LISTING} HTTP/1.1\r\nHost: h\r\n\r\n");
    driver.send(C, (head.repeat(50) + &get("/v2/keys/d/0000")).as_bytes());
    driver.settle();
    let text = driver.text(C);
    assert_eq!(text.matches("\r\nX-Etcd-Index: 2003\r\n").count(), 51, "{text}");
    assert_eq!(text.matches("Content-Length").count(), 1, "{text}");
    assert!(!text.contains("Transfer-Encoding"), "{text}");
    assert_eq!(driver.host.replica.state().v2().listings(), 0);
}

/// Encoded at once, a recursive read of keys 900 directories deep can take 26 s and 6.9 GB.
#[test]
fn a_deep_tree_is_printed_piece_by_piece() {
    let mut driver = Driver::new();
    driver.open(C);
    for branch in 0..2 {
        driver.send(C, put(&format!("d/{branch}{}", "/a".repeat(900)), "v").as_bytes());
        driver.settle();
    }
    driver.text(C);
    driver.takes = false;
    driver.send(C, get(LISTING).as_bytes());
    driver.settle();
    while !driver.host.output(C).is_empty() {
        assert!(driver.host.output(C).len() < 128 << 10, "a piece, and the ends of directories");
        driver.take(C, usize::MAX);
        driver.settle();
    }
    let (content, _) = unchunked(&driver.text(C));
    assert_eq!(content.matches("\"dir\":true").count(), 1 + 2 * 900);
}

/// An event of more than a megabyte must not get its watcher disconnected as slow.
#[test]
fn events_of_any_length_are_printed_as_their_watchers_take_them() {
    let mut driver = Driver::new();
    let (stream, poll, writer) = (C, ConnectionId(2), ConnectionId(4));
    [stream, poll, writer].into_iter().for_each(|id| driver.open(id));
    driver.send(stream, get("/v2/keys/a?wait=true&stream=true").as_bytes());
    driver.send(poll, get("/v2/keys/a?wait=true").as_bytes());
    driver.settle();
    driver.takes = false;
    let mut answers = Vec::new();
    for value in ["<".repeat(500_000), "b".repeat(2_000_000), "c".to_owned(), "d".to_owned()] {
        for piece in put("a", &value).as_bytes().chunks(64 << 10) {
            driver.send(writer, piece);
            driver.settle();
        }
        while !driver.host.output(writer).is_empty() {
            driver.take(writer, usize::MAX);
            driver.settle();
        }
        let text = driver.text(writer);
        let is_chunked = text.ends_with("\r\n0\r\n\r\n");
        let (_, whole) = text.split_once("\r\n\r\n").expect("a head ends");
        answers.push(if is_chunked { unchunked(&text).0 } else { whole.to_owned() });
        assert!(driver.host.output(stream).len() < 1 << 20, "what waits is a part of one event");
    }
    driver.takes = true;
    [stream, poll].into_iter().for_each(|id| driver.take(id, usize::MAX));
    driver.settle();
    driver.send(writer, put("a", "e").as_bytes());
    driver.settle();
    answers.extend(driver.text(writer).split_once("\r\n\r\n").map(|(_, body)| body.to_owned()));
    assert!(unchunked(&driver.text(poll)).0 == answers[0]);
    assert!(unchunked(&(driver.text(stream) + "0\r\n\r\n")).0 == answers.concat());
    assert!(driver.closed.is_empty() && driver.host.calls_bytes < 2 << 10);
}

/// A burst of more than a megabyte must not disconnect a watcher that keeps reading.
#[test]
fn a_burst_reaches_who_reads_in_its_order() {
    for (writers, value_bytes) in [(8, 300_000), (100, 20_000), (500, 1)] {
        let mut driver = Driver::new();
        driver.host.options.connections_max = 1_000;
        driver.open(C);
        driver.send(C, get("/v2/keys/a?wait=true&stream=true").as_bytes());
        driver.settle();
        let change = put("a?noValueOnSuccess=true", &"x".repeat(value_bytes));
        // The second burst reaches a watcher that was behind and has caught up.
        for _ in 0..2 {
            driver.takes = false;
            for writer in (1..=writers).map(|id| ConnectionId(id * 2)) {
                if !driver.host.clients.connections.contains_key(&writer) {
                    driver.open(writer);
                }
                driver.send(writer, change.as_bytes());
            }
            driver.settle();
            assert!(driver.host.output(C).len() < 2 << 20);
            driver.takes = true;
            driver.take(C, usize::MAX);
            driver.settle();
        }
        let (heard, _) = unchunked(&(driver.text(C) + "0\r\n\r\n"));
        let index = |line: &str| {
            let event: serde_json::Value = serde_json::from_str(line).expect("a line is an event");
            event["node"]["modifiedIndex"].as_u64().expect("it has an index")
        };
        let indexes: Vec<u64> = heard.lines().map(index).collect();
        assert_eq!(indexes, Vec::from_iter(indexes[0]..indexes[0] + 2 * writers));
        assert!(driver.closed.is_empty() && driver.host.backlog.bytes() == 0);
    }
}

/// A watcher's events queue up behind a large event. That queue must stay bounded even if new writes keep
/// adding a burst of events to it.
#[test]
fn who_reads_catches_up_while_every_turn_brings_a_burst() {
    const WRITERS: u64 = 50;
    let mut driver = Driver::new();
    driver.host.options.connections_max = 1_000;
    (0..=WRITERS).for_each(|id| driver.open(ConnectionId(id * 2)));
    driver.send(C, get("/v2/keys/?wait=true&stream=true&recursive=true").as_bytes());
    driver.settle();
    driver.send(ConnectionId(2), put("long", &"x".repeat(100_000)).as_bytes());
    for _ in 0..40 {
        for id in 1..=WRITERS {
            driver.send(ConnectionId(id * 2), put("a", &"x".repeat(4_000)).as_bytes());
        }
        driver.turn();
        driver.turn();
        assert!(driver.host.backlog.bytes() < 1 << 20, "{}", driver.host.backlog.bytes());
    }
}

#[test]
fn who_reads_none_of_many_small_events_goes_long_before_they_fill_the_backlog() {
    let mut driver = Driver::new();
    let writer = ConnectionId(2);
    [C, writer].into_iter().for_each(|id| driver.open(id));
    driver.send(C, get("/v2/keys/a?wait=true&stream=true").as_bytes());
    driver.settle();
    driver.takes = false;
    let is_gone = (0..400).any(|_| {
        driver.send(writer, put("a", "1").repeat(50).as_bytes());
        driver.settle();
        driver.take(writer, usize::MAX);
        assert!(driver.host.backlog.bytes() < 4 << 20 && driver.host.calls_bytes < 1 << 20);
        !driver.closed.is_empty()
    });
    assert!(is_gone && driver.closed == [(C, true)].into(), "{:?}", driver.closed);
}

/// An unsent value counts once against the limit on queued events. If it counted once per watcher, thirty
/// fast clients could not watch a key of five megabytes.
#[test]
fn a_long_value_counts_once_and_only_who_does_not_read_it_has_to_go() {
    const VALUE_BYTES: usize = 4 << 20;
    let mut driver = Driver::new();
    driver.host.options.connections_max = 1_000;
    let (stalled, reader, writer) = (0..100, ConnectionId(1_000), ConnectionId(1_002));
    let stalled: Vec<_> = stalled.map(|id| ConnectionId(id * 2)).collect();
    for id in stalled.iter().chain([&reader]) {
        driver.open(*id);
        driver.send(*id, get("/v2/keys/a?wait=true&stream=true").as_bytes());
    }
    driver.open(writer);
    driver.settle();
    driver.takes = false;
    let mut puts = 0;
    while driver.closed.is_empty() {
        for piece in put("a", &"x".repeat(VALUE_BYTES)).as_bytes().chunks(64 << 10) {
            driver.send(writer, piece);
            driver.settle();
        }
        while [reader, writer].iter().any(|id| !driver.host.output(*id).is_empty()) {
            [reader, writer].into_iter().for_each(|id| driver.take(id, usize::MAX));
            driver.settle();
        }
        puts += 1;
        assert!(driver.host.backlog.bytes() <= limits::BACKLOG_BYTES_MAX);
        assert!(driver.text(reader).ends_with("}\n\r\n"), "event {puts} is whole");
        driver.written.clear();
    }
    // Every event except the first also carries the previous value.
    assert_eq!(puts, limits::BACKLOG_BYTES_MAX / (2 * VALUE_BYTES) + 1);
    assert!(driver.closed.keys().eq(&stalled) && driver.host.backlog.bytes() == 0);
}
