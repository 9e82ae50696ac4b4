//! The checks and the routing that every request passes before it reaches an API.
//!
//! They run in etcd's order: host check, CORS, OPTIONS, path cleaning, routes. Each route checks
//! the method itself, because only an existing path can refuse one. gRPC calls skip these steps.
//! Unlike in etcd, cross-origin writes are refused, also over gRPC (module `origins`).
//!
//! Where the recorded responses of etcd 3.4 (v2) and 3.5 (v3) differ, the last column says which version is
//! followed, and when. The *v2 corpus* is the set of responses recorded from 3.4.
//!
//! | path | 3.4 | 3.5 | here |
//! | --- | --- | --- | --- |
//! | `/health`, healthy | `{"health":"true"}` | also `"reason":""` | 3.4, as the v2 corpus has it; 3.5 of learners, with alarms, without v2, and on a listener for metrics |
//! | `/health`, not | `{"health":"false"}` | also `reason` | 3.4; 3.5 of an alarm, without v2, and on a listener for metrics |
//! | `/version` | `3.4.x` | also `storage` (3.7) | 3.4, as the v2 corpus has it; see [`VERSION`](super::VERSION) |
//! | `/v3beta/...` | served | rewritten to `/v3/...` | 3.5 |

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use quorra_core::peer_key::PeerKey;
use quorra_core::replica;
use quorra_core::time::Instant;

use super::origins::{self, Origins};
use super::v3::http_api::HttpApi;
use super::{
    Begun, Exchange, Left, Outcome, Scan, View, discovery, gateway, health, page, plain, respond,
    v2, v3,
};
use crate::go::http::{bad_request, cleaned, decoded, moved, not_found, plain_error, without_port};
use crate::grpc::{Code, Status};
use crate::http::{Method, Request, Response};
use crate::options::{Options, Ui};
use crate::websocket;

/// Checks requests, and routes them to the APIs.
#[derive(Debug)]
pub struct Service {
    sites: Arc<Sites>,
    discovery: bool,
    peer_key: Option<PeerKey>,
    pub(crate) http_api: HttpApi,
}

/// `--cors` and `--host-whitelist`.
#[derive(Debug)]
pub(crate) struct Sites {
    origins: Origins,
    /// None allows every host.
    hosts: Option<Vec<String>>,
}

impl Sites {
    /// Whether a WebSocket handshake is accepted. If not, it is refused like any other request.
    pub(crate) fn allow_upgrade(&self, request: &Request) -> bool {
        self.check_host(request).is_none() && !self.origins.is_foreign(request)
    }

    fn check_host(&self, request: &Request) -> Option<Response> {
        let hosts = self.hosts.as_ref().filter(|_| !request.secure)?;
        let field = request.headers.first("host").unwrap_or_default();
        let name = without_port(field);
        let known = hosts.iter().any(|host| host.as_bytes() == name);
        (!known).then(|| unknown_host(name))
    }
}

/// A pending request, with the CORS origin to add to its response.
#[derive(Debug)]
pub struct Call {
    origin: Option<Bytes>,
    exchange: Box<dyn Exchange>,
}

impl Service {
    /// Creates the service from the member's flags.
    #[must_use]
    pub fn new(options: &Options) -> Self {
        let listed = |list: &[String]| {
            let all = list.is_empty() || list.iter().any(|entry| entry == "*");
            (!all).then(|| list.to_vec())
        };
        Self {
            sites: Arc::new(Sites {
                origins: Origins::new(&options.cors),
                hosts: listed(&options.host_whitelist),
            }),
            discovery: options.discovery_service,
            peer_key: None,
            http_api: HttpApi::default(),
        }
    }

    /// Begins a request from a client listener. If no `Call` is returned, the outcome is the complete
    /// response.
    #[must_use]
    pub fn begin(&self, request: &Request, view: View<'_>) -> (Outcome, Option<Call>) {
        if request.rpc {
            if self.sites.origins.is_foreign(request)
                && v3::route_of_call(&request.path).is_ok_and(|route| route.changes())
            {
                let status = Status::new(Code::PermissionDenied, FOREIGN_CHANGE);
                return (Outcome::Respond(status.response()), None);
            }
            return Call::waiting(None, v3::begin(request, view));
        }
        if let Some(refusal) = self.sites.check_host(request) {
            return (Outcome::Respond(refusal), None);
        }
        if request.method == Method::Options && &request.path[..] == b"*" {
            // In etcd, Go's HTTP server responds to `OPTIONS *` before any handler runs.
            return (Outcome::Respond(Response::new(200, Bytes::new())), None);
        }
        if self.http_api.serves(request, view) {
            // The HTTP API (`/kv`, `/services`) does not clean paths, and has stricter cross-origin rules.
            return Call::waiting(None, self.http_api.begin(request, &self.sites.origins, view));
        }
        let is_own = decoded(&request.path).is_some_and(|path| page::is_own(&path));
        let origin = self.sites.origins.allowed(request).filter(|_| !is_own);
        Call::waiting(origin, self.route(request, view))
    }

