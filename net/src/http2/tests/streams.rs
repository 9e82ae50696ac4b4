//! Long-lived streaming calls, with backpressure in both directions.
//!
//! A *pulled* response body is requested from its producer whenever there is room to send more. It *sleeps*
//! while the producer has no data. A stream's *inbox* holds the client's messages until the call can take
//! them.

use super::*;

/// A gRPC call's head, by static table entries and two literals.
fn call(stream: u32) -> Vec<u8> {
    call_to(stream, "/a")
}

fn call_to(stream: u32, path: &str) -> Vec<u8> {
    let length = u8::try_from(path.len()).expect("short");
    let kind = b"\x0f\x10\x10application/grpc";
    let fields = [b"\x83\x86\x04", &[length][..], path.as_bytes(), kind].concat();
    let mut frame = vec![0, 0, u8::try_from(fields.len()).expect("short"), 1, 4];
    frame.extend_from_slice(&stream.to_be_bytes());
    frame.extend_from_slice(&fields);
    frame
}

/// One message of a call, in a frame.
fn message(stream: u32, text: &[u8]) -> Vec<u8> {
    let length = u8::try_from(text.len()).expect("short");
    let mut frame = vec![0, 0, length + 5, 0, 0];
    frame.extend_from_slice(&stream.to_be_bytes());
    frame.extend_from_slice(&[0, 0, 0, 0, length]);
    frame.extend_from_slice(text);
    frame
}

/// A server with one delivered call, whose response is a pulled body.
fn serving() -> Connection {
    let mut server = connection();
    server.receive(NOW, PREFACE);
    server.receive(NOW, &[call(1), message(1, b"0")].concat());
    assert!(matches!(server.next_event(NOW), Some(Event::Request(..))));
    server.respond(NOW, StreamId(1), grpc::respond(Body::Pulled));
    server.output().clear();
    server
}

fn told(server: &mut Connection) -> Vec<Bytes> {
    let mut told = Vec::new();
    while let Some(event) = server.next_event(NOW) {
        let Event::Message(StreamId(1), message) = event else { panic!("{event:?}") };
        told.push(message);
    }
    told
}

/// A client must learn that there is no leader even if it has not created a watch on its stream yet.
#[test]
fn conversations_begin_before_their_first_message() {
    let mut server = connection();
    server.receive(NOW, PREFACE);
    // Enough calls to defer later requests, if each counted as an outstanding response.
    for number in 0..1_000 {
        server.receive(NOW, &call_to(2 * number + 1, "/etcdserverpb.Watch/Watch"));
    }
    for number in 0..1_000 {
        let Some(Event::Request(StreamId(id), request)) = server.next_event(NOW) else {
            panic!("call {number} has begun");
        };
        assert!(id == 2 * number + 1 && request.body.is_empty());
    }
    server.receive(NOW, &[message(1, b"1"), call(3_001)].concat());
    assert!(matches!(server.next_event(NOW), Some(Event::Message(StreamId(1), it)) if it == "1"));
    assert!(server.next_event(NOW).is_none(), "any other call is told with its first message");
}

#[test]
fn who_has_nothing_to_say_is_not_asked_until_he_has() {
    let mut server = serving();
    assert!(matches!(server.next_pull(), Some((StreamId(1), _))));
    server.sleep(StreamId(1));
    assert_eq!(server.next_pull(), None);
    // A window update does not wake a sleeping body.
    server.receive(NOW, b"\0\0\x04\x08\0\0\0\0\x01\0\0\0\x08");
    server.pump();
    assert_eq!(server.next_pull(), None);
    server.wake(StreamId(1));
    server.wake(StreamId(1));
    assert!(matches!(server.next_pull(), Some((StreamId(1), _))));
    server.data(StreamId(1), Bytes::from_static(b"x"));
    server.sleep(StreamId(1));
    assert_eq!(server.next_pull(), None);
    server.end(StreamId(1), vec![("grpc-status", Bytes::from_static(b"0"))]);
    let sent: Vec<_> = frames(server.output()).into_iter().map(|frame| frame.0).collect();
    assert_eq!(sent, [0, 1, 3], "data, trailers, and the rest of the request is not wanted");
}

