//! v3 lease requests. Grants and revocations go through the log, and the leader handles keep-alives.
//!
//! Only a leader that still has a quorum may renew a lease or report its remaining TTL: a deposed leader
//! could promise time that its successor does not honor. Such requests therefore join the turn's read-index
//! round. A follower forwards them, and resends them if the leader changes, because a duplicate renewal is
//! harmless.
//!
//! **Slow apply never expires a lease that is renewed in time.** A renewal takes effect when it reaches the
//! leader, and keeps its lease alive until it is answered. The response waits for the round. It waits for
//! apply only if a committed entry grants or revokes that lease, or its checkpoint has to be reset.
//!
//! A *checkpoint* here is a lease's remaining TTL, stored through the log for the next leader. An *import*
//! copies a running etcd cluster, its *source*, including the leases.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use sha1::{Digest, Sha1};

use super::lease_checkpoints::LeaseCheckpoints;
use super::lease_clock::LeaseClock;
use super::lease_handover::LeaseHandover;
use super::reads::{AskedBy, Pending, Purpose};
use super::revocations::Revocations;
use crate::identity::{Incarnation, MemberId};
use crate::limits;
use crate::plant::Bug;
use crate::raft::RoleName;
use crate::replica::{Effect, Effects, Failure, LeaseTime, Message, Options, Replica, Response};
use crate::store::command::Body;
use crate::store::v3::{self, LeaseId, LeaseList};
use crate::time::Instant;

/// A member's local, unreplicated lease state.
pub(crate) struct Leases {
    names: Names,
    /// Present while this member leads and has applied all earlier terms.
    clock: Option<LeaseClock>,
    /// Valid only while `clock` is present.
    checkpoints: LeaseCheckpoints,
    forwarded: ForwardedRequests,
    revocations: Revocations,
    pub(crate) kept: LeasesKept,
    pub(crate) handover: LeaseHandover,
}

/// Counts of the lease operations that a member has performed as leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeasesKept {
    /// The number of renewals.
    pub renewed: u64,
    /// The number of revocations proposed for expired leases.
    pub expired: u64,
}

impl Leases {
    pub(crate) fn new(options: &Options, member: MemberId) -> Self {
        let names = Names { seed: options.seed, member, start: options.incarnation, count: 0 };
        let forwarded = ForwardedRequests::new(options.incarnation);
        let (checkpoints, revocations, kept, handover) = Default::default();
        Self { names, clock: None, checkpoints, forwarded, revocations, kept, handover }
    }

    /// If `read` is a keep-alive, restarts its lease's TTL. The client gets no response until a read-index
    /// round has confirmed the leadership.
    fn extend(&mut self, read: &Pending, store: &v3::Store) {
        if let (Some(clock), Some(id)) = (&mut self.clock, read.renewed_lease())
            && let Some(lease) = store.lease(id)
            && !Bug::WaitingRenewal.is_planted()
        {
            clock.extend(id, lease, read.since);
        }
    }

    /// Gives an imported lease at least `seconds`, because it has that much time left at the source.
    pub(crate) fn prolong(&mut self, id: LeaseId, seconds: u64) {
        self.clock.iter_mut().for_each(|clock| clock.prolong(id, seconds));
    }

    /// Whether this member tracks expiry times, or is still sending them to its successor.
    pub(crate) fn are_kept_here(&self) -> bool {
        self.clock.is_some() || self.handover.is_sending()
    }

    /// When there is something to do.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if self.handover.is_sending() || self.handover.has_received() && self.clock.is_some() {
            return Some(Instant(0));
        }
        let clock = self.clock.as_ref().and_then(LeaseClock::deadline);
        let checkpoints = self.checkpoints.deadline().filter(|_| self.clock.is_some());
        Instant::earliest(&[clock, checkpoints, self.forwarded.deadline()])
    }

    /// The number of requests that wait for the leader.
    pub(crate) fn waiting(&self) -> usize {
        self.forwarded.waiting.len()
    }

    /// Takes the requests whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Pending> {
        let waiting = &mut self.forwarded.waiting;
        waiting.extract_if(.., |_, read| read.deadline <= now).map(|(_, read)| read).collect()
    }

    /// Takes all waiting requests, at shutdown.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Pending> + use<> {
        core::mem::take(&mut self.forwarded.waiting).into_values()
    }

    /// Marks all waiting requests for resending, because the leader has changed or messages may be lost.
    pub(crate) fn ask_again(&mut self) {
        self.forwarded.unsent = self.forwarded.waiting.keys().copied().collect();
    }
}