    /// Refuses gRPC on an HTTP-only listener, and HTTP on a gRPC-only listener.
    #[must_use]
    pub fn begin_elsewhere(&self) -> (Outcome, Option<Call>) {
        let text = "this listener does not serve this protocol: send gRPC to --listen-client-urls \
                    and HTTP to --listen-client-http-urls";
        (Outcome::Respond(plain_error(404, text)), None)
    }

    /// Sets the key of `--peer-secret-file`, which authenticates the member list and rejoin requests.
    pub(crate) fn set_peer_key(&mut self, key: PeerKey) {
        self.peer_key = Some(key);
    }

    /// Begins a request that came by a peer listener.
    #[must_use]
    pub fn begin_peer(&self, request: &Request, view: View<'_>) -> (Outcome, Option<Call>) {
        let begun = match decoded(&request.path) {
            Some(path) => match path.strip_prefix(b"/rejoin/") {
                Some(rest) => match super::refusal(view) {
                    Some(reason) => respond(plain_error(503, reason)),
                    None => v3::own_membership::begin(request, rest, self.peer_key.as_ref(), view),
                },
                None => match plain::begin_peer(request, &path, view) {
                    (Outcome::Respond(list), None) if *path == *b"/members" => respond(
                        super::newcomers::annotated(list, request, self.peer_key.as_ref(), view),
                    ),
                    begun => begun,
                },
            },
            None => respond(bad_request()),
        };
        Call::waiting(None, begun)
    }

    /// Begins a request that came by a listener for metrics.
    #[must_use]
    pub fn begin_metrics(&self, request: &Request, view: View<'_>) -> (Outcome, Option<Call>) {
        let begun = match decoded(&request.path).as_deref() {
            Some(b"/health") if request.method == Method::Get => {
                health::begin(request, health::Reasons::Always, view)
            }
            Some(path) if is_for_operators(path) => plain::begin(request, path, view),
            Some(_) => respond(not_found()),
            None => respond(bad_request()),
        };
        Call::waiting(None, begun)
    }

    pub(crate) fn sites(&self) -> Arc<Sites> {
        Arc::clone(&self.sites)
    }

    fn route(&self, request: &Request, view: View<'_>) -> Begun {
        if &request.path[..] == b"*" {
            return respond(Response::new(400, Bytes::new()));
        }
        let Some(path) = decoded(&request.path) else { return respond(bad_request()) };
        if request.method == Method::Options {
            return respond(Response::new(200, Bytes::new()));
        }
        let path = match path.strip_prefix(b"/v3beta/") {
            Some(rest) => Cow::Owned([b"/v3/", rest].concat()),
            None => path,
        };
        if let Some(clean) = cleaned(&path) {
            return respond(moved(request, &clean));
        }
        // Browsers let any web page open a WebSocket and read from it, regardless of CORS.
        let is_shared = may_change(request, &path)
            || websocket::carries(request)
            || websocket::is_wanted(&request.method, &request.path, &request.headers);
        if is_shared && self.sites.origins.is_foreign(request) {
            return respond(plain_error(403, FOREIGN_CHANGE));
        }
        let is_by_page = request.headers.first("x-quorra-ui").is_some();
        let is_login = &path[..] == b"/v3/auth/authenticate";
        let may_edit = view.options.ui == Ui::Edit || is_login;
        if is_by_page && !may_edit && may_change(request, &path) {
            return respond(plain_error(403, page::READ_ONLY));
        }
        if page::is_own(&path) {
            if let Some(refusal) = page::check_host(request, &path, view) {
                return respond(refusal);
            }
            if path.starts_with(b"/ui") {
                return page::begin(request, &path, view);
            }
        }
        if page::leads(request, &path, view) {
            return respond(page::lead());
        }
        if path.starts_with(b"/v2/") {
            return match view.options.v2 {
                true => v2::begin(request, &path, view),
                false => respond(not_found()),
            };
        }
        if view.options.v3.gateway {
            if path.starts_with(b"/v3/") {
                return gateway::begin(request, &path, view);
            }
            if &path[..] == b"/v3" {
                return respond(moved(request, b"/v3/"));
            }
        }
        if self.discovery
            && let Some(begun) = discovery::begin(request, &path, view)
        {
            return begun;
        }
        plain::begin(request, &path, view)
    }
}

impl Call {
    fn waiting(origin: Option<Bytes>, (outcome, exchange): Begun) -> (Outcome, Option<Self>) {
        let outcome = with_origin(origin.as_ref(), outcome);
        (outcome, exchange.map(|exchange| Self { origin, exchange }))
    }

    /// See [`Exchange::on_reply_to`].
    pub fn on_reply_to(
        &mut self,
        request_number: u32,
        reply: replica::Reply,
        view: View<'_>,
    ) -> Outcome {
        with_origin(self.origin.as_ref(), self.exchange.on_reply_to(request_number, reply, view))
    }

