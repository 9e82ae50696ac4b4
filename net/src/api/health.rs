//! Health checks: `/health` for operators and load balancers, and the liveness and readiness probes
//! `/livez` and `/readyz`.

use quorra_core::replica::{Obstacle, Read, Reply, Request as ReplicaRequest};
use quorra_core::store::alarm::Kind;
use quorra_core::time::{Duration, Instant};

use super::{Begun, Exchange, Outcome, View, v3};
use crate::api::respond;
use crate::go::http::{method_not_allowed, not_found, plain_error};
use crate::http::{Method, Request, Response};

/// How long `/health` waits for the leader's confirmation (etcd: one second).
const HEALTH_TIMEOUT: Duration = Duration::from_secs(1);

/// The alarms, and what etcd calls them.
const ALARMS: [(Kind, &str); 2] = [(Kind::NoSpace, "NOSPACE"), (Kind::Corrupt, "CORRUPT")];

/// The values of a field of the query.
fn values<'a>(request: &'a Request, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let query = request.query.as_deref().unwrap_or_default();
    query.split(|byte| *byte == b'&').filter_map(move |field| {
        field.strip_prefix(name.as_bytes()).and_then(|rest| rest.strip_prefix(b"="))
    })
}

/// How long a member stays unhealthy after a message from its leader that it could not read.
const UNREADABLE_FOR: Duration = Duration::from_secs(5);

