//! The v2 API: `/v2/...`, etcd 3.4's answers byte for byte.
//!
//! A key request is parsed into a store operation (`parameters`, in etcd's order of checks), and
//! its replies are encoded as Go would encode them (`json`). An invalid request is refused here,
//! and reaches neither the replica nor its counters. While authentication is enabled, key and
//! administrative requests must first pass `auth`.

mod auth;
mod errors;
mod form;
pub(crate) mod json;
mod keys;
mod listing;
mod media;
mod member_body;
mod members;
mod parameters;
mod quotation;
mod stats;
#[cfg(test)]
mod tests;
mod watcher;

use bytes::BytesMut;

pub(super) use auth::{Said, is_open, said};

use super::{Begun, View};
use crate::api::respond;
use crate::go::http::not_found;
use crate::http::{Method, Request, Response};

/// Begins a request below `/v2/`. `path` is decoded and clean; routes and methods are checked
/// here.
pub fn begin(request: &Request, path: &[u8], view: View<'_>) -> Begun {
    if let Some(text) = super::refusal_error(view).filter(|_| path != b"/v2/stats/self") {
        let error = errors::KeysError::early(errors::Code::RAFT_INTERNAL, text);
        return respond(error.response(view.replica.membership().cluster));
    }
    if let Some(key) = below(path, b"/v2/keys") {
        let begun = keys::begin(request, key, view);
        return auth::guard_key(request, path, key, begun, view);
    }
    if !view.replica.has_joined() && shows_state(path) {
        return auth::await_catch_up(request, path);
    }
    if is_administration(request, path) {
        let changes = !matches!(request.method, Method::Get | Method::Head);
        let state = view.replica.state();
        let is_of_members = below(path, b"/v2/members").is_some();
        let is_v3s = is_of_members || (changes && !state.v2().auth().is_enabled());
        // v3 auth protects this operation, and a v3 user cannot authenticate through the v2 API.
        if is_v3s && state.v3_auth().is_enabled() {
            return respond(auth::not_permitted());
        }
        return auth::guard_administration(request, path, view);
    }
    route(request, path, view)
}

/// Whether a path outside `/v2/keys` is answered from the replicated state.
fn shows_state(path: &[u8]) -> bool {
    let routes: [&[u8]; 4] = [b"/v2/members", b"/v2/machines", b"/v2/auth", b"/v2/stats/store"];
    routes.iter().any(|route| below(path, route).is_some())
}

/// Whether only an administrator may ask this, while authentication is on.
fn is_administration(request: &Request, path: &[u8]) -> bool {
    if below(path, b"/v2/members").is_some() {
        return matches!(request.method, Method::Post | Method::Put | Method::Delete);
    }
    below(path, b"/v2/auth").is_some_and(|rest| auth::is_guarded(request, rest))
}

/// Routes an authorized request other than a key request.
fn route(request: &Request, path: &[u8], view: View<'_>) -> Begun {
    if let Some(rest) = below(path, b"/v2/members") {
        return members::begin(request, rest, view);
    }
    if let Some(rest) = below(path, b"/v2/stats") {
        return stats::begin(request, rest, view);
    }
    if let Some(rest) = below(path, b"/v2/auth") {
        return auth::begin(request, rest, view);
    }
    match path {
        b"/v2/machines" => members::machines(request, view),
        _ => respond(not_found()),
    }
}

/// The first value of a name in a request's form or query; empty if there is none.
///
/// # Errors
/// Why the form cannot be read.
pub(super) fn form_value(request: &Request, name: &str) -> Result<String, String> {
    let form = form::Form::parse(request)?;
    Ok(String::from_utf8_lossy(form.first(name).unwrap_or_default()).into_owned())
}

/// The rest of `path`, if it equals `route` or continues it with a slash.
fn below<'a>(path: &'a [u8], route: &[u8]) -> Option<&'a [u8]> {
    let rest = path.strip_prefix(route)?;
    matches!(rest.first(), None | Some(b'/')).then_some(rest)
}

/// The error of every endpoint but keys: `{"message":"..."}`, without a newline.
pub(super) fn message(status: u16, text: &str) -> Response {
    let mut body = BytesMut::with_capacity(16 + text.len());
    json::put_raw(&mut body, "{\"message\":");
    json::put_string(&mut body, text.as_bytes());
    json::put_raw(&mut body, "}");
    Response::new(status, body).with("Content-Type", &b"application/json"[..])
}
