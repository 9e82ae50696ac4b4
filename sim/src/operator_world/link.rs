//! How a task reaches the members: each call gets a simulated connection of its own.
//!
//! A task leaves its request in a mailbox and waits. The world sends the bytes, and wakes the task with
//! the response. If the task times out or is killed, the connection is closed, and what was already
//! written can still arrive. A new procedure needs only a [`Link`], and a node to run on.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorra_net::grpc::{Code, Status};

use super::Report;
use super::commands::Intent;
use super::machine::address_of;
use crate::check::Verdict;
use crate::coverage::Coverage;
use crate::host_world::habits::Habits;
use crate::host_world::protocol::{Exchanged, Talk};
use crate::host_world::talk::{Call, Fields, Heard, field, take_message, with_prefix};
use crate::host_world::wires::{Owner, WireId, Wires};

const GRPC: &str = "application/grpc";

/// A complete HTTP response.
#[derive(Debug, Default)]
pub(super) struct Response {
    pub(super) status: u16,
    /// Headers and trailers.
    pub(super) fields: Fields,
    pub(super) body: BytesMut,
}

/// Why a call has no result.
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// No connection was made, so the member has not seen the request.
    Unreached,
    /// The connection broke, and the member may have seen the request.
    Broken,
    TimedOut,
    Refused(Status),
}

#[derive(Debug, Default)]
struct Reply {
    result: Option<Result<Response, Failure>>,
    waker: Option<Waker>,
}

/// A call that a task wants to make.
#[derive(Debug)]
pub(super) struct Request {
    from: usize,
    url: String,
    pub(super) call: Call,
    pub(super) intent: Arc<Intent>,
    reply: Arc<Mutex<Reply>>,
}

impl Request {
    fn answer(&self, result: Result<Response, Failure>) {
        let mut reply = lock(&self.reply);
        reply.result = Some(result);
        reply.waker.take().into_iter().for_each(Waker::wake);
    }
}

type Mail = (Vec<Request>, Vec<Report>);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic ends the world")
}

/// A task's access to the world.
#[derive(Clone, Debug)]
pub(super) struct Link {
    /// Where in the network the task runs.
    pub(super) place: usize,
    intent: Arc<Intent>,
    mail: Arc<Mutex<Mail>>,
}

impl Link {
    pub(super) fn report(&self, report: Report) {
        lock(&self.mail).1.push(report);
    }

    /// Sends `GET` over HTTP/1.1. The call and its time limit begin at once, not at the first poll.
    pub(super) fn get(
        &self,
        url: &str,
        path: &str,
        limit: Duration,
    ) -> impl Future<Output = Result<Response, Failure>> + use<> {
        let (target, body) = (path.into(), Bytes::new());
        let call = Call { method: "GET", target, media: "text/plain", authorization: None, body };
        self.exchange(url, call, limit)
    }

    /// Calls a gRPC method, such as `etcdserverpb.KV/Put`, and returns all messages of the response.
    pub(super) async fn stream(
        &self,
        url: &str,
        method: &str,
        request: &[u8],
        limit: Duration,
    ) -> Result<Vec<Bytes>, Failure> {
        let (target, body) = (format!("/{method}"), with_prefix(request));
        let call = Call { method: "POST", target, media: GRPC, authorization: None, body };
        let Response { fields, mut body, .. } = self.exchange(url, call, limit).await?;
        let code = field(&fields, "grpc-status").unwrap_or_else(|| Code::Unknown.digits());
        let message = field(&fields, "grpc-message").unwrap_or_default();
        Status::read(code.as_bytes(), message.as_bytes()).map_err(Failure::Refused)?;
        Ok(std::iter::from_fn(|| take_message(&mut body)).collect())
    }

    /// Calls a unary gRPC method.
    pub(super) async fn unary(
        &self,
        url: &str,
        method: &str,
        request: &[u8],
        limit: Duration,
    ) -> Result<Bytes, Failure> {
        let mut messages = self.stream(url, method, request, limit).await?;
        assert_eq!(messages.len(), 1, "a successful call of {method} returns one message");
        Ok(messages.remove(0))
    }

