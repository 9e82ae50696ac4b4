//! The audit record of one request, gathered while it is served.
//!
//! It is built from keys, names and status codes only. Error messages are left out, because they can
//! quote values.
//!
//! A *call* (a client's RPC or HTTP request) makes requests to the replica, which holds Raft and the stores.
//! A *reply* comes from the replica, and a *response* goes to the client.

mod http_api;

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra_core::replica::{Credential, Failure, Read, Replica, Reply, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v2;
use quorra_core::store::v3::{self, Answer};

use super::nesting::Nesting;
use super::{AuditLevel, put, put_raw, put_word};
use crate::api::v3::{describe, rejects_credentials};
use crate::api::{View, discovery};
use crate::go::http::decoded;
use crate::grpc::Code;
use crate::host::accesses::{self, Operation};
use crate::host::event_log;
use crate::host::identity::{User, cut, is_denial};
use crate::http::{self, Method};

/// A longer key is cut, and marked as truncated.
const KEY_BYTES_MAX: usize = 1 << 10;
/// Once the ranges of a record are this long, further ones are only counted.
const RANGES_BYTES_MAX: usize = 512 << 10;

#[derive(Debug)]
pub(in crate::host) struct Record {
    route: Route,
    level: AuditLevel,
    /// JSON: the items of `ranges`.
    ranges: Vec<u8>,
    ranges_omitted: u64,
    nesting: Option<Box<Nesting>>,
    /// `ranges` was filled from a request to the replica, so the call's later requests add nothing.
    has_ranges: bool,
    /// JSON: the fields that say what an administrative request changes.
    details: Vec<u8>,
    outcome: Outcome,
    has_reply: bool,
    /// The gRPC code or HTTP status of the response.
    status: Option<Cow<'static, str>>,
    revision: Option<i64>,
    succeeded: Option<bool>,
    deleted: u64,
    /// The watch that is being created.
    watch: Option<i64>,
    is_written: bool,
    /// None unless the request uses Quorra's HTTP API (`/kv`, `/services`).
    steps: Option<http_api::Steps>,
}

#[derive(Clone, Debug)]
enum Route {
    V3 {
        service: &'static str,
        method: &'static str,
    },
    /// The HTTP method and the path, without a key.
    V2(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// Nothing has been decided. If the call ends now, it was canceled.
    Open,
    /// A write may have been proposed.
    Unknown,
    Ok,
    Denied,
    Throttled,
    Failed,
}

impl Record {
    /// None for a request outside the APIs, such as `/health` and `/metrics`.
    pub(in crate::host) fn begin(
        request: &http::Request,
        view: View<'_>,
    ) -> Option<(Box<Self>, User)> {
        let path = decoded(&request.path)?;
        if let Some((service, method, changes, credential)) = describe(request, &path, view) {
            let level = match (service, method) {
                ("etcdserverpb.Auth", _) | (_, "Snapshot" | "Defragment" | "Compact") => {
                    AuditLevel::Admin
                }
                _ if !changes || method == "LeaseKeepAlive" => AuditLevel::All,
                (
                    "etcdserverpb.KV"
                    | "etcdserverpb.Lease"
                    | "v3lockpb.Lock"
                    | "v3electionpb.Election",
                    _,
                ) => AuditLevel::Writes,
                _ => AuditLevel::Admin,
            };
            let user = user_of(credential, view.replica);
            return Some((Box::new(Self::new(Route::V3 { service, method }, level)), user));
        }
        let reads = matches!(request.method, Method::Get | Method::Head | Method::Options);
        let serves_discovery = view.options.discovery_service;
        let registered = serves_discovery.then(|| discovery::key_of(&path)).flatten();
        let key = registered.as_deref().or_else(|| path.strip_prefix(b"/v2/keys"));
        let key_level = if reads { AuditLevel::All } else { AuditLevel::Writes };
        let (route, level): (&[u8], _) = match key {
            Some(_) if registered.is_some() => (b"/TOKEN", key_level),
            Some(_) => (b"/v2/keys", key_level),
            None if serves_discovery && *path == *b"/new" => (b"/new", AuditLevel::Writes),
            None if path.starts_with(b"/rejoin/") => (b"/rejoin", AuditLevel::Admin),
            None if !path.starts_with(b"/v2/") && !path.starts_with(b"/config/") => return None,
            None if reads && !path.starts_with(b"/v2/auth") => (&path, AuditLevel::All),
            None => (&path, AuditLevel::Admin),
        };
        let method = [request.method.token(), b" ", route].concat();
        let mut record = Self::new(Route::V2(cut(&String::from_utf8_lossy(&method)).into()), level);
        // Take the key from the URL, because the request may be answered or denied without the replica.
        if let Some(key) = key {
            let write = if request.method == Method::Delete { "delete" } else { "put" };
            record.add_range(
                if reads { "get" } else { write },
                (v2::Path::clean(key).as_bytes(), &[]),
                |_| {},
            );
        }
        Some((Box::new(record), User::Unknown))
    }

    fn new(route: Route, level: AuditLevel) -> Self {
        Self {
            route,
            level,
            ranges: Vec::new(),
            ranges_omitted: 0,
            nesting: None,
            has_ranges: false,
            details: Vec::new(),
            outcome: Outcome::Open,
            has_reply: false,
            status: None,
            revision: None,
            succeeded: None,
            deleted: 0,
            watch: None,
            is_written: false,
            steps: None,
        }
    }

    fn is_v2(&self) -> bool {
        matches!(self.route, Route::V2(_))
    }

    fn keeps_alive(&self) -> bool {
        matches!(self.route, Route::V3 { method: "LeaseKeepAlive", .. })
    }

    pub(super) fn level(&self) -> AuditLevel {
        if self.outcome == Outcome::Denied { AuditLevel::Admin } else { self.level }
    }

    /// The call has a request for the replica. In a watch stream, each new watch begins a new record.
    pub(in crate::host) fn on_request(
        &mut self,
        request: &Request,
        is_watch_stream: bool,
        replica: &Replica,
    ) {
        if self.steps.is_some() {
            return self.on_step(request);
        }
        match request.asked() {
            Request::Read(Read::V3Watch { number, .. }) if is_watch_stream => {
                *self = Self { watch: Some(*number), ..Self::new(self.route.clone(), self.level) };
            }
            _ if self.is_written => return,
            Request::Read(Read::V3ReadTxn { .. } | Read::Alarms(_)) if !self.has_reply => {
                self.level = AuditLevel::All;
            }
            other if self.details.is_empty() => put_details(&mut self.details, other, replica),
            _ => {}
        }
        if !self.has_ranges {
            self.nesting = Nesting::of(request);
            accesses::for_each(request, &mut |operation, branch| self.add(operation, branch));
        }
    }

    pub(in crate::host) fn add(&mut self, operation: Operation<'_>, branch: Option<bool>) {
        if !std::mem::replace(&mut self.has_ranges, true) {
            self.ranges.clear();
        }
        self.add_range(operation.name(), operation.bounds(), |out| {
            branch
                .iter()
                .for_each(|it| put(out, "branch", if *it { "success" } else { "failure" }));
            if let Operation::Put(v3::Put { lease: Some(Some(lease)), .. }) = operation {
                put_lease(out, *lease);
            }
            if operation.is_recursive() {
                put(out, "recursive", true);
            }
        });
    }

    fn add_range(
        &mut self,
        operation: &str,
        (key, end): (&[u8], &[u8]),
        put_more: impl FnOnce(&mut Vec<u8>),
    ) {
        let out = &mut self.ranges;
        if out.len() >= RANGES_BYTES_MAX {
            self.ranges_omitted += 1;
            return;
        }
        let start = if out.is_empty() { "{\"op\":\"" } else { ",{\"op\":\"" };
        out.reserve(128);
        put_raw(out, [start, operation, "\""]);
        put_key(out, ["key", "key_base64"], key);
        if !end.is_empty() {
            put_key(out, ["range_end", "range_end_base64"], end);
        }
        if key.len().max(end.len()) > KEY_BYTES_MAX {
            put(out, "truncated", true);
        }
        put_more(out);
        self.nesting.iter_mut().for_each(|nesting| nesting.ends.push(out.len()));
        out.push(b'}');
    }

    /// Notes that the request is being passed to the replica, after which a write may take effect.
    pub(in crate::host) fn on_submit(&mut self, request: &Request) {
        if request.is_write() && !self.is_in_auxiliary_step()
            || matches!(request.asked(), Request::TransferLeadership(_) | Request::FinalizeUpgrade)
        {
            self.outcome = Outcome::Unknown;
        }
    }

    /// Notes a reply. Returns true if the record must be written now, because no HTTP response will complete
    /// it. That applies to a new watch or a denied keep-alive on an open stream.
    pub(in crate::host) fn on_reply(&mut self, reply: &Reply) -> bool {
        match &reply.outcome {
            _ if self.is_in_auxiliary_step() => return false,
            // A keep-alive stream is logged once, but each later denial gets a record of its own.
            _ if self.is_written && self.keeps_alive() && is_denial(reply) => {
                *self =
                    Self { outcome: Outcome::Denied, ..Self::new(self.route.clone(), self.level) };
                return true;
            }
            _ if self.is_written || self.keeps_alive() && self.outcome == Outcome::Denied => {
                return false;
            }
            Ok(Response::V3Hits(_)) => return false,
            Ok(Response::V3WatchDenied { number, .. })
                if self.watch.is_some_and(|it| it != *number) =>
            {
                return false;
            }
            Ok(Response::V3(Ok(answer))) => {
                (self.revision, self.deleted) = (Some(answer.revision()), deleted(answer));
                if let Answer::Txn { succeeded, .. } = answer {
                    self.succeeded.get_or_insert(*succeeded);
                    if let Some(nesting) = self.nesting.take() {
                        self.ranges = nesting.mark(&self.ranges, answer);
                    }
                }
            }
            Ok(Response::V2(Ok(event))) => {
                self.revision = Some(event.index.cast_signed());
                // A POST names only the directory, so log the key that it has created instead.
                let is_post = matches!(&self.route, Route::V2(it) if it.starts_with("POST"));
                if event.action == v2::Action::Create && is_post {
                    self.ranges.clear();
                    self.add_range("put", (event.node.path.as_bytes(), &[]), |_| {});
                }
            }
            Ok(Response::Lease(Some(time))) if self.details.is_empty() => {
                put_lease(&mut self.details, time.lease);
            }
            _ => {}
        }
        let may_have_happened = match reply.outcome {
            Err(Failure::Stopped | Failure::LeaderChanged | Failure::SlowTransfer)
            | Ok(Response::V3(Err(v3::Error::AnswerTooLarge))) => true,
            Err(failure) => failure.is_of_cluster(),
            Ok(_) => false,
        };
        self.has_reply = true;
        self.outcome = match reply.outcome {
            _ if is_denial(reply) => Outcome::Denied,
            _ if may_have_happened && self.outcome == Outcome::Unknown => Outcome::Unknown,
            Err(Failure::TooManyRequests) => Outcome::Throttled,
            Err(_) => Outcome::Failed,
            Ok(_) if self.watch.is_some() => Outcome::Ok,
            Ok(_) => Outcome::Open,
        };
        self.watch.is_some()
    }

    /// Completes the record, with the response if there is one. False if it is written already.
    pub(in crate::host) fn end(
        &mut self,
        response: Option<&http::Response>,
        replica: &Replica,
    ) -> bool {
        // The record of a new watch is completed only by the replica's reply, because a response may belong
        // to another watch on the same stream.
        if self.is_written || self.watch.is_some() && response.is_some() {
            return false;
        }
        self.is_written = true;
        if let Some(response) = response {
            let mut fields = response.headers.iter();
            let code =
                fields.find(|(name, _)| *name == "grpc-status").map(|(_, it)| Code::read(it));
            // For a v2 key, 403 is not a denial: the store returns it for a write to a directory.
            let is_of_store = self.is_v2() && self.has_ranges;
            self.outcome = match (self.outcome, code, response.status) {
                (Outcome::Open, Some(Code::PermissionDenied | Code::Unauthenticated), _)
                | (Outcome::Open, _, 401) => Outcome::Denied,
                (Outcome::Open, _, 403) if !is_of_store => Outcome::Denied,
                (Outcome::Open, ..) if !self.is_v2() && rejects_credentials(response) => {
                    Outcome::Denied
                }
                (Outcome::Open, None, ..300) => Outcome::Ok,
                (Outcome::Open, ..) => Outcome::Failed,
                (decided, ..) => decided,
            };
            let http = || (response.status >= 300).then(|| response.status.to_string().into());
            self.status = code.map(|code| Code::NAMES[code as usize].into()).or_else(http);
        }
        self.end_steps(response.map(|it| it.status));
        let (state, is_v2) = (replica.state(), self.is_v2());
        self.revision.get_or_insert_with(|| {
            if is_v2 { state.v2().index().cast_signed() } else { state.revision() }
        });
        true
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        match &self.route {
            Route::V3 { service, method } => {
                put_raw(out, [",\"method\":\"/", service, "/", method, "\""]);
            }
            Route::V2(route) => put(out, "method", route),
        }
        out.extend_from_slice(b",\"ranges\":[");
        out.extend_from_slice(&self.ranges);
        out.push(b']');
        out.extend_from_slice(&self.details);
        let outcome = match self.outcome {
            Outcome::Open => "canceled",
            Outcome::Unknown => "unknown",
            Outcome::Ok => "ok",
            Outcome::Denied => "denied",
            Outcome::Throttled => "throttled",
            Outcome::Failed => "failed",
        };
        put_word(out, "outcome", outcome);
        self.status.iter().for_each(|status| put(out, "status", status));
        self.succeeded.iter().for_each(|succeeded| put(out, "succeeded", succeeded));
        for (name, count) in [("deleted", self.deleted), ("ranges_omitted", self.ranges_omitted)] {
            if count > 0 {
                put(out, name, count);
            }
        }
        put(out, "revision", self.revision);
    }
}

fn user_of(credential: Credential, replica: &Replica) -> User {
    let Credential::Token(token) = credential else { return User::Unknown };
    let mut user = User::Token(token);
    user.resolve(replica);
    user
}

/// Appends a key as text, or in base64 under the second name if it is not UTF-8.
fn put_key(out: &mut Vec<u8>, [name, binary_name]: [&str; 2], key: &[u8]) {
    let shown = &key[..key.len().min(KEY_BYTES_MAX)];
    match std::str::from_utf8(shown) {
        Ok(text) => put(out, name, text),
        Err(error) if shown.len() < key.len() && error.error_len().is_none() => {
            put(out, name, String::from_utf8_lossy(&shown[..error.valid_up_to()]));
        }
        Err(_) => put(out, binary_name, STANDARD.encode(shown)),
    }
}

fn put_lease(out: &mut Vec<u8>, lease: v3::LeaseId) {
    put(out, "lease", format!("{:016x}", lease.0));
}

/// Appends the target of an administrative or lease request. The field names are those of the member's
/// ordinary log line for the same change.
fn put_details(out: &mut Vec<u8>, request: &Request, replica: &Replica) {
    let fields = match request {
        Request::V3Auth { change, .. } => event_log::of_v3_auth(change).fields,
        Request::V2Auth { change, .. } => event_log::of_v2_auth(change).fields,
        Request::Write(Body::Membership(change)) => {
            event_log::of_membership(change, replica).fields
        }
        Request::Write(Body::Alarm(change)) => event_log::of_alarm(*change, replica).fields,
        Request::Write(Body::ClientLimit(change)) => event_log::of_limit(change).fields,
        Request::Write(Body::V3(v3::Write::Compact { revision, .. })) => {
            vec![("compact-revision", (*revision).into())]
        }
        Request::Write(Body::LeaseRevoke { lease, .. }) | Request::LeaseTime { lease, .. } => {
            return put_lease(out, *lease);
        }
        _ => return,
    };
    let fields = fields.into_iter().map(|(name, value)| {
        (name.to_owned(), value.as_str().map(|text| cut(text).into()).unwrap_or(value))
    });
    put(out, "target", serde_json::Map::from_iter(fields));
}

fn deleted(answer: &Answer) -> u64 {
    match answer {
        Answer::DeleteRange { deleted, .. } => *deleted,
        Answer::Txn { answers, .. } => answers.iter().map(deleted).sum(),
        _ => 0,
    }
}
