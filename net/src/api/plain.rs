//! The endpoints of neither API: `/version`, `/metrics`, `/debug/vars`, and what a peer listener
//! answers to HTTP.

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::raft::RoleName;
use quorra_core::replica::{Reply, Status};

use super::health::Reasons;
use super::{Begun, Errand, Exchange, Outcome, View, health, metrics, v2, v3};
use crate::api::{VERSION, respond};
use crate::go::http::{method_not_allowed, not_found, plain_error};
use crate::http::{Method, Request, Response};
use crate::machine::Level;

/// The maximum body size of a request that sets the log level.
const LEVEL_BYTES_MAX: usize = 4 << 10;

/// Begins a request that arrived on a client listener. `path` is decoded and clean.
pub(super) fn begin(request: &Request, path: &[u8], view: View<'_>) -> Begun {
    let answer: fn(&Request, View<'_>) -> Begun = match path {
        b"/health" if view.options.v2 => |it, view| health::begin(it, Reasons::Rarely, view),
        b"/health" => |it, view| health::begin(it, Reasons::Always, view),
        b"/version" => |_, view| respond(version(view)),
        b"/metrics" => return metrics::begin(),
        b"/debug/vars" => |_, _| (Outcome::Run(Errand::Measure), Some(Box::new(Variables))),
        b"/config/local/log" => return log_level(request, view),
        _ => return health::probe(request, path, view),
    };
    match request.method {
        Method::Get => answer(request, view),
        _ => respond(method_not_allowed("GET")),
    }
}

/// Sets the log level, with the endpoint and level names of etcd 3.4. The endpoint is
/// unauthenticated, so it is refused while authentication is enabled: an attacker could silence the
/// log.
fn log_level(request: &Request, view: View<'_>) -> Begun {
    if request.method != Method::Put {
        return respond(method_not_allowed("PUT"));
    }
    if !v2::is_open(view) || !v3::are_open(view) {
        return respond(v2::message(
            403,
            "The log level cannot be changed while authentication is enabled. Restart the member \
             with --log-level",
        ));
    }
    if request.body.len() > LEVEL_BYTES_MAX {
        return respond(v2::message(400, "Invalid json body"));
    }
    let Some(name) = log_level_name(&request.body) else {
        return respond(v2::message(400, "Invalid json body"));
    };
    let level = match name.to_uppercase().as_str() {
        "CRITICAL" | "C" | "ERROR" | "0" | "E" => Level::Error,
        "WARNING" | "1" | "W" => Level::Warn,
        "NOTICE" | "2" | "N" | "INFO" | "3" | "I" => Level::Info,
        "DEBUG" | "4" | "D" | "TRACE" | "5" | "T" => Level::Debug,
        _ => return respond(v2::message(400, &format!("Invalid log level {name}"))),
    };
    (Outcome::Run(Errand::LogLevel(level)), Some(Box::new(LogLevelSet)))
}

/// The field `Level` of the first JSON value, spelt in whatever case (Go); empty if there is none.
fn log_level_name(body: &[u8]) -> Option<String> {
    let mut values = serde_json::Deserializer::from_slice(body).into_iter();
    match values.next()?.ok()? {
        serde_json::Value::Null => Some(String::new()),
        serde_json::Value::Object(fields) => {
            let level =
                fields.into_iter().rev().find(|(name, _)| name.eq_ignore_ascii_case("level"));
            match level {
                None | Some((_, serde_json::Value::Null)) => Some(String::new()),
                Some((_, serde_json::Value::String(level))) => Some(level),
                Some(_) => None,
            }
        }
        _ => None,
    }
}

#[derive(Debug)]
struct LogLevelSet;

impl Exchange for LogLevelSet {
    fn on_reply(&mut self, _reply: Reply, _view: View<'_>) -> Outcome {
        unreachable!("setting a level asks nothing of the replica")
    }

    fn on_errand(&mut self, _view: View<'_>) -> Outcome {
        Outcome::Respond(Response::new(204, Bytes::new()))
    }
}

