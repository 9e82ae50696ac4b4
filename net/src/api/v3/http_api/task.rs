//! Runs an `async` function as an `Exchange`: the state machine of a pending request, which the host (the
//! member's event loop) drives.
//!
//! There is no executor. The function leaves a demand in its [`Port`] and suspends. The task passes that
//! on to the host, and polls again when the host has the result.

use std::cell::Cell;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use bytes::BytesMut;
use quorra_core::replica::{self, Failure, Reply};
use quorra_core::time::{Duration, Instant};

use super::error::Error;
use super::parse::{Action, Operation};
use super::response::{self, Style};
use super::wait::Changes;
use crate::api::v3::method::Route;
use crate::api::v3::traced::Traced;
use crate::api::v3::{authorization, sent_bytes};
use crate::api::{self, Begun, Exchange, Left, Outcome, View};
use crate::grpc::Code;
use crate::http::{Body, LazyBody, Method, Request, Response};

/// The memory of a waiting function, without the text of its request.
const WAITING_BYTES: usize = 3 << 10;
/// A distant deadline that replaces an expired one, because the host abandons a call that neither ends nor
/// sets a new deadline.
const IDLE_DEADLINE: Duration = Duration::from_secs(3600);

type Replied = Result<replica::Response, Failure>;
type Function = Pin<Box<dyn Future<Output = Result<Response, Error>>>>;

/// What the function waits for.
enum Demand {
    Reply(Box<replica::Request>),
    View(Box<dyn FnOnce(View<'_>)>),
    /// This time, or a message for one of its watches.
    Time(Instant),
}

/// What every request needs to know of the member, without the cost of [`Port::inspect`].
#[derive(Clone, Copy)]
pub(super) struct Facts {
    /// Whether requests need no credentials.
    pub(super) is_open: bool,
    /// None unless authentication is enabled.
    pub(super) auth_revision: Option<u64>,
    pub(super) has_leases: bool,
}

impl Facts {
    fn of(view: View<'_>) -> Self {
        Self {
            is_open: authorization::are_open(view),
            auth_revision: authorization::rules(view),
            has_leases: view.replica.state().v3().leases_len() > 0,
        }
    }
}

/// Connects a function with its task.
#[derive(Clone)]
pub(super) struct Port(Rc<Shared>);

struct Shared {
    facts: Cell<Facts>,
    demand: Cell<Option<Demand>>,
    reply: Cell<Option<Replied>>,
    changes: Cell<Changes>,
}

impl Port {
    pub(super) fn new(view: View<'_>) -> Self {
        let (demand, reply, changes) = Default::default();
        Self(Rc::new(Shared { facts: Facts::of(view).into(), demand, reply, changes }))
    }

    pub(super) fn facts(&self) -> Facts {
        self.0.facts.get()
    }

    fn suspend(&self, demand: Demand) -> impl Future<Output = ()> + use<> {
        self.0.demand.set(Some(demand));
        let mut result = Poll::Pending;
        poll_fn(move |_| std::mem::replace(&mut result, Poll::Ready(())))
    }

    /// Returns the replica's first reply.
    pub(super) async fn ask(&self, request: Box<replica::Request>) -> Replied {
        self.suspend(Demand::Reply(request)).await;
        self.0.reply.take().expect("the task resumes with the reply")
    }

    /// Reads the member's state. No time passes.
    pub(super) async fn inspect<T: 'static>(
        &self,
        read: impl FnOnce(View<'_>) -> T + 'static,
    ) -> T {
        let result = Rc::new(Cell::new(None));
        let target = Rc::clone(&result);
        self.suspend(Demand::View(Box::new(move |view| target.set(Some(read(view)))))).await;
        result.take().expect("the task resumes after the read")
    }

    /// Returns what the watches have reported, as soon as there is something, and at `until` otherwise.
    pub(super) async fn changes(&self, until: Instant) -> Changes {
        if self.0.changes.get().is_empty() {
            self.suspend(Demand::Time(until)).await;
        }
        self.0.changes.take()
    }
}

/// Refuses a request up front if this member is known to be unable to serve it. At this point the client can
/// still be told that nothing was changed.
pub(super) fn check_member(is_stale: bool, view: View<'_>) -> Result<(), Error> {
    let replica = view.replica;
    let has_lost_leader = replica.raft().leader().is_none() && view.statistics.leader.is_some();
    let reason = match api::refusal(view) {
        Some(reason) => reason,
        None if is_stale => return Ok(()),
        None if replica.is_stalled() => api::STALLED,
        None if has_lost_leader && replica.is_isolated() => "this member cannot reach a quorum",
        None => return Ok(()),
    };
    Err(Error::Unavailable(reason.into()))
}

/// One request, from its validation to the end of its response.
pub(super) struct Task {
    port: Port,
    /// None once there is a response.
    function: Option<Function>,
    /// How many requests the replica has got, and the number of the one whose reply is awaited.
    asked: u32,
    awaited: Option<u32>,
    deadline: Option<Instant>,
    /// The revision in the parameter `wait`, after which the request waits for a change.
    waits_after: Option<i64>,
    request_bytes: usize,
    /// Whether a large body is produced under the work limit of each event-loop iteration.
    ///
    /// That is needed for waits, because one change may end thousands of them, and for service lists, whose
    /// parsing produces no output.
    is_paced: bool,
    is_head: bool,
    body: Option<Box<dyn LazyBody>>,
    style: Style,
    route: Route,
    began: Instant,
    traced: Traced,
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Task({:?})", self.route.method)
    }
}

impl Task {
    pub(super) fn new(
        port: Port,
        operation: &Operation,
        request: &Request,
        style: Style,
        view: View<'_>,
    ) -> Box<Self> {
        let route = super::route_of(request);
        view.statistics.requests.calls[route.place].begun();
        view.statistics.requests.received_bytes.add(request.body.len() as u64);
        Box::new(Self {
            port,
            function: None,
            asked: 0,
            awaited: None,
            deadline: None,
            waits_after: operation.wait.map(|wait| wait.after),
            request_bytes: request.bytes() + operation.keys.bytes(),
            is_paced: operation.wait.is_some() || matches!(operation.action, Action::Services(_)),
            is_head: request.method == Method::Head,
            body: None,
            style,
            route,
            began: view.now.monotonic,
            traced: Traced::begin(route, &request.headers, view),
        })
    }

