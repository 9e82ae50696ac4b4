//! `grpc.health.v1.Health`: whether this server serves.
//!
//! There is one status for the whole server, under the empty service name. A member serves once it has caught
//! up for the first time, unless it refuses clients or is stalled (cannot store writes).

use bytes::BytesMut;
use quorra_core::replica::Reply;
use quorra_core::time::{Duration, Instant};

use super::stream::Stream;
use super::unary::{Context, Next, Unread};
use crate::api::{Begun, Exchange, Left, Outcome, View};
use crate::grpc::{Code, Status};
use crate::http::Request;
use crate::proto::{self, ServingStatus};

/// How often a watch checks whether the status has changed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

fn serves(view: View<'_>) -> bool {
    view.replica.has_joined() && !view.replica.is_stalled() && crate::api::refusal(view).is_none()
}

fn health(view: View<'_>) -> proto::HealthCheckResponse {
    let status = match serves(view) {
        true => ServingStatus::SERVING,
        false => ServingStatus::NOT_SERVING,
    };
    proto::HealthCheckResponse { status }
}

pub(super) fn check(
    request: Unread<'_, proto::HealthCheckRequest>,
    call: Context<'_>,
) -> Next<proto::HealthCheckResponse> {
    if !request.read()?.service.is_empty() {
        return Err(Status::new(Code::NotFound, "unknown service"));
    }
    call.answer(health(call.view))
}

pub(super) fn list(
    _: Unread<'_, proto::HealthListRequest>,
    call: Context<'_>,
) -> Next<proto::HealthListResponse> {
    let whole = proto::StatusesEntry { key: String::new(), value: Some(health(call.view)) };
    call.answer(proto::HealthListResponse { statuses: vec![whole] })
}

/// `Watch`: sends the status, and sends it again when it changes.
#[derive(Debug)]
struct Watch {
    stream: Stream,
    /// The status to send. None once it is sent.
    status: Option<i32>,
    newest: i32,
    /// When to check again. None for an unknown service.
    next_poll: Option<Instant>,
}

/// Begins a stream.
pub(super) fn watch(mut stream: Stream, request: &Request, view: View<'_>) -> Begun {
    let status = match stream.format.read::<proto::HealthCheckRequest>(&request.body) {
        Ok(request) if request.service.is_empty() => health(view).status,
        Ok(_) => ServingStatus::SERVICE_UNKNOWN,
        Err(status) => return (stream.end(Err(status), view), None),
    };
    let next_poll =
        (status != ServingStatus::SERVICE_UNKNOWN).then(|| view.now.monotonic + POLL_INTERVAL);
    (
        stream.speak(),
        Some(Box::new(Watch { stream, status: Some(status), newest: status, next_poll })),
    )
}

impl Exchange for Watch {
    fn on_reply(&mut self, _reply: Reply, _view: View<'_>) -> Outcome {
        unreachable!("the replica is asked nothing")
    }

    fn on_pull(&mut self, _bytes: usize, view: View<'_>) -> Outcome {
        let Some(status) = self.status.take() else { return Outcome::Wait };
        let mut out = BytesMut::new();
        self.stream.put(&mut out, &proto::HealthCheckResponse { status }, view);
        Outcome::Said(out.freeze())
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        self.stream.left(view)
    }

    fn deadline(&self) -> Option<Instant> {
        self.stream.deadline().into_iter().chain(self.next_poll).min()
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        if let Err(status) = self.stream.look(view) {
            return self.stream.end(Err(status), view);
        }
        self.next_poll = self.next_poll.map(|_| view.now.monotonic + POLL_INTERVAL);
        let status = health(view).status;
        if self.next_poll.is_none() || status == self.newest {
            return Outcome::Wait;
        }
        (self.status, self.newest) = (Some(status), status);
        self.stream.speak()
    }
}