/// Generates lease IDs for clients that do not choose one. The IDs must be unique and unpredictable, because
/// any client that knows an ID can use the lease.
struct Names {
    /// Secret, which makes the IDs unpredictable.
    seed: u64,
    member: MemberId,
    start: Incarnation,
    count: u64,
}

impl Names {
    fn next(&mut self) -> LeaseId {
        loop {
            self.count += 1;
            let mut hash = Sha1::new();
            for part in [self.seed, self.member.0, self.start.0, self.count] {
                hash.update(part.to_le_bytes());
            }
            let digest: [u8; 20] = hash.finalize().into();
            let (head, _) = digest.split_first_chunk::<8>().expect("a SHA-1 digest has 20 bytes");
            let name = i64::from_le_bytes(*head) & i64::MAX;
            if name != 0 {
                return LeaseId(name);
            }
        }
    }
}

/// The lease requests that this member forwards to the leader, keyed by numbers that are never reused.
///
/// # Invariants
/// - The requests in `unsent` still have to be sent to the current leader.
struct ForwardedRequests {
    waiting: BTreeMap<u64, Pending>,
    unsent: BTreeSet<u64>,
    next: u64,
}

impl ForwardedRequests {
    /// The numbers start from the incarnation (which differs for each start), so that a late response from
    /// before a restart matches no new request.
    fn new(incarnation: Incarnation) -> Self {
        Self { waiting: BTreeMap::new(), unsent: BTreeSet::new(), next: incarnation.0 << 40 }
    }

    fn add(&mut self, read: Pending) {
        self.waiting.insert(self.next, read);
        self.unsent.insert(self.next);
        self.next += 1;
    }

    fn deadline(&self) -> Option<Instant> {
        self.waiting.first_key_value().map(|(_, read)| read.deadline)
    }
}

/// The minimum lease TTL in seconds, as in etcd: one and a half election timeouts, counted in whole
/// heartbeats, and rounded up.
fn ttl_min(options: &Options) -> u64 {
    let (election, heartbeat) = (options.raft.election_timeout, options.raft.heartbeat_interval);
    let ticks = election.as_nanos() / heartbeat.as_nanos().max(1);
    let least = (ticks * 3 / 2) * heartbeat.as_nanos();
    u64::try_from(least.div_ceil(1_000_000_000)).unwrap_or(u64::MAX)
}

impl Replica {
    /// Builds the command for a lease grant, choosing an ID if needed and enforcing the minimum TTL.
    pub(crate) fn lease_grant(&mut self, lease: Option<LeaseId>, ttl: u64) -> Body {
        let lease = lease.unwrap_or_else(|| self.leases.names.next());
        Body::LeaseGrant { lease, ttl: ttl.max(ttl_min(&self.options)) }
    }

    /// All leases: in order of expiry on the leader, and in order of ID on other members.
    pub(crate) fn list_leases(&self) -> LeaseList {
        let by_end = self.leases.clock.as_ref().and_then(LeaseClock::list);
        by_end.unwrap_or_else(|| self.state().v3().list_leases())
    }

    /// Routes a keep-alive or time-to-live request to the leader, which may be this member.
    pub(crate) fn ask_lease(&mut self, read: Pending) {
        if self.raft.role() == RoleName::Leader {
            self.leases.extend(&read, self.machine.state().v3());
            self.reads.gather(read);
        } else if matches!(read.asked_by, AskedBy::Client(_)) {
            self.leases.forwarded.add(read);
        }
    }

    /// Handles a forwarded lease request. A member that does not lead drops it, and the sender retries when
    /// it learns of the new leader.
    pub(crate) fn on_lease_question(&mut self, from: MemberId, number: u64, question: Purpose) {
        let is_member = self.membership().members.contains_key(&from);
        if is_member && self.reads.len() < limits::REQUESTS_PENDING_MAX {
            let read = self.new_read(AskedBy::Member(from, number), question);
            self.ask_lease(read);
        }
    }

    /// The leader has answered.
    pub(crate) fn on_lease_answer(
        &mut self,
        number: u64,
        time: Option<LeaseTime>,
        effects: &mut Effects,
    ) {
        if let Some(read) = self.leases.forwarded.waiting.remove(&number) {
            self.leases.forwarded.unsent.remove(&number);
            self.answer_to(read.asked_by, Ok(Response::Lease(time)), effects);
        }
    }

