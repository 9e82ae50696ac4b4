//! The v3 API: parses calls and encodes their responses.
//!
//! A call arrives over gRPC, or as JSON through the gateway; only `Format` differs. Module `parse`
//! validates it and builds the request to the replica, and the response is encoded from the store's
//! result. Module `errors` has the code and text of every error. Module `services` is the table of
//! all methods, and `unary` shows how to write one.

mod admin;
mod auth;
mod authorization;
mod backup;
mod begin;
mod call;
mod cluster;
mod concurrency;
mod downgrade;
mod errors;
mod format;
mod health;
pub(crate) mod http_api;
mod insight;
mod keep_alive;
mod kv;
mod lease;
mod limits;
mod listing;
mod maintenance;
mod method;
pub(super) mod own_membership;
mod parse;
mod redirect;
mod reflection;
mod sent_bytes;
mod services;
mod snapshot;
mod stream;
mod traced;
mod unary;
mod upgrade;
pub(super) mod watch;

pub(super) use admin::unverified as unverified_fence;
pub(super) use authorization::are_open;
pub(crate) use errors::rejects_credentials;
pub(super) use format::Format;
pub(crate) use insight::{Top, series_for_peer};
pub use parse::logged_write;
pub(crate) use services::methods;
pub use services::requests;
pub(super) use services::{route_of_call, route_of_path};

use super::{Begun, View, respond};
use crate::http::Request;

/// Begins a gRPC call.
pub fn begin(request: &Request, view: View<'_>) -> Begun {
    match route_of_call(&request.path) {
        Ok(route) => route.begin(request, view),
        Err(unknown) => respond(unknown.response()),
    }
}

/// The service and method that a request calls, whether that changes something, and the client's
/// credential. `path` is decoded.
pub(crate) fn describe(
    request: &Request,
    path: &[u8],
    view: View<'_>,
) -> Option<(&'static str, &'static str, bool, quorra_core::replica::Credential)> {
    let route = match request.rpc {
        true => route_of_call(path).ok()?,
        false => {
            route_of_path(path.strip_prefix(b"/v3beta").or_else(|| path.strip_prefix(b"/v3"))?)?
        }
    };
    let credential = authorization::credential(route.format, &request.headers, view);
    Some((route.service.name, route.method.name, route.changes(), credential))
}

/// etcd's error message for a failure.
pub(super) fn text_of(failure: quorra_core::replica::Failure) -> String {
    errors::of_replica(failure).message.into()
}
