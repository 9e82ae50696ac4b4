//! Responses and their headers.
//!
//! Values are untrusted content, served on the same origin as the dashboard. So the headers forbid browsers
//! to run, sniff or embed them, and caches to store them.

use bytes::{BufMut, Bytes, BytesMut};
use quorra_core::store::v3::Record;

use super::error::Error;
use crate::api::v2::json::{number, put_number};
use crate::grpc::Code;
use crate::http::{Body, LazyBody, Response};

/// The largest body that is built at once. A larger one is generated while it is sent.
pub(super) const EAGER_BYTES_MAX: usize = 4 << 10;
const PROTECTIONS: [(&str, &str); 4] = [
    ("Cache-Control", "no-store"),
    ("X-Content-Type-Options", "nosniff"),
    ("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'; sandbox"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
];

/// The headers that depend on who has sent the request.
pub(super) struct Style {
    /// The origin that `--cors` allows.
    pub(super) origin: Option<Bytes>,
    pub(super) is_for_dashboard: bool,
}

impl Style {
    /// `revision` is reported with an error.
    pub(super) fn finish(&self, result: Result<Response, Error>, revision: i64) -> Response {
        let mut response = result.unwrap_or_else(|it| error(&it, revision));
        if response.status == 401 {
            // The dashboard has its own login form, and Basic would open the browser's.
            let scheme = if self.is_for_dashboard { "Bearer" } else { "Basic" };
            response = response.with("WWW-Authenticate", format!("{scheme} realm=\"quorra\""));
        }
        let Some(origin) = &self.origin else { return response };
        let headers = "accept, content-type, authorization, if-match, if-none-match";
        response
            .with("Access-Control-Allow-Origin", origin.clone())
            .with("Access-Control-Allow-Methods", "GET, HEAD, PUT, DELETE")
            .with("Access-Control-Allow-Headers", headers)
            .with("Access-Control-Expose-Headers", "ETag, X-Revision")
    }
}

fn new(status: u16, body: Body, revision: i64) -> Response {
    let mut headers = Vec::with_capacity(PROTECTIONS.len() + 3);
    headers.push(("X-Revision", number(revision.unsigned_abs())));
    headers.extend(PROTECTIONS.map(|(name, value)| (name, Bytes::from_static(value.as_bytes()))));
    Response { status, headers, forwarded: None, body, trailers: Vec::new() }
}

pub(super) fn empty(status: u16, revision: i64) -> Response {
    new(status, Body::Untold, revision)
}

pub(super) fn json(body: Bytes, revision: i64) -> Response {
    new(200, Body::Full(body), revision).with("Content-Type", "application/json")
}

/// The result of a write. Each of `fields` begins with a comma.
pub(super) fn written(revision: i64, fields: &str) -> Response {
    let mut body = BytesMut::with_capacity(40 + fields.len());
    body.put_slice(b"{\"revision\":");
    put_number(&mut body, revision.unsigned_abs());
    body.put_slice(fields.as_bytes());
    body.put_slice(b"}\n");
    json(body.freeze(), revision)
}

pub(super) fn tagged(response: Response, mod_revision: i64) -> Response {
    let mut tag = BytesMut::with_capacity(22);
    tag.put_u8(b'"');
    put_number(&mut tag, mod_revision.unsigned_abs());
    tag.put_u8(b'"');
    response.with("ETag", tag)
}

pub(super) fn error(error: &Error, revision: i64) -> Response {
    let body = format!("{}\n", serde_json::json!({ "error": error.to_string() }));
    let response = Response { status: error.status(), ..json(body.into(), revision) };
    match error {
        Error::Method(allowed) => response.with("Allow", *allowed),
        Error::Precondition(tag @ 1..) => tagged(response, *tag),
        _ if matches!(response.status, 429 | 503) => response.with("Retry-After", "1"),
        _ => response,
    }
}

pub(super) fn value(record: &Record, revision: i64) -> Response {
    let value = record.value();
    let (start, body) = match value.split_at_checked(EAGER_BYTES_MAX) {
        Some((start, _)) => {
            (start, Body::Lazy(Box::new(Value { record: record.clone(), sent: 0 })))
        }
        None => (value, Body::Full(Bytes::copy_from_slice(value))),
    };
    // The media type is only a hint, so only the start of the value is checked for UTF-8. That part may end
    // in the middle of a character.
    let media_type = match str::from_utf8(start) {
        Err(it) if it.error_len().is_some() || start.len() == value.len() => {
            "application/octet-stream"
        }
        _ => "text/plain; charset=utf-8",
    };
    new(200, body, revision).with("Content-Type", media_type)
}

/// Makes the whole body now if `bytes`, its estimated size, is small.
pub(super) fn body_of(mut body: impl LazyBody + 'static, bytes: usize) -> Body {
    if bytes > EAGER_BYTES_MAX {
        return Body::Lazy(Box::new(body));
    }
    let mut out = BytesMut::with_capacity(bytes);
    while body.fill(&mut out, EAGER_BYTES_MAX) {}
    Body::Full(out.freeze())
}

/// The code under which the metrics count a response. A missing key and a failed condition are no errors
/// in the v3 API.
pub(super) fn code_of(status: u16) -> Code {
    match status {
        ..=399 | 404 | 412 => Code::Ok,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        410 => Code::OutOfRange,
        429 | 507 => Code::ResourceExhausted,
        503 | 504 => Code::Unavailable,
        _ => Code::InvalidArgument,
    }
}

/// A large value, which stays shared with the store while it is sent.
#[derive(Debug)]
struct Value {
    record: Record,
    sent: usize,
}

impl LazyBody for Value {
    fn remaining(&self) -> Option<u64> {
        Some((self.record.value().len() - self.sent) as u64)
    }

    fn held_bytes(&self) -> usize {
        size_of::<Self>()
    }

    fn fill(&mut self, out: &mut BytesMut, wanted: usize) -> bool {
        let rest = &self.record.value()[self.sent..];
        let length = wanted.min(rest.len());
        out.put_slice(&rest[..length]);
        self.sent += length;
        length < rest.len()
    }
}