    /// Forwards the unsent lease requests, once a leader is known and connected.
    pub(crate) fn send_lease_questions(&mut self, effects: &mut Effects) {
        let forwarded = &mut self.leases.forwarded;
        let Some(leader) = self.raft.leader().filter(|_| !forwarded.unsent.is_empty()) else {
            return;
        };
        if leader != self.member && !self.peers.is_connected(leader) {
            return;
        }
        for number in core::mem::take(&mut forwarded.unsent) {
            // The request may have timed out.
            let Some(read) = forwarded.waiting.remove(&number) else { continue };
            if leader == self.member {
                self.reads.gather(read);
                continue;
            }
            if let Purpose::LeaseTime { lease, renews } = read.purpose {
                let question = Message::LeaseQuestion { number, lease, renews };
                effects.push(Effect::Send(leader, question));
            }
            forwarded.waiting.insert(number, read);
        }
    }

    /// Answers a lease request whose read-index round has completed, or routes it again if this member no
    /// longer leads.
    ///
    /// The renewal of an expired lease waits until the revocation is applied. The renewal of a lease with a
    /// checkpoint waits until that is reset.
    pub(crate) fn answer_lease(
        &mut self,
        read: Pending,
        lease: LeaseId,
        renews: bool,
        effects: &mut Effects,
    ) {
        let is_leader = self.raft.role() == RoleName::Leader;
        let Some(clock) = self.leases.clock.as_mut().filter(|_| is_leader) else {
            return self.ask_lease(read);
        };
        let found = self.machine.state().v3().lease(lease).copied();
        if let Some(found) = found
            && renews
            && !(clock.renew(lease, &found) && self.leases.checkpoints.clear(lease, &found))
        {
            return self.reads.wait_for(self.machine.applied().index.next(), read);
        }
        if let Some(found) = found.filter(|_| renews) {
            let has_checkpoint = found.remaining > 0 || self.leases.checkpoints.is_pending(lease);
            assert!(!has_checkpoint, "the next leader finds no checkpoint of a renewed lease");
            self.leases.kept.renewed += 1;
        }
        let time = found.map(|found| {
            let full = i64::try_from(found.ttl).unwrap_or(i64::MAX);
            let remaining = if renews { full } else { clock.remaining(lease, &found) };
            LeaseTime { lease, ttl: found.ttl, remaining }
        });
        self.answer_to(read.asked_by, Ok(Response::Lease(time)), effects);
    }

    /// Answers the confirmed renewals that no unapplied entry can affect.
    pub(crate) fn answer_renewals(&mut self, effects: &mut Effects) {
        let is_due = self.reads.take_new_renewals() && !Bug::WaitingRenewal.is_planted();
        // A leader has no lease clock until it has applied all entries of earlier terms, and cannot renew
        // before then.
        if !is_due || self.leases.clock.is_none() {
            return;
        }
        let (store, revocations) = (self.machine.state().v3(), &mut self.leases.revocations);
        revocations.scan(&self.raft, self.machine.applied().index);
        let is_revoked = |lease| revocations.contains(lease) && !Bug::RevokedRenewal.is_planted();
        let is_unaffected = |lease| store.lease(lease).is_some() && !is_revoked(lease);
        for renewal in self.reads.release_renewals(is_unaffected) {
            self.answer_read(renewal, effects);
        }
    }

