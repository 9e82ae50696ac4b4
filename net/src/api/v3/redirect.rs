//! Makes etcd's Go client repeat a call at its next endpoint.
//!
//! That client uses all its endpoints in turn, and makes up to 100 attempts. It repeats a read after any
//! `Unavailable`, but a write only after the text of [`status`]. So that text is returned only for a
//! request that is in no log, and never will be. Other clients would not repeat it, and wait instead.
//!
//! A refusal is delayed, so that a client with one endpoint does not use up its attempts.

use quorra_core::replica::Reply;
use quorra_core::time::{Duration, Instant};

use super::format::Format;
use super::method::Route;
use super::stream::Stream;
use crate::api::{Begun, Exchange, Left, Outcome, View};
use crate::grpc::{Code, Status};
use crate::http::Headers;

const ATTEMPTS: u32 = 100;
/// A refusal is delayed by the time since the call's first attempt, divided by this. The pauses then grow so
/// that all attempts together outlast 100 request timeouts.
const AGE_DIVISOR: u32 = 13;

pub(super) fn status() -> Status {
    Status::new(Code::Unavailable, "there is no connection available")
}

pub(super) fn is_go_client(format: Format, headers: &Headers) -> bool {
    format == Format::Grpc && headers.first("client-api-version").is_some()
}

/// The delay of a refusal, chosen so that all of a client's attempts together last one request timeout.
pub(super) fn pause(view: View<'_>) -> Duration {
    view.replica.request_timeout() / ATTEMPTS
}

/// The delay for a unary call.
///
/// The client also retries some methods after a timeout, so without refusals it would keep trying for 100
/// request timeouts. To preserve that, the pauses of such a call grow while its retries keep arriving here,
/// which shows that the client has no other endpoint.
pub(super) fn unary_pause(
    route: Route,
    body: &[u8],
    deadline: Option<Instant>,
    view: View<'_>,
) -> Duration {
    let outlasts_timeouts = !route.changes()
        || matches!(route.method.name, "LeaseGrant" | "LeaseRevoke" | "Authenticate" | "Alarm");
    // A stalled member (one that cannot store writes) keeps the pause short, so that clients move on.
    if !outlasts_timeouts || view.replica.is_stalled() {
        return pause(view);
    }
    let timeout = view.replica.request_timeout();
    let of_age = |age: Duration| (age / AGE_DIVISOR).clamp(pause(view), timeout * 4);
    let call = crate::api::retries::Key::new(view.asker.connection, route.place, body, deadline);
    view.backlog.retries.borrow_mut().pause(view.now.monotonic, call, of_age).unwrap_or(timeout)
}

/// Refuses a stream, or a call that would wait for other clients, after a pause.
pub(super) fn refuse(stream: Stream, status: Status, pause: Duration, view: View<'_>) -> Begun {
    let at = view.now.monotonic + pause;
    (Outcome::Wait, Some(Box::new(Refusal { stream, status, at })))
}

#[derive(Debug)]
struct Refusal {
    stream: Stream,
    status: Status,
    at: Instant,
}

impl Exchange for Refusal {
    fn on_reply(&mut self, _reply: Reply, _view: View<'_>) -> Outcome {
        unreachable!("the replica is asked nothing")
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        self.stream.left(view)
    }

    fn on_stop(&mut self, view: View<'_>) -> Outcome {
        self.on_deadline(view)
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.at)
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        self.stream.end(Err(self.status.clone()), view)
    }
}
