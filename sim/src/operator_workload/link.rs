//! How a task reaches the members: each call gets a simulated connection of its own.
//!
//! A task leaves its request in a mailbox and waits. The simulator's main task sends the bytes, and wakes the
//! task with the response. If the task times out or is killed, the connection is closed, and what was already
//! written can still arrive. A new procedure needs only a [`Link`], and a madsim node to run on.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;

use super::Report;
use super::intent::Intent;
use crate::fleet::calls::{Failure, Reply, Response, grpc, lock};
use crate::http::talk::Call;

/// A call that a task wants to make.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) from: usize,
    pub(super) url: String,
    pub(super) call: Call,
    pub(super) intent: Arc<Intent>,
    pub(super) reply: Reply,
}

type Mail = (Vec<Request>, Vec<Report>);

/// The handle through which a task sends its calls to the simulated members.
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
        self.exchange(url, grpc(method, request), limit).await?.messages()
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
        let reply = Reply::default();
        let (from, url, intent) = (self.place, url.into(), self.intent.clone());
        lock(&self.mail).0.push(Request { from, url, call, intent, reply: reply.clone() });
        let limited = madsim::time::timeout(limit, reply);
        async { limited.await.unwrap_or(Err(Failure::TimedOut)) }
    }
}

/// The workload's side of all links.
#[derive(Default)]
pub(super) struct Mailbox(Arc<Mutex<Mail>>);

impl Mailbox {
    /// A link for a task at this place. `intent` says which membership changes it may request.
    pub(super) fn link(&self, place: usize, intent: Intent) -> Link {
        Link { place, intent: Arc::new(intent), mail: self.0.clone() }
    }

    pub(super) fn take(&self) -> Mail {
        std::mem::take(&mut lock(&self.0))
    }
}
