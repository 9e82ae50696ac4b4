//! A client of the JSON gateway and the v2 API, over persistent HTTP/1.1 connections.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

/// A connection with one request in flight at a time.
pub(crate) struct Connection {
    address: String,
    reader: BufReader<TcpStream>,
}

impl Connection {
    pub(crate) fn open(address: &str) -> Self {
        let stream = TcpStream::connect(address).expect("the member listens");
        stream.set_nodelay(true).expect("a socket takes an option");
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket takes a timeout");
        Self { address: address.to_string(), reader: BufReader::new(stream) }
    }

    fn send(&mut self, method: &str, path: &str, body: &str) {
        let form = "Content-Type: application/x-www-form-urlencoded\r\n";
        let content_type = if path.starts_with("/v2/") { form } else { "" };
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\n{content_type}Content-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        self.reader.get_mut().write_all(request.as_bytes()).expect("the member reads");
    }

    /// Reads a response's head, and returns its `Content-Length`, if any.
    fn head(&mut self) -> Option<usize> {
        let mut length = None;
        let mut line = String::new();
        self.reader.read_line(&mut line).expect("the member answers");
        assert!(line.starts_with("HTTP/1.1 20"), "{line}");
        while line != "\r\n" {
            line.clear();
            self.reader.read_line(&mut line).expect("a head is whole");
            if let Some(value) = line.strip_prefix("Content-Length: ") {
                length = value.trim_end().parse().ok();
            }
        }
        length
    }

    /// Sends a request to the gateway, and waits for its response, which must be small.
    pub(crate) fn ask(&mut self, path: &str, body: &str) -> Vec<u8> {
        self.send("POST", path, body);
        self.answer()
    }

    /// Sets a key of the v2 store.
    pub(crate) fn set(&mut self, key: &str, value: &str) {
        self.send("PUT", &format!("/v2/keys/{key}"), &format!("value={value}"));
        self.skip_answer();
    }

    /// Watches each of these keys, for as long as the connection is kept.
    pub(crate) fn watch(&mut self, keys: &[Vec<u8>]) {
        let create = |key: &Vec<u8>| json!({"create_request": {"key": bytes(key)}}).to_string();
        self.send("POST", "/v3/watch", &keys.iter().map(create).collect::<String>());
        let lines = (&mut self.reader).lines().map(|line| line.expect("the member answers"));
        let created = lines.filter(|line| line.ends_with(r#""created":true}}"#));
        assert_eq!(created.take(keys.len()).count(), keys.len(), "every watch is created");
    }

    /// Reads and discards a response of any length. Returns the size of its body.
    fn skip_answer(&mut self) -> usize {
        if let Some(length) = self.head() {
            self.skip(length);
            return length;
        }
        let mut whole = 0;
        loop {
            let mut size = String::new();
            self.reader.read_line(&mut size).expect("a chunk has a size");
            let length = usize::from_str_radix(size.trim_end(), 16).expect("a size is a number");
            self.skip(length + "\r\n".len());
            whole += length;
            if length == 0 {
                return whole;
            }
        }
    }

    fn skip(&mut self, bytes: usize) {
        let skipped = io::copy(&mut (&mut self.reader).take(bytes as u64), &mut io::sink());
        assert_eq!(skipped.expect("the member answers"), bytes as u64, "an answer is whole");
    }

    fn answer(&mut self) -> Vec<u8> {
        let length = self.head().expect("a small answer tells its length");
        let mut answer = vec![0; length];
        self.reader.read_exact(&mut answer).expect("an answer is whole");
        answer
    }
}

/// Encodes bytes in base64, as the gateway does.
pub(crate) fn bytes(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Reads all keys, and returns the response's size in bytes.
pub(crate) fn range_of_all(address: &str) -> usize {
    let mut connection = Connection::open(address);
    let (key, end) = (bytes(b"bench/"), bytes(b"bench0"));
    connection.send(
        "POST",
        "/v3/kv/range",
        &format!("{{\"key\":\"{key}\",\"range_end\":\"{end}\"}}"),
    );
    connection.skip_answer()
}

/// Whether any of the keys is there.
pub(crate) fn has_keys(address: &str) -> bool {
    let count = json!({"key": bytes(b"bench/"), "range_end": bytes(b"bench0"), "count_only": true});
    let answer = Connection::open(address).ask("/v3/kv/range", &count.to_string());
    String::from_utf8_lossy(&answer).contains("count")
}

/// A member's present term.
pub(crate) fn term(address: &str) -> u64 {
    number(&status(address)["header"]["raft_term"])
}

/// How far a member has applied the log.
pub(crate) fn applied(address: &str) -> u64 {
    number(&status(address)["raftAppliedIndex"])
}

fn status(address: &str) -> Value {
    let answer = Connection::open(address).ask("/v3/maintenance/status", "{}");
    serde_json::from_slice(&answer).expect("the gateway answers in JSON")
}

fn number(value: &Value) -> u64 {
    let text = value.as_str().expect("64-bit numbers are text in the gateway's JSON");
    text.parse().expect("digits")
}
