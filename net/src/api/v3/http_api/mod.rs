//! The HTTP API: v3 keys below `/kv` and the service catalog below `/services`, without base64.
//!
//! A request becomes a short sequence of the requests that gRPC calls make to the replica. So the same
//! permissions and client limits apply.
//!
//! | module | job |
//! | --- | --- |
//! | `parse`, `query`, `conditions` | turn a request into an `Operation`, or refuse it |
//! | `keys`, `services`, `ttl`, `wait` | perform it, as `async` functions |
//! | `client` | makes their requests with the caller's credentials |
//! | `task` | runs such a function as an [`Exchange`](crate::api::Exchange) |
//! | `response`, `key_list`, `service_list`, `error` | write the response |

mod client;
mod conditions;
mod error;
mod key_list;
mod keys;
mod parse;
mod query;
mod response;
mod service_list;
mod services;
mod task;
mod ttl;
mod wait;

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorra_core::replica::Credential;
use quorra_core::store::v3::Interval;

use self::client::Client;
use self::error::Error;
use self::parse::{Action, Operation};
use self::task::{Port, Task};
use crate::api::origins::Origins;
use crate::api::{Begun, View, page, respond};
use crate::http::{Method, Request, Response};
use crate::options::{HttpApiOptions, Ui};

const DESCRIPTION: &str = include_str!("openapi.json");
/// The dashboard reads `/services` below this path, which is served even if the HTTP API is disabled.
const DASHBOARD: &[u8] = b"/v3/quorra";

/// The routes, with their settings.
#[derive(Debug, Default)]
pub(crate) struct HttpApi {
    pub(crate) options: HttpApiOptions,
    /// Makes the lease IDs of simultaneous requests differ.
    requests: AtomicU64,
}

/// What the audit log needs of a request before the replica sees it.
pub(crate) struct Description {
    /// The v3 service and method that it stands for.
    pub(crate) method: (&'static str, &'static str),
    pub(crate) changes: bool,
    /// The name of the operation and its keys, unless the request is malformed.
    pub(crate) keys: Option<(&'static str, Interval)>,
    pub(crate) credential: Credential,
}

/// What follows a route's name in a path: nothing, or a slash and more.
fn below<'a>(path: &'a [u8], route: &[u8]) -> Option<&'a [u8]> {
    path.strip_prefix(route).filter(|rest| matches!(rest, [] | [b'/', ..]))
}

fn is_for_dashboard(path: &[u8]) -> bool {
    path.strip_prefix(DASHBOARD).is_some_and(|rest| below(rest, b"/services").is_some())
}

/// Whether a request is for keys or services. Its path is not decoded or cleaned first.
pub(crate) fn is_addressed(request: &Request) -> bool {
    let path = &request.path;
    !request.rpc
        && (below(path, b"/kv").is_some()
            || below(path, b"/services").is_some()
            || is_for_dashboard(path))
}

/// Whether a request is for these routes, and may wait for a change.
pub(crate) fn is_waiting(request: &Request) -> bool {
    is_addressed(request) && is_read(request) && query::has(request, "wait")
}

/// Whether the response to a read of these routes is a list.
pub(crate) fn is_list(request: &Request) -> bool {
    below(&request.path, b"/kv").is_none() || query::has(request, "prefix")
}

pub(crate) fn is_read(request: &Request) -> bool {
    matches!(request.method, Method::Get | Method::Head)
}

/// The v3 method under which a request is counted, traced and logged.
fn route_of(request: &Request) -> super::method::Route {
    let path: &[u8] = match request.method {
        Method::Put => b"/kv/put",
        Method::Delete => b"/kv/deleterange",
        _ if query::has(request, "wait") => b"/watch",
        _ => b"/kv/range",
    };
    super::route_of_path(path).expect("the gateway has these paths")
}

impl HttpApi {
    pub(crate) fn serves(&self, request: &Request, view: View<'_>) -> bool {
        (is_addressed(request) || request.path == "/openapi.json")
            && view.options.v3.gateway
            && match is_for_dashboard(&request.path) {
                true => view.options.ui != Ui::Off && is_read(request),
                false => self.options.is_enabled,
            }
    }

