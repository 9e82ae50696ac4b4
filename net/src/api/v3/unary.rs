//! The building blocks of unary methods.
//!
//! A method is one function, whose signature names both message types. It decodes its request, and
//! either responds or submits a request to the replica with a continuation for the reply. Module
//! `call` handles formats, permissions, deadlines and metrics.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use quorra_core::replica::{Request as ReplicaRequest, Response as Content};

use super::format::{Format, of_member};
use crate::api::View;
use crate::grpc::Status;
use crate::http::Body;
use crate::proto::{Declared, Header, ResponseHeader};

/// A request body that has not been decoded into a `Q` yet.
pub(super) struct Unread<'a, Q> {
    pub(super) body: &'a Bytes,
    format: Format,
    message: PhantomData<Q>,
}

impl<'a, Q: Declared + Default> Unread<'a, Q> {
    pub(super) fn new(format: Format, body: &'a Bytes) -> Self {
        Self { body, format, message: PhantomData }
    }

    pub(super) fn read(&self) -> Result<Q, Status> {
        self.format.read(self.body)
    }
}

/// What a method knows at this moment of its call.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) format: Format,
    pub(super) view: View<'a>,
    /// The Raft term of the replica's reply, or zero before the first reply.
    pub(super) term: u64,
}

impl Context<'_> {
    /// The header of an answer as of now.
    pub(super) fn header(&self) -> Option<ResponseHeader> {
        of_member(self.view).field()
    }

    /// The header of what the store has replied at this revision.
    pub(super) fn header_at(&self, revision: i64) -> Header {
        Header { revision, term: self.term, ..of_member(self.view) }
    }

    pub(super) fn answer<R: Declared>(&self, message: R) -> Next<R> {
        written(self.format.write(&message))
    }
}

/// The next step of a call with the response type `R`, or its error.
pub(super) type Next<R> = Result<(Sequel, PhantomData<R>), Status>;

/// The next step of a call, without its response type.
pub(super) enum Sequel {
    Ask(ReplicaRequest, Box<dyn Then>),
    Answer(Body),
}

/// The replica's reply, or the status for an error of the replica or the store.
pub(super) type Replied = Result<Content, Status>;

/// The continuation that handles a reply. Boxing one that captures nothing does not allocate.
pub(super) trait Then: FnOnce(Replied, Context<'_>) -> Result<Sequel, Status> {}

impl<F: FnOnce(Replied, Context<'_>) -> Result<Sequel, Status>> Then for F {}

impl fmt::Debug for dyn Then {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Then")
    }
}

/// Asks the replica on the caller's behalf.
pub(super) fn ask<R>(
    replica_request: ReplicaRequest,
    then: impl FnOnce(Replied, Context<'_>) -> Next<R> + 'static,
) -> Next<R> {
    let then = |reply, call: Context<'_>| then(reply, call).map(|(sequel, _)| sequel);
    Ok((Sequel::Ask(replica_request, Box::new(then)), PhantomData))
}

/// Answers with an `R` that is in the call's format already.
pub(super) fn written<R>(body: Body) -> Next<R> {
    Ok((Sequel::Answer(body), PhantomData))
}

/// Panics, for a reply whose type does not match the request.
#[track_caller]
pub(super) fn unasked() -> ! {
    unreachable!("the replica answers what it was asked")
}
