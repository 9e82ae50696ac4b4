//! What gRPC adds to HTTP/2: length-prefixed messages, a status in the trailers, and a timeout.
//!
//! A call is a POST to `/service/Method` whose body is a sequence of messages. Each has a five-byte prefix: a
//! compression flag and the length. The HTTP status is always 200, and the call's result is in the trailers.
//! Requests may be compressed with gzip. Any other encoding is refused.

mod error;
pub mod gzip;
mod message;
mod status;
mod timeout;

pub use error::MessageError;
pub use message::{MessageReader, PREFIX_BYTES, put_prefix};
pub use status::{Code, Status};
pub use timeout::timeout;

use bytes::Bytes;

use crate::http::{Body, Response};

/// The content type of every response, and the prefix of every request's content type.
pub const CONTENT_TYPE: &str = "application/grpc";

/// The error message of every layer that sheds load. etcd has no specific status code for it.
pub(crate) const TOO_MANY_REQUESTS: &str = "etcdserver: too many requests";

/// Whether this is gRPC's content type, optionally with a subtype or parameters.
#[must_use]
pub fn is_content_type(value: &[u8]) -> bool {
    let rest = value.strip_prefix(CONTENT_TYPE.as_bytes());
    rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
}

/// A successful response. The body must consist of length-prefixed messages.
#[must_use]
pub fn respond(body: Body) -> Response {
    Response {
        status: 200,
        headers: vec![("content-type", Bytes::from_static(CONTENT_TYPE.as_bytes()))],
        forwarded: None,
        body,
        trailers: vec![("grpc-status", Bytes::from_static(b"0"))],
    }
}
