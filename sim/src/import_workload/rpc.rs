//! gRPC for tasks, over simulated connections that last for many calls.
//!
//! A task leaves its request in a mailbox, and the world sends it. An importer's request can be held back for
//! seconds, as a proxy or an overloaded server does. It still arrives if its sender has given up or was killed.
//!
//! The "world" is the simulation's main task. An importer is the task that copies a source cluster into a new
//! one, the "copy". It makes the source reject writes with a CORRUPT alarm, the "fence".

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use madsim::time::timeout;
use prost::Message;
use quorra_core::replica::{ImportNext, JobId};
use quorra_net::grpc::Status;
use quorra_net::host::Listener;
use quorra_net::procedures::import::{CallError, TIMEOUT};
use quorra_net::proto::{
    AlarmAction, AlarmRequest, AuthenticateRequest, AuthenticateResponse, SnapshotRequest,
    SnapshotResponse,
};

use super::losses::{Loss, Losses};
use super::response::Response;
use super::{CONSOLE, COPY, Deployment, SECOND, lock};
use crate::chance::Chance;
use crate::check::{Verdict, Violation};
use crate::coverage::Coverage;
use crate::http::habits::Habits;
use crate::http::protocol::{Exchanged, Talk};
use crate::http::talk::{
    Call, Fields, Heard, PREFIX_BYTES, Token, field, take_message, with_prefix,
};
use crate::wires::{Owner, WireId, Wires};

/// The name and the password of the user that everybody logs in as.
pub(super) const ROOT: &str = "root";
/// The errors after which a client logs in again.
const LOG_IN_AGAIN: [&str; 3] =
    ["invalid auth token", "revision of auth store is old", "user name is empty"];

/// What a task tells the world.
pub(super) enum Report {
    /// An importer's result for a job, with the machine and the start (incarnation) that requested it.
    Job(usize, u64, JobId, ImportNext),
    Logged(usize, String),
    /// An importer has saved (true) or discarded (false) a file with the imported data. Holds the machine and
    /// the revision of that data.
    Copy(usize, i64, bool),
    Client(Response),
}

/// A queue from the world to one task.
pub(super) struct Inbox<T>(Arc<Mutex<(VecDeque<T>, Option<Waker>)>>);

impl<T> Default for Inbox<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> Clone for Inbox<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Inbox<T> {
    pub(super) fn push(&self, item: T) {
        let (items, waker) = &mut *lock(&self.0);
        items.push_back(item);
        waker.take().into_iter().for_each(Waker::wake);
    }

