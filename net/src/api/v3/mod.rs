//! The v3 API: what a call asks, and how its answer is told.
//!
//! A call comes over gRPC or, as JSON, by the gateway; `Format` is all the difference. It is
//! parsed into a question that cannot be nonsense (module `parse`), and its answer is written from
//! what the store hands out. Every error has its code and its text in one place (`errors`).

mod auth;
mod begin;
mod call;
mod cluster;
mod contest;
mod downgrade;
mod errors;
mod format;
mod health;
mod insight;
mod keep_alive;
mod lease;
mod listing;
mod maintenance;
mod method;
mod parse;
mod rights;
mod snapshot;
mod stream;
mod traced;
mod watch;

pub(super) use call::begin_as;
pub(super) use format::Format;
pub(super) use insight::begin as look;
pub(super) use method::Method;
pub(crate) use method::methods;
pub use parse::logged_write;
pub(super) use rights::are_open;

use super::{Begun, View, respond};
use crate::grpc::{Code, Status};
use crate::http::Request;
use method::Unknown;

/// Begins a gRPC call.
pub fn begin(request: &Request, view: View<'_>) -> Begun {
    match Method::of_call(&request.path) {
        Ok(method) => begin_as(Format::Grpc, method, request, view),
        Err(unknown) => respond(unimplemented(&request.path, &unknown).response()),
    }
}

/// As grpc-go words it.
fn unimplemented(path: &[u8], unknown: &Unknown) -> Status {
    let text = match unknown {
        Unknown::Malformed => {
            format!("malformed method name: {:?}", String::from_utf8_lossy(path))
        }
        Unknown::Service(service) => format!("unknown service {service}"),
        Unknown::Method { service, method } => {
            format!("unknown method {method} for service {service}")
        }
    };
    Status::new(Code::Unimplemented, text)
}

/// What keeps a request from being carried out, in etcd's words.
pub(super) fn text_of(failure: quorra_core::replica::Failure) -> String {
    errors::of_replica(failure).message.into()
}
