//! `quorra.Insight`: the diagnostics API, used by the dashboard and by some `quorractl`
//! subcommands. `docs/reference/diagnostics-api.md` is the contract.
//!
//! Every call reads a bounded amount of this member's local state, and uses the replica only for
//! authorization and client limits. So all of them work without a leader. Only `ClusterTop` and
//! `MemberSeries` also wait for the other members.
//!
//! A call runs in steps, usually one. **The caller is authorized again before each step**, so a
//! stream or a measurement ends when its permission is revoked. A stream's message is built only
//! when there is room, so a slow client gets fewer messages and none pile up.

mod cluster;
mod cluster_top;
#[cfg(test)]
mod contract;
mod findings;
mod guard;
mod keys;
mod series;
mod session;
mod standing;
mod top;

use std::fmt::Debug;
use std::rc::Rc;

use bytes::BytesMut;
use prost::Message as _;
use quorra_core::replica::{Failure, Need, Read, Reply, Request as ReplicaRequest};
use quorra_core::time::{Duration, Instant, WallTime};

pub(super) use self::cluster::span;
use self::guard::{Guard, Right};
pub(crate) use self::series::series_for_peer;
pub(crate) use self::top::Top;
use super::errors;
use super::method::Flow::{self, ServerStream, Unary};
use super::method::{Method, reads};
use super::stream::{Lasting, Stream, lasting};
use crate::api::{Begun, Exchange, Left, Outcome, Scan, View};
use crate::grpc::{Code, Status};
use crate::http::{Body, Request};
use crate::proto::Declared;
use crate::proto::insight::*;

/// The maximum and the default number of rows in a response.
const ROWS_MAX: usize = 1_000;
const ROWS: usize = 200;
/// Encoding this many bytes of a response costs about as much as visiting one key.
const BYTES_OF_A_VISIT: usize = 16;
/// The limit on the streams of all clients. Each causes work every second, even if its client sends
/// nothing.
const STREAMS_MAX: usize = 256;
const STREAM_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum delay of the next step while an authorization is still pending.
const PERMISSION_POLL: Duration = Duration::from_millis(100);
const MILLISECOND: i64 = 1_000_000;

pub(super) const METHODS: &[Method] = &[
    method("Children", &handler::<ChildrenRequest>(Unary), &["/quorra/children"]),
    method("Find", &handler::<FindRequest>(Unary), &["/quorra/find"]),
    method("History", &handler::<HistoryRequest>(Unary), &["/quorra/history"]),
    method("Changes", &handler::<ChangesRequest>(Unary), &["/quorra/changes"]),
    method("Times", &handler::<TimesRequest>(Unary), &["/quorra/times"]),
    method("Overview", &handler::<OverviewRequest>(ServerStream), &["/quorra/overview"])
        .diagnostic(),
    method("Findings", &handler::<FindingsRequest>(Unary), &["/quorra/findings"]).diagnostic(),
    method("Timeline", &handler::<TimelineRequest>(ServerStream), &["/quorra/timeline"])
        .diagnostic(),
    method("Series", &handler::<SeriesRequest>(Unary), &["/quorra/series"]).diagnostic(),
    method("Top", &handler::<TopRequest>(Unary), &["/quorra/top"]),
    method("ClusterTop", &handler::<ClusterTopRequest>(Unary), &["/quorra/clustertop"]),
    method("MemberSeries", &handler::<MemberSeriesRequest>(Unary), &["/quorra/memberseries"]),
    method("Session", &handler::<SessionRequest>(Unary), &["/quorra/session"]),
];

const fn method(name: &'static str, handler: &'static Lasting, paths: &'static [&str]) -> Method {
    reads(name, handler).at(paths).on_learners()
}

const fn handler<Q: Query>(flow: Flow) -> Lasting {
    lasting::<Q, Q::Response>(flow, begin::<Q>)
}

