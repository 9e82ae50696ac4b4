//! A client with the rules of etcd's Go client 3.7 (`retry.go`, `retry_interceptor.go`, `watch.go`).
//!
//! - It has one connection to each endpoint, and uses those that are open in turn. It checks no health.
//! - It repeats a read after any `Unavailable`, and a write only after the two errors in `UNSENT`.
//! - It makes up to 100 attempts, and pauses for 25 ms whenever it has tried a quorum of the endpoints.
//! - It opens a stream again after any `Unavailable` except "no leader", without a limit.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_net::grpc::Code;
use quorra_net::host::Listener;

use super::calls::{Failure, Response, grpc};
use super::{Fleet, MILLISECOND};
use crate::check::Verdict;
use crate::http::habits::Habits;
use crate::http::protocol::{Exchanged, Talk};
use crate::http::talk::{Heard, Token, take_message};
use crate::wires::{Owner, WireId};

const ATTEMPTS_MAX: usize = 100;
const BACKOFF: u64 = 25 * MILLISECOND;
const REPEATABLE: [&str; 4] = ["/Range", "/LeaseGrant", "/LeaseRevoke", "/LeaseTimeToLive"];
const STREAMS: [&str; 2] = ["/Watch", "/LeaseKeepAlive"];
const UNSENT: [&str; 2] = ["there is no address available", "there is no connection available"];

/// One call by the application, with all its attempts. Times are in nanoseconds.
#[derive(Debug)]
#[non_exhaustive]
pub struct GoCall {
    /// When the application made the call.
    pub began: u64,
    /// When and how it ended.
    pub end: Option<(u64, Result<(), Failure>)>,
    /// How often it was sent.
    pub attempts: usize,
    /// The response messages of all attempts.
    pub messages: Vec<Bytes>,
    method: &'static str,
    request: Vec<u8>,
    deadline: u64,
    /// When the next attempt is due. `None` while an attempt is in flight, and after the call has ended.
    send_at: Option<u64>,
}

impl GoCall {
    fn is_among(&self, methods: &[&str]) -> bool {
        methods.iter().any(|it| self.method.ends_with(it))
    }

    fn is_repeated_after(&self, failure: &Failure) -> bool {
        let text = match failure {
            Failure::Refused(status) if status.code == Code::Unavailable => &status.message,
            Failure::Broken => "",
            _ => return false,
        };
        match self.is_among(&STREAMS) {
            true => text != "etcdserver: no leader",
            false => {
                self.attempts < ATTEMPTS_MAX
                    && (self.is_among(&REPEATABLE) || UNSENT.contains(&text))
            }
        }
    }
}

struct Connection {
    seat: usize,
    wire: WireId,
    talk: Talk,
    /// The open attempts, by the numbers of their calls.
    open: BTreeMap<Token, Response>,
}

impl Connection {
    fn dial(fleet: &mut Fleet, seat: usize) -> Self {
        let from = (fleet.machines.len() + fleet.client_places, Owner::Call);
        let wire = fleet.wires.dial(from, (seat, Owner::Member(seat, 0)), Listener::Client);
        let talk = Talk::http2(Habits { is_go: true, ..Habits::plain() });
        Self { seat, wire, talk, open: BTreeMap::new() }
    }
}

/// A client with the rules of etcd's Go client for endpoints and retries.
pub struct GoClient {
    connections: Vec<Connection>,
    next: usize,
    /// All calls, in the order in which they were made.
    pub calls: Vec<GoCall>,
}

impl GoClient {
    pub(crate) fn new(fleet: &mut Fleet, seats: &[usize]) -> Self {
        let connections = seats.iter().map(|seat| Connection::dial(fleet, *seat)).collect();
        Self { connections, next: 0, calls: Vec::new() }
    }

