//! `LeaseKeepAlive`: each message renews a lease, and the responses keep the order of the requests.
//!
//! A client uses one stream for all its leases, so several renewals are in flight at a time. A
//! result waits for those before it, and no further message is read while too many are pending.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use quorra_core::replica::{self, Credential, Reply, Response as Content};
use quorra_core::store::v3::LeaseId;
use quorra_core::time::Instant;

use super::format::{Format, of_member};
use super::stream::Stream;
use super::{authorization, errors, redirect};
use crate::api::{Begun, Exchange, Left, Outcome, View};
use crate::grpc::Status;
use crate::http::Request;
use crate::proto::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use crate::websocket;

/// The most renewals per stream whose responses have not been sent.
const OPEN_MAX: usize = 128;
/// The memory of one pending renewal, with its response.
const RENEWAL_BYTES: usize = 256;

/// A stream of messages that keep leases alive.
///
/// # Invariants
/// - `told` is the sequence number of the first renewal in `open`.
#[derive(Debug)]
struct KeepAlives {
    stream: Stream,
    /// The client's credential.
    credential: Credential,
    /// Lease IDs that were received, but not yet submitted to the replica.
    waiting: VecDeque<i64>,
    open: VecDeque<Renewal>,
    told: u32,
    /// The client sends no more.
    is_complete: bool,
    /// The call is a plain HTTP request to the gateway, and its HTTP status has not been sent yet.
    awaits_status: bool,
}

#[derive(Debug)]
struct Renewal {
    id: i64,
    /// The remaining TTL in seconds, or the error that ends the stream.
    answer: Option<Result<i64, Status>>,
}

/// Begins a stream.
pub(super) fn begin(stream: Stream, request: &Request, view: View<'_>) -> Begun {
    let format = stream.format;
    let messages: Vec<LeaseKeepAliveRequest> = match format.read_all(&request.body) {
        Ok(messages) => messages,
        Err(status) => return (stream.end(Err(status), view), None),
    };
    stream.count_received(messages.len(), &request.body, view);
    let waiting = messages.iter().map(|message| message.id).collect();
    let is_complete = format == Format::Json && !websocket::carries(request);
    let credential = authorization::credential(format, &request.headers, view);
    let renewal = replica::Request::LeaseTime { lease: LeaseId(0), renews: true };
    if stream.is_go_client
        && view.replica.cannot_serve(&authorization::by_client(&credential, renewal))
    {
        return redirect::refuse(stream, redirect::status(), redirect::pause(view), view);
    }
    let mut calls = KeepAlives {
        stream,
        credential,
        waiting,
        open: VecDeque::new(),
        told: 0,
        is_complete,
        awaits_status: is_complete,
    };
    if calls.is_over() {
        return (calls.stream.end(Ok(()), view), None);
    }
    (calls.ask(view), Some(Box::new(calls)))
}

impl Exchange for KeepAlives {
    fn on_reply(&mut self, _reply: Reply, _view: View<'_>) -> Outcome {
        unreachable!("every question has a number")
    }

    fn on_reply_to(&mut self, request_number: u32, reply: Reply, view: View<'_>) -> Outcome {
        let place = request_number.wrapping_sub(self.told) as usize;
        let renewal = self.open.get_mut(place).expect("what was asked is told once it is answered");
        renewal.answer = Some(match reply.outcome {
            Ok(Content::Lease(time)) => Ok(time.map_or(0, |time| time.remaining)),
            Ok(Content::V3(Err(error))) => Err(errors::of_store(error)),
            Ok(other) => unreachable!("{other:?} is not the time of a lease"),
            Err(failure) => Err(errors::of_replica(failure)),
        });
        if place == 0
            && std::mem::take(&mut self.awaits_status)
            && let Some(Err(status)) = &renewal.answer
        {
            return self.stream.fail_first(status, view);
        }
        let replica_requests = self.ask(view);
        if place == 0 { replica_requests.then(self.stream.speak()) } else { replica_requests }
    }

    fn on_message(&mut self, message: Bytes, view: View<'_>) -> Outcome {
        match self.stream.format.read_more(&message) {
            Ok(more) => {
                self.stream.count_received(more.len(), &message, view);
                self.waiting.extend(more.iter().map(|it: &LeaseKeepAliveRequest| it.id));
            }
            // As in etcd, invalid JSON counts as the end of the body. Earlier requests get their
            // responses.
            Err(_) if self.stream.format == Format::Json => return self.on_end(view),
            Err(status) => return self.stream.end(Err(status), view),
        }
        self.ask(view)
    }

    fn takes_messages(&self) -> bool {
        self.open.len() < OPEN_MAX
    }

    fn held_bytes(&self) -> usize {
        self.waiting.len() * size_of::<i64>() + self.open.len() * RENEWAL_BYTES
    }

    fn on_end(&mut self, view: View<'_>) -> Outcome {
        self.is_complete = true;
        if self.is_over() { self.stream.end(Ok(()), view) } else { Outcome::Wait }
    }

    fn on_pull(&mut self, bytes: usize, view: View<'_>) -> Outcome {
        let (mut out, header) = (BytesMut::new(), of_member(view));
        while out.len() < bytes
            && let Some(&Renewal { id, answer: Some(Ok(ttl)) }) = self.open.front()
        {
            let answer = LeaseKeepAliveResponse { header: header.field(), id, ttl };
            self.stream.put(&mut out, &answer, view);
            self.open.pop_front();
            self.told = self.told.wrapping_add(1);
        }
        let next = self.open.front().and_then(|renewal| renewal.answer.as_ref());
        let has_more = next.is_some() || !self.waiting.is_empty() || self.is_over();
        match next {
            _ if !out.is_empty() && has_more => Outcome::Data(out.freeze()),
            _ if !out.is_empty() => Outcome::Said(out.freeze()),
            Some(Err(status)) => self.stream.end(Err(status.clone()), view),
            _ if self.is_over() => self.stream.end(Ok(()), view),
            _ => self.ask(view),
        }
    }

    fn on_stall(&mut self, view: View<'_>) -> Outcome {
        match self.stream.is_go_client && view.replica.is_cut_off() {
            true => self.stream.end(Err(redirect::status()), view),
            false => Outcome::Wait,
        }
    }

    fn on_stop(&mut self, view: View<'_>) -> Outcome {
        if self.is_complete { Outcome::Wait } else { self.stream.stop(view) }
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

impl KeepAlives {
    /// Submits waiting renewals, up to `OPEN_MAX` pending ones.
    fn ask(&mut self, view: View<'_>) -> Outcome {
        let room = OPEN_MAX.saturating_sub(self.open.len()).min(self.waiting.len());
        let ids = self.waiting.drain(..room);
        let replica_requests = ids.map(|id| {
            self.open.push_back(Renewal { id, answer: None });
            let replica_request = replica::Request::LeaseTime { lease: LeaseId(id), renews: true };
            Outcome::Ask(Box::new(match authorization::are_open(view) {
                true => replica_request,
                false => authorization::by_client(&self.credential, replica_request),
            }))
        });
        replica_requests.fold(Outcome::Wait, Outcome::then)
    }

    /// Whether the client has finished sending, and all responses are sent.
    fn is_over(&self) -> bool {
        self.is_complete && self.open.is_empty() && self.waiting.is_empty()
    }
}