/// Why this member refuses clients, or cannot exchange messages with its leader.
///
/// A linearizable read would not reveal these faults: it needs only two kinds of peer message, and does not
/// use the separate peer connection for large messages.
fn serving_fault(view: View<'_>) -> Option<&'static str> {
    if let Some(reason) = super::refusal(view) {
        return Some(reason);
    }
    if view.replica.obstacles().any(|it| matches!(it, Obstacle::NoCommits(_))) {
        return Some("the leader cannot commit its entries");
    }
    let (me, now) = (view.replica.id(), view.now);
    let leader = view.replica.raft().leader().filter(|leader| *leader != me)?;
    let Some(peer) = view.statistics.peers.get(&leader).filter(|peer| peer.is_up) else {
        return Some("not connected to the leader");
    };
    if peer.unreadable_at.is_some_and(|at| now.monotonic.since(at) < UNREADABLE_FOR) {
        return Some("cannot read the messages of the leader");
    }
    // At every start, a member publishes its name and client URLs through Raft. Once that entry is applied,
    // the leader is known to accept this member's proposals.
    let is_published = view.replica.state().published_in(me) == Some(view.options.incarnation);
    let led_for = now.wall.0.saturating_sub(view.statistics.leader_since.0);
    let is_overdue = i128::from(led_for) > HEALTH_TIMEOUT.as_nanos().cast_signed();
    (!is_published && is_overdue).then_some("no proposal of this member has been committed")
}

/// Why a linearizable read would be refused, if so.
fn refusal(view: View<'_>) -> Option<&'static str> {
    super::refusal(view).or_else(|| view.replica.is_stalled().then_some(super::STALLED))
}

/// Whether the response of `/health` includes a `reason` (see the table in `front`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reasons {
    /// As etcd does since 3.5.
    Always,
    /// Only with alarms and on learners, because the recorded responses of etcd 3.4 have none.
    Rarely,
}

/// `/health`: a member is healthy if its leader can confirm a quorum, and no alarm is active except those
/// that the query excludes.
///
/// A new member must also have published its name and client URLs through Raft, because etcd serves nothing
/// before that.
pub(super) fn begin(request: &Request, reasons: Reasons, view: View<'_>) -> Begun {
    let counts = |name: &str| values(request, "exclude").all(|other| other != name.as_bytes());
    let alarms = view.replica.alarms();
    let is_active = |kind: &Kind| alarms.iter().any(|alarm| alarm.kind == *kind);
    let alarm = ALARMS.into_iter().find(|(kind, name)| is_active(kind) && counts(name));
    if let Some((_, name)) = alarm {
        view.statistics.requests.unhealthy.count();
        let text = format!(r#"{{"health":"false","reason":"ALARM {name}"}}"#);
        return respond(plain_error(503, &text));
    }
    // `?writable=true` lets a load balancer avoid this cluster while it still imports from etcd, and so
    // rejects writes. etcd ignores the parameter, so one check works for both.
    if view.replica.is_importing() && values(request, "writable").any(|value| value == b"true") {
        return respond(unhealthy("IMPORT NOT FINISHED", reasons, view));
    }
    // Liveness probes use this. If it needed a quorum, losing that would get all members restarted.
    if values(request, "serializable").any(|value| value == b"true") {
        return respond(healthy(reasons, view));
    }
    if let Some(reason) = refusal(view) {
        return respond(unhealthy(&format!("RANGE ERROR:{reason}"), reasons, view));
    }
    if view.replica.raft().leader().is_none() {
        return respond(unhealthy("RAFT NO LEADER", reasons, view));
    }
    if let Some(obstacle) = view.replica.import_obstacle() {
        return respond(unhealthy(&format!("RANGE ERROR:{obstacle}"), reasons, view));
    }
    let exchange = HealthCheck { deadline: view.now.monotonic + HEALTH_TIMEOUT, reasons };
    (Outcome::Ask(Box::new(ReplicaRequest::Read(Read::Barrier))), Some(Box::new(exchange)))
}

fn healthy(reasons: Reasons, view: View<'_>) -> Response {
    view.statistics.requests.healthy.count();
    let has_alarm = !view.replica.alarms().is_empty();
    let text = match reasons == Reasons::Always || has_alarm || view.replica.is_learner() {
        true => &br#"{"health":"true","reason":""}"#[..],
        false => &br#"{"health":"true"}"#[..],
    };
    Response::new(200, text).with("Content-Type", &b"text/plain; charset=utf-8"[..])
}

fn unhealthy(reason: &str, reasons: Reasons, view: View<'_>) -> Response {
    view.statistics.requests.unhealthy.count();
    match reasons {
        Reasons::Always => {
            plain_error(503, &format!(r#"{{"health":"false","reason":"{reason}"}}"#))
        }
        Reasons::Rarely => plain_error(503, r#"{"health":"false"}"#),
    }
}

#[derive(Debug)]
struct HealthCheck {
    deadline: Instant,
    reasons: Reasons,
}

impl Exchange for HealthCheck {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        Outcome::Respond(match reply.outcome {
            Ok(_) if view.replica.is_published() && view.replica.has_joined() => {
                match serving_fault(view) {
                    Some(fault) => unhealthy(&format!("RAFT ERROR:{fault}"), self.reasons, view),
                    None => healthy(self.reasons, view),
                }
            }
            Ok(_) => unhealthy("MEMBER NOT PUBLISHED", self.reasons, view),
            Err(failure) => {
                let reason = format!("RANGE ERROR:{}", v3::text_of(failure));
                unhealthy(&reason, self.reasons, view)
            }
        })
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.deadline)
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        Outcome::Respond(unhealthy("RANGE ERROR:context deadline exceeded", self.reasons, view))
    }
}

/// One check of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

/// Liveness needs only a serializable read. Readiness also needs a linearizable one.
const PROBES: [(&[u8], &[Check]); 2] = [
    (b"/livez", &[Check::SerializableRead]),
    (
        b"/readyz",
        &[
            Check::DataCorruption,
            Check::SerializableRead,
            Check::LinearizableRead,
            Check::NonLearner,
        ],
    ),
];

/// The place of `/readyz` in [`PROBES`].
const READINESS: usize = 1;

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }
}

/// For each check of each probe: the probe's name, the check's name, and its index in the statistics.
pub(super) fn checks() -> impl Iterator<Item = (&'static str, &'static str, usize)> {
    PROBES.into_iter().enumerate().flat_map(|(probe, (path, checks))| {
        let name = std::str::from_utf8(&path[1..]).expect("paths are text");
        checks.iter().map(move |check| (name, check.name(), place(probe, *check)))
    })
}

fn place(probe: usize, check: Check) -> usize {
    const CHECKS: usize = 4;
    probe * CHECKS + check as usize
}

/// `/livez`, `/readyz`, and each of their checks by itself.
pub(super) fn probe(request: &Request, path: &[u8], view: View<'_>) -> Begun {
    let probe =
        PROBES.into_iter().find_map(|(name, checks)| Some((path.strip_prefix(name)?, checks)));
    let checks: Vec<Check> = match probe {
        Some((b"", checks)) => {
            let excluded = |check: &Check| {
                values(request, "exclude").any(|name| name == check.name().as_bytes())
            };
            checks.iter().copied().filter(|check| !excluded(check)).collect()
        }
        Some(([b'/', name @ ..], checks)) => {
            let one = checks.iter().copied().find(|check| check.name().as_bytes() == name);
            one.into_iter().collect()
        }
        _ => return respond(not_found()),
    };
    if checks.is_empty() && probe.is_some_and(|(rest, _)| !rest.is_empty()) {
        return respond(not_found());
    }
    if request.method != Method::Get {
        return respond(method_not_allowed("GET"));
    }
    let query = request.query.as_deref().unwrap_or_default();
    let is_verbose = query
        .split(|byte| *byte == b'&')
        .any(|field| field == b"verbose" || field.starts_with(b"verbose="));
    let place = usize::from(path.starts_with(PROBES[READINESS].0));
    let probe = Probe { place, checks, is_verbose };
    let refusal = refusal(view);
    match probe.checks.contains(&Check::LinearizableRead) && refusal.is_none() {
        true => {
            (Outcome::Ask(Box::new(ReplicaRequest::Read(Read::Barrier))), Some(Box::new(probe)))
        }
        false => respond(probe.answer(refusal.map(String::from), view)),
    }
}

/// A probe that waits for the leader.
#[derive(Debug)]
struct Probe {
    /// The probe's index in `PROBES`.
    place: usize,
    checks: Vec<Check>,
    is_verbose: bool,
}

impl Exchange for Probe {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        let failure = reply.outcome.err().map(v3::text_of);
        let fault =
            || serving_fault(view).or_else(|| view.replica.import_obstacle()).map(String::from);
        Outcome::Respond(self.answer(failure.or_else(fault), view))
    }
}

