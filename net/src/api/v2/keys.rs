//! `/v2/keys`: turns an HTTP request into a request to the replica, and the replies into a response.

use bytes::{Bytes, BytesMut};
use quorra_core::identity::ClusterId;
use quorra_core::limits;
use quorra_core::replica::{Header, Read, Reply, Request as ReplicaRequest, Response as Content};
use quorra_core::store::command;
use quorra_core::store::v2::{Action, Event, Listing, Path};
use quorra_core::time::{Duration, Instant, WallTime};

use super::errors::{Code, KeysError};
use super::json;
use super::listing::Printer;
use super::parameters::Ask;
use super::quotation::Quotation;
use super::watcher::Watcher;
use crate::api::respond;
use crate::api::{Begun, Exchange, Outcome, View};
use crate::go::http::method_not_allowed;
use crate::http::{Body, Method, Request, Response};
use crate::statistics::KeysMethod;

/// The number of headers of a successful response, including the CORS headers.
const FIELDS: usize = 8;
/// The maximum size of the variable header values: a cluster ID and three numbers.
const FIELDS_BYTES: usize = 16 + 3 * 20;

/// Begins a key request. `key` is the path after `/v2/keys`.
pub(super) fn begin(request: &Request, key: &[u8], view: View<'_>) -> Begun {
    let allowed = [Method::Head, Method::Get, Method::Put, Method::Post, Method::Delete];
    if !allowed.contains(&request.method) {
        return respond(method_not_allowed("HEAD,GET,PUT,POST,DELETE"));
    }
    match ask(request, key) {
        Ok((replica_request, kind)) => {
            let method = counted_as(&request.method, &replica_request);
            view.statistics.requests.keys[method as usize].received.count();
            if let Some(response) = at_once(&replica_request, view) {
                view.statistics.requests.keys[method as usize].answered(200, Duration::ZERO);
                return respond(response);
            }
            if matches!(kind, Kind::Watch { .. }) {
                view.statistics.requests.watches.count();
            }
            let exchange = KeysExchange { method, began: view.now.monotonic, kind };
            (Outcome::Ask(Box::new(replica_request)), Some(Box::new(exchange)))
        }
        Err(refusal) => respond(refusal.response(view.replica.membership().cluster)),
    }
}

/// The fast path for the most common read, a local GET of one key, which needs no exchange.
fn at_once(replica_request: &ReplicaRequest, view: View<'_>) -> Option<Response> {
    let ReplicaRequest::Read(Read::V2Get { get, quorum: false }) = replica_request else {
        return None;
    };
    if !view.replica.state().client_limits().is_empty() {
        return None;
    }
    let event = view.statistics.top.unless_sampled(|| view.replica.v2_file(&get.path))?;
    let fields = success(&view.replica.header(), event.index, view.replica.membership().cluster);
    Some(answer(&event, false, view.replica.time(view.now), fields))
}

/// How the request is counted.
fn counted_as(method: &Method, replica_request: &ReplicaRequest) -> KeysMethod {
    match method {
        Method::Get
            if matches!(
                replica_request,
                ReplicaRequest::Read(Read::V2Get { quorum: true, .. })
            ) =>
        {
            KeysMethod::QuorumGet
        }
        Method::Put => KeysMethod::Put,
        Method::Post => KeysMethod::Post,
        Method::Delete => KeysMethod::Delete,
        Method::Head => KeysMethod::Head,
        _ => KeysMethod::Get,
    }
}

fn ask(request: &Request, key: &[u8]) -> Result<(ReplicaRequest, Kind), KeysError> {
    let path = Path::clean(key);
    let depth = path.depth();
    let ask = Ask::parse(request, path)?;
    if depth > limits::V2_PATH_DEPTH_MAX {
        return Err(KeysError::early(Code::INVALID_FORM, "key has too many components"));
    }
    Ok(match ask {
        Ask::Write { write, brief } => {
            (ReplicaRequest::Write(command::Body::V2(write)), Kind::Answer { brief })
        }
        Ask::Get { get, quorum } => {
            (ReplicaRequest::Read(Read::V2Get { get, quorum }), Kind::Answer { brief: false })
        }
        Ask::Watch(watch) => {
            let stream = watch.stream;
            (
                ReplicaRequest::Read(Read::V2Watch(watch)),
                Kind::Watch { stream, watcher: Watcher::default() },
            )
        }
    })
}

/// A keys request that waits.
#[derive(Debug)]
struct KeysExchange {
    method: KeysMethod,
    began: Instant,
    kind: Kind,
}

/// What it waits for.
#[derive(Debug)]
enum Kind {
    /// For a single reply. With `brief` (`noValueOnSuccess`), a successful response omits the nodes.
    Answer { brief: bool },
    /// For room to print more of its answer.
    Listing(Printer),
    /// For events. A stream's answer never ends by itself.
    Watch { stream: bool, watcher: Watcher },
}