    pub(super) fn start(
        mut self: Box<Self>,
        function: impl Future<Output = Result<Response, Error>> + 'static,
        view: View<'_>,
    ) -> Begun {
        self.function = Some(Box::pin(function));
        (self.resume(view), Some(self))
    }

    fn resume(&mut self, view: View<'_>) -> Outcome {
        let Some(function) = &mut self.function else { return Outcome::Wait };
        self.port.0.facts.set(Facts::of(view));
        loop {
            let polled = function.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            if let Poll::Ready(result) = polled {
                return self.end(result, view);
            }
            match self.port.0.demand.take().expect("the function awaits only its port") {
                Demand::View(read) => read(view),
                Demand::Reply(request) => {
                    (self.awaited, self.asked) = (Some(self.asked), self.asked.wrapping_add(1));
                    return Outcome::Ask(request);
                }
                Demand::Time(until) => {
                    self.deadline = Some(until.max(view.now.monotonic + Duration::from_nanos(1)));
                    return Outcome::Wait;
                }
            }
        }
    }

    pub(super) fn end(&mut self, result: Result<Response, Error>, view: View<'_>) -> Outcome {
        self.function = None;
        // A polling client may pass an error's revision to its next `wait`. So report none above the revision
        // that it waited after, or it would skip changes.
        let revision = view.replica.state().revision().min(self.waits_after.unwrap_or(i64::MAX));
        let mut response = self.style.finish(result, revision);
        self.count(response::code_of(response.status), view);
        if !self.is_head {
            response.body = match sent_bytes::counted(self.route.format, response.body, view) {
                Body::Lazy(body) if self.is_paced => {
                    self.body = Some(body);
                    Body::Pulled
                }
                body => body,
            };
        }
        Outcome::Respond(response)
    }

    fn count(&self, code: Code, view: View<'_>) {
        let (took, requests) = (view.now.monotonic.since(self.began), &view.statistics.requests);
        requests.calls[self.route.place].ended(code, took);
        if let Some(histogram) = self.route.method.histogram {
            histogram(requests, code).count(took);
        }
        self.traced.end(code, took, view);
    }

    fn end_wait(&mut self, reason: &str, view: View<'_>) -> Outcome {
        match self.waits_after.is_some() && self.function.is_some() {
            true => self.end(Err(Error::Unavailable(reason.into())), view),
            false => Outcome::Wait,
        }
    }
}

impl Exchange for Task {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        self.awaited = None;
        self.port.0.reply.set(Some(reply.outcome));
        self.resume(view)
    }

    fn on_reply_to(&mut self, request_number: u32, reply: Reply, view: View<'_>) -> Outcome {
        if self.awaited == Some(request_number) {
            return self.on_reply(reply, view);
        }
        self.port.0.changes.set(self.port.0.changes.get().with(&reply.outcome));
        if self.awaited.is_some() { Outcome::Wait } else { self.resume(view) }
    }

    fn on_pull(&mut self, bytes: usize, _view: View<'_>) -> Outcome {
        let (body, mut out) = (self.body.as_mut().expect("it has responded"), BytesMut::new());
        match body.fill(&mut out, bytes) {
            true => Outcome::Data(out.freeze()),
            false => Outcome::Last(out.freeze()),
        }
    }

    fn held_bytes(&self) -> usize {
        match (&self.body, self.waits_after) {
            (Some(body), _) => body.held_bytes(),
            (None, Some(_)) => WAITING_BYTES + self.request_bytes,
            (None, None) => 0,
        }
    }

    fn watches(&self) -> Option<u64> {
        self.waits_after.map(|_| 1)
    }

    fn method(&self) -> Option<(&'static str, &'static str)> {
        let is_unary = self.waits_after.is_none() && self.body.is_none();
        is_unary.then_some((self.route.service.name, self.route.method.name))
    }

    fn on_left(&mut self, _reply: Option<Reply>, view: View<'_>) -> Left {
        if self.function.take().is_some() {
            self.count(Code::Canceled, view);
        }
        Left::Nothing
    }

    fn on_stop(&mut self, view: View<'_>) -> Outcome {
        self.end_wait("this member is stopping", view)
    }

    fn on_stall(&mut self, view: View<'_>) -> Outcome {
        if view.replica.is_stalled() { self.end_wait(api::STALLED, view) } else { Outcome::Wait }
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        self.deadline = Some(view.now.monotonic + IDLE_DEADLINE);
        if self.awaited.is_some() { Outcome::Wait } else { self.resume(view) }
    }
}
