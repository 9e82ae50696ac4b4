//! What streaming calls share: starting, continuing and ending the response.
//!
//! The response starts with its first message. As in etcd, a gateway client sees nothing before
//! that, not even a status. The body is pulled ([`Body::Pulled`]), so no data piles up for a slow
//! client.

use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use quorra_core::replica::Failure;
use quorra_core::time::{Duration, Instant};

use super::begin::{check_metadata, check_served, deadline_exceeded, has_leader};
use super::errors;
use super::format::Format;
use super::method::{Flow, Handler, Route, Signature};
use super::traced::Traced;
use super::{redirect, sent_bytes};
use crate::api::{Begun, Left, Outcome, View, respond};
use crate::grpc::{self, Code, Status};
use crate::http::{Body, Headers, Request, Response};
use crate::json;
use crate::proto::Declared;

/// A stream that requires a leader ends after this many consecutive checks without one. If this member cannot
/// reach a quorum, it expects no election to succeed, and ends the stream one check earlier.
const LOOKS_WITHOUT_LEADER_MAX: u32 = 3;

/// How long a stalled member (one that cannot store writes) waits before it refuses a watch. Some clients
/// retry at once, and would otherwise spin.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// The handler of a method that implements `Exchange` itself: a stream, or a call such as `Lock` that waits
/// for other clients.
pub(super) struct Lasting {
    signature: Signature,
    begin: fn(Stream, &Request, View<'_>) -> Begun,
}

/// A handler with the request type `Q` and the response type `R`.
pub(super) const fn lasting<Q: Declared, R: Declared>(
    flow: Flow,
    begin: fn(Stream, &Request, View<'_>) -> Begun,
) -> Lasting {
    let signature = Signature { flow, request: Q::declaration, response: R::declaration };
    Lasting { signature, begin }
}

impl Handler for Lasting {
    fn signature(&self) -> Signature {
        self.signature
    }

    fn begin(&self, route: Route, request: &Request, view: View<'_>) -> Begun {
        match Stream::open(route, self.signature.flow, &request.headers, view) {
            Ok(stream) => {
                if self.signature.flow != Flow::BidiStream {
                    stream.count_received(1, &request.body, view);
                }
                (self.begin)(stream, request, view)
            }
            Err(refused) => refused,
        }
    }
}

/// A streaming call.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) format: Format,
    /// The method's index in the metrics.
    place: usize,
    began: Instant,
    traced: Traced,
    /// The call's result is recorded in the metrics.
    is_counted: Cell<bool>,
    /// Its answer has begun.
    speaks: bool,
    /// A message is partly sent, so the gateway cannot append a JSON line with an error.
    pub(super) is_within_message: bool,
    deadline: Option<Instant>,
    /// The periodic leader check, if the client requires a leader (`hasleader`).
    lookout: Option<Lookout>,
    pub(super) is_go_client: bool,
}

#[derive(Debug)]
struct Lookout {
    next: Instant,
    in_vain: u32,
}

impl Stream {
    /// Checks a new call, and opens its stream.
    ///
    /// # Errors
    /// The whole answer, if it is refused.
    fn open(route: Route, flow: Flow, headers: &Headers, view: View<'_>) -> Result<Self, Begun> {
        let (Route { format, place, .. }, now) = (route, view.now.monotonic);
        let counted = &view.statistics.requests.calls[place];
        counted.started.count();
        let traced = Traced::begin(route, headers, view);
        let checked =
            check_served(route, view).and_then(|()| check_metadata(format, flow, headers, view));
        let deadline = checked.map_err(|status| {
            counted.ended(status.code, Duration::ZERO);
            traced.end(status.code, Duration::ZERO, view);
            respond(format.failed(&status))
        })?;
        let wants_leader = format.metadata(headers, "hasleader") == Some(b"true");
        let next = now + view.replica.election_timeout();
        let lookout = wants_leader.then_some(Lookout { next, in_vain: 0 });
        Ok(Self {
            format,
            place,
            began: now,
            traced,
            is_counted: Cell::new(false),
            speaks: false,
            is_within_message: false,
            deadline,
            lookout,
            is_go_client: redirect::is_go_client(format, headers),
        })
    }

    /// Disables the periodic leader check, for a call with a single response.
    pub(super) fn without_lookout(self) -> Self {
        Self { lookout: None, ..self }
    }

    /// The whole answer of a call that has succeeded.
    pub(super) fn answer(&self, response: Response, view: View<'_>) -> Outcome {
        assert!(!self.speaks, "an answer has one beginning");
        self.count(Code::Ok, view);
        view.statistics.requests.calls[self.place].sent.count();
        let body = sent_bytes::counted(self.format, response.body, view);
        Outcome::Respond(Response { body, ..response })
    }

    /// Counts request messages that were decoded from `bytes`.
    pub(super) fn count_received(&self, messages: usize, bytes: &[u8], view: View<'_>) {
        view.statistics.requests.calls[self.place].received.add(messages as u64);
        view.statistics.requests.received_bytes.add(bytes.len() as u64);
    }

    /// Counts response messages that were encoded as `bytes`.
    pub(super) fn count_sent(&self, messages: usize, bytes: &[u8], view: View<'_>) {
        view.statistics.requests.calls[self.place].sent.add(messages as u64);
        sent_bytes::count(self.format, messages, bytes.len() as u64, view);
    }