/// Begins an HTTP request that arrived on a peer listener, from an operator or from etcd's own tools.
pub(super) fn begin_peer(request: &Request, path: &[u8], view: View<'_>) -> Begun {
    if is_from_removed_etcd(request, path, view) {
        // Status 410 makes the etcd member exit, but only if the response also names a compatible server
        // version.
        return respond(plain_error(410, "removed member").with("X-Server-Version", VERSION));
    }
    if path == b"/raft" || path.starts_with(b"/raft/") {
        return respond(plain_error(
            412,
            "this member runs Quorra, which does not support etcd's peer protocol",
        ));
    }
    if path == b"/members" {
        return match request.method {
            Method::Get => respond(members(view)),
            _ => respond(method_not_allowed("GET")),
        };
    }
    match path {
        b"/version" | b"/health" => begin(request, path, view),
        _ => respond(not_found()),
    }
}

/// Whether the request is from an etcd member that was removed, for example when Quorra took over another
/// member's data directory with `--force-new-cluster`.
fn is_from_removed_etcd(request: &Request, path: &[u8], view: View<'_>) -> bool {
    let id = |name| {
        u64::from_str_radix(std::str::from_utf8(request.headers.first(name)?).ok()?, 16).ok()
    };
    let membership = view.replica.membership();
    path.starts_with(b"/raft/stream/")
        && id("x-etcd-cluster-id") == Some(membership.cluster.0)
        && id("x-server-from").is_some_and(|it| membership.removed.contains(&MemberId(it)))
}

fn json(status: u16, body: String) -> Response {
    Response::new(status, body).with("Content-Type", &b"application/json"[..])
}

fn version(view: View<'_>) -> Response {
    let cluster = view.replica.cluster_version().unwrap_or("not_decided");
    json(200, format!("{{\"etcdserver\":\"{VERSION}\",\"etcdcluster\":\"{cluster}\"}}"))
}

/// The list that a joining etcd member reads; the ids are numbers here, not text.
fn members(view: View<'_>) -> Response {
    if !view.replica.knows_members() {
        return plain_error(503, super::not_joined(view));
    }
    let membership = view.replica.membership();
    let list = membership.members.values().map(|member| {
        let mut fields = serde_json::json!({
            "id": member.id.0,
            "peerURLs": member.peer_urls,
        });
        // The name and the client URLs are unknown until the member has started.
        if !member.name.is_empty() {
            fields["name"] = member.name.as_str().into();
        }
        if !member.client_urls.is_empty() {
            fields["clientURLs"] = member.client_urls.clone().into();
        }
        if member.is_learner {
            fields["isLearner"] = true.into();
        }
        fields
    });
    let body = serde_json::Value::from_iter(list).to_string();
    json(200, format!("{body}\n")).with("X-Etcd-Cluster-Id", membership.cluster.to_string())
}

/// The role in the words of etcd's statistics.
fn role(status: &Status) -> &'static str {
    match status.role {
        RoleName::Follower => "StateFollower",
        RoleName::PreCandidate => "StatePreCandidate",
        RoleName::Candidate => "StateCandidate",
        RoleName::Leader => "StateLeader",
    }
}

#[derive(Debug)]
struct Variables;

impl Exchange for Variables {
    fn on_reply(&mut self, _reply: Reply, _view: View<'_>) -> Outcome {
        unreachable!("variables ask nothing of the replica")
    }

    fn on_errand(&mut self, view: View<'_>) -> Outcome {
        Outcome::Respond(variables(view))
    }
}

/// Go's `expvar`, as far as it means something here; `Alloc` is the state's logical size.
fn variables(view: View<'_>) -> Response {
    let status = view.replica.status();
    let leader = status.leader.map_or_else(|| "0".to_owned(), |leader| leader.to_string());
    let raft = serde_json::json!({
        "id": status.member.to_string(),
        "term": status.term.0,
        "commit": status.commit_index.0,
        "lead": leader,
        "raftState": role(&status),
        "applied": status.applied_index.0,
    });
    let body = format!(
        "{{\n\"cmdline\": {},\n\"file_descriptor_limit\": {},\n\"memstats\": {},\n\
         \"raft.status\": {raft},\n\"settings\": {}\n}}\n",
        serde_json::json!(view.options.command_line),
        view.options.file_descriptor_limit,
        serde_json::json!({
            "Alloc": status.state_bytes,
            "Sys": view.statistics.measured.virtual_bytes,
            "HeapInuse": view.statistics.measured.resident_bytes,
        }),
        serde_json::json!(view.statistics.settings),
    );
    Response::new(200, body).with("Content-Type", &b"application/json; charset=utf-8"[..])
}