impl Probe {
    /// The response, which lists all checks if one fails. `unread` is why the linearizable read failed.
    fn answer(&self, unread: Option<String>, view: View<'_>) -> Response {
        let (mut text, mut is_well) = (String::new(), true);
        for check in &self.checks {
            let failure = match check {
                Check::DataCorruption => {
                    let is_corrupt = view.replica.state().alarms().has(Kind::Corrupt);
                    is_corrupt.then(|| "alarm activated: CORRUPT".to_string())
                }
                Check::NonLearner => {
                    let is_learner = view.replica.is_learner();
                    is_learner.then(|| "not supported for learner".to_string())
                }
                Check::LinearizableRead => unread.clone(),
                // A member that is catching up is alive: a restart would only set it back.
                Check::SerializableRead => {
                    let behind = (!view.replica.has_joined()).then(|| super::not_joined(view));
                    let reason = super::refusal(view).or(behind);
                    reason.filter(|_| self.place == READINESS).map(String::from)
                }
            };
            let counted = &view.statistics.requests.probes[place(self.place, *check)];
            counted.count(failure.is_none());
            is_well &= failure.is_none();
            text += &match failure {
                None => format!("[+]{} ok\n", check.name()),
                Some(reason) => format!("[-]{} failed: {reason}\n", check.name()),
            };
        }
        if !is_well {
            return plain_error(503, &text);
        }
        let text = if self.is_verbose { text + "ok\n" } else { "ok\n".to_string() };
        Response::new(200, text)
            .with("Content-Type", &b"text/plain; charset=utf-8"[..])
            .with("X-Content-Type-Options", &b"nosniff"[..])
    }
}
