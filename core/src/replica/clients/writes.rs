//! Tracks this member's commands from proposal to outcome.
//!
//! A command's *identity* is the member ID, the incarnation (which numbers this start), and a counter.
//!
//! A command is recognised by its identity when it is applied here. Until then it has a slot. Slots are
//! ordered by counter, which is also the order of their deadlines. The outcome of a command that times out is
//! unknown, and its client gets a timeout error.
//!
//! A command that is submitted for one term can be appended only in that term. Terms never decrease along the
//! log, so once this member has applied an entry of a later term without seeing the command, the command can
//! never commit, and is submitted again. This does not hold across an installed snapshot, which may include
//! the command.
//!
//! A *parked* command, which waits here to be submitted, is therefore in no log. A *withdrawn* command is
//! never submitted again: it is dropped if it is parked, or as soon as it would be.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::copies::{Copies, Share};
use super::outbox::{Charge, Outbox};
use crate::identity::{Incarnation, MemberId};
use crate::raft::{EntryKind, Term};
use crate::replica::{Failure, RequestId};
use crate::store::command::{Body, Command, Identity};
use crate::store::membership::Change;
use crate::store::v3;
use crate::time::Instant;

/// # Invariants
/// - The slot at position `i` belongs to the counter `first + i`.
/// - Deadlines never decrease from the front to the back.
/// - Parked commands are waiting, and have no submission.
/// - `bytes` is the size of all commands that are waited for: each may be parked, or in a message
///   to the leader.
pub(crate) struct Writes {
    member: MemberId,
    incarnation: Incarnation,
    first: u64,
    slots: VecDeque<Option<Waiting>>,
    pub(crate) outbox: Outbox,
    count: usize,
    bytes: usize,
    copies: Copies,
    has_applied: bool,
    /// A lower bound on the terms of the submitted commands that may have to be submitted again.
    oldest_term: Option<Term>,
    /// The commands below this counter may be in an installed snapshot. They cannot be proved lost, so a new
    /// term does not resubmit them.
    provable_from: u64,
    /// Maps requests to their commands' counters, for the counters below `indexed_below`. It is filled
    /// lazily, by `withdraw`.
    counters: BTreeMap<RequestId, u64>,
    indexed_below: u64,
    /// Withdrawn requests that will never be in a log, and have not had their reply.
    pub(super) dropped: Vec<RequestId>,
}

struct Waiting {
    counter: u64,
    bytes: usize,
    copies: Share,
    /// `None` for the member's own commands.
    request: Option<RequestId>,
    since: Instant,
    deadline: Instant,
    submission: Option<Submission>,
    charge: Charge,
    is_withdrawn: bool,
}

/// A command as it was appended here, or forwarded to the leader.
pub(crate) struct Submission {
    pub(crate) kind: EntryKind,
    pub(crate) payload: Bytes,
    /// The only term in which it can be appended, if there is one.
    pub(crate) term: Option<Term>,
}

impl Submission {
    /// Whether the command may be submitted again in a later term. A proposed cluster key may not: it records
    /// the term in which it was generated, so the next leader generates its own.
    fn is_repeatable(&self) -> bool {
        let command = Command::decode(self.payload.clone());
        command.is_ok_and(|it| !matches!(it.body, Body::ClusterKey(_)))
    }
}

/// A command that has timed out.
pub(crate) struct Expired {
    pub(crate) request: Option<RequestId>,
    pub(crate) since: Instant,
}

impl Writes {
    pub(crate) fn new(member: MemberId, incarnation: Incarnation, window_bytes: usize) -> Self {
        Self {
            member,
            incarnation,
            first: 1,
            slots: VecDeque::new(),
            outbox: Outbox::new(window_bytes),
            count: 0,
            bytes: 0,
            copies: Copies::default(),
            has_applied: false,
            oldest_term: None,
            provable_from: 0,
            counters: BTreeMap::new(),
            indexed_below: 0,
            dropped: Vec::new(),
        }
    }

    /// Whether any command of this incarnation was applied.
    pub(crate) fn has_applied(&self) -> bool {
        self.has_applied
    }

