//! `grpc.health.v1.Health`: whether this server serves. There is one answer for all of it, under the
//! empty name; a member that answers at all serves.

use bytes::BytesMut;
use quorra_core::replica::Reply;
use quorra_core::time::Instant;

use super::stream::Stream;
use super::unary::{Context, Next, Unread};
use crate::api::{Begun, Exchange, Left, Outcome, View};
use crate::grpc::{Code, Status};
use crate::http::Request;
use crate::proto::{self, ServingStatus};

const SERVING: proto::HealthCheckResponse =
    proto::HealthCheckResponse { status: ServingStatus::SERVING };

pub(super) fn check(
    request: Unread<'_, proto::HealthCheckRequest>,
    call: Context<'_>,
) -> Next<proto::HealthCheckResponse> {
    if !request.read()?.service.is_empty() {
        return Err(Status::new(Code::NotFound, "unknown service"));
    }
    call.answer(SERVING)
}

pub(super) fn list(
    _: Unread<'_, proto::HealthListRequest>,
    call: Context<'_>,
) -> Next<proto::HealthListResponse> {
    let whole = proto::StatusesEntry { key: String::new(), value: Some(SERVING) };
    call.answer(proto::HealthListResponse { statuses: vec![whole] })
}

/// `Watch`: tells the status, and would tell the next one.
#[derive(Debug)]
struct Watch {
    stream: Stream,
    /// None once it is told.
    status: Option<i32>,
}

/// Begins a stream.
pub(super) fn watch(mut stream: Stream, request: &Request, view: View<'_>) -> Begun {
    let status = match stream.format.read::<proto::HealthCheckRequest>(&request.body) {
        Ok(request) if request.service.is_empty() => ServingStatus::SERVING,
        Ok(_) => ServingStatus::SERVICE_UNKNOWN,
        Err(status) => return (stream.end(Err(status), view), None),
    };
    (stream.speak(), Some(Box::new(Watch { stream, status: Some(status) })))
}

impl Exchange for Watch {
    fn on_reply(&mut self, _reply: Reply, _view: View<'_>) -> Outcome {
        unreachable!("the replica is asked nothing")
    }

    fn on_pull(&mut self, _bytes: usize, _view: View<'_>) -> Outcome {
        let Some(status) = self.status.take() else { return Outcome::Wait };
        let mut out = BytesMut::new();
        self.stream.format.put_streamed(&mut out, &proto::HealthCheckResponse { status });
        Outcome::Said(out.freeze())
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        self.stream.left(view)
    }

    fn deadline(&self) -> Option<Instant> {
        self.stream.deadline()
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        match self.stream.look(view) {
            Ok(()) => Outcome::Wait,
            Err(status) => self.stream.end(Err(status), view),
        }
    }
}