/// A request, and how it is answered.
trait Query: Declared + Default + 'static {
    type Response: Declared;
    /// What is kept from one step to the next.
    type State: Debug + Default;

    /// The permission that the request needs, or why it is invalid.
    fn right(&self) -> Result<Right, Status> {
        Ok(Right::V3(Need::Name))
    }

    /// Precedes each step of a unary call.
    fn on_authorized(_state: &mut Self::State, _guard: &Guard, _view: View<'_>) {}

    fn step(&self, state: &mut Self::State, view: View<'_>) -> Step<Self::Response>;

    /// Whether the call continues after its first response.
    fn is_stream(&self) -> bool {
        false
    }

    /// When the step after the current one is due. None for a call of one step.
    fn next_step(&self, _state: &Self::State, now: Instant) -> Option<Instant> {
        self.is_stream().then(|| now + STREAM_INTERVAL)
    }
}

/// A response, unless it takes further steps.
type Step<R> = Result<Option<R>, Status>;

#[derive(Debug)]
struct Call<Q: Query> {
    stream: Stream,
    guard: Guard,
    query: Q,
    /// The request's size. It counts as held memory, because `query` may share the request's buffer.
    request_bytes: usize,
    state: Q::State,
    stage: Stage,
    next_step: Option<Instant>,
    /// A stream's slot among [`STREAMS_MAX`], taken once its caller is authorized.
    permit: Option<Rc<()>>,
    /// None unless the call reads keys. Only such calls count against client limits.
    scan: Option<Scan>,
    /// The call has already made a request to the replica, which is where client limits are enforced.
    is_admitted: bool,
}

/// What a call waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Time,
    Permission,
    /// The client's rate limit, which may delay the call.
    Admission,
    Room,
}

fn begin<Q: Query>(stream: Stream, request: &Request, view: View<'_>) -> Begun {
    let read = stream.format.read(&request.body).and_then(|query: Q| Ok((query.right()?, query)));
    let (right, query) = match read {
        Ok(read) => read,
        Err(status) => return (stream.end(Err(status), view), None),
    };
    if let Some(browsed) = &view.statistics.browsed {
        browsed.replace(right.keys());
    }
    let state = Q::State::default();
    let mut call = Call {
        scan: right.keys().map(|_| Scan::default()),
        is_admitted: false,
        guard: Guard::new(right, stream.format, &request.headers, view),
        stream: if query.is_stream() { stream } else { stream.without_lookout() },
        next_step: query.next_step(&state, view.now.monotonic),
        query,
        request_bytes: request.body.len(),
        state,
        stage: Stage::Time,
        permit: None,
    };
    let outcome = call.begin_step(view);
    let is_over = matches!(outcome, Outcome::Respond(_)) && call.stage != Stage::Room;
    (outcome, if is_over { None } else { Some(Box::new(call)) })
}

impl<Q: Query> Call<Q> {
    fn begin_step(&mut self, view: View<'_>) -> Outcome {
        let Some(replica_request) = self.guard.replica_request(view) else {
            return self.go_on(None, view);
        };
        self.stage = Stage::Permission;
        self.is_admitted |=
            matches!(replica_request.asked(), ReplicaRequest::Permission(Need::Keys(_)));
        Outcome::Ask(Box::new(replica_request))
    }

    /// `reply` is the result of the replica's authorization check, if there was one.
    fn go_on(&mut self, reply: Option<Reply>, view: View<'_>) -> Outcome {
        self.stage = Stage::Time;
        let outcome = self.guard.judge(reply, view).and_then(|()| match self.query.is_stream() {
            true => self.wait_for_room(view),
            false => self.respond(view),
        });
        outcome.unwrap_or_else(|status| self.stream.end(Err(status), view))
    }