    /// Ends the wait for an applied command, if this incarnation proposed it.
    pub(crate) fn applied(&mut self, identity: Identity) -> Option<Option<RequestId>> {
        self.has_applied |= self.is_own(identity);
        self.close(identity)
    }

    fn is_own(&self, identity: Identity) -> bool {
        (identity.member, identity.incarnation) == (self.member, self.incarnation)
    }

    /// The size of all commands that are waited for.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records the encoded size of a command.
    pub(crate) fn weigh(&mut self, counter: u64, bytes: usize) {
        if let Some(Some(waiting)) = self.slot(counter) {
            waiting.bytes = bytes;
            self.bytes += bytes;
        }
    }

    /// Accounts for the existing values that a new command's `ignore_value` puts will copy. Fails if they
    /// exceed the limit.
    pub(crate) fn weigh_copies(
        &mut self,
        command: &Command,
        store: &v3::Store,
    ) -> Result<(), Failure> {
        let counter = command.identity.counter;
        let share = self.copies.add(counter, &command.body, store)?;
        self.slot(counter).and_then(Option::as_mut).expect("it waits").copies = share;
        Ok(())
    }

    fn forget(&mut self, waiting: &Waiting) {
        self.count -= 1;
        self.bytes -= waiting.bytes;
        self.copies.remove(&waiting.copies);
        self.trim();
        self.oldest_term.take_if(|_| self.count == 0);
        self.outbox.refund(waiting.charge);
        self.outbox.remove(waiting.counter);
        if let Some(request) = waiting.request {
            self.counters.remove(&request);
        }
    }

    /// How many wait for their outcome.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Allocates a slot and an identity for a new command.
    pub(crate) fn open(
        &mut self,
        request: Option<RequestId>,
        since: Instant,
        deadline: Instant,
    ) -> Identity {
        let counter = self.next_counter();
        let waiting = Waiting {
            counter,
            bytes: 0,
            copies: Share::default(),
            request,
            since,
            deadline,
            submission: None,
            charge: Charge::default(),
            is_withdrawn: false,
        };
        self.slots.push_back(Some(waiting));
        self.count += 1;
        Identity { member: self.member, incarnation: self.incarnation, counter }
    }