    pub(super) async fn pop(&self) -> T {
        poll_fn(|context| {
            let (items, waker) = &mut *lock(&self.0);
            *waker = Some(context.waker().clone());
            items.pop_front().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    fn has_reader(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// The messages of a response. The last message is followed by `Ok(None)` or an error.
pub(super) type Stream = Inbox<Result<Option<Bytes>, CallError>>;

pub(super) fn no_answer(text: &str) -> CallError {
    CallError { code: None, text: text.into() }
}

struct Route {
    from: usize,
    to: usize,
    wire: Mutex<Option<WireId>>,
    reached: OnceLock<Deployment>,
}

struct Request(Arc<Route>, Call, Stream);

type Mail = Arc<Mutex<(Vec<Request>, Vec<Report>)>>;

/// A task's access to the world.
#[derive(Clone)]
pub(super) struct Dialer {
    pub(super) place: usize,
    mail: Mail,
}

impl Dialer {
    pub(super) fn report(&self, report: Report) {
        lock(&self.mail).1.push(report);
    }

    /// A connection to machine `to`. The first call opens it, and it does not reconnect if it breaks.
    pub(super) fn open(&self, to: usize) -> Channel {
        let route =
            Route { from: self.place, to, wire: Mutex::new(None), reached: OnceLock::new() };
        Channel {
            route: Arc::new(route),
            mail: self.mail.clone(),
            has_password: true,
            token: RefCell::default(),
        }
    }
}

/// One connection. It logs in when a server asks for that.
pub(super) struct Channel {
    pub(super) has_password: bool,
    route: Arc<Route>,
    mail: Mail,
    token: RefCell<Option<String>>,
}

impl Channel {
    /// The cluster that has answered.
    pub(super) fn reached(&self) -> Deployment {
        *self.route.reached.get().expect("a call was answered")
    }

    fn send(
        &self,
        method: &'static str,
        target: String,
        media: &'static str,
        body: Bytes,
    ) -> Stream {
        let (authorization, stream) = (self.token.borrow().clone(), Stream::default());
        let call = Call { method, target, media, authorization, body };
        lock(&self.mail).0.push(Request(self.route.clone(), call, stream.clone()));
        stream
    }

    pub(super) async fn is_ready(&self) -> bool {
        let response = self.send("GET", "/readyz".into(), "text/plain", Bytes::new());
        matches!(timeout(TIMEOUT, response.pop()).await, Ok(Ok(_)))
    }

    pub(super) fn stream(&self, method: &str, request: &[u8]) -> Stream {
        self.send("POST", format!("/{method}"), "application/grpc", with_prefix(request))
    }

    async fn once(&self, method: &str, request: &[u8]) -> Result<Bytes, CallError> {
        self.stream(method, request).pop().await?.ok_or_else(|| no_answer("the response is empty"))
    }

    async fn log_in(&self) -> Result<(), CallError> {
        self.token.take();
        let request = AuthenticateRequest { name: ROOT.into(), password: ROOT.into() };
        match self.once("etcdserverpb.Auth/Authenticate", &request.encode_to_vec()).await {
            Ok(message) => {
                *self.token.borrow_mut() = Some(decode::<AuthenticateResponse>(message).token);
            }
            Err(error) if error.text.contains("authentication is not enabled") => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The first message of the response.
    pub(super) async fn unary(
        &self,
        method: &str,
        request: &[u8],
        limit: Duration,
    ) -> Result<Bytes, CallError> {
        let call = async {
            match self.once(method, request).await {
                Err(error)
                    if self.has_password
                        && LOG_IN_AGAIN.iter().any(|it| error.text.contains(it)) =>
                {
                    self.log_in().await?;
                    self.once(method, request).await
                }
                result => result,
            }
        };
        timeout(limit, Box::pin(call)).await.unwrap_or_else(|_| Err(no_answer("timed out")))
    }

    /// Calls a method of etcd's API, such as `KV/Put`. None if it fails.
    pub(super) async fn ask<A: Message + Default>(
        &self,
        method: &str,
        request: impl Message,
    ) -> Option<A> {
        let (method, request) = (format!("etcdserverpb.{method}"), request.encode_to_vec());
        self.unary(&method, &request, Duration::from_millis(1_500)).await.ok().map(decode)
    }

    /// A snapshot with its checksum. The download begins at once.
    pub(super) fn snapshot(&self) -> impl Future<Output = Result<Bytes, CallError>> + use<> {
        let parts =
            self.stream("etcdserverpb.Maintenance/Snapshot", &SnapshotRequest {}.encode_to_vec());
        async move {
            let mut file = BytesMut::new();
            while let Some(part) =
                timeout(TIMEOUT, parts.pop()).await.map_err(|_| no_answer("timed out"))??
            {
                file.extend_from_slice(&decode::<SnapshotResponse>(part).blob);
            }
            Ok(file.freeze())
        }
    }
}

pub(super) fn decode<A: Message + Default>(message: Bytes) -> A {
    A::decode(message).expect("a member sends valid messages")
}

/// The action of a call that raises or removes a fence.
fn fence_action(call: &Call) -> Option<i32> {
    let body = call.target.ends_with("/Alarm").then(|| call.body.slice(PREFIX_BYTES..))?;
    Some(decode::<AlarmRequest>(body).action).filter(|action| *action != AlarmAction::GET)
}

#[derive(Default)]
struct OpenCall {
    stream: Stream,
    /// The call is not canceled before this time, even if its task has stopped reading.
    kept_until: u64,
    loses_response: bool,
    status: u16,
    fields: Fields,
    body: BytesMut,
}

impl OpenCall {
    fn end(&self) -> Result<Option<Bytes>, CallError> {
        let message = field(&self.fields, "grpc-message").unwrap_or_default();
        match field(&self.fields, "grpc-status") {
            _ if self.loses_response => Err(no_answer("bad gateway")),
            Some(code) => {
                Status::read(code.as_bytes(), message.as_bytes()).map(|()| None).map_err(|status| {
                    CallError { code: Some(status.code), text: status.message.into() }
                })
            }
            None if self.status == 200 => Ok(None),
            None => Err(no_answer("the HTTP status is not 200")),
        }
    }
}

struct Connection {
    route: Arc<Route>,
    talk: Talk,
    calls: BTreeMap<Token, OpenCall>,
}

impl Connection {
    fn hear(&mut self, part: Heard) -> Option<()> {
        match part {
            Heard::Head(token, status, fields) => {
                let call = self.calls.get_mut(&token)?;
                (call.status, call.fields) = (status, fields);
            }
            Heard::Body(token, bytes) => {
                let call = self.calls.get_mut(&token).filter(|it| !it.loses_response)?;
                call.body.extend_from_slice(&bytes);
                while let Some(message) = take_message(&mut call.body) {
                    call.stream.push(Ok(Some(message)));
                }
            }
            Heard::End(token, trailers) => {
                let mut call = self.calls.remove(&token)?;
                call.fields.extend(trailers);
                call.stream.push(call.end());
            }
            Heard::Cancelled(token) => {
                self.calls.remove(&token)?.stream.push(Err(no_answer("canceled")));
            }
            Heard::Last => {}
        }
        Some(())
    }
}

/// The world's side of all connections.
pub(super) struct Calls {
    /// How many of 1,000 requests that raise or remove a fence are late. Other requests are late less often.
    pub(super) late_per_mille: u64,
    pub(super) losses: Losses,
    /// When a request was last held back.
    pub(super) delayed_at: u64,
    /// The machines that were asked to raise or disarm an alarm. The world drains this list, and records that
    /// alarm warnings in those machines' logs are expected.
    pub(super) alarmed: Vec<usize>,
    /// How many requests importers have sent.
    pub(super) importer_requests: u64,
    /// The source's addresses lead to this machine, as after a change of DNS or of a load balancer.
    pub(super) redirected_to: Option<usize>,
    /// An HTTP/2 proxy keeps the tasks' connections open, and connects again if a server has closed its own.
    pub(super) is_proxied: bool,
    /// Calls of this method, such as `HashKV`, are dropped, so that they time out.
    pub(super) dropped_method: Option<&'static str>,
    pub(super) coverage: Coverage,
    mail: Mail,
    open: BTreeMap<WireId, Connection>,
    late: Vec<(u64, Request)>,
    tokens: Token,
    chance: Chance,
}

impl Calls {
    pub(super) fn new(chance: Chance) -> Self {
        let (mail, open, late) = Default::default();
        Self {
            late_per_mille: 0,
            losses: Losses::default(),
            delayed_at: 0,
            alarmed: Vec::new(),
            importer_requests: 0,
            redirected_to: None,
            is_proxied: false,
            dropped_method: None,
            coverage: Coverage::default(),
            mail,
            open,
            late,
            tokens: 0,
            chance,
        }
    }

    pub(super) fn dialer(&self, place: usize) -> Dialer {
        Dialer { place, mail: self.mail.clone() }
    }

    pub(super) fn has_late_requests(&self) -> bool {
        !self.late.is_empty()
    }

    /// Sends the tasks' requests, and returns their reports.
    pub(super) fn take_mail(&mut self, wires: &mut Wires) -> Result<Vec<Report>, Violation> {
        let (requests, reports) = std::mem::take(&mut *lock(&self.mail));
        for request in requests {
            let Request(route, call, _) = &request;
            if self.dropped_method.is_some_and(|method| call.target.ends_with(method)) {
                continue;
            }
            let is_importer = route.from != CONSOLE;
            self.importer_requests += u64::from(is_importer);
            let odds = self.late_per_mille / if fence_action(call).is_some() { 1 } else { 100 };
            if is_importer && self.chance.per_mille(odds) {
                self.delayed_at = wires.now();
                self.late.push((wires.now() + self.chance.between(0, 10 * SECOND), request));
            } else {
                self.send(request, wires)?;
            }
        }
        Ok(reports)
    }

    fn send(&mut self, Request(route, call, stream): Request, wires: &mut Wires) -> Verdict {
        self.alarmed.extend(fence_action(&call).is_some().then_some(route.to));
        lock(&route.wire).take_if(|wire| self.is_proxied && !self.open.contains_key(wire));
        let wire = *lock(&route.wire).get_or_insert_with(|| {
            let to = self.redirected_to.filter(|_| route.to < COPY).unwrap_or(route.to);
            let wire = wires.dial(
                (route.from, Owner::Client(0)),
                (to, Owner::Member(to, 0)),
                Listener::Client,
            );
            let talk = Talk::http2(Habits::plain());
            self.open
                .insert(wire, Connection { route: route.clone(), talk, calls: BTreeMap::new() });
            wire
        });
        let Some(connection) = self.open.get_mut(&wire) else {
            stream.push(Err(no_answer("the connection was lost")));
            return Ok(());
        };
        let action = fence_action(&call).filter(|_| route.from != CONSOLE);
        let loss = action.and_then(|it| self.losses.draw(wires.now(), it, &mut self.chance));
        if loss == Some(Loss::Request) {
            stream.push(Err(no_answer("bad gateway")));
            return Ok(());
        }
        self.tokens += 1;
        connection.talk.ask(self.tokens, &call);
        let (kept_until, loses_response) = (wires.now() + SECOND, loss.is_some());
        connection.calls.insert(
            self.tokens,
            OpenCall { stream, kept_until, loses_response, ..OpenCall::default() },
        );
        self.exchange(wire, wires)
    }

    pub(super) fn on_accepted(&self, wire: WireId, by: Deployment) {
        if let Some(connection) = self.open.get(&wire) {
            connection.route.reached.get_or_init(|| by);
        }
    }

    /// Writes and reads what a connection has.
    pub(super) fn exchange(&mut self, wire: WireId, wires: &mut Wires) -> Verdict {
        while let Some(connection) = self.open.get_mut(&wire) {
            match connection.talk.exchange(wire, wires, &mut self.coverage)? {
                Exchanged::Heard(parts) => {
                    for part in parts {
                        connection.hear(part);
                    }
                }
                Exchanged::Nothing => break,
                Exchanged::Over => {
                    for call in connection.calls.values() {
                        call.stream.push(Err(no_answer("the connection was lost")));
                    }
                    self.open.remove(&wire);
                    wires.close(wire, 0);
                }
            }
        }
        Ok(())
    }

    /// Sends the late requests that are due, and ends the calls and connections that no task uses.
    pub(super) fn tick(&mut self, wires: &mut Wires) -> Verdict {
        let now = wires.now();
        for (_, request) in Vec::from_iter(self.late.extract_if(.., |(due, _)| *due <= now)) {
            self.send(request, wires)?;
        }
        self.open.retain(|wire, Connection { route, talk, calls }| {
            for (token, _) in
                calls.extract_if(.., |_, it| it.kept_until <= now && !it.stream.has_reader())
            {
                talk.cancel(token);
            }
            let is_used = !calls.is_empty() || Arc::strong_count(route) > 1;
            if !is_used {
                wires.close(*wire, 0);
            }
            is_used
        });
        Ok(())
    }
}
