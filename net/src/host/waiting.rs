//! The host's state for an open call.

use quorra_core::replica::{Replica, Request, RequestId};
use quorra_core::time::Instant;

use super::account::Account;
use crate::api::Call;

/// An open call.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(super) call: Call,
    pub(super) questions: Questions,
    pub(super) account: Account,
    pub(super) deadline: Option<Instant>,
    /// The delivery of further client messages is paused.
    pub(super) is_held: bool,
    /// The call's fixed memory, which counts only once `stays` is set.
    pub(super) bytes: usize,
    /// The call's weight when it was last counted: see `crowd`.
    pub(super) counted_bytes: usize,
    /// The call is long-lived: it waits for events, possibly forever.
    pub(super) stays: bool,
}

/// A call's requests to the replica that have not had their final reply. Most calls have one at a
/// time, which takes no allocation.
#[derive(Debug, Default)]
pub(super) struct Questions {
    asked: u32,
    first: Option<Question>,
    others: Vec<Question>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Question {
    pub(super) request: RequestId,
    /// Its sequence number among the call's requests, from zero.
    pub(super) number: u32,
    /// A watch: it is answered more than once.
    pub(super) is_watch: bool,
    pub(super) is_proposal: bool,
    /// When a linearizable read began to wait for its `ReadIndex` round. None for other requests.
    pub(super) reads_since: Option<Instant>,
}

impl Questions {
    pub(super) fn add(&mut self, now: Instant, id: RequestId, request: &Request) {
        let question = Question {
            request: id,
            number: self.asked,
            is_watch: false,
            is_proposal: request.is_write(),
            reads_since: request.is_linearizable().then_some(now),
        };
        self.asked = self.asked.wrapping_add(1);
        match &mut self.first {
            None => self.first = Some(question),
            Some(_) => self.others.push(question),
        }
    }

    pub(super) fn find(&mut self, request: RequestId) -> Option<&mut Question> {
        let all = self.first.iter_mut().chain(&mut self.others);
        all.into_iter().find(|question| question.request == request)
    }

    pub(super) fn close(&mut self, request: RequestId) {
        self.first.take_if(|question| question.request == request);
        self.others.retain(|question| question.request != request);
    }

    /// Keeps the writes among them from being sent later.
    pub(super) fn withdraw(&self, replica: &mut Replica) {
        self.iter().filter(|it| it.is_proposal).for_each(|it| replica.withdraw(it.request));
    }

    /// The request of the oldest one that is open.
    pub(super) fn oldest(&self) -> Option<RequestId> {
        self.iter().min_by_key(|question| question.request).map(|question| question.request)
    }

    /// The newest request that is still open.
    pub(super) fn newest(&self) -> Option<RequestId> {
        self.iter().map(|question| question.request).max()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Question> {
        self.first.iter().chain(&self.others)
    }
}