    fn wait_for_room(&mut self, view: View<'_>) -> Result<Outcome, Status> {
        let permits = &view.statistics.requests.insight_streams;
        if self.permit.is_none() && Rc::strong_count(permits) > STREAMS_MAX {
            let text = "too many streams are open: retry without \"stream\"";
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        (self.permit, self.stage) = (Some(Rc::clone(permits)), Stage::Room);
        Ok(self.stream.speak())
    }

    fn respond(&mut self, view: View<'_>) -> Result<Outcome, Status> {
        if view.replica.import_hides_keys()
            && matches!(self.query.right()?, Right::V3(Need::Keys(_)))
        {
            return Err(errors::of_replica(Failure::Importing));
        }
        let is_metered =
            !view.replica.state().client_limits().is_empty() || view.statistics.top.is_counting();
        if is_metered && self.scan.is_some() && !self.is_admitted {
            // Client limits apply only to requests to the replica, so submit one that causes no work there.
            (self.stage, self.is_admitted) = (Stage::Admission, true);
            return Ok(Outcome::Ask(Box::new(ReplicaRequest::Read(Read::CaughtUp))));
        }
        Q::on_authorized(&mut self.state, &self.guard, view);
        let looked = &view.statistics.requests.looked;
        let looked_before = looked.get();
        let Some(response) = self.query.step(&mut self.state, view)? else {
            return Ok(Outcome::Wait);
        };
        if let Some(scan) = &mut self.scan {
            *scan =
                Scan { keys: looked.get() - looked_before, bytes: response.encoded_len() as u64 };
        }
        let format = self.stream.format;
        let body = format.write(&response);
        if let Body::Full(bytes) = &body {
            // Charge the response to the connection's work budget, so that it cannot starve others.
            looked.add((bytes.len() / BYTES_OF_A_VISIT) as u64);
        }
        Ok(self.stream.answer(format.succeeded(body), view))
    }
}

impl<Q: Query> Exchange for Call<Q> {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        if self.stage != Stage::Admission {
            return self.go_on(Some(reply), view);
        }
        match reply.outcome {
            // Permissions may have changed while the call was delayed.
            Ok(_) => self.begin_step(view),
            Err(failure) => self.stream.end(Err(errors::of_replica(failure)), view),
        }
    }

    fn scan(&self) -> Option<Scan> {
        self.scan
    }

    fn on_pull(&mut self, _bytes: usize, view: View<'_>) -> Outcome {
        if self.stage != Stage::Room {
            return Outcome::Wait;
        }
        self.stage = Stage::Time;
        if let Err(status) = self.guard.check_state(view) {
            return self.stream.end(Err(status), view);
        }
        match self.query.step(&mut self.state, view) {
            Ok(Some(response)) => {
                let mut out = BytesMut::new();
                self.stream.put(&mut out, &response, view);
                // Not `Outcome::Said`: that counts as cheap, so hundreds of these responses would be built in
                // one event-loop iteration.
                Outcome::Data(out.freeze())
            }
            Ok(None) => Outcome::Wait,
            Err(status) => self.stream.end(Err(status), view),
        }
    }

    fn held_bytes(&self) -> usize {
        self.request_bytes
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        self.stream.left(view)
    }

    fn on_stop(&mut self, view: View<'_>) -> Outcome {
        self.stream.end(Err(errors::of_replica(Failure::Stopped)), view)
    }

    fn deadline(&self) -> Option<Instant> {
        self.stream.deadline().into_iter().chain(self.next_step).min()
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        let now = view.now.monotonic;
        if let Err(status) = self.stream.look(view) {
            return self.stream.end(Err(status), view);
        }
        if self.next_step.is_none_or(|due| now < due) {
            return Outcome::Wait;
        }
        self.next_step = self.query.next_step(&self.state, now);
        if self.stage == Stage::Permission {
            self.next_step = self.next_step.max(Some(now + PERMISSION_POLL));
            return Outcome::Wait;
        }
        self.begin_step(view)
    }
}

/// A requested number, capped at `most`. Zero or less selects `default`.
fn bounded(asked: i64, default: usize, most: usize) -> usize {
    if asked <= 0 { default } else { usize::try_from(asked).map_or(most, |it| it.min(most)) }
}

/// How many rows are wanted.
fn rows(limit: i64) -> usize {
    bounded(limit, ROWS, ROWS_MAX)
}

fn millis(time: WallTime) -> i64 {
    time.0 / MILLISECOND
}
