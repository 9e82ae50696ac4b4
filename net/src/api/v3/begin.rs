//! The checks that every call must pass before its request is decoded.

use quorra_core::replica;
use quorra_core::time::{Duration, Instant};

use super::errors::{self, Nonsense};
use super::format::Format;
use super::method::{Flow, Route};
use crate::api::View;
use crate::grpc::{Code, Status};
use crate::http::Headers;

const STARTING: &str = "this member has started, and has not found a leader yet";

/// Checks that this member serves the method. A learner serves only methods marked `is_on_learners`. A member
/// that refuses clients, such as a removed one, serves only diagnostic methods.
pub(super) fn check_served(route: Route, view: View<'_>) -> Result<(), Status> {
    if let Some(text) = crate::api::refusal_error(view).filter(|_| !route.method.is_diagnostic) {
        return Err(Status::new(Code::Unavailable, text));
    }
    if !route.method.is_on_learners && view.replica.is_learner() {
        return Err(errors::of_replica(replica::Failure::Learner));
    }
    Ok(())
}

/// Checks the call's metadata, and returns its deadline.
pub(super) fn check_metadata(
    format: Format,
    flow: Flow,
    headers: &Headers,
    view: View<'_>,
) -> Result<Option<Instant>, Status> {
    let timeout = format.timeout(headers)?;
    // No call can finish in so short a time.
    if timeout.is_some_and(|timeout| timeout < Duration::from_micros(1)) {
        return Err(deadline_exceeded());
    }
    let version = format.metadata(headers, "client-api-version").unwrap_or(b"unknown");
    let version = std::str::from_utf8(version).map_err(|_| Nonsense::ApiVersion)?;
    view.statistics.requests.versions.count(version, flow != Flow::Unary);
    let needs_leader = format.metadata(headers, "hasleader") == Some(b"true");
    if needs_leader && !has_leader(view) {
        // Clients abandon a stream at "no leader". A restarting etcd never returns that, because it accepts
        // no call before it has a leader. So until its first leader, this member returns an error that
        // clients retry.
        return Err(match view.statistics.leader {
            None if flow == Flow::BidiStream => Status::new(Code::Unavailable, STARTING),
            _ => errors::of_replica(replica::Failure::NoLeader),
        });
    }
    Ok(timeout.map(|timeout| view.now.monotonic + timeout))
}

/// Whether a leader is known and can be reached. A leader that does not receive this member's messages cannot
/// serve its requests.
pub(super) fn has_leader(view: View<'_>) -> bool {
    view.replica.raft().leader().is_some() && !view.replica.is_cut_off()
}

pub(super) fn deadline_exceeded() -> Status {
    Status::new(Code::DeadlineExceeded, "context deadline exceeded")
}
