//! Input that is cheap for a client to send and expensive for the server to process.

use quorra_core::time::Duration;

use super::*;

/// Encodes an HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut frame = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    frame.extend_from_slice(&[kind, flags]);
    frame.extend_from_slice(&stream.to_be_bytes());
    frame.extend_from_slice(payload);
    frame
}

fn greeted() -> Connection {
    let mut server = connection();
    server.receive(NOW, PREFACE);
    server.output().clear();
    server
}

/// The stream IDs of the output's frames of type `kind`.
fn streams(server: &mut Connection, kind: u8) -> Vec<u32> {
    let frames = frames(server.output());
    server.output().clear();
    frames.into_iter().filter(|frame| frame.0 == kind).map(|frame| frame.2).collect()
}

const RESET: u8 = 3;

#[test]
fn empty_frames_are_bounded() {
    let mut server = connection();
    server.receive(NOW, PREFACE);
    let mut settings = 0;
    while !server.is_done() {
        server.receive(NOW, b"\0\0\0\x04\0\0\0\0\0");
        settings += 1;
        assert!(settings < 200_000, "a flood is noticed");
        server.output().clear();
    }
}

/// An HPACK bomb: each byte references a 4,000-byte field that the first stream has put into the dynamic
/// table. With `more`, the stream stays open.
fn bomb(stream: u32, fields: usize, more: bool) -> Vec<u8> {
    const FIELD: u8 = 0x80 | 62;
    let mut block = vec![0x82, 0x86, 0x84];
    if stream == 1 {
        block.extend_from_slice(b"\x40\x01a\x7f\xa1\x1e");
        block.extend_from_slice(&[b'x'; 4_000]);
    }
    block.extend_from_slice(&vec![FIELD; fields]);
    frame(1, if more { 0x4 } else { 0x5 }, stream, &block)
}

#[test]
fn compressed_fields_count_as_what_they_are() {
    const HEADS: u32 = 10_000;
    let mut server = greeted();
    for n in 0..HEADS {
        let mut now = NOW;
        now.monotonic = now.monotonic + Duration::from_millis(10) * n;
        server.receive(now, &bomb(2 * n + 1, 3, true));
    }
    let refused = streams(&mut server, RESET).len();
    let held = (HEADS as usize - refused) * 3 * 4_000;
    assert!((32 << 20..66 << 20).contains(&held), "{held}");
    // After resetting these streams, the client may open others.
    (0..HEADS).for_each(|n| server.receive(NOW, &frame(RESET, 0, 2 * n + 1, &[0, 0, 0, 8])));
    server.receive(NOW, &get(2 * HEADS + 1));
    assert!(matches!(server.next_event(NOW), Some(Event::Request(..))));
    assert!(streams(&mut server, RESET).is_empty());
}

/// One read can hold more work than fits in an event-loop iteration. It is parsed in slices, and the socket
/// is not read meanwhile.
#[test]
fn heads_that_are_much_work_are_read_in_slices() {
    let heads: Vec<u8> = (0..1_000).flat_map(|n| bomb(2 * n + 1, 3, false)).collect();
    let mut server = greeted();
    server.receive(NOW, &heads);
    let mut begun = Vec::new();
    loop {
        let before = begun.len();
        while let Some(event) = server.next_event(NOW) {
            let Event::Request(id, _) = event else { panic!("nothing else came") };
            server.respond(NOW, id, Response::new(200, Bytes::new()));
            begun.push(id);
        }
        assert!((1..200).contains(&(begun.len() - before)), "{} at once", begun.len() - before);
        if !server.is_full() {
            break;
        }
        assert!(server.has_event());
        server.read_on(NOW);
    }
    assert_eq!(begun.len(), 1_000);
}

#[test]
fn requests_that_are_reset_wait_in_bounded_number() {
    let mut server = greeted();
    // While these responses are unread, the server delivers no further request.
    (0..65).for_each(|n| server.receive(NOW, &get(2 * n + 1)));
    while let Some(Event::Request(id, _)) = server.next_event(NOW) {
        let body = Body::Lazy(Box::new(Counting(10_000_000)));
        server.respond(NOW, id, Response { body, ..Response::new(200, Bytes::new()) });
    }
    server.output().clear();
    let mut refused = 0;
    for n in 65..200_000 {
        let mut now = NOW;
        now.monotonic = now.monotonic + Duration::from_micros(20) * n;
        server.receive(now, &get(2 * n + 1));
        server.receive(now, &frame(RESET, 0, 2 * n + 1, &[0, 0, 0, 8]));
        refused += streams(&mut server, RESET).len();
        assert!(!server.is_done());
    }
    assert!(refused > 10_000, "{refused}");
}

