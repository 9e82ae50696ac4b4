//! Tests the HTTP/2 server with hand-built frames, and with h2's client, polled manually over an in-memory
//! pipe.
//!
//! A *lazy* response body is encoded while it is sent. A *pulled* one is requested from its producer whenever
//! there is room to send more. The server *delivers* a request by returning it from `next_event`.

mod floods;
mod streams;

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use proptest::prelude::*;
use quorra_core::time::{Duration, Instant, Now, WallTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Connection, PREFACE};
use crate::grpc;
use crate::http::{Body, Event, LazyBody, Limits, Protocol, Request, Response, StreamId};

const NOW: Now = Now { monotonic: Instant(1_000_000_000), wall: WallTime(0) };

fn connection() -> Connection {
    Connection::new(Limits::new(1_572_864), false, NOW)
}

/// Both directions of a connection in memory.
#[derive(Clone, Default)]
struct Pipe(Rc<RefCell<(BytesMut, BytesMut)>>);

impl AsyncRead for Pipe {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let to_client = &mut self.0.borrow_mut().1;
        if to_client.is_empty() {
            return Poll::Pending;
        }
        let bytes = buffer.remaining().min(to_client.len());
        buffer.put_slice(&to_client.split_to(bytes));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.borrow_mut().0.put_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// A connected client and server. `serve` produces the server's responses.
struct Pair<F> {
    pipe: Pipe,
    server: Connection,
    client: h2::client::Connection<Pipe>,
    requests: h2::client::SendRequest<Bytes>,
    serve: F,
    cancelled: usize,
}

impl<F: FnMut(&Request) -> Response> Pair<F> {
    fn new(serve: F) -> Self {
        let pipe = Pipe::default();
        let mut handshake = Box::pin(h2::client::handshake(pipe.clone()));
        let mut context = Context::from_waker(Waker::noop());
        let Poll::Ready(Ok((requests, client))) = handshake.as_mut().poll(&mut context) else {
            panic!("a handshake over memory is at once");
        };
        Self { pipe, server: connection(), client, requests, serve, cancelled: 0 }
    }

    /// Transfers bytes in both directions until both sides are idle.
    fn turn(&mut self) {
        loop {
            let polled = Pin::new(&mut self.client).poll(&mut Context::from_waker(Waker::noop()));
            if let Poll::Ready(ended) = polled {
                panic!("the client ends the connection: {ended:?}");
            }
            let input = std::mem::take(&mut self.pipe.0.borrow_mut().0);
            if !input.is_empty() {
                self.server.receive(NOW, &input);
            }
            while let Some(event) = self.server.next_event(NOW) {
                match event {
                    Event::Request(stream, request) => {
                        let response = (self.serve)(&request);
                        self.server.respond(NOW, stream, response);
                    }
                    Event::Cancelled(_) => self.cancelled += 1,
                    Event::Message(..) | Event::End(_) => {}
                }
            }
            let mut moved = !input.is_empty();
            loop {
                self.server.pump();
                let output = std::mem::take(self.server.output());
                if output.is_empty() {
                    break;
                }
                moved = true;
                self.pipe.0.borrow_mut().1.put_slice(&output);
            }
            if !moved {
                return;
            }
        }
    }

    /// Sends a request with this body. Returns the response's head, body and trailers.
    fn call(&mut self, path: &str, rpc: bool, body: &[u8]) -> Received {
        self.call_with(&[], path, rpc, body)
    }