    fn exchange(
        &self,
        url: &str,
        call: Call,
        limit: Duration,
    ) -> impl Future<Output = Result<Response, Failure>> + use<> {
        let reply = Arc::new(Mutex::new(Reply::default()));
        let (from, url, intent) = (self.place, url.into(), self.intent.clone());
        lock(&self.mail).0.push(Request { from, url, call, intent, reply: reply.clone() });
        let response = poll_fn(move |context| {
            let mut reply = lock(&reply);
            reply.waker = Some(context.waker().clone());
            reply.result.take().map_or(Poll::Pending, Poll::Ready)
        });
        let limited = madsim::time::timeout(limit, response);
        async { limited.await.unwrap_or(Err(Failure::TimedOut)) }
    }
}

struct OpenCall {
    request: Request,
    talk: Talk,
    is_connected: bool,
    response: Response,
}

/// The world's side of all links.
#[derive(Default)]
pub(super) struct Calls {
    mail: Arc<Mutex<Mail>>,
    open: BTreeMap<WireId, OpenCall>,
}

impl Calls {
    /// A link for a task at this place. `intent` says which membership changes it may request.
    pub(super) fn link(&self, place: usize, intent: Intent) -> Link {
        Link { place, intent: Arc::new(intent), mail: self.mail.clone() }
    }

    pub(super) fn take_mail(&self) -> Mail {
        std::mem::take(&mut lock(&self.mail))
    }

    pub(super) fn send(&mut self, request: Request, wires: &mut Wires) {
        let Some((to, listener)) = address_of(&request.url) else {
            return request.answer(Err(Failure::Unreached));
        };
        let mut talk = match request.call.media {
            GRPC => Talk::http2(Habits::plain()),
            _ => Talk::Http1(Default::default()),
        };
        talk.ask(0, &request.call);
        let from = (request.from, Owner::Client(0));
        let wire = wires.dial(from, (to, Owner::Member(to, 0)), listener);
        let response = Response::default();
        self.open.insert(wire, OpenCall { request, talk, is_connected: false, response });
    }

    pub(super) fn on_open(&mut self, wire: WireId, wires: &mut Wires) -> Verdict {
        self.open.entry(wire).and_modify(|call| call.is_connected = true);
        self.on_ready(wire, wires)
    }

    pub(super) fn on_ready(&mut self, wire: WireId, wires: &mut Wires) -> Verdict {
        let Some(call) = self.open.get_mut(&wire) else { return Ok(()) };
        let failure = if call.is_connected { Failure::Broken } else { Failure::Unreached };
        let result = 'call: loop {
            let parts = match call.talk.exchange(wire, wires, &mut Coverage::default())? {
                Exchanged::Heard(parts) => parts,
                Exchanged::Nothing => return Ok(()),
                Exchanged::Over => break Err(failure),
            };
            for part in parts {
                match part {
                    Heard::Head(_, status, fields) => {
                        (call.response.status, call.response.fields) = (status, fields);
                    }
                    Heard::Body(_, bytes) => call.response.body.extend_from_slice(&bytes),
                    Heard::End(_, trailers) => {
                        call.response.fields.extend(trailers);
                        break 'call Ok(std::mem::take(&mut call.response));
                    }
                    Heard::Cancelled(_) => break 'call Err(failure),
                    Heard::Last => {}
                }
            }
        };
        call.request.answer(result);
        self.open.remove(&wire);
        wires.close(wire, 0);
        Ok(())
    }

    /// Closes the connections for which no task waits any more.
    pub(super) fn close_abandoned(&mut self, wires: &mut Wires) {
        self.open.retain(|wire, call| {
            let is_awaited = Arc::strong_count(&call.request.reply) > 1;
            if !is_awaited {
                wires.close(*wire, 0);
            }
            is_awaited
        });
    }
}