#[test]
fn empty_messages_count_as_events() {
    let mut server = greeted();
    let head = b"\x83\x86\x84\x0f\x10\x10application/grpc";
    server.receive(NOW, &frame(1, 0x4, 1, head));
    let messages = frame(0, 0, 1, &[0; 16_380]);
    let mut sent = 0;
    while !frames(server.output()).iter().any(|frame| frame.0 == 1) {
        server.output().clear();
        server.receive(NOW, &messages);
        sent += 16_380;
        assert!(sent < 64 << 20, "five bytes make an event of hundreds");
    }
    assert!(server.next_event(NOW).is_none(), "nobody had heard of the call");
}

/// Each SETTINGS frame updates the window of every stream.
#[test]
fn settings_cost_what_they_move() {
    let mut server = greeted();
    (0..10_000).for_each(|n| server.receive(NOW, &get(2 * n + 1)));
    let settings = |window: u8| frame(4, 0, 0, &[0, 4, 0, 1, 0, window]);
    let taken = (0..100).take_while(|n| {
        server.receive(NOW, &settings(*n));
        !server.is_done()
    });
    assert_eq!(taken.count(), 9);
    assert_eq!(streams(&mut server, 7), [0]);
}

/// The memory accounting must include each stream's overhead (a kilobyte for twenty bytes sent) and
/// incomplete header blocks.
#[test]
fn streams_count_while_there_is_something_to_do_on_them() {
    const STREAMS: u32 = 1_000;
    let mut server = greeted();
    (0..STREAMS).for_each(|n| server.receive(NOW, &frame(1, 0x4, 2 * n + 1, b"\x83\x86\x84")));
    assert!(server.held_bytes() >= 1_000 << 10, "more of each request may come");
    (0..STREAMS).for_each(|n| server.receive(NOW, &frame(RESET, 0, 2 * n + 1, &[0, 0, 0, 8])));
    while server.next_event(NOW).is_some() {}
    assert_eq!(server.held_bytes(), 0);
    // The client reads no responses.
    server.receive(NOW, &frame(4, 0, 0, &[0, 4, 0, 0, 0, 0]));
    for n in STREAMS..2 * STREAMS {
        server.receive(NOW, &get(2 * n + 1));
        let Some(Event::Request(id, _)) = server.next_event(NOW) else { panic!("it is whole") };
        assert!(server.due_bytes() >= 1 << 10);
        server.respond(NOW, id, Response::new(200, &b"ok"[..]));
        assert_eq!(server.due_bytes(), 0);
        server.output().clear();
    }
    assert!(server.held_bytes() >= 1_000 << 10);
    let before = server.held_bytes();
    server.receive(NOW, &frame(1, 0, 4 * STREAMS + 1, &[0; 16_000]));
    assert!(server.held_bytes() >= before + 16_000, "the rest of the head may never come");
}

#[test]
fn small_calls_pass_large_responses() {
    let call = |stream, method: &str, message: &[u8]| {
        let path = format!("/etcdserverpb.{method}");
        let head = [
            b"\x83\x86\x04",
            &[path.len() as u8][..],
            path.as_bytes(),
            b"\x0f\x10\x10application/grpc",
        ];
        [frame(1, 0x4, stream, &head.concat()), frame(0, 0x1, stream, &framed(message))].concat()
    };
    let (mut server, mut begun) = (greeted(), Vec::new());
    let mut send = |server: &mut Connection, stream, (method, message): (&str, &[u8]), is_large| {
        server.receive(NOW, &call(stream, method, message));
        while let Some(Event::Request(id, _)) = server.next_event(NOW) {
            let body = match is_large {
                true => Body::Lazy(Box::new(Counting(20_000))),
                false => Body::Full(Bytes::from_static(b"small")),
            };
            server.respond(NOW, id, grpc::respond(body));
            begun.push(id.0);
        }
    };
    let get = ("KV/Range", &b"\x0a\x01a"[..]);
    let list_in_txn = ("KV/Txn", &b"\x12\x08\x0a\x06\x0a\x01a\x12\x01z"[..]);
    let put_in_txn = ("KV/Txn", &b"\x12\x05\x12\x03\x0a\x01a"[..]);
    // Each class of requests has its own limit on large responses. The 1,100 transactions reach theirs, and
    // the 200 gets do not.
    for n in 0..1_300 {
        send(&mut server, 2 * n + 1, if n < 200 { get } else { list_in_txn }, true);
    }
    for (stream, small) in [(3_001, get), (3_003, put_in_txn), (3_005, ("Lease/LeaseRevoke", &[]))]
    {
        send(&mut server, stream, small, false);
    }
    assert_eq!(begun[200 + 1_024..], [3_001, 3_003, 3_005]);
    server.output().clear();
    server.receive(NOW, &frame(8, 0, 0, &100_u32.to_be_bytes()));
    assert_eq!(streams(&mut server, 0)[..3], [3_001, 3_003, 3_005]);
    server.check();
    // Reset two streams: the response of stream 1 is being sent, and that of stream 301 still waits to begin.
    for stream in [1, 301] {
        server.receive(NOW, &frame(3, 0, stream, &[0, 0, 0, 8]));
        server.check();
    }
}