    /// Begins a request that it [serves](Self::serves).
    pub(crate) fn begin(&self, request: &Request, origins: &Origins, view: View<'_>) -> Begun {
        let is_own = is_for_dashboard(&request.path);
        if is_own && let Some(refusal) = page::check_host(request, &request.path, view) {
            return respond(refusal);
        }
        let is_foreign = origins.is_foreign(request);
        let is_shared = !is_foreign && !is_own && !view.options.cors.is_empty();
        let style = response::Style {
            origin: is_shared.then(|| origins.allowed(request)).flatten(),
            is_for_dashboard: request.headers.first("x-quorra-ui").is_some(),
        };
        let revision = view.replica.state().revision();
        let result = match request.method {
            _ if is_foreign => Err(Error::ForeignOrigin),
            Method::Options => {
                let allowed = parse::allowed_methods(&request.path);
                Ok(response::empty(204, revision).with("Allow", allowed))
            }
            _ if request.path == "/openapi.json" && is_read(request) => {
                Ok(response::json(Bytes::from_static(DESCRIPTION.as_bytes()), revision))
            }
            _ if style.is_for_dashboard && !is_read(request) && view.options.ui != Ui::Edit => {
                Err(Error::ReadOnlyDashboard)
            }
            _ => match parse::operation(request, &self.options, view.options.request_bytes_max) {
                Ok(operation) => return self.start(operation, request, style, view),
                Err(error) => Err(error),
            },
        };
        respond(style.finish(result, revision))
    }

    fn start(
        &self,
        operation: Operation,
        request: &Request,
        style: response::Style,
        view: View<'_>,
    ) -> Begun {
        let number = self.requests.fetch_add(1, Ordering::Relaxed);
        let port = Port::new(view);
        let credential = client::credential(&request.headers, &self.options, view);
        let client = Client::new(port.clone(), credential, number);
        let mut task = Task::new(port, &operation, request, style, view);
        match task::check_member(operation.is_stale, view) {
            Ok(()) => task.start(perform(client, operation), view),
            Err(error) => (task.end(Err(error), view), None),
        }
    }

    /// Describes a request for the audit log. None unless this API serves it and it is for keys or services.
    pub(crate) fn describe(&self, request: &Request, view: View<'_>) -> Option<Description> {
        if !is_addressed(request)
            || !self.serves(request, view)
            || request.method == Method::Options
        {
            return None;
        }
        let route = route_of(request);
        let operation = parse::operation(request, &self.options, usize::MAX).ok();
        let keys = operation.map(|it| match it.action {
            _ if it.wait.is_some() => ("watch", it.keys),
            Action::Put { .. } | Action::Register(_) => ("put", it.keys),
            Action::Delete | Action::Deregister(_) => ("delete", it.keys),
            Action::Get { .. } | Action::List(_) | Action::Services(_) => ("get", it.keys),
        });
        Some(Description {
            method: (route.service.name, route.method.name),
            changes: route.changes(),
            keys,
            credential: client::credential(&request.headers, &self.options, view),
        })
    }
}

/// The rare paths are boxed, so that a plain read or write stays a small future.
async fn perform(mut client: Client, operation: Operation) -> Result<Response, Error> {
    let (client, Operation { keys, action, conditions, wait, is_stale }) = (&mut client, operation);
    if let Some(wait) = wait {
        let health = if let Action::Services(it) = &action { it.health_keys() } else { None };
        let waited = Box::pin(wait.for_change(client, &keys, health, is_stale)).await?;
        if let wait::Waited::UnchangedAt(revision) = waited {
            return Ok(response::empty(304, revision));
        }
    }
    match action {
        Action::Get { revision } => keys::get(client, keys, revision, is_stale, &conditions).await,
        Action::List(page) => Box::pin(keys::list(client, keys, page, is_stale)).await,
        Action::Put { key, value, ttl: None } => keys::put(client, key, value, &conditions).await,
        Action::Put { key, value, ttl: Some(ttl) } => {
            Box::pin(keys::put_with_ttl(client, key, value, ttl, &conditions)).await
        }
        Action::Delete => keys::delete(client, keys, &conditions).await,
        Action::Services(query) => Box::pin(services::list(client, keys, *query, is_stale)).await,
        Action::Register(instance) => Box::pin(services::register(client, *instance)).await,
        Action::Deregister(keys) => Box::pin(services::deregister(client, *keys)).await,
    }
}
