//! Fuzzes `quorra.Insight`: sends one request, as JSON and protobuf, to every method of a member that has
//! some key history.

use quorra_net::host::{ConnectionId, Listener};
use quorra_net::proto::Declared;
use quorra_net::proto::insight::*;
use quorra_net::{http2, json};

use crate::member::Member;

const CLIENT: ConnectionId = ConnectionId(0);
/// Keeps a request within one HTTP/2 frame.
const REQUEST_BYTES_MAX: usize = 8 << 10;

/// The requests that create the key history. Their base64 keys are `/a/b`, `/a/c:d` and three bytes 0xff.
const PAST: [(&str, &str); 8] = [
    ("/v3/kv/put", r#"{"key":"L2EvYg==","value":"b25l"}"#),
    ("/v3/kv/put", r#"{"key":"L2EvYg==","value":"dHdv"}"#),
    ("/v3/kv/put", r#"{"key":"L2EvYzpk"}"#),
    ("/v3/kv/put", r#"{"key":"////"}"#),
    ("/v3/kv/deleterange", r#"{"key":"L2EvYg=="}"#),
    ("/v3/kv/compaction", r#"{"revision":3}"#),
    ("/v2/keys/a/b?value=1", ""),
    ("/v2/keys/a/_hidden?value=1", ""),
];

/// Checks that no request changes the state, whether it succeeds, is rejected or is abandoned.
pub fn run(bytes: &[u8]) {
    let bytes = &bytes[..bytes.len().min(REQUEST_BYTES_MAX)];
    let mut member = Member::started();
    member.open(CLIENT, Listener::Client);
    for (path, body) in PAST {
        member.send(CLIENT, &post(path, body.as_bytes()));
        assert!(member.take(CLIENT).starts_with(b"HTTP/1.1 20"), "the past is made");
    }
    let before = member.state_hash();
    let requests = [
        both::<ChildrenRequest>("Children", bytes),
        both::<FindRequest>("Find", bytes),
        both::<HistoryRequest>("History", bytes),
        both::<ChangesRequest>("Changes", bytes),
        both::<TimesRequest>("Times", bytes),
        both::<OverviewRequest>("Overview", bytes),
        both::<FindingsRequest>("Findings", bytes),
        both::<TimelineRequest>("Timeline", bytes),
        both::<SeriesRequest>("Series", bytes),
        both::<MemberSeriesRequest>("MemberSeries", bytes),
        both::<SessionRequest>("Session", bytes),
        both::<TopRequest>("Top", bytes),
        both::<ClusterTopRequest>("ClusterTop", bytes),
    ];
    for (number, request) in (1..).zip(requests.as_flattened()) {
        let connection = ConnectionId(2 * number);
        member.open(connection, Listener::Client);
        member.send(connection, request);
        (0..2).for_each(|_| member.wait());
        member.cut(connection);
    }
    assert_eq!(member.state_hash(), before, "looking changes nothing");
}

/// Encodes the input as a gateway request and as a gRPC call. Input that is not valid JSON is sent to gRPC
/// unchanged, as protobuf.
fn both<Q: Declared + Default>(method: &str, bytes: &[u8]) -> [Vec<u8>; 2] {
    let message = json::read::<Q>(bytes).map_or_else(|_| bytes.to_vec(), |it| it.protobuf());
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("it was cut").to_be_bytes();
    let frame = |kind, flags, stream, payload: &[u8]| {
        [&length(payload)[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let path = format!("/quorra.Insight/{method}").into_bytes();
    // POST, http, the path, an authority and the content type, by HPACK's static table.
    let head = [b"\x83\x86\x04", &length(&path)[3..], &path, b"\x01\x01h"].concat();
    let head = [&head[..], b"\x0f\x10\x10application/grpc"].concat();
    let data = [&[0][..], &length(&message), &message].concat();
    let frames = [frame(4, 0, 0, &[]), frame(1, 4, 1, &head), frame(0, 1, 1, &data)].concat();
    let path = format!("/v3/quorra/{}", method.to_lowercase());
    [post(&path, bytes), [http2::PREFACE, &frames].concat()]
}

fn post(path: &str, body: &[u8]) -> Vec<u8> {
    let head = format!("POST {path} HTTP/1.1\r\nHost: h\r\nContent-Length: {}\r\n\r\n", body.len());
    [head.as_bytes(), body].concat()
}