/// A client that sends faster than it is served must not exhaust memory: its messages are queued, and its
/// window closes.
#[test]
fn messages_wait_in_order_while_their_call_takes_none() {
    let mut server = serving();
    let empty = server.held_bytes();
    server.receive(NOW, &[message(1, b"1"), message(1, b"2"), message(1, b"3")].concat());
    assert!(matches!(server.next_event(NOW), Some(Event::Message(_, first)) if first == "1"));
    server.hold(StreamId(1), true);
    assert!(told(&mut server).is_empty());
    server.receive(NOW, &message(1, b"4"));
    assert!(told(&mut server).is_empty() && server.held_bytes() > empty);
    server.hold(StreamId(1), false);
    assert!(server.has_event());
    assert!(matches!(server.next_event(NOW), Some(Event::Message(_, next)) if next == "2"));
    server.hold(StreamId(1), true);
    server.receive(NOW, &message(1, b"5"));
    assert!(told(&mut server).is_empty());
    server.hold(StreamId(1), false);
    assert_eq!(told(&mut server), ["3", "4", "5"]);
    assert!(!server.has_event());
    assert_eq!(server.held_bytes(), empty);
}

/// An empty message takes five bytes on the wire but hundreds as a queued event, so one read can queue
/// megabytes. The server must then stop reading.
#[test]
fn a_client_that_says_more_than_is_heard_is_read_no_further() {
    let mut server = serving();
    let mut empty = vec![0, 0x3f, 0xfc, 0, 0, 0, 0, 0, 1];
    empty.extend_from_slice(&[0; 0x3ffc]);
    server.receive(NOW, &empty);
    assert!(server.is_full());
    let mut heard = 0;
    while server.is_full() {
        assert!(server.next_event(NOW).is_some(), "it goes on by itself");
        heard += 1;
    }
    assert!(heard > 1_000 && server.has_event());
}

/// Idle watches must not use up the memory budget, or a member that is short of memory sends no events.
#[test]
fn whoever_sleeps_keeps_nobody_from_speaking() {
    let mut server = serving();
    for stream in (3..1_000).step_by(2) {
        server.receive(NOW, &[call(stream), message(stream, b"0")].concat());
        assert!(matches!(server.next_event(NOW), Some(Event::Request(..))));
        server.respond(NOW, StreamId(stream), grpc::respond(Body::Pulled));
        server.output().clear();
        let (asked, _) = server.next_pull().expect("somebody can speak");
        server.sleep(asked);
    }
    server.allow(NOW, 64 << 10);
    server.wake(StreamId(1));
    server.wake(StreamId(999));
    assert!(server.next_pull().is_some());
    server.receive(NOW, &[call(1_001), message(1_001, b"0")].concat());
    assert!(matches!(server.next_event(NOW), Some(Event::Request(..))), "others may begin");
}

/// Unsent large responses must not delay the events or requests of a watch on the same connection.
#[test]
fn large_answers_keep_no_watch_from_hearing_and_speaking() {
    let mut server = serving();
    server.receive(NOW, &[call(3), message(3, b"0")].concat());
    assert!(matches!(server.next_event(NOW), Some(Event::Request(..))));
    let large = Bytes::from(vec![0; 20 << 20]);
    server.respond(NOW, StreamId(3), grpc::respond(Body::Full(large)));
    server.receive(NOW, &[call(5), message(5, b"0"), message(1, b"1")].concat());
    assert_eq!(told(&mut server), ["1"], "a further call may not begin, and is not waited for");
    assert!(!server.has_event());
    assert!(matches!(server.next_pull(), Some((StreamId(1), _))));
    server.output().clear();
    server.data(StreamId(1), Bytes::from_static(b"x"));
    server.receive(NOW, b"\0\0\x04\x08\0\0\0\0\0\0\0\0\x08");
    assert!(frames(server.output()).contains(&(0, 0, 1, b"x".to_vec())));
    server.receive(NOW, b"\0\0\x04\x03\0\0\0\0\x03\0\0\0\x08");
    assert!(matches!(server.next_event(NOW), Some(Event::Request(StreamId(5), _))));
    assert!(matches!(server.next_event(NOW), Some(Event::Cancelled(StreamId(3)))));
}