    /// See [`Exchange::on_pull`].
    pub fn on_pull(&mut self, bytes: usize, view: View<'_>) -> Outcome {
        self.exchange.on_pull(bytes, view)
    }

    /// See [`Exchange::take_preparation`].
    pub(crate) fn take_preparation(&mut self) -> super::Preparation {
        self.exchange.take_preparation()
    }

    /// See [`Exchange::on_errand`].
    pub fn on_errand(&mut self, view: View<'_>) -> Outcome {
        with_origin(self.origin.as_ref(), self.exchange.on_errand(view))
    }

    /// See [`Exchange::on_message`].
    pub fn on_message(&mut self, message: Bytes, view: View<'_>) -> Outcome {
        with_origin(self.origin.as_ref(), self.exchange.on_message(message, view))
    }

    /// See [`Exchange::takes_messages`].
    #[must_use]
    pub fn takes_messages(&self) -> bool {
        self.exchange.takes_messages()
    }

    /// See [`Exchange::held_bytes`].
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.exchange.held_bytes()
    }

    /// See [`Exchange::scan`].
    pub(crate) fn scan(&self) -> Option<Scan> {
        self.exchange.scan()
    }

    /// See [`Exchange::watches`].
    pub(crate) fn watches(&self) -> Option<u64> {
        self.exchange.watches()
    }

    /// See [`Exchange::method`].
    pub(crate) fn method(&self) -> Option<(&'static str, &'static str)> {
        self.exchange.method()
    }

    /// See [`Exchange::on_end`].
    pub fn on_end(&mut self, view: View<'_>) -> Outcome {
        with_origin(self.origin.as_ref(), self.exchange.on_end(view))
    }

    /// See [`Exchange::on_left`].
    pub fn on_left(&mut self, reply: Option<replica::Reply>, view: View<'_>) -> Left {
        self.exchange.on_left(reply, view)
    }

    /// See [`Exchange::on_stop`].
    pub fn on_stop(&mut self, view: View<'_>) -> Outcome {
        with_origin(self.origin.as_ref(), self.exchange.on_stop(view))
    }

    /// See [`Exchange::is_redirectable`].
    pub(crate) fn is_redirectable(&self) -> bool {
        self.exchange.is_redirectable()
    }

    /// See [`Exchange::on_stall`].
    pub(crate) fn on_stall(&mut self, view: View<'_>) -> Outcome {
        with_origin(self.origin.as_ref(), self.exchange.on_stall(view))
    }

    /// See [`Exchange::deadline`].
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.exchange.deadline()
    }

    /// See [`Exchange::on_deadline`].
    pub fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        with_origin(self.origin.as_ref(), self.exchange.on_deadline(view))
    }
}

/// Whether a metrics listener serves this path.
fn is_for_operators(path: &[u8]) -> bool {
    let is_probe =
        |name| path.strip_prefix(name).is_some_and(|rest: &[u8]| matches!(rest, b"" | [b'/', ..]));
    matches!(path, b"/metrics" | b"/health")
        || is_probe(&b"/livez"[..])
        || is_probe(&b"/readyz"[..])
}

/// Adds the CORS headers if the outcome starts a response.
#[inline]
fn with_origin(origin: Option<&Bytes>, mut outcome: Outcome) -> Outcome {
    fn add(origin: &Bytes, outcome: &mut Outcome) {
        match outcome {
            Outcome::Respond(response) => origins::allow(response, origin),
            Outcome::All(all) => all.iter_mut().for_each(|outcome| add(origin, outcome)),
            _ => {}
        }
    }
    if let Some(origin) = origin {
        add(origin, &mut outcome);
    }
    outcome
}

/// The error message for a cross-origin write.
const FOREIGN_CHANGE: &str =
    "cross-origin writes are not allowed: add the origin to --cors to allow them";

/// Whether a request changes state if it succeeds. The HTTP method is not enough: v3 reads use
/// POST, and a GET creates a discovery token.
fn may_change(request: &Request, path: &[u8]) -> bool {
    match path.strip_prefix(b"/v3") {
        Some(rest) => v3::route_of_path(rest).is_some_and(|route| route.changes()),
        None => !matches!(request.method, Method::Get | Method::Head) || path == b"/new",
    }
}

fn unknown_host(name: &[u8]) -> Response {
    let name = String::from_utf8_lossy(name);
    plain_error(
        421,
        &format!(
            "\netcd received your request, but the Host header was unrecognized.\n\n\
             To fix this, choose one of the following options:\n\
             - Enable TLS, then any HTTPS request will be allowed.\n\
             - Add the hostname you want to use to the whitelist in settings.\n  \
             - e.g. etcd --host-whitelist {name:?}\n\n\
             This requirement has been added to help prevent \"DNS Rebinding\" attacks \
             (CVE-2018-5702).\n"
        ),
    )
}