    /// Returns the number of the call. A stream sends its one request on each attempt.
    pub(crate) fn begin(
        &mut self,
        now: u64,
        method: &'static str,
        request: Vec<u8>,
        timeout: u64,
    ) -> usize {
        let (deadline, send_at, messages) = (now + timeout, Some(now), Vec::new());
        self.calls.push(GoCall {
            began: now,
            end: None,
            attempts: 0,
            messages,
            method,
            request,
            deadline,
            send_at,
        });
        self.calls.len() - 1
    }

    /// Sends, receives and cancels what is due.
    pub(crate) fn poll(&mut self, fleet: &mut Fleet) -> Verdict {
        for number in 0..self.calls.len() {
            let call = &mut self.calls[number];
            if call.end.is_none() && call.deadline <= fleet.now {
                (call.end, call.send_at) = (Some((fleet.now, Err(Failure::TimedOut))), None);
                for connection in &mut self.connections {
                    connection.open.remove(&(number as Token));
                    connection.talk.cancel(number as Token);
                }
            } else if call.send_at.is_some_and(|at| at <= fleet.now) {
                self.send(fleet, number);
            }
        }
        (0..self.connections.len()).try_for_each(|at| self.exchange(fleet, at))
    }

    fn send(&mut self, fleet: &Fleet, number: usize) {
        let count = self.connections.len();
        let mut order = (self.next..self.next + count).map(|at| at % count);
        let Some(at) = order.find(|at| fleet.wires.has_opened(self.connections[*at].wire)) else {
            return;
        };
        let (call, connection, token) =
            (&mut self.calls[number], &mut self.connections[at], number as Token);
        (self.next, call.send_at, call.attempts) = (at + 1, None, call.attempts + 1);
        connection.open.insert(token, Response::default());
        connection.talk.ask(token, &grpc(call.method, &call.request));
    }

    fn exchange(&mut self, fleet: &mut Fleet, at: usize) -> Verdict {
        loop {
            let connection = &mut self.connections[at];
            match connection.talk.exchange(
                connection.wire,
                &mut fleet.wires,
                &mut fleet.trace.coverage,
            )? {
                Exchanged::Heard(parts) => {
                    parts.into_iter().for_each(|it| self.hear(fleet.now, at, it));
                }
                Exchanged::Nothing => return Ok(()),
                Exchanged::Over => {
                    fleet.wires.close(connection.wire, 0);
                    let new = Connection::dial(fleet, connection.seat);
                    for token in std::mem::replace(connection, new).open.into_keys() {
                        self.end_attempt(fleet.now, token, Err(Failure::Broken));
                    }
                    return Ok(());
                }
            }
        }
    }

    fn hear(&mut self, now: u64, at: usize, part: Heard) {
        let open = &mut self.connections[at].open;
        match part {
            Heard::Head(token, _, fields) => {
                open.entry(token).and_modify(|it| it.fields = fields);
            }
            Heard::Body(token, bytes) => {
                let Some(Response { body, .. }) = open.get_mut(&token) else { return };
                body.extend_from_slice(&bytes);
                self.calls[token as usize]
                    .messages
                    .extend(std::iter::from_fn(|| take_message(body)));
            }
            Heard::End(token, trailers) => {
                let Some(mut response) = open.remove(&token) else { return };
                response.fields.extend(trailers);
                self.end_attempt(now, token, response.messages().map(drop));
            }
            Heard::Cancelled(token) => {
                if open.remove(&token).is_some() {
                    self.end_attempt(now, token, Err(Failure::Broken));
                }
            }
            Heard::Last => {}
        }
    }

    fn end_attempt(&mut self, now: u64, token: Token, result: Result<(), Failure>) {
        let call = &mut self.calls[token as usize];
        if result.as_ref().is_err_and(|failure| call.is_repeated_after(failure)) {
            let pauses = call.attempts.is_multiple_of(self.connections.len() / 2 + 1);
            call.send_at = Some(if pauses { now + BACKOFF } else { now });
        } else {
            call.end = Some((now, result));
        }
    }
}