    /// Like `call`, with additional header fields.
    fn call_with(
        &mut self,
        fields: &[(&str, &str)],
        path: &str,
        rpc: bool,
        body: &[u8],
    ) -> Received {
        let mut request = http::Request::post(format!("http://member:2379{path}"));
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        if rpc {
            request = request.header("content-type", "application/grpc").header("te", "trailers");
        }
        let request = request.body(()).expect("a valid request");
        let (mut response, mut stream) =
            self.requests.send_request(request, body.is_empty()).expect("room for a stream");
        if !body.is_empty() {
            stream.send_data(Bytes::copy_from_slice(body), true).expect("an open stream");
        }
        let mut answer = Received::default();
        let mut reading = None;
        for _ in 0..100_000 {
            self.turn();
            let mut context = Context::from_waker(Waker::noop());
            if reading.is_none() {
                match Pin::new(&mut response).poll(&mut context) {
                    Poll::Ready(Ok(response)) => {
                        answer.status = response.status().as_u16();
                        answer.fields = response.headers().clone();
                        reading = Some(response.into_body());
                    }
                    Poll::Ready(Err(error)) => panic!("{error}"),
                    Poll::Pending => continue,
                }
            }
            let body = reading.as_mut().expect("just set");
            while let Poll::Ready(Some(Ok(data))) = body.poll_data(&mut context) {
                answer.body.put_slice(&data);
                body.flow_control().release_capacity(data.len()).expect("just received");
            }
            if let Poll::Ready(Ok(trailers)) = body.poll_trailers(&mut context) {
                answer.trailers = trailers.unwrap_or_default();
                return answer;
            }
        }
        panic!("no answer");
    }
}

#[derive(Default, Debug)]
struct Received {
    status: u16,
    fields: http::HeaderMap,
    body: BytesMut,
    trailers: http::HeaderMap,
}

impl Received {
    fn trailer(&self, name: &str) -> Option<&[u8]> {
        self.trailers.get(name).map(http::HeaderValue::as_bytes)
    }

    fn field(&self, name: &str) -> Option<&[u8]> {
        self.fields.get(name).map(http::HeaderValue::as_bytes)
    }
}

fn framed(message: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    grpc::put_prefix(&mut out, message.len());
    out.put_slice(message);
    out.freeze()
}

#[test]
fn a_call_comes_and_goes() {
    let mut pair = Pair::new(|request: &Request| {
        assert!(request.rpc);
        assert_eq!(request.path, "/some.Service/Method");
        assert_eq!(request.headers.first("host"), Some(&b"member:2379"[..]));
        grpc::respond(Body::Full(framed(&[&request.body[..], b"!"].concat())))
    });
    for text in ["first", "second", ""] {
        let answer = pair.call("/some.Service/Method", true, &framed(text.as_bytes()));
        assert_eq!(answer.status, 200);
        assert_eq!(answer.body, framed(format!("{text}!").as_bytes()));
        assert_eq!(answer.trailer("grpc-status"), Some(&b"0"[..]));
    }
}

/// Requests may be compressed, as etcd's Go client does with `UseCompressor("gzip")`.
#[test]
fn who_packs_is_understood() {
    let mut pair = Pair::new(|request: &Request| {
        assert_eq!(request.body, b"x".repeat(1_000));
        grpc::respond(Body::Full(framed(b"y")))
    });
    let asked = grpc::gzip::tests::packed(&b"x".repeat(1_000));
    let answer = pair.call_with(&[("grpc-encoding", "gzip")], "/a.B/C", true, &asked);
    assert_eq!(answer.field("grpc-encoding"), None);
    assert_eq!(answer.body, framed(b"y"));
}

#[test]
fn plain_requests_come_whole() {
    let mut pair = Pair::new(|request: &Request| {
        assert!(!request.rpc);
        assert_eq!((&request.path[..], request.query.as_deref()), (&b"/a"[..], Some(&b"b"[..])));
        Response::new(201, request.body.clone()).with("X-Etcd-Index", &b"7"[..])
    });
    let body = vec![b'x'; 300_000];
    let answer = pair.call("/a?b", false, &body);
    assert_eq!(answer.status, 201);
    assert_eq!(answer.field("x-etcd-index"), Some(&b"7"[..]));
    assert_eq!(answer.field("content-length"), Some(&b"300000"[..]));
    assert_eq!(answer.body, body);
}

#[test]
fn long_messages_are_refused_before_they_have_come() {
    let mut pair = Pair::new(|_: &Request| panic!("nothing to serve"));
    let answer = pair.call("/a.B/C", true, &framed(&vec![0; 2_200_000]));
    assert_eq!(answer.field("grpc-status"), Some(&b"8"[..]));
    assert_eq!(
        answer.field("grpc-message"),
        Some(&b"grpc: received message larger than max (2200000 vs. 2097152)"[..])
    );
    let mut cut = framed(b"message").to_vec();
    cut.pop();
    for (body, text) in [(&cut[..], "unexpected EOF"), (&[], "EOF")] {
        let answer = pair.call("/a.B/C", true, body);
        assert_eq!(answer.field("grpc-status"), Some(&b"2"[..]));
        assert_eq!(answer.field("grpc-message"), Some(text.as_bytes()));
    }
}

/// A lazy body that is generated from a counter.
#[derive(Debug)]
struct Counting(u32);

impl LazyBody for Counting {
    fn remaining(&self) -> Option<u64> {
        Some(u64::from(self.0) * 4)
    }