impl Exchange for KeysExchange {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        let outcome = match reply.outcome {
            Ok(Content::V2Listing(listing)) => self.begin_listing(listing, &reply.header, view),
            _ => self.kind.answered(reply, view),
        };
        if let Outcome::Respond(response) = &outcome
            && !matches!(response.body, Body::Stream)
        {
            let (took, requests) =
                (view.now.monotonic.since(self.began), &view.statistics.requests);
            requests.keys[self.method as usize].answered(response.status, took);
            if matches!(self.method, KeysMethod::Put | KeysMethod::Post | KeysMethod::Delete) {
                requests.changes.count(took);
            }
        }
        outcome
    }

    fn on_pull(&mut self, bytes: usize, view: View<'_>) -> Outcome {
        match &mut self.kind {
            Kind::Listing(printer) => printer.next(view.replica.state().v2(), bytes),
            Kind::Watch { watcher, .. } => watcher.on_pull(bytes, view),
            Kind::Answer { .. } => unreachable!("its answer is not asked for in pieces"),
        }
    }

    fn held_bytes(&self) -> usize {
        match &self.kind {
            Kind::Watch { watcher, .. } => watcher.held_bytes(),
            Kind::Answer { .. } | Kind::Listing(_) => 0,
        }
    }
}

impl KeysExchange {
    /// Starts the response to a large read. The body is produced as the client reads it, and not at
    /// all for HEAD.
    fn begin_listing(&mut self, listing: Box<Listing>, header: &Header, view: View<'_>) -> Outcome {
        let fields = success(header, header.v2_index, view.replica.membership().cluster);
        let body = match self.method {
            KeysMethod::Head => Body::Untold,
            _ => Body::Pulled,
        };
        self.kind = Kind::Listing(Printer::new(listing, view.replica.time(view.now)));
        Outcome::Respond(Response { body, ..fields })
    }
}

impl Kind {
    fn answered(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        let cluster = view.replica.membership().cluster;
        let refused = |refusal: KeysError| Outcome::Respond(refusal.response(cluster));
        match (reply.outcome, self) {
            (Err(failure), _) => refused(KeysError::of_failure(failure)),
            (Ok(Content::V2(Err(error))), _) => refused(KeysError::of_store(error)),
            (Ok(Content::V2(Ok(event))), Self::Answer { brief }) => {
                let fields = success(&reply.header, event.index, cluster);
                Outcome::Respond(answer(&event, *brief, view.replica.time(view.now), fields))
            }
            (Ok(Content::V2Watching), Self::Watch { .. }) => {
                let fields = success(&reply.header, reply.header.v2_index, cluster);
                Outcome::Respond(Response { body: Body::Stream, ..fields })
            }
            (Ok(Content::V2Event(event)), Self::Watch { watcher, .. }) => {
                watcher.on_event(event, view)
            }
            // A streaming watch that gets no more events stays open, as in etcd.
            (Ok(Content::V2WatchEnd), Self::Watch { stream: true, .. }) => Outcome::Wait,
            // The response ends without an error. If the server has canceled the watch, the client learns the
            // reason from its next request.
            (Ok(Content::V2WatchEnd | Content::V2WatchCut), Self::Watch { watcher, .. }) => {
                watcher.on_end()
            }
            (Ok(other), _) => unreachable!("{other:?} does not answer a keys request"),
        }
    }
}

/// A successful response with its headers, and no body yet.
fn success(header: &Header, index: u64, cluster: ClusterId) -> Response {
    // All header values share one allocation.
    let mut text = BytesMut::with_capacity(FIELDS_BYTES);
    json::put_hexadecimal(&mut text, cluster.0);
    let numbers = [index, header.commit_index.0, header.term.0];
    let ends = numbers.map(|number| {
        let end = text.len();
        json::put_number(&mut text, number);
        end
    });
    let mut text = text.freeze();
    let [cluster_end, index_end, commit_end] = ends;
    let mut headers = Vec::with_capacity(FIELDS);
    headers.extend([
        ("Content-Type", Bytes::from_static(b"application/json")),
        ("X-Etcd-Cluster-Id", text.split_to(cluster_end)),
        ("X-Etcd-Index", text.split_to(index_end - cluster_end)),
        ("X-Raft-Index", text.split_to(commit_end - index_end)),
        ("X-Raft-Term", text),
    ]);
    Response { headers, ..Response::new(200, Bytes::new()) }
}

fn answer(event: &Event, brief: bool, now: WallTime, fields: Response) -> Response {
    let shortened = matches!(
        event.action,
        Action::Set | Action::Create | Action::Update | Action::CompareAndSwap
    );
    let body = Quotation::of_event(event, brief && shortened, now);
    let status = if event.created { 201 } else { 200 };
    Response { status, body, ..fields }
}