#[test]
fn a_held_calls_client_is_given_no_window() {
    let mut server = serving();
    server.hold(StreamId(1), true);
    let large = message(1, &[b'x'; 200]);
    let window_updates = |server: &mut Connection| {
        let sent = frames(server.output());
        server.output().clear();
        sent.iter().filter(|frame| (frame.0, frame.2) == (8, 1)).count()
    };
    // Use up nearly all of the flow-control window.
    for _ in 0..65_000 / 205 {
        server.receive(NOW, &large);
        assert!(told(&mut server).is_empty());
    }
    assert_eq!(window_updates(&mut server), 0);
    server.hold(StreamId(1), false);
    assert_eq!(told(&mut server).len(), 65_000 / 205);
    assert_eq!(window_updates(&mut server), 1, "it is opened again");
    // Resetting a call frees its queued messages.
    server.receive(NOW, &large);
    server.hold(StreamId(1), true);
    assert!(told(&mut server).is_empty());
    server.receive(NOW, b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08");
    assert!(matches!(server.next_event(NOW), Some(Event::Cancelled(StreamId(1)))));
    assert_eq!(server.held_bytes(), server.output().len());
}

/// Regression test: a half-close miscounted the inbox's bytes, which then crashed the member.
#[test]
fn a_client_may_end_his_side_while_his_messages_wait() {
    let mut server = serving();
    let empty = server.held_bytes();
    server.hold(StreamId(1), true);
    server.receive(NOW, &[message(1, b"1"), message(1, b"2")].concat());
    assert!(server.next_event(NOW).is_none());
    server.receive(NOW, &[0, 0, 0, 0, 1, 0, 0, 0, 1]);
    assert!(server.next_event(NOW).is_none());
    server.hold(StreamId(1), false);
    for text in ["1", "2"] {
        assert!(matches!(server.next_event(NOW), Some(Event::Message(_, it)) if it == text));
    }
    assert!(matches!(server.next_event(NOW), Some(Event::End(StreamId(1)))));
    assert!(server.next_event(NOW).is_none() && server.held_bytes() <= empty);
}

/// A large event for an unread watch must not block the connection's other watches or lease keep-alives.
#[test]
fn a_watch_that_is_not_read_silences_no_other() {
    let mut server = serving();
    server.receive(NOW, b"\0\0\x04\x08\0\0\0\0\0\0\x10\0\0");
    server.receive(NOW, &[call(3), message(3, b"0")].concat());
    assert!(matches!(server.next_event(NOW), Some(Event::Request(..))));
    server.respond(NOW, StreamId(3), grpc::respond(Body::Pulled));
    assert!(matches!(server.next_pull(), Some((StreamId(1), _))));
    server.data(StreamId(1), Bytes::from(vec![b'x'; 400 << 10]));
    while !server.output().is_empty() {
        server.output().clear();
        server.pump();
    }
    for _ in 0..3 {
        assert!(matches!(server.next_pull(), Some((StreamId(3), _))));
        server.data(StreamId(3), Bytes::from_static(b"y"));
        server.output().clear();
    }
}

/// The queues are not drained while the window is closed, so closed streams must be purged from them.
#[test]
fn streams_that_have_gone_leave_the_queues() {
    let mut server = serving();
    server.data(StreamId(1), Bytes::from(vec![b'x'; 70_000]));
    for stream in (3..2_003).step_by(2) {
        server.receive(NOW, &[call(stream), message(stream, b"0")].concat());
        assert!(matches!(server.next_event(NOW), Some(Event::Request(..))));
        server.respond(NOW, StreamId(stream), grpc::respond(Body::Full(Bytes::from_static(b"y"))));
        let reset = [&[0, 0, 4, 3, 0][..], &stream.to_be_bytes(), &[0, 0, 0, 8]].concat();
        server.receive(NOW, &reset);
        while server.next_event(NOW).is_some() {}
        server.output().clear();
    }
    assert!(server.ready.len() <= 8, "{}", server.ready.len());
}

/// A client that reads one byte of each of many watches must not get a large event buffered for each.
#[test]
fn what_many_slow_watches_hold_is_bounded() {
    let mut server = serving();
    server.receive(NOW, b"\0\0\x04\x08\0\0\0\0\0\x7f\0\0\0");
    for stream in (3..201).step_by(2) {
        server.receive(NOW, &[call(stream), message(stream, b"0")].concat());
        assert!(matches!(server.next_event(NOW), Some(Event::Request(..))));
        server.respond(NOW, StreamId(stream), grpc::respond(Body::Pulled));
    }
    while let Some((stream, _)) = server.next_pull() {
        server.data(stream, Bytes::from(vec![b'x'; 400 << 10]));
        while !server.output().is_empty() {
            server.output().clear();
            server.pump();
        }
    }
    assert!(server.held_bytes() < 5 << 20, "{}", server.held_bytes());
}
