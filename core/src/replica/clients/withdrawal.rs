//! Requests that a client should repeat at another member, and writes that must not be sent later.
//!
//! A write fails with [`Failure::NoLeader`] only if it is in no log, and never will be.

use crate::identity::MemberId;
use crate::replica::{Effects, Failure, Message, Replica, Request, RequestId};
use crate::store::command::Command;

impl Replica {
    /// Whether this member currently applies none of the cluster's new writes: it fails to store entries,
    /// cannot reach a leader, or is receiving a snapshot.
    #[must_use]
    pub fn is_impaired(&self) -> bool {
        self.is_stalled() || self.is_cut_off() || self.is_installing()
    }

    /// Whether this request could not succeed until the member is no longer [impaired](Self::is_impaired).
    #[must_use]
    pub fn cannot_serve(&self, request: &Request) -> bool {
        if !self.is_impaired() || self.is_learner() {
            return false;
        }
        let waits = match request.asked() {
            Request::LeaseTime { .. } => self.is_cut_off(),
            Request::Read(_) if !self.shows_state() => true,
            _ => request.needs_new_entries(),
        };
        waits || self.has_unapplied_token(request)
    }

    /// Withdraws a pending write, so that it is not proposed or forwarded from now on.
    ///
    /// The write fails with [`Failure::NoLeader`] as soon as it is known to be in no log, and otherwise gets
    /// its usual reply. If the request gets a second reply, the caller must ignore it. This call may bring
    /// [`Self::deadline`] forward.
    pub fn withdraw(&mut self, id: RequestId) {
        self.proposals.writes.withdraw(id);
        // Drop a write that waits for authentication only if that wait may be long. On a healthy member it
        // takes one round trip.
        let is_delayed = self.is_impaired() || !self.reaches_leader();
        if is_delayed && self.proposals.unidentified.remove(&id) {
            self.proposals.writes.dropped.push(id);
        }
    }

    /// Reports that the driver has not sent any part of this message, and never will. If it is a forwarded
    /// command, that is queued for another attempt.
    pub fn note_unsent(&mut self, to: MemberId, message: Message, effects: &mut Effects) {
        let (term, payload) = match message {
            Message::Forward(payload) => (None, payload),
            Message::ForwardInTerm(term, payload) => (Some(term), payload),
            _ => return,
        };
        if let Ok(Command { identity, .. }) = Command::decode(payload) {
            let command = (identity.incarnation, identity.counter);
            self.on_refusal(to, term, command, Failure::LeaderChanged, effects);
        }
    }

    pub(crate) fn reaches_leader(&self) -> bool {
        self.raft.leader().is_some_and(|it| it == self.member || self.peers.is_connected(it))
    }

    pub(crate) fn has_dropped_writes(&self) -> bool {
        !self.proposals.writes.dropped.is_empty()
    }

    pub(crate) fn reply_to_dropped_writes(&mut self, effects: &mut Effects) {
        for id in core::mem::take(&mut self.proposals.writes.dropped) {
            self.reply(id, Err(Failure::NoLeader), effects);
        }
    }
}
