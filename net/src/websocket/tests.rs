//! Tests with hand-built client frames.

use quorra_core::time::WallTime;

use super::*;

const NOW: Now = Now { monotonic: Instant(1), wall: WallTime(0) };

fn request(fields: &[(&str, &str)]) -> Request {
    let mut headers = Headers::default();
    let usual = [
        ("Host", "h"),
        ("Upgrade", "websocket"),
        ("Connection", "keep-alive, Upgrade"),
        ("Sec-WebSocket-Version", "13"),
        ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ];
    for (name, value) in usual.iter().chain(fields) {
        headers.push(name.as_bytes(), value.as_bytes());
    }
    Request::new(Method::Get, "/v3/watch", headers)
}

fn connection(fields: &[(&str, &str)]) -> Connection {
    let request = request(fields);
    assert!(is_wanted(&request.method, &request.path, &request.headers));
    Connection::new(request, Limits::new(1_000), BytesMut::new(), BytesMut::new())
}

/// Encodes a client's frame whose first byte is `first`. The mask is all zeros, so it leaves the payload
/// unchanged.
pub(crate) fn sent(first: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).expect("it is short");
    [&[first, 0x80 | length, 0, 0, 0, 0], payload].concat()
}

#[test]
fn the_handshake_is_that_of_the_standard() {
    let mut plain = connection(&[]);
    let text = String::from_utf8(plain.output().to_vec()).expect("text");
    assert!(text.starts_with("HTTP/1.1 101 "), "{text}");
    assert!(
        text.contains("\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n"),
        "{text}"
    );
    let (protocols, cookie) =
        (("Sec-WebSocket-Protocol", "Bearer, t.1"), ("Cookie", "a=b; token=t.2"));
    let rows = [
        (vec![], None),
        (vec![protocols], Some("Bearer t.1")),
        (vec![cookie], Some("Bearer t.2")),
        (vec![protocols, cookie], Some("Bearer t.2")),
        (vec![("Authorization", "t.3")], None),
    ];
    for (fields, expected) in rows {
        let mut connection = connection(&fields);
        connection.receive(NOW, &[sent(0x81, b" \n"), sent(0x81, b"{}")].concat());
        let Some(Event::Request(_, request)) = connection.next_event(NOW) else { panic!("a call") };
        assert_eq!(request.headers.first("authorization"), expected.map(str::as_bytes));
        assert!(request.method == Method::Post && request.body == "{}" && carries(&request));
    }
}

#[test]
fn messages_come_in_pieces_and_lines_go_out_as_messages() {
    let mut connection = connection(&[]);
    connection.output().clear();
    let input = [sent(0x01, b"{\"a\""), sent(0x89, b"?"), sent(0x80, b":1}"), sent(0x81, b"{}")];
    let mut told = Vec::new();
    for byte in input.concat() {
        connection.receive(NOW, &[byte]);
        while let Some(event) = connection.next_event(NOW) {
            told.push(match event {
                Event::Request(_, request) => request.body,
                Event::Message(_, message) => message,
                other => panic!("{other:?}"),
            });
        }
    }
    assert_eq!(told, ["{\"a\":1}", "{}"]);
    assert_eq!(&connection.output()[..], b"\x8a\x01?", "a ping is answered at once");
    connection.output().clear();
    connection.respond(NOW, CALL, Response { body: Body::Pulled, ..Response::new(200, "") });
    for piece in ["one\ntw", "o", "\n"] {
        connection.data(CALL, piece.into());
    }
    connection.end(CALL, Vec::new());
    assert_eq!(&connection.output()[..], b"\x81\x03one\x01\x02tw\x00\x01o\x80\x00\x88\x02\x03\xe8");
    assert!(connection.is_done());
}

#[test]
fn a_call_that_takes_no_message_gets_none() {
    let mut connection = connection(&[]);
    connection.receive(NOW, &[sent(0x81, b"1"), sent(0x81, b"2")].concat());
    assert!(matches!(connection.next_event(NOW), Some(Event::Request(..))));
    connection.hold(CALL, true);
    assert!(connection.next_event(NOW).is_none() && !connection.has_event());
    connection.hold(CALL, false);
    assert!(connection.has_event());
    assert!(
        matches!(connection.next_event(NOW), Some(Event::Message(_, message)) if message == "2")
    );
}

#[test]
fn what_breaks_the_rules_ends_the_connection() {
    let long = vec![b'x'; 100];
    let begun =
        [sent(0x01, &long)].into_iter().chain(vec![sent(0x00, &long); 60_000]).collect::<Vec<_>>();
    for (input, code) in [
        (sent(0x88, b""), 1000_u16),
        (sent(0x80, b"of nothing"), 1002),
        ([sent(0x01, b"a"), sent(0x81, b"b")].concat(), 1002),
        (begun.concat(), 1009),
    ] {
        let mut connection = connection(&[]);
        connection.output().clear();
        connection.receive(NOW, &input);
        while connection.has_event() {
            assert!(connection.next_event(NOW).is_none());
        }
        assert_eq!(connection.output()[2..], code.to_be_bytes());
        assert!(connection.is_done() && connection.held_bytes() < 400);
    }
}

/// Handling all buffered pings at once would let 300 such clients stall the event loop for a second.
#[test]
fn a_flood_of_pings_takes_turns() {
    let (mut connection, pings) = (connection(&[]), 100 * FRAMES_PER_TURN);
    connection.output().clear();
    connection.receive(NOW, &sent(0x89, b"").repeat(pings));
    assert!(connection.next_event(NOW).is_none());
    assert_eq!(connection.output().len(), 2 * FRAMES_PER_TURN);
    assert!(connection.is_full(), "nothing more is read meanwhile");
    while connection.has_event() {
        assert!(connection.next_event(NOW).is_none());
    }
    assert_eq!(connection.output().len(), 2 * pings);
    assert!(!connection.is_full());
}
