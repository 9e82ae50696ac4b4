//! How a call's messages are written: as protobuf for gRPC, or as JSON for the gateway.

use bytes::{Bytes, BytesMut};
use prost::Message;
use quorra_core::limits;
use quorra_core::time::Duration;

use crate::api::View;
use crate::grpc::{self, Code, Status};
use crate::http::{Body, Headers, Response};
use crate::json;
use crate::proto::{self, Declared, Header};

/// The wire format of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) enum Format {
    /// Protobuf over HTTP/2.
    Grpc,
    /// JSON over HTTP.
    Json,
}

impl Format {
    /// A field of a call's metadata. Gateway clients send it as a header with the prefix `grpc-metadata-`.
    pub(super) fn metadata<'a>(self, headers: &'a Headers, name: &str) -> Option<&'a [u8]> {
        match self {
            Self::Grpc => headers.first(name),
            Self::Json if name == "grpc-timeout" => headers.first(name),
            Self::Json => headers.first(&format!("grpc-metadata-{name}")),
        }
    }

    /// How long the client waits.
    pub(super) fn timeout(self, headers: &Headers) -> Result<Option<Duration>, Status> {
        let Some(given) = self.metadata(headers, "grpc-timeout") else { return Ok(None) };
        let timeout = grpc::timeout(given);
        if timeout.is_some() || (self == Self::Json && given.is_empty()) {
            // For the gateway, a zero or empty timeout means no timeout.
            return Ok(timeout.filter(|time| self == Self::Grpc || !time.is_zero()));
        }
        let given = String::from_utf8_lossy(given);
        Err(match self {
            Self::Grpc => Status::new(Code::Internal, format!("malformed grpc-timeout: {given}")),
            Self::Json => {
                Status::new(Code::InvalidArgument, format!("invalid grpc-timeout: {given}"))
            }
        })
    }

    /// The request's message.
    pub(super) fn read<M: Declared + Default>(self, body: &Bytes) -> Result<M, Status> {
        match self {
            Self::Grpc => Self::decode(body),
            Self::Json => json::read(body).map_err(|text| Status::new(Code::InvalidArgument, text)),
        }
    }

    /// The messages in a streaming call's initial body. For the gateway, each JSON document is one.
    pub(super) fn read_all<M: Declared + Default>(self, body: &Bytes) -> Result<Vec<M>, Status> {
        match self {
            // gRPC messages arrive one by one, through `Exchange::on_message`.
            Self::Grpc => Ok(Vec::new()),
            Self::Json => {
                json::read_all(body).map_err(|text| Status::new(Code::InvalidArgument, text))
            }
        }
    }

    /// Decodes a later message of a stream. A WebSocket message may hold any number of JSON documents.
    pub(super) fn read_more<M: Declared + Default>(
        self,
        message: &Bytes,
    ) -> Result<Vec<M>, Status> {
        match self {
            Self::Grpc => Ok(vec![Self::decode(message)?]),
            Self::Json => self.read_all(message),
        }
    }

    pub(super) fn decode<M: Message + Default>(body: &Bytes) -> Result<M, Status> {
        M::decode(body.clone()).map_err(|error| {
            let text = format!("grpc: error unmarshalling request: {error}");
            Status::new(Code::Internal, text)
        })
    }

    /// A lower bound of a transaction's operations and comparisons, computed without decoding it.
    pub(super) fn operations_min(self, body: &[u8]) -> Result<usize, Status> {
        match self {
            Self::Grpc => proto::operations(body).ok_or_else(|| {
                Status::new(Code::Internal, "grpc: error unmarshalling request: malformed message")
            }),
            // Each operation or comparison takes one or two JSON objects.
            Self::Json => Ok(memchr::memchr_iter(b'{', body).count() / 2),
        }
    }

    /// The size of the request as protobuf, the form in which etcd's gateway forwards it.
    pub(super) fn message_bytes(
        self,
        body: &Bytes,
        message: &impl Message,
        view: View<'_>,
    ) -> Result<usize, Status> {
        if self == Self::Grpc {
            return Ok(body.len());
        }
        let bytes = message.encoded_len();
        let bytes_max = view.options.request_bytes_max + limits::REQUEST_OVERHEAD_BYTES;
        if bytes > bytes_max {
            return Err(grpc::MessageError::TooLong { bytes, bytes_max }.into());
        }
        Ok(bytes)
    }

    /// The response to a successful call.
    pub(super) fn succeeded(self, body: Body) -> Response {
        match self {
            Self::Grpc => grpc::respond(body),
            Self::Json => succeeded(body),
        }
    }

    /// The response to a failed call.
    pub(in crate::api) fn failed(self, status: &Status) -> Response {
        match self {
            Self::Grpc => status.response(),
            Self::Json => failed(status),
        }
    }

    /// The body of an answer that is one message.
    pub(super) fn write(self, message: &impl Declared) -> Body {
        let mut out = BytesMut::new();
        match self {
            Self::Grpc => put_framed(&mut out, message),
            Self::Json => json::put(&mut out, message),
        }
        Body::Full(out.freeze())
    }

    /// Appends one message of a streamed response. For the gateway, each is one line.
    pub(super) fn put_streamed(self, out: &mut BytesMut, message: &impl Declared) {
        if self == Self::Grpc {
            return put_framed(out, message);
        }
        out.extend_from_slice(b"{\"result\":");
        json::put(out, message);
        out.extend_from_slice(b"}\n");
    }
}

/// The header of an answer by this member, as of now.
pub(super) fn of_member(view: View<'_>) -> Header {
    let replica = view.replica;
    Header {
        cluster: replica.membership().cluster.0,
        member: replica.id().0,
        revision: replica.state().revision(),
        term: replica.raft().term().0,
    }
}

/// Appends a message with gRPC's length prefix.
fn put_framed(out: &mut BytesMut, message: &impl Message) {
    let bytes = message.encoded_len();
    out.reserve(grpc::PREFIX_BYTES + bytes);
    grpc::put_prefix(out, bytes);
    message.encode_raw(out);
}

/// The answer to a call that succeeded.
fn succeeded(body: Body) -> Response {
    const JSON: Bytes = Bytes::from_static(b"application/json");
    const GRPC: Bytes = Bytes::from_static(b"application/grpc");
    Response { body, ..Response::new(200, Bytes::new()) }
        .with("Content-Type", JSON)
        .with("Grpc-Metadata-Content-Type", GRPC)
}

/// The answer to a call that failed.
fn failed(status: &Status) -> Response {
    let failed = Response::new(http_status(status.code), json::error(status))
        .with("Content-Type", &b"application/json"[..]);
    match status.code {
        Code::Unauthenticated => failed.with("WWW-Authenticate", status.message.to_string()),
        _ => failed,
    }
}

/// HTTP's status for gRPC's.
fn http_status(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::Canceled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::DeadlineExceeded => 504,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::PermissionDenied => 403,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::Unauthenticated => 401,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    }
}
