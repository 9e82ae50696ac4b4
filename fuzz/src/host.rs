//! Fuzzes a whole member with the bytes of one connection, on its client listener and on its peer listener.

use quorra_net::host::{ConnectionId, Listener};

use crate::http1;
use crate::member::Member;
use crate::pieces;

/// The connection under test, and that of a client who comes afterwards.
const TESTED: ConnectionId = ConnectionId(0);
const LATER: ConnectionId = ConnectionId(2);
const HTTP2: &[u8] = b"PRI * HTTP/2";

/// Checks that after any input the member still serves other clients, and can restart from its disk.
///
/// Responses must also be the same however the input is split. HTTP/2 is exempt, because its streams run
/// concurrently and the split affects their order.
pub fn run(bytes: &[u8]) {
    let whole = session(Listener::Client, &[bytes]);
    let cut = session(Listener::Client, &pieces::split(bytes));
    if !bytes.starts_with(HTTP2) {
        assert!(whole == cut, "any split of the bytes gives the same answers and the same state");
    }
    session(Listener::Peer, &pieces::split(bytes));
}

/// Sends the input on one connection. Returns the responses, and the state's hash shortly afterward.
fn session(listener: Listener, pieces: &[&[u8]]) -> (Vec<u8>, Option<u64>) {
    let mut member = Member::started();
    member.open(TESTED, listener);
    pieces.iter().for_each(|piece| member.send(TESTED, piece));
    member.half_close(TESTED);
    // Let keys with a zero TTL expire, so that the hash does not depend on the number of event-loop
    // iterations that the input took.
    (0..20).for_each(|_| member.wait());
    let hash = member.state_hash().map(|(_, hash)| hash);
    let answers = member.take(TESTED);
    member.cut(TESTED);
    check_service(&mut member);
    member.check_recovery();
    (without_numbers(&answers), hash)
}

/// Removes digits, because the counters in `/metrics` and `/debug/vars` depend on how much input has arrived.
fn without_numbers(answers: &[u8]) -> Vec<u8> {
    let mut text = http1::without_interim(answers);
    text.retain(|byte| !byte.is_ascii_digit());
    text
}

/// Asserts that both APIs still respond.
fn check_service(member: &mut Member) {
    member.open(LATER, Listener::Client);
    let put = b"PUT /v2/keys/later HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n";
    member.send(LATER, put);
    let answer = member.take(LATER);
    assert!(answer.starts_with(b"HTTP/1.1 "), "the next client of the v2 API is answered");
    let range =
        b"POST /v3/kv/range HTTP/1.1\r\nHost: h\r\nContent-Length: 14\r\n\r\n{\"key\":\"YQ==\"}";
    member.send(LATER, range);
    let answer = member.take(LATER);
    assert!(answer.starts_with(b"HTTP/1.1 200 "), "the next client of the v3 API is answered");
}
