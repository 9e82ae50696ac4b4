//! Encodes HTTP/1.1 responses and requests into a connection's output.

use bytes::{Bytes, BytesMut};

use super::head::BadRequest;
use crate::http::{Headers, Method};

/// A request; it is written at once and in full.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    /// The HTTP method.
    pub method: &'a Method,
    /// Percent-encoded, without the query.
    pub path: &'a [u8],
    /// The query string, without the `?`.
    pub query: Option<&'a [u8]>,
    /// All headers except `Content-Length`.
    pub headers: &'a Headers,
    /// May be empty.
    pub body: &'a [u8],
}

/// The framing of a response body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delimiter {
    /// With this `Content-Length`.
    Length(u64),
    /// In chunks, until an empty one.
    Chunked,
    /// The body ends when the connection closes.
    Close,
    /// No body and no `Content-Length` (RFC 9110, 8.6).
    None,
}

/// A response's status line and headers.
pub(super) struct HeadLine<'a> {
    pub(super) status: u16,
    pub(super) headers: &'a [(&'static str, Bytes)],
    pub(super) forwarded: Option<&'a Headers>,
    pub(super) delimiter: Delimiter,
    pub(super) date: &'a str,
    /// The `Connection` header, if it differs from the HTTP version's default.
    pub(super) connection: Option<&'static str>,
}

impl HeadLine<'_> {
    pub(super) fn write(&self, out: &mut BytesMut) {
        out.reserve(256);
        out.extend_from_slice(b"HTTP/1.1 ");
        put_decimal(out, u64::from(self.status));
        out.extend_from_slice(b" ");
        out.extend_from_slice(reason(self.status).as_bytes());
        out.extend_from_slice(b"\r\n");
        put_fields(out, self.headers.iter().map(|(name, value)| (name.as_bytes(), &value[..])));
        if let Some(forwarded) = self.forwarded {
            put_fields(out, forwarded.iter());
        }
        put_field(out, b"Date", self.date.as_bytes());
        if let Some(connection) = self.connection {
            put_field(out, b"Connection", connection.as_bytes());
        }
        match self.delimiter {
            Delimiter::Length(length) => {
                out.extend_from_slice(b"Content-Length: ");
                put_decimal(out, length);
                out.extend_from_slice(b"\r\n\r\n");
            }
            Delimiter::Chunked => out.extend_from_slice(b"Transfer-Encoding: chunked\r\n\r\n"),
            Delimiter::Close | Delimiter::None => out.extend_from_slice(b"\r\n"),
        }
    }
}

/// A whole request, as a client sends it.
pub(super) fn put_request(out: &mut BytesMut, question: Question<'_>) {
    let Question { method, path, query, headers, body } = question;
    out.reserve(256 + body.len());
    out.extend_from_slice(method.token());
    out.extend_from_slice(b" ");
    out.extend_from_slice(path);
    if let Some(query) = query {
        out.extend_from_slice(b"?");
        out.extend_from_slice(query);
    }
    out.extend_from_slice(b" HTTP/1.1\r\n");
    put_fields(out, headers.iter());
    // A method that usually has a body sends `Content-Length: 0` if it has none (RFC 9110, 8.6).
    if !body.is_empty() || matches!(method, Method::Put | Method::Post | Method::Patch) {
        out.extend_from_slice(b"Content-Length: ");
        put_decimal(out, body.len() as u64);
        out.extend_from_slice(b"\r\n");
    }
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(body);
}

/// Appends the response to a bad request, in Go's format. The connection is closed after it.
pub(super) fn put_refusal(out: &mut BytesMut, refusal: BadRequest) {
    let BadRequest { status, detail } = refusal;
    let separator = if detail.is_empty() { "" } else { ": " };
    let body = format!("{status} {}{separator}{detail}", reason(status));
    let head = format!(
        "HTTP/1.1 {status} {}\r\nContent-Type: text/plain; charset=utf-8\r\n\
         Connection: close\r\nContent-Length: {}\r\n\r\n",
        reason(status),
        body.len(),
    );
    out.extend_from_slice(head.as_bytes());
    out.extend_from_slice(body.as_bytes());
}

/// One chunk; nothing for no bytes, because an empty chunk would end the body.
pub(super) fn put_chunk(out: &mut BytesMut, bytes: &[u8]) {
    if bytes.is_empty() {
        return;
    }
    put_chunk_size(out, bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// The line that begins a chunk.
pub(super) fn put_chunk_size(out: &mut BytesMut, bytes: usize) {
    out.extend_from_slice(format!("{bytes:x}\r\n").as_bytes());
}

/// The end of a chunked body.
pub(super) fn put_last_chunk(out: &mut BytesMut) {
    out.extend_from_slice(b"0\r\n\r\n");
}

/// Appends header fields. As in Go, a line break in a value becomes a space, which prevents header injection.
fn put_fields<'a>(out: &mut BytesMut, fields: impl Iterator<Item = (&'a [u8], &'a [u8])> + Clone) {
    let (start, mut lines) = (out.len(), 0);
    for (name, value) in fields.clone() {
        put_field(out, name, value);
        lines += 1;
    }
    // One scan of all lines is faster than one per value.
    if line_break_bytes(&out[start..]) > 2 * lines {
        out.truncate(start);
        let safe = |byte: &u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte };
        for (name, value) in fields {
            put_field(out, name, &value.iter().map(safe).collect::<Vec<u8>>());
        }
    }
}

/// Counts CR and LF bytes. The partial sums are `u8`, so that the loop is vectorized.
fn line_break_bytes(text: &[u8]) -> usize {
    let add = |sum: u8, byte: &u8| sum.wrapping_add(u8::from((*byte == b'\r') | (*byte == b'\n')));
    text.chunks(128).map(|chunk| usize::from(chunk.iter().fold(0, add))).sum()
}

/// Appends a field without sanitizing it.
#[inline(always)]
fn put_field(out: &mut BytesMut, name: &[u8], value: &[u8]) {
    out.extend_from_slice(name);
    out.extend_from_slice(b": ");
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

fn put_decimal(out: &mut BytesMut, mut value: u64) {
    let mut digits = [0; 20];
    let mut start = digits.len();
    loop {
        start -= 1;
        digits[start] = b'0' + u8::try_from(value % 10).expect("a decimal digit fits a byte");
        value /= 10;
        if value == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[start..]);
}

/// The reason phrase for a status, as in Go.
fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        201 => "Created",
        204 => "No Content",
        301 => "Moved Permanently",
        302 => "Found",
        304 => "Not Modified",
        307 => "Temporary Redirect",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        409 => "Conflict",
        410 => "Gone",
        412 => "Precondition Failed",
        413 => "Request Entity Too Large",
        415 => "Unsupported Media Type",
        417 => "Expectation Failed",
        421 => "Misdirected Request",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        502 => "Bad Gateway",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        505 => "HTTP Version Not Supported",
        507 => "Insufficient Storage",
        _ => "Unknown",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_are_written_in_full() {
        for value in [0, 7, 10, 1_234_567, u64::MAX] {
            let mut out = BytesMut::new();
            put_decimal(&mut out, value);
            assert_eq!(out, value.to_string().as_bytes());
        }
    }

    #[test]
    fn a_value_cannot_start_another_field() {
        let mut out = BytesMut::new();
        for value in ["/a\r\nb: c", "/a\r b: c", "/a \nb: c"] {
            put_fields(
                &mut out,
                [(&b"A"[..], &b"1"[..]), (b"Location", value.as_bytes())].into_iter(),
            );
            assert_eq!(out.split(), &b"A: 1\r\nLocation: /a  b: c\r\n"[..]);
        }
    }
}
