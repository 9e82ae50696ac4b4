//! gRPC calls on a dedicated connection. Their responses are measured and discarded.
//!
//! The client announces HTTP/2's largest flow-control windows, so it never has to update them. The only
//! backpressure on the server is how fast the client reads its socket.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const WINDOW_MAX: u32 = (1 << 31) - 1;
const WINDOW_DEFAULT: u32 = (1 << 16) - 1;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// How fast an answer is read.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    /// The maximum read rate.
    pub(crate) bytes_per_second: u64,
}

impl Pace {
    /// No rate limit.
    pub(crate) const FAST: Self = Self { bytes_per_second: u64::MAX };

    fn keep(self, start: Instant, bytes: usize) {
        let due = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        std::thread::sleep(due.saturating_sub(start.elapsed()));
    }
}

/// Calls that are sent together.
const BATCH: usize = 250;

/// Calls a method of `etcdserverpb`, such as `KV/Range`, and returns the response's size in bytes.
pub(crate) fn call(address: &str, method: &str, message: &[u8], pace: Pace) -> usize {
    let mut reader = connect(address);
    reader.get_mut().write_all(&request(1, address, method, message)).expect("the member reads");
    read_answer(&mut reader, pace)
}

/// Calls a method once for each message, many at a time.
pub(crate) fn call_each(address: &str, method: &str, messages: impl Iterator<Item = Vec<u8>>) {
    let mut reader = connect(address);
    let streams = (1..).step_by(2).zip(messages);
    let mut requests = streams.map(|(stream, message)| request(stream, address, method, &message));
    loop {
        let batch: Vec<_> = requests.by_ref().take(BATCH).collect();
        if batch.is_empty() {
            return;
        }
        reader.get_mut().write_all(&batch.concat()).expect("the member reads");
        for _ in batch {
            assert!(read_answer(&mut reader, Pace::FAST) > 0, "{method} was refused");
        }
    }
}

fn connect(address: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(address).expect("the member listens");
    stream.set_nodelay(true).expect("a socket takes an option");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket takes a timeout");
    let initial_window = [&[0, 4][..], &WINDOW_MAX.to_be_bytes()].concat();
    let more = (WINDOW_MAX - WINDOW_DEFAULT).to_be_bytes();
    let (settings, window) =
        (frame(SETTINGS, 0, 0, &initial_window), frame(WINDOW_UPDATE, 0, 0, &more));
    stream.write_all(&[PREFACE, &settings, &window].concat()).expect("the member reads");
    BufReader::with_capacity(256 << 10, stream)
}

/// Reads until a stream ends, and returns the number of message bytes.
fn read_answer(reader: &mut BufReader<TcpStream>, pace: Pace) -> usize {
    let start = Instant::now();
    let mut bytes = 0;
    loop {
        let mut head = [0; 9];
        reader.read_exact(&mut head).expect("the call is answered");
        let length = usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
        let mut payload = vec![0; length];
        reader.read_exact(&mut payload).expect("a frame is whole");
        let (kind, flags) = (head[3], head[4]);
        match kind {
            DATA => bytes += length,
            PING if flags & ACK == 0 => {
                let pong = frame(PING, ACK, 0, &payload);
                reader.get_mut().write_all(&pong).expect("the member reads");
            }
            _ => {}
        }
        if matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
            return bytes;
        }
        pace.keep(start, bytes);
    }
}

fn request(stream: u32, address: &str, method: &str, message: &[u8]) -> Vec<u8> {
    let path = format!("/etcdserverpb.{method}");
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", &path),
        (":authority", address),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    let mut block = Vec::new();
    for (name, value) in fields {
        // A literal field with a literal name, not indexed.
        block.push(0);
        for text in [name, value] {
            block.push(u8::try_from(text.len()).expect("fields are short"));
            block.extend(text.as_bytes());
        }
    }
    let length = u32::try_from(message.len()).expect("requests are small");
    let mut body = vec![0];
    body.extend(length.to_be_bytes());
    body.extend(message);
    [frame(HEADERS, END_HEADERS, stream, &block), frame(DATA, END_STREAM, stream, &body)].concat()
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("frames are small").to_be_bytes();
    let mut out = length[1..].to_vec();
    out.extend([kind, flags]);
    out.extend(stream.to_be_bytes());
    out.extend(payload);
    out
}