    fn next_counter(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    /// Whether a client has asked for this command.
    pub(crate) fn has_client(&mut self, counter: u64) -> bool {
        self.slot(counter).and_then(Option::as_mut).is_some_and(|it| it.request.is_some())
    }

    /// Remembers what was appended or forwarded on behalf of a client.
    pub(crate) fn submit(&mut self, counter: u64, submission: Submission) {
        if self.has_client(counter) {
            self.oldest_term = self.oldest_term.or(submission.term);
            let charge = self.outbox.charge(submission.payload.len());
            let waiting = self.slot(counter).and_then(Option::as_mut).expect("it waits");
            (waiting.submission, waiting.charge) = (Some(submission), charge);
        }
    }

    /// Whether the command's latest submission was for `term`, so that a refusal for that term is not stale.
    /// The member's own commands are submitted only once, and always match.
    pub(crate) fn was_submitted_in(&mut self, counter: u64, term: Option<Term>) -> bool {
        self.slot(counter).and_then(Option::as_mut).is_some_and(|waiting| {
            waiting.request.is_none()
                || waiting.submission.as_ref().is_some_and(|it| it.term == term)
        })
    }

    /// Parks a submitted command that is known not to commit, or drops it if it was withdrawn. Returns false
    /// if no client waits for such a submission.
    pub(crate) fn take_back(&mut self, counter: u64) -> bool {
        let Some(Some(waiting)) = self.slot(counter) else { return false };
        let Some(submission) = waiting.submission.take() else { return false };
        if waiting.is_withdrawn {
            self.drop_unlogged(counter);
        } else {
            let charge = core::mem::take(&mut waiting.charge);
            self.outbox.refund(charge);
            self.outbox.park(counter, submission.kind, submission.payload);
        }
        true
    }

    /// Whether commands of a term before this one may still turn out to be lost.
    pub(crate) fn is_undecided(&self, term: Term) -> bool {
        self.oldest_term.is_some_and(|oldest| oldest < term)
    }

    /// Called when an entry of the term `applied` is applied. Commands that were submitted for earlier terms
    /// can no longer commit, so this parks them for another attempt.
    pub(crate) fn reclaim(&mut self, applied: Term) {
        if !self.is_undecided(applied) {
            return;
        }
        self.oldest_term = None;
        for counter in self.first.max(self.provable_from)..self.next_counter() {
            let Some(Some(Waiting { submission: Some(it), .. })) = self.slot(counter) else {
                continue;
            };
            let Some(term) = it.term else { continue };
            if term >= applied {
                self.oldest_term = Some(self.oldest_term.map_or(term, |oldest| oldest.min(term)));
            } else if it.is_repeatable() {
                self.take_back(counter);
            }
        }
    }

    /// A snapshot was installed, which may hold any command that waits.
    pub(crate) fn on_snapshot(&mut self) {
        (self.provable_from, self.oldest_term) = (self.next_counter(), None);
        self.outbox.reopen();
    }

    /// Withdraws the command of a request, if it has one.
    pub(crate) fn withdraw(&mut self, request: RequestId) {
        let new = self.slots.iter().rev().zip(self.indexed_below..self.next_counter());
        let new = new.filter_map(|(slot, _)| slot.as_ref());
        self.counters.extend(new.filter_map(|it| Some((it.request?, it.counter))));
        self.indexed_below = self.next_counter();
        let Some(&counter) = self.counters.get(&request) else { return };
        if self.outbox.is_parked(counter) {
            self.drop_unlogged(counter);
        } else if let Some(Some(waiting)) = self.slot(counter) {
            waiting.is_withdrawn = true;
        }
    }

    fn drop_unlogged(&mut self, counter: u64) {
        let request = self.refuse(counter).flatten();
        self.dropped.extend(request);
    }

    fn slot(&mut self, counter: u64) -> Option<&mut Option<Waiting>> {
        let position = usize::try_from(counter.checked_sub(self.first)?).ok()?;
        self.slots.get_mut(position).filter(|slot| slot.is_some())
    }

    /// Ends the wait for a command. Returns `None` if it is not ours or is no longer pending.
    pub(crate) fn close(&mut self, identity: Identity) -> Option<Option<RequestId>> {
        if !self.is_own(identity) {
            return None;
        }
        let waiting = self.slot(identity.counter)?.take()?;
        self.forget(&waiting);
        Some(waiting.request)
    }

    /// Ends the wait for a refused command of this incarnation.
    pub(crate) fn refuse(&mut self, counter: u64) -> Option<Option<RequestId>> {
        let identity = Identity { member: self.member, incarnation: self.incarnation, counter };
        self.close(identity)
    }

    /// The next command whose time is up.
    pub(crate) fn expire(&mut self, now: Instant) -> Option<Expired> {
        if self.slots.front()?.as_ref()?.deadline > now {
            return None;
        }
        let waiting = self.slots.pop_front().flatten()?;
        self.first += 1;
        self.forget(&waiting);
        Some(Expired { request: waiting.request, since: waiting.since })
    }

    /// When the next command's time is up.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.slots.front()?.as_ref().map(|waiting| waiting.deadline)
    }

    /// Drops empty slots from the front, so that the first slot has the earliest deadline.
    fn trim(&mut self) {
        while matches!(self.slots.front(), Some(None)) {
            self.slots.pop_front();
            self.first += 1;
        }
    }

    /// This member's current incarnation.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Takes the request, if any, for which this member has forwarded its own removal.
    pub(crate) fn take_removal(&mut self) -> Option<RequestId> {
        let own = Body::Membership(Change::Remove(self.member));
        let is_removal = |waiting: &Waiting| {
            let command = waiting.submission.as_ref().map(|it| Command::decode(it.payload.clone()));
            command.is_some_and(|command| command.is_ok_and(|command| command.body == own))
        };
        let slot = self.slots.iter_mut().find(|slot| slot.as_ref().is_some_and(is_removal))?;
        let waiting = slot.take()?;
        self.forget(&waiting);
        waiting.request
    }