    fn fill(&mut self, out: &mut BytesMut, wanted: usize) -> bool {
        for _ in 0..self.0.min((wanted as u32 / 4).max(1)) {
            self.0 -= 1;
            out.put_u32(self.0);
        }
        self.0 > 0
    }
}

#[test]
fn lazy_bodies_follow_the_windows() {
    let mut pair = Pair::new(|_: &Request| grpc::respond(Body::Lazy(Box::new(Counting(500_000)))));
    let mut answer = pair.call("/a.B/C", true, &framed(b""));
    assert_eq!(answer.body.len(), 2_000_000);
    assert!((0..500_000u32).rev().all(|number| answer.body.get_u32() == number));
    assert_eq!(answer.trailer("grpc-status"), Some(&b"0"[..]));
}

#[test]
fn a_reader_that_stops_holds_up_nothing_but_itself() {
    let mut server = connection();
    server.receive(NOW, PREFACE);
    for stream in [1u32, 3] {
        server.receive(NOW, &get(stream));
    }
    let mut ids = Vec::new();
    while let Some(Event::Request(id, _)) = server.next_event(NOW) {
        ids.push(id);
    }
    assert_eq!(ids, [StreamId(1), StreamId(3)]);
    let before = server.output().len();
    for id in ids {
        let body = Body::Lazy(Box::new(Counting(10_000_000)));
        server.respond(NOW, id, Response { body, ..Response::new(200, Bytes::new()) });
    }
    server.pump();
    // The connection's window of 65,535 bytes is all that goes out.
    let sent = server.output().len() - before;
    assert!((65_535..66_000).contains(&sent), "{sent}");
    assert!(!server.is_done() && !server.is_full());
}

/// Sends `requests` requests, and responds with `bytes` bytes to each that the server delivers. Returns how
/// many it has delivered.
fn leave_unread(server: &mut Connection, requests: u32, bytes: u32) -> usize {
    server.receive(NOW, PREFACE);
    (0..requests).for_each(|n| server.receive(NOW, &get(2 * n + 1)));
    let mut begun = 0;
    while let Some(event) = server.next_event(NOW) {
        let Event::Request(id, _) = event else { panic!("nothing else came") };
        let body = Body::Lazy(Box::new(Counting(bytes / 4)));
        server.respond(NOW, id, Response { body, ..Response::new(200, Bytes::new()) });
        begun += 1;
    }
    begun
}

#[test]
fn a_reader_that_stops_is_given_no_more_large_answers() {
    for (bytes, expected) in [(100 << 10, 1_024), (32 << 20, 64 + 8)] {
        let mut server = connection();
        assert_eq!(leave_unread(&mut server, 1_100, bytes), expected);
        // Resetting one stream lets the server deliver another request.
        server.receive(NOW, b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08");
        assert!(server.has_event());
        assert!(matches!(server.next_event(NOW), Some(Event::Request(..))));
    }
}

#[test]
fn a_large_response_is_canceled_after_a_minute_without_a_window() {
    for opens_windows in [false, true] {
        let (mut server, mut canceled_at) = (connection(), None);
        assert_eq!(leave_unread(&mut server, 1, 1 << 20), 1);
        for seconds in 1..=120 {
            let now = Now { monotonic: NOW.monotonic + Duration::from_secs(seconds), ..NOW };
            for stream in [0, 1].into_iter().filter(|_| opens_windows && seconds % 50 == 0) {
                server.receive(now, &[0, 0, 4, 8, 0, 0, 0, 0, stream, 0, 0, 0, 1]);
            }
            server.pump();
            server.expire(now);
            server.output().clear();
            if matches!(server.next_event(now), Some(Event::Cancelled(_))) {
                canceled_at = Some(seconds);
            }
        }
        assert_eq!(canceled_at, (!opens_windows).then_some(75));
        server.check();
    }
}

/// A GET of `/`, by static table entries only.
fn get(stream: u32) -> Vec<u8> {
    let mut frame = vec![0, 0, 3, 1, 0x5];
    frame.extend_from_slice(&stream.to_be_bytes());
    frame.extend_from_slice(&[0x82, 0x84, 0x86]);
    frame
}

/// The frames of an output: kind, flags, stream and payload.
fn frames(mut output: &[u8]) -> Vec<(u8, u8, u32, Vec<u8>)> {
    let mut frames = Vec::new();
    while !output.is_empty() {
        let bytes = output.get_uint(3) as usize;
        let (kind, flags, stream) = (output.get_u8(), output.get_u8(), output.get_u32());
        frames.push((kind, flags, stream, output[..bytes].to_vec()));
        output.advance(bytes);
    }
    frames
}

/// A stream without a window is not pulled, and does not block the others.
#[test]
fn a_pulled_body_is_asked_for_when_its_window_has_room() {
    let mut server = connection();
    server.receive(NOW, PREFACE);
    let no_window = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0];
    server.receive(NOW, &no_window);
    for stream in [1, 3] {
        server.receive(NOW, &get(stream));
        assert!(matches!(server.next_event(NOW), Some(Event::Request(..))));
        let head = Response::new(200, Bytes::new());
        server.respond(NOW, StreamId(stream), Response { body: Body::Pulled, ..head });
    }
    assert_eq!(server.next_pull(), None);
    for stream in [3, 1] {
        server.receive(NOW, &[0, 0, 4, 8, 0, 0, 0, 0, stream, 0, 0, 0x13, 0x88]);
    }
    server.output().clear();
    assert_eq!(server.next_pull(), Some((StreamId(3), 5_000)));
    server.data(StreamId(3), Bytes::from(vec![b'x'; 6_000]));
    assert_eq!(server.next_pull(), Some((StreamId(1), 5_000)), "the rest waits for the window");
    server.data(StreamId(1), Bytes::from_static(b"y"));
    assert_eq!(server.next_pull(), Some((StreamId(1), 4_999)));
    server.end(StreamId(1), Vec::new());
    assert_eq!(server.next_pull(), None);
    let sent: Vec<_> = frames(server.output())
        .into_iter()
        .map(|(_, flags, id, data)| (flags, id, data.len()))
        .collect();
    assert_eq!(sent, [(0, 3, 5_000), (0, 1, 1), (1, 1, 0)]);
}

#[test]
fn the_server_greets() {
    let mut server = connection();
    let greeting = frames(server.output());
    assert_eq!(greeting.iter().map(|frame| frame.0).collect::<Vec<_>>(), [4, 8]);
    assert_eq!(server.deadline(), Some(NOW.monotonic + Duration::from_secs(7200)));
}

#[test]
fn rapid_pings_are_told_to_calm_down() {
    let mut server = connection();
    server.receive(NOW, PREFACE);
    server.output().clear();
    for _ in 0..5 {
        server.receive(NOW, b"\0\0\x08\x06\0\0\0\0\0pingping");
    }
    let mut expected = vec![(6, 1, 0, b"pingping".to_vec()); 4];
    expected.push((7, 0, 0, b"\0\0\0\0\0\0\0\x0btoo_many_pings".to_vec()));
    assert_eq!(frames(server.output()), expected);
    assert!(server.is_done());
}

/// grpc-go pings while it receives data, to estimate the bandwidth. That must not count as too many pings,
/// even if a large response is still being sent long after its headers.
#[test]
fn whoever_pings_while_an_answer_comes_may_do_so() {
    let mut server = connection();
    server.receive(NOW, PREFACE);
    server.receive(NOW, &get(1));
    assert!(matches!(server.next_event(NOW), Some(Event::Request(StreamId(1), _))));
    server.respond(NOW, StreamId(1), Response::new(200, Bytes::from(vec![b'x'; 300_000])));
    for _ in 0..10 {
        server.pump();
        server.output().clear();
        server.receive(NOW, b"\0\0\x08\x06\0\0\0\0\0pingping");
        for stream in [0, 1] {
            server.receive(NOW, &[0, 0, 4, 8, 0, 0, 0, 0, stream, 0, 0, 0x4e, 0x20]);
        }
    }
    assert!(!server.is_done());
}

#[test]
fn a_reset_is_told_once_and_only_if_the_request_was() {
    let reset =
        |stream: u32| [&b"\0\0\x04\x03\0"[..], &stream.to_be_bytes(), &[0, 0, 0, 8]].concat();
    let mut server = connection();
    server.receive(NOW, PREFACE);
    server.receive(NOW, &[get(1), reset(1), get(3)].concat());
    let Some(Event::Request(StreamId(3), _)) = server.next_event(NOW) else {
        // The first request was reset before its delivery, so it causes no event.
        panic!("the second request is told");
    };
    server.receive(NOW, &reset(3));
    assert!(matches!(server.next_event(NOW), Some(Event::Cancelled(StreamId(3)))));
    assert!(server.next_event(NOW).is_none());
    server.respond(NOW, StreamId(3), Response::new(200, Bytes::new()));
    assert!(!server.is_done());
}

#[test]
fn faults_end_the_connection_with_their_code() {
    let rows: [(&[u8], u32); 10] = [
        (b"\0\x40\x01\0\0\0\0\0\x01", 0x6),
        (b"\0\0\0\x09\0\0\0\0\x01", 0x1),
        (b"\0\0\0\0\0\0\0\0\0", 0x1),
        (b"\0\0\0\0\0\0\0\0\x01", 0x1),
        (b"\0\0\x01\x01\x04\0\0\0\x01\x80", 0x9),
        (b"\0\0\x01\x01\x04\0\0\0\x02\x82", 0x1),
        (b"\0\0\x05\x04\0\0\0\0\0\0\0\0\0\0", 0x6),
        (b"\0\0\x04\x08\0\0\0\0\0\0\0\0\0", 0x1),
        (b"\0\0\x04\x08\0\0\0\0\0\x7f\xff\xff\xff", 0x3),
        (b"\0\0\x06\x04\0\0\0\0\0\0\x04\xff\xff\xff\xff", 0x3),
    ];
    for (input, code) in rows {
        let mut server = connection();
        server.receive(NOW, PREFACE);
        server.output().clear();
        server.receive(NOW, input);
        let last = frames(server.output()).pop().expect("it says why");
        assert_eq!((last.0, &last.3[4..8]), (7, &code.to_be_bytes()[..]), "{input:?}");
        assert!(server.is_done());
    }
    let mut server = connection();
    server.receive(NOW, b"GET / HTTP/1.1\r\n");
    assert!(server.is_done());
}

/// Receive windows must respect the memory budget, or each connection could buffer 64 MiB.
#[test]
fn a_long_body_is_asked_for_only_while_there_is_room() {
    let windows = |server: &mut Connection| {
        let updates = frames(server.output()).into_iter().filter(|frame| frame.0 == 8);
        let updates: Vec<_> = updates.map(|frame| (frame.2, (&frame.3[..]).get_u32())).collect();
        server.output().clear();
        updates
    };
    let mut server = connection();
    server.receive(NOW, PREFACE);
    server.output().clear();
    server.allow(NOW, 100_000);
    let head = b"\x83\x86\x84\x0f\x10\x10application/grpc";
    let message = framed(&[0; 1_000_000]);
    for stream in [1, 3_u8] {
        let length = u8::try_from(head.len()).expect("it is short");
        server.receive(NOW, &[&[0, 0, length, 1, 0x4, 0, 0, 0, stream], &head[..]].concat());
        server.receive(NOW, &[&[0, 0x40, 0, 0, 0, 0, 0, 0, stream], &message[..1 << 14]].concat());
    }
    assert_eq!((windows(&mut server), server.wants_room()), (vec![], true));
    // The first stream gets all the window it needs, which counts as held memory.
    server.allow(NOW, 1_100_000);
    let missing = 1_000_005 - 65_535;
    assert_eq!((windows(&mut server), server.wants_room()), (vec![(1, missing)], true));
    assert!(server.held_bytes() > 900_000);
    server.receive(NOW, b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08");
    server.allow(NOW, 1_100_000);
    assert_eq!((windows(&mut server), server.wants_room()), (vec![(3, missing)], false));
}

/// A half-closed client cannot send window updates. Blocked responses are dropped, so that the connection
/// closes.
#[test]
fn a_half_closed_client_is_answered_as_far_as_its_windows_allow() {
    let mut server = connection();
    server.receive(NOW, PREFACE);
    [1, 3, 5].into_iter().for_each(|stream| server.receive(NOW, &get(stream)));
    let unfinished = [&[0, 0, 3, 1, 0x4, 0, 0, 0, 7][..], &[0x83, 0x84, 0x86]].concat();
    server.receive(NOW, &unfinished);
    server.half_closed();
    server.output().clear();
    for (stream, bytes) in [(1, 100), (3, 70_000), (5, 100)] {
        assert!(!server.is_done());
        let Some(Event::Request(id, _)) = server.next_event(NOW) else { panic!("it was whole") };
        assert_eq!(id, StreamId(stream));
        server.respond(NOW, id, Response::new(200, vec![b'x'; bytes]));
    }
    server.pump();
    let sent = frames(server.output()).iter().map(|frame| frame.3.len()).sum::<usize>();
    assert!((65_535..66_000).contains(&sent), "{sent}");
    server.output().clear();
    server.pump();
    assert!(server.is_done());
}

proptest! {
    /// The output is the same however the input is split.
    #[test]
    fn any_split_gives_the_same_output(cuts in prop::collection::vec(1usize..30, 0..40)) {
        let mut input = PREFACE.to_vec();
        input.extend_from_slice(b"\0\0\x06\x04\0\0\0\0\0\0\x04\0\x01\0\0");
        for stream in [1, 3, 5] {
            input.extend_from_slice(&get(stream));
            input.extend_from_slice(b"\0\0\x08\x06\x01\0\0\0\0pingping");
        }
        let serve = |server: &mut Connection| {
            while let Some(event) = server.next_event(NOW) {
                if let Event::Request(stream, request) = event {
                    server.respond(NOW, stream, Response::new(200, request.path));
                }
            }
        };
        let mut whole = connection();
        whole.receive(NOW, &input);
        serve(&mut whole);
        let mut cut = connection();
        let mut rest = &input[..];
        for bytes in cuts {
            let (head, tail) = rest.split_at(bytes.min(rest.len()));
            cut.receive(NOW, head);
            rest = tail;
        }
        cut.receive(NOW, rest);
        serve(&mut cut);
        prop_assert_eq!(frames(whole.output()), frames(cut.output()));
    }

    /// No input makes the server panic or break its invariants.
    #[test]
    fn no_input_is_a_panic(
        frames in prop::collection::vec(
            (0u8..12, any::<u8>(), 0u32..8, prop::collection::vec(any::<u8>(), 0..40)), 0..40,
        ),
    ) {
        let mut server = connection();
        server.receive(NOW, PREFACE);
        for (kind, flags, stream, payload) in frames {
            let mut frame = vec![0, 0, payload.len() as u8, kind, flags];
            frame.extend_from_slice(&stream.to_be_bytes());
            frame.extend_from_slice(&payload);
            server.receive(NOW, &frame);
            server.receive(NOW, &get(stream | 1));
            while let Some(event) = server.next_event(NOW) {
                if let Event::Request(stream, _) = event {
                    server.respond(NOW, stream, grpc::respond(Body::Full(framed(b"answer"))));
                }
            }
        }
        server.pump();
    }
}
