//! The clients of the endurance tests. They collect responses, and tolerate that the member resets a call or
//! closes a connection.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_net::proto::{PutRequest, RequestOpKind as Op};

use crate::api_workload::connections::Server;
use crate::api_workload::response::Response;
use crate::api_workload::{SECOND, v3};
use crate::check::{Rule, Verdict, Violation};
use crate::http::habits::Habits;
use crate::http::protocol::Talk;
use crate::http::talk::{Call, Heard, Token};

/// How long a call may take if nothing holds it up.
pub(super) const PATIENCE: u64 = 5 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Open,
    /// The whole response has arrived at this time.
    Complete(u64),
    /// The member has reset the stream or closed the connection.
    Dropped,
}

/// One call, and what has arrived of its response.
pub(super) struct Exchange {
    pub(super) connection: usize,
    pub(super) sent: u64,
    pub(super) progress: Progress,
    pub(super) response: Response,
}

impl Exchange {
    pub(super) fn has_succeeded(&self) -> bool {
        matches!(self.progress, Progress::Complete(_)) && self.response.error().is_none()
    }

    pub(super) fn describe(&self) -> String {
        let Self { progress, response, .. } = self;
        format!("{progress:?} with the status {} and {:?}", response.status, response.error())
    }
}

pub(super) struct Clients<'a> {
    pub(super) server: &'a mut Server,
    pub(super) calls: BTreeMap<Token, Exchange>,
}

impl<'a> Clients<'a> {
    /// Closes all connections, and opens connection 0, which [`Self::require_success`] uses.
    pub(super) fn new(server: &'a mut Server) -> Self {
        server.disconnect_all();
        server.connect(Talk::http2(Habits::plain()), None);
        Self { server, calls: BTreeMap::new() }
    }

    pub(super) fn now(&self) -> u64 {
        self.server.fleet.now
    }

    /// Opens a connection that the member may close, and returns its number.
    pub(super) fn connect(&mut self, talk: Talk) -> usize {
        let connection = self.server.connections.len();
        self.server.connect(talk, None);
        self.server.connections[connection].may_close = true;
        connection
    }

    pub(super) fn talk(&mut self, connection: usize) -> &mut Talk {
        &mut self.server.connections[connection].talk
    }

    /// Registers a call that the caller sends itself.
    pub(super) fn begin(&mut self, connection: usize) -> Token {
        let (token, sent, response) = (self.calls.len() as Token, self.now(), Response::default());
        self.calls.insert(token, Exchange { connection, sent, progress: Progress::Open, response });
        token
    }

    pub(super) fn send(&mut self, connection: usize, call: &Call) -> Token {
        let token = self.begin(connection);
        self.talk(connection).ask(token, call);
        token
    }

    /// Waits for the end of a call, but not for longer than [`PATIENCE`].
    pub(super) fn finish(&mut self, token: Token) -> Result<&Exchange, Violation> {
        self.wait_until(PATIENCE, |it| it.calls[&token].progress != Progress::Open)?;
        Ok(&self.calls[&token])
    }

    /// Makes a call as a well-behaved client.
    pub(super) fn require_success(&mut self, call: &Call) -> Verdict {
        let token = self.send(0, call);
        let exchange = self.finish(token)?;
        Rule::Answered.require(exchange.has_succeeded(), || {
            format!("{} at m0 is {}", call.target, exchange.describe())
        })
    }

    pub(super) fn wait(&mut self, time: u64) -> Verdict {
        self.wait_until(time, |_| false).map(drop)
    }

    /// Runs the member until the condition holds, but at most for this long. Returns whether it holds.
    pub(super) fn wait_until(
        &mut self,
        time: u64,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let end = self.now() + time;
        while !condition(self) && self.now() < end {
            for part in self.server.turn(end)?.unwrap_or_default() {
                self.on_heard(part);
            }
            for call in self.calls.values_mut().filter(|it| it.progress == Progress::Open) {
                if self.server.connections[call.connection].is_closed {
                    call.progress = Progress::Dropped;
                }
            }
        }
        Ok(condition(self))
    }

    fn on_heard(&mut self, part: Heard) -> Option<()> {
        match part {
            Heard::Head(token, status, fields) => {
                let response = &mut self.calls.get_mut(&token)?.response;
                (response.status, response.fields) = (status, fields);
            }
            Heard::Body(token, bytes) => {
                self.calls.get_mut(&token)?.response.body.extend_from_slice(&bytes);
            }
            Heard::End(token, trailers) => {
                let call = self.calls.get_mut(&token)?;
                call.response.fields.extend(trailers);
                call.progress = Progress::Complete(self.server.fleet.now);
            }
            Heard::Cancelled(token) => self.calls.get_mut(&token)?.progress = Progress::Dropped,
            Heard::Last => {}
        }
        Some(())
    }
}

pub(super) fn put(key: impl Into<Bytes>, length: usize) -> v3::Request {
    let (key, value) = (key.into(), vec![b'v'; length].into());
    v3::Request::Op(Op::Put(PutRequest { key, value, ..Default::default() }))
}