    /// Takes all pending requests, at shutdown.
    pub(crate) fn drain(&mut self) -> Vec<RequestId> {
        self.first += self.slots.len() as u64;
        self.count = 0;
        self.bytes = 0;
        self.outbox.clear();
        self.counters.clear();
        let waiting = self.slots.drain(..).flatten().filter_map(|waiting| waiting.request);
        waiting.chain(self.dropped.drain(..)).collect()
    }

    /// Chooses the error for a request that has timed out.
    pub(crate) fn failure(
        expired_since: Instant,
        leader_known: bool,
        leader_connected: bool,
        leader_changed_at: Option<Instant>,
    ) -> Failure {
        match (leader_known, leader_connected) {
            (true, _) if leader_changed_at.is_some_and(|changed| changed > expired_since) => {
                Failure::TimeoutLeaderLost
            }
            (true, false) => Failure::TimeoutDisconnected,
            _ => Failure::Timeout,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(seconds * 1_000_000_000)
    }

    fn open(writes: &mut Writes, request: u64, deadline: u64) -> Identity {
        writes.open(Some(RequestId(request)), at(0), at(deadline))
    }

    #[test]
    fn a_command_is_recognised_once_and_only_by_its_own_start() {
        let mut writes = Writes::new(MemberId(1), Incarnation(2), 100);
        let first = open(&mut writes, 10, 5);
        let second = open(&mut writes, 11, 6);
        assert_eq!(writes.close(Identity { incarnation: Incarnation(1), ..first }), None);
        assert_eq!(writes.close(Identity { member: MemberId(9), ..first }), None);
        assert_eq!(writes.close(second), Some(Some(RequestId(11))));
        assert_eq!(writes.close(second), None);
        assert_eq!(writes.deadline(), Some(at(5)));
        assert_eq!(writes.close(first), Some(Some(RequestId(10))));
        assert_eq!((writes.len(), writes.deadline()), (0, None));
    }

    #[test]
    fn what_was_passed_on_in_vain_is_parked_in_its_place() {
        let mut writes = Writes::new(MemberId(1), Incarnation(2), 100);
        let commands: Vec<_> = (0..3).map(|n| open(&mut writes, n, 5).counter).collect();
        let sent = |payload| Submission { kind: EntryKind::Command, payload, term: None };
        writes.submit(commands[0], sent(Bytes::from_static(b"0")));
        writes.submit(commands[1], sent(Bytes::from_static(b"1")));
        writes.outbox.park(commands[2], EntryKind::Command, Bytes::from_static(b"2"));
        assert!(writes.take_back(commands[0]) && !writes.take_back(commands[0]));
        writes.refuse(commands[1]);
        assert!(!writes.take_back(commands[1]), "nobody waits for it");
        let parked = core::iter::from_fn(|| writes.outbox.unpark(0)).map(|(_, _, payload)| payload);
        assert_eq!(parked.collect::<Vec<_>>(), ["0", "2"]);
    }

    #[test]
    fn what_expires_is_no_longer_recognised() {
        let mut writes = Writes::new(MemberId(1), Incarnation(2), 100);
        let first = open(&mut writes, 10, 5);
        let second = open(&mut writes, 11, 6);
        assert!(writes.expire(at(4)).is_none());
        assert_eq!(writes.expire(at(5)).and_then(|e| e.request), Some(RequestId(10)));
        assert!(writes.expire(at(5)).is_none());
        assert_eq!(writes.close(first), None);
        writes.weigh(second.counter, 7);
        assert_eq!(writes.bytes(), 7);
        writes.outbox.park(second.counter, EntryKind::Command, Bytes::new());
        assert_eq!(writes.expire(at(9)).and_then(|e| e.request), Some(RequestId(11)));
        assert!(!writes.outbox.has_parked(), "nobody waits for it");
        assert_eq!(writes.bytes(), 0);
    }
}
