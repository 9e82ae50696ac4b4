//! The host's state for an open call: a client's RPC or HTTP request that has not ended yet.

use quorra_core::replica::{Replica, Request, RequestId};
use quorra_core::time::Instant;

use super::account::Account;
use crate::api::Call;

/// An open call.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(super) call: Call,
    pub(super) requests: PendingRequests,
    pub(super) account: Account,
    pub(super) deadline: Option<Instant>,
    /// The delivery of further client messages is paused.
    pub(super) is_held: bool,
    /// The call's fixed memory, which counts only once `stays` is set.
    pub(super) bytes: usize,
    /// The memory last counted for this call against the limit on long-lived calls: see `crowd`.
    pub(super) counted_bytes: usize,
    /// The call is long-lived: it waits for events, possibly forever.
    pub(super) stays: bool,
}

/// A call's requests to the replica that have not had their final reply. Most calls have one at a
/// time, which takes no allocation.
#[derive(Debug, Default)]
pub(super) struct PendingRequests {
    asked: u32,
    first: Option<PendingRequest>,
    others: Vec<PendingRequest>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PendingRequest {
    pub(super) request: RequestId,
    /// Its sequence number among the call's requests, from zero.
    pub(super) number: u32,
    /// A watch: it is answered more than once.
    pub(super) is_watch: bool,
    pub(super) is_proposal: bool,
    /// When a linearizable read began to wait for its `ReadIndex` round. None for other requests.
    pub(super) reads_since: Option<Instant>,
}

impl PendingRequests {
    pub(super) fn add(&mut self, now: Instant, id: RequestId, request: &Request) {
        let pending = PendingRequest {
            request: id,
            number: self.asked,
            is_watch: false,
            is_proposal: request.is_write(),
            reads_since: request.is_linearizable().then_some(now),
        };
        self.asked = self.asked.wrapping_add(1);
        match &mut self.first {
            None => self.first = Some(pending),
            Some(_) => self.others.push(pending),
        }
    }

    pub(super) fn find(&mut self, request: RequestId) -> Option<&mut PendingRequest> {
        let all = self.first.iter_mut().chain(&mut self.others);
        all.into_iter().find(|pending| pending.request == request)
    }

    pub(super) fn close(&mut self, request: RequestId) {
        self.first.take_if(|pending| pending.request == request);
        self.others.retain(|pending| pending.request != request);
    }

    /// Keeps the writes that are still waiting, for example for a leader, from being sent later.
    pub(super) fn withdraw(&self, replica: &mut Replica) {
        self.iter().filter(|it| it.is_proposal).for_each(|it| replica.withdraw(it.request));
    }

    /// The oldest request that is still open.
    pub(super) fn oldest(&self) -> Option<RequestId> {
        self.iter().min_by_key(|pending| pending.request).map(|pending| pending.request)
    }

    /// The newest request that is still open.
    pub(super) fn newest(&self) -> Option<RequestId> {
        self.iter().map(|pending| pending.request).max()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PendingRequest> {
        self.first.iter().chain(&self.others)
    }
}