    /// Appends a response message, and counts it.
    pub(super) fn put(&self, out: &mut BytesMut, message: &impl Declared, view: View<'_>) {
        let start = out.len();
        self.format.put_streamed(out, message);
        self.count_sent(1, &out[start..], view);
    }

    /// Ends an open-ended gateway stream at a shutdown, with an error that makes its client
    /// reconnect. A gRPC client learns of the shutdown from HTTP/2.
    pub(super) fn stop(&self, view: View<'_>) -> Outcome {
        match self.format {
            Format::Json => self.end(Err(errors::of_replica(Failure::Stopped)), view),
            Format::Grpc => Outcome::Wait,
        }
    }

    /// Whether the client library would reopen the stream at its next endpoint, without reporting an error to
    /// the application.
    pub(super) fn is_redirectable(&self) -> bool {
        self.is_go_client && self.lookout.is_none()
    }

    /// Ends a stream because this member cannot store writes or reach a leader, so that the client tries
    /// another member.
    pub(super) fn send_away(&self, view: View<'_>) -> Outcome {
        self.end(Err(self.unavailable(view)), view)
    }

    /// Like `send_away`, but for a stream that has not begun, and only after a pause.
    pub(super) fn refuse(self, view: View<'_>) -> Begun {
        let moves_on = self.is_go_client || self.format == Format::Grpc && self.lookout.is_some();
        let pause = if moves_on { redirect::pause(view) } else { REFUSAL_DELAY };
        let status = self.unavailable(view);
        redirect::refuse(self, status, pause, view)
    }

    /// The error that sends a client away. It is "no leader" only if the client requires a leader, because
    /// etcd's clients pass that to the application. After other such errors they resume elsewhere.
    fn unavailable(&self, view: View<'_>) -> Status {
        match self.lookout {
            Some(_) => errors::of_replica(Failure::NoLeader),
            None if view.replica.is_stalled() => {
                Status::new(Code::Unavailable, crate::api::STALLED)
            }
            None => Status::new(Code::Unavailable, crate::api::CUT_OFF),
        }
    }

    /// Ends a gateway stream whose first result is an error. As in etcd, that sets the HTTP status.
    pub(super) fn fail_first(&self, status: &Status, view: View<'_>) -> Outcome {
        assert!(!self.speaks, "an answer has one beginning");
        self.count(status.code, view);
        let body = Body::Full(json::stream_error(status));
        Outcome::Respond(Response { body, ..self.format.failed(status) })
    }

    /// Counts the call as canceled by its client, unless its result is already recorded.
    pub(super) fn left(&self, view: View<'_>) -> Left {
        if !self.is_counted.get() {
            self.count(Code::Canceled, view);
        }
        Left::Nothing
    }

    /// How long ago it began.
    pub(super) fn took(&self, view: View<'_>) -> Duration {
        view.now.monotonic.since(self.began)
    }

    fn count(&self, code: Code, view: View<'_>) {
        self.is_counted.set(true);
        view.statistics.requests.calls[self.place].closed(code, self.took(view));
        self.traced.end(code, self.took(view), view);
    }

    /// Signals that there is data to pull. The first time, this starts the response.
    pub(super) fn speak(&mut self) -> Outcome {
        if std::mem::replace(&mut self.speaks, true) {
            return Outcome::Speak;
        }
        Outcome::Respond(match self.format {
            Format::Grpc => Response { trailers: Vec::new(), ..grpc::respond(Body::Pulled) },
            Format::Json => self.format.succeeded(Body::Pulled),
        })
    }

    /// Ends the call with this result.
    pub(super) fn end(&self, ended: Result<(), Status>, view: View<'_>) -> Outcome {
        self.count(ended.as_ref().map_or_else(|status| status.code, |()| Code::Ok), view);
        match (ended, self.format) {
            (Err(status), format) if !self.speaks => Outcome::Respond(format.failed(&status)),
            (Err(status), Format::Grpc) => Outcome::End(status.trailers()),
            (_, Format::Json) if self.is_within_message => Outcome::Abort,
            (Err(status), Format::Json) => Outcome::Last(json::stream_error(&status)),
            (Ok(()), format) if !self.speaks => {
                Outcome::Respond(format.succeeded(Body::Full(Bytes::new())))
            }
            (Ok(()), Format::Grpc) => Outcome::End(vec![("grpc-status", Bytes::from_static(b"0"))]),
            (Ok(()), Format::Json) => Outcome::End(Vec::new()),
        }
    }

    /// When [`Self::look`] must be called next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let lookout = self.lookout.as_ref().map(|lookout| lookout.next);
        self.deadline.into_iter().chain(lookout).min()
    }

    /// Checks the client's deadline and, if one is required, the leader.
    ///
    /// # Errors
    /// Why the call must end, if it must.
    pub(super) fn look(&mut self, view: View<'_>) -> Result<(), Status> {
        let now = view.now.monotonic;
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            return Err(deadline_exceeded());
        }
        if let Some(lookout) = self.lookout.as_mut().filter(|lookout| lookout.next <= now) {
            lookout.in_vain = if has_leader(view) { 0 } else { lookout.in_vain + 1 };
            lookout.next = now + view.replica.election_timeout();
            if lookout.in_vain + u32::from(view.replica.is_isolated()) >= LOOKS_WITHOUT_LEADER_MAX {
                return Err(errors::of_replica(Failure::NoLeader));
            }
        }
        Ok(())
    }
}
