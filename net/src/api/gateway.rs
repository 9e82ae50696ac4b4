//! The v3 API as JSON over HTTP: the paths below `/v3/`.

use super::v3::{self, Format};
use super::{Begun, View};
use crate::api::respond;
use crate::go::http::plain_error;
use crate::grpc::{Code, Status};
use crate::http::{Method, Request};

/// etcd's error for a gateway client whose certificate has a common name, while authentication is
/// enabled.
const IGNORED_NAME: &str = "CommonName of client sending a request against gateway will be ignored \
                            and not used as expected";

/// Begins a request below `/v3/`. `path` is decoded and clean.
pub fn begin(request: &Request, path: &[u8], view: View<'_>) -> Begun {
    let Some(method) = path.strip_prefix(b"/v3").and_then(v3::route_of_path) else {
        return refused(Code::NotFound, "Not Found");
    };
    if request.method != Method::Post {
        // Unlike the v2 API, the gateway does not say which method is allowed.
        return refused(Code::Unimplemented, "Method Not Allowed");
    }
    if request.oversized {
        return refused(Code::ResourceExhausted, "grpc: received message larger than max");
    }
    let may_be_lent =
        view.identity.is_some_and(|it| !it.common_name.is_empty() && !it.is_first_hand);
    // The certificate may be that of a proxy, which uses it for all its clients. So it is accepted only for
    // calls that reveal no keys.
    let is_about_health = matches!(path, b"/v3/quorra/overview" | b"/v3/quorra/findings");
    if may_be_lent && !is_about_health && view.replica.state().v3_auth().is_enabled() {
        return respond(plain_error(400, IGNORED_NAME));
    }
    method.begin(request, view)
}

fn refused(code: Code, text: &'static str) -> Begun {
    respond(Format::Json.failed(&Status::new(code, text)))
}