    /// Updates the lease clock from the applied entries, and revokes expired leases. These revocations are
    /// never forwarded or queued for a later leader, because they are valid only in this term.
    pub(crate) fn keep_leases(&mut self, effects: &mut Effects) {
        let changed = self.machine.take_changed_leases();
        let (now, term) = (self.now.monotonic, self.raft.term());
        let leads = self.raft.role() == RoleName::Leader;
        if !leads && Bug::StaleRevocation.is_planted() {
            return self.revoke_although_deposed(effects);
        }
        // Ignore the previous leader's remaining times while clients may still renew imported leases at the
        // source, because that leader may have missed such a renewal.
        let inherits = self.leases.handover.is_expected_in(term) && !self.state().watches_source();
        // Until an import is finished, only its source expires leases.
        if !self.makes_periodic_proposals() || self.state().is_importing() {
            if let Some(clock) = self.leases.clock.take_if(|_| !Bug::OldLeaseClock.is_planted()) {
                self.leases.handover.on_clock_stopped(now, term, clock);
            }
            return self.leases.handover.send(effects);
        }
        self.leases.handover.send(effects);
        if self.leases.clock.as_ref().and_then(LeaseClock::deadline).is_some_and(|at| at <= now) {
            self.reads.iter().for_each(|read| self.leases.extend(read, self.machine.state().v3()));
        }
        let is_of_term =
            |clock: &LeaseClock| clock.term() == term || Bug::OldLeaseClock.is_planted();
        let mut clock = match self.leases.clock.take().filter(is_of_term) {
            Some(clock) => clock,
            None => {
                let interval = self.options.lease_checkpoint_interval;
                self.leases.checkpoints = LeaseCheckpoints::new(now, interval);
                LeaseClock::new(now, term, self.options.raft.election_timeout).inheriting(inherits)
            }
        };
        clock.pass(now);
        let store = self.machine.state().v3();
        for id in changed {
            match store.lease(id) {
                Some(lease) => clock.granted(id, lease.ttl),
                None => clock.forget(id),
            }
        }
        clock.applied = self.machine.applied().index;
        self.leases.handover.deliver(&mut clock, store);
        clock.begin(store, self.options.slice_keys);
        while let Some(lease) = clock.next_expired() {
            if !clock.is_repeated(lease) && self.holds_imported_lease(lease) {
                clock.granted(lease, 1);
                continue;
            }
            let expired = self.machine.state().v3().lease(lease).map(|lease| lease.granted_at);
            assert!(expired.is_some(), "a leader watches only leases that exist");
            let (proposals, mut way) = self.way(effects);
            if !proposals.propose_now(Body::LeaseRevoke { lease, expired }, &mut way) {
                clock.not_revoked(lease);
            } else {
                self.leases.kept.expired += 1;
            }
        }
        self.checkpoint_leases(&clock, effects);
        self.leases.clock = Some(clock);
    }

    /// The mistake of [`Bug::StaleRevocation`]: revocations are forwarded like any other command.
    fn revoke_although_deposed(&mut self, effects: &mut Effects) {
        let Some(mut clock) = self.leases.clock.take() else { return };
        clock.pass(self.now.monotonic);
        while let Some(lease) = clock.next_expired() {
            clock.forget(lease);
            if let Some(at) = self.state().v3().lease(lease).map(|lease| lease.granted_at) {
                self.write_own(Body::LeaseRevoke { lease, expired: Some(at) }, effects);
            }
        }
        self.leases.clock = Some(clock);
    }

    /// Proposes the next batch of checkpoints, if one is due. When disk space is short, only resets are
    /// proposed.
    fn checkpoint_leases(&mut self, clock: &LeaseClock, effects: &mut Effects) {
        let (now, applied) = (self.now.monotonic, self.machine.applied().index);
        let store = self.machine.state().v3();
        let mut batch = self.leases.checkpoints.next_batch(now, applied, store, clock);
        let is_wanted = |lease| !self.storage.is_short() && !self.shares_imported_lease(lease);
        batch.retain(|checkpoint| checkpoint.remaining == 0 || is_wanted(checkpoint.lease));
        if batch.is_empty() {
            return;
        }
        let (proposals, mut way) = self.way(effects);
        if proposals.propose_now(Body::LeaseCheckpoint(batch.clone()), &mut way) {
            self.leases.checkpoints.proposed(&batch, self.raft.last().index);
        } else {
            self.leases.checkpoints.not_proposed(&batch, now);
        }
    }

    /// Whether this member checkpoints the remaining TTLs of leases when it leads.
    #[must_use]
    pub fn checkpoints_leases(&self) -> bool {
        self.options.lease_checkpoint_interval.is_some()
    }

    /// Panics if an invariant is broken.
    pub(crate) fn check_leases(&self) {
        if let Some(clock) = &self.leases.clock
            && self.raft.role() == RoleName::Leader
        {
            clock.check(self.machine.state().v3());
        }
    }

    /// Responds to a local client or to a forwarding member. Failures are not sent to a member, which times
    /// the request out itself.
    pub(crate) fn answer_to(
        &self,
        asked_by: AskedBy,
        outcome: Result<Response, Failure>,
        effects: &mut Effects,
    ) {
        match (asked_by, outcome) {
            (AskedBy::Client(id), outcome) => self.reply(id, outcome, effects),
            (AskedBy::Member(to, number), Ok(Response::Lease(time))) => {
                effects.push(Effect::Send(to, Message::LeaseAnswer { number, time }));
            }
            (AskedBy::Member(..), _) => {}
        }
    }
}
