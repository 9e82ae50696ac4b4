//! Single requests, each on a connection of its own.
//!
//! If the caller drops its [`Reply`], the connection is closed. What was already written can still arrive.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use quorra_net::grpc::{Code, Status};

use super::Fleet;
use super::machine::{address_of, client_url};
use crate::check::Verdict;
use crate::coverage::Coverage;
use crate::http::habits::Habits;
use crate::http::protocol::{Exchanged, Talk};
use crate::http::talk::{Call, Fields, Heard, field, take_message, with_prefix};
use crate::wires::{Owner, WireId, Wires};

const GRPC: &str = "application/grpc";

/// A call of a gRPC method, such as `etcdserverpb.KV/Put`.
pub(crate) fn grpc(method: &str, request: &[u8]) -> Call {
    let (target, body) = (format!("/{method}"), with_prefix(request));
    Call { method: "POST", target, media: GRPC, authorization: None, body }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic ends the run")
}

/// A complete HTTP response.
#[derive(Debug, Default)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// Headers and trailers.
    pub(crate) fields: Fields,
    pub(crate) body: BytesMut,
}

impl Response {
    /// The messages of a successful gRPC call.
    pub(crate) fn messages(mut self) -> Result<Vec<Bytes>, Failure> {
        let code = field(&self.fields, "grpc-status").unwrap_or_else(|| Code::Unknown.digits());
        let message = field(&self.fields, "grpc-message").unwrap_or_default();
        Status::read(code.as_bytes(), message.as_bytes()).map_err(Failure::Refused)?;
        Ok(std::iter::from_fn(|| take_message(&mut self.body)).collect())
    }
}

/// Why a call has no result.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Failure {
    /// No connection was made, so the member has not seen the request.
    Unreached,
    /// The connection broke, and the member may have seen the request.
    Broken,
    /// The caller has given up.
    TimedOut,
    /// The member has returned an error.
    Refused(Status),
}

#[derive(Debug, Default)]
struct Slot {
    result: Option<Result<Response, Failure>>,
    waker: Option<Waker>,
}

/// Where the result of a call arrives. A task can await it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reply(Arc<Mutex<Slot>>);

impl Reply {
    pub(crate) fn is_ready(&self) -> bool {
        lock(&self.0).result.is_some()
    }

    /// Takes the result, or returns `TimedOut` if there is none yet.
    pub(crate) fn take(self) -> Result<Response, Failure> {
        lock(&self.0).result.take().unwrap_or(Err(Failure::TimedOut))
    }

    /// Like `take`, but decodes the response of a unary gRPC call.
    pub(crate) fn message<M: prost::Message + Default>(self) -> Result<M, Failure> {
        let message = self.take()?.messages()?.pop().ok_or(Failure::Broken)?;
        Ok(M::decode(message).expect("a member sends valid messages"))
    }

    fn fill(&self, result: Result<Response, Failure>) {
        let mut slot = lock(&self.0);
        slot.result = Some(result);
        slot.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl Future for Reply {
    type Output = Result<Response, Failure>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slot = lock(&self.0);
        slot.waker = Some(context.waker().clone());
        slot.result.take().map_or(Poll::Pending, Poll::Ready)
    }
}

struct OpenCall {
    reply: Reply,
    talk: Talk,
    response: Response,
}

#[derive(Default)]
pub(super) struct Calls(BTreeMap<WireId, OpenCall>);

impl Fleet {
    /// Sends a request from the network location `from`. The result arrives in `reply`.
    pub(crate) fn send(&mut self, from: usize, url: &str, call: &Call, reply: Reply) {
        let Some((to, listener)) = address_of(url).filter(|(to, _)| *to < self.machines.len())
        else {
            return reply.fill(Err(Failure::Unreached));
        };
        let mut talk = match call.media {
            GRPC => Talk::http2(Habits::plain()),
            _ => Talk::Http1(Default::default()),
        };
        talk.ask(0, call);
        let wire = self.wires.dial((from, Owner::Call), (to, Owner::Member(to, 0)), listener);
        self.calls.0.insert(wire, OpenCall { reply, talk, response: Response::default() });
    }

    /// The memory that incomplete responses take at their callers.
    pub(crate) fn response_bytes(&self) -> usize {
        self.calls.0.values().map(|call| call.response.body.capacity()).sum()
    }

    /// Sends a request to a client port, from a place that no partition cuts off.
    pub(crate) fn call(&mut self, seat: usize, call: &Call) -> Reply {
        let reply = Reply::default();
        self.send(self.machines.len() + self.client_places, &client_url(seat), call, reply.clone());
        reply
    }
}

impl Calls {
    pub(super) fn exchange(
        &mut self,
        wire: WireId,
        wires: &mut Wires,
        coverage: &mut Coverage,
    ) -> Verdict {
        let Some(call) = self.0.get_mut(&wire) else { return Ok(()) };
        let failure = if wires.has_opened(wire) { Failure::Broken } else { Failure::Unreached };
        let result = 'call: loop {
            let parts = match call.talk.exchange(wire, wires, coverage)? {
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
        call.reply.fill(result);
        self.0.remove(&wire);
        wires.close(wire, 0);
        Ok(())
    }

    /// Closes the connections for which no caller waits any more.
    pub(super) fn close_abandoned(&mut self, wires: &mut Wires) {
        for (wire, _) in self.0.extract_if(.., |_, call| Arc::strong_count(&call.reply.0) == 1) {
            wires.close(wire, 0);
        }
    }
}
