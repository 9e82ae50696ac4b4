//! The HTTP API. Each line of the input is one request: `METHOD TARGET|HEADER|BODY`.

use quorra_net::host::{ConnectionId, Listener};

use crate::member::Member;

const REQUESTS_MAX: usize = 16;
const OBSERVER: ConnectionId = ConnectionId(0);

/// No request gets a server error, each refusal has a message, and only an accepted write changes keys.
pub fn run(bytes: &[u8]) {
    let mut member = Member::started();
    member.open(OBSERVER, Listener::Client);
    for (number, line) in (1..).zip(bytes.split(|byte| *byte == b'\n').take(REQUESTS_MAX)) {
        let mut parts = line.splitn(3, |byte| *byte == b'|');
        let [start, header, body] = std::array::from_fn(|_| parts.next().unwrap_or_default());
        let header = if header.is_empty() { b"Accept: */*" } else { header };
        let fields = format!(" HTTP/1.1\r\nHost: h\r\nContent-Length: {}\r\n", body.len());
        let (connection, before) = (ConnectionId(2 * number), all_keys(&mut member));
        member.open(connection, Listener::Client);
        member.send(connection, &[start, fields.as_bytes(), header, b"\r\n\r\n", body].concat());
        let response = String::from_utf8_lossy(&member.take(connection)).into_owned();
        if !response.contains("\r\nX-Revision: ") {
            continue;
        }
        let is_refused = response.starts_with("HTTP/1.1 4");
        assert!(!response.starts_with("HTTP/1.1 5"), "{response}");
        assert!(!is_refused || start.starts_with(b"HEAD ") || response.contains("{\"error\":\""));
        if is_refused || start.starts_with(b"GET ") {
            assert!(all_keys(&mut member) == before, "{response}");
        }
    }
    member.wait();
}

fn all_keys(member: &mut Member) -> Vec<u8> {
    member.send(OBSERVER, b"GET /kv?prefix HTTP/1.1\r\nHost: h\r\n\r\n");
    let response = member.take(OBSERVER);
    assert!(response.starts_with(b"HTTP/1.1 200 "), "the keys can be listed");
    response.into_iter().skip_while(|byte| *byte != b'{').collect()
}
