//! The expiry times of leases, which only the leader tracks.
//!
//! A TTL runs on the leader's monotonic clock, from the grant or the last keep-alive. Followers know only its
//! length. A new leader therefore gives each lease its full TTL plus an election timeout, starting when it
//! has applied an entry of its own term. By then the revocations of earlier leaders are either applied or can
//! no longer commit. A checkpoint, if there is one, replaces the full TTL (module `lease_checkpoints`). After
//! a leadership transfer, the previous leader sends the remaining times (module `lease_handover`).
//!
//! **A lease never expires early.** Clients cannot renew while the leader is paused, so the lease clock
//! pauses too: it advances by at most [`PAUSE_MAX`] between two readings. An expired lease is never renewed,
//! because its revocation may already be in the log.

use alloc::collections::BTreeMap;

use crate::limits::LEASES_REVOKED_AT_ONCE;
use crate::paged_map::PagedMap;
use crate::plant::Bug;
use crate::raft::{Index, Term};
use crate::store::v3::{self, Lease, LeaseId, LeaseList};
use crate::time::{Duration, Instant};

/// The most that the lease clock advances between two readings. A running leader reads it far more often.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// When a revocation that could not be proposed is tried again.
const RETRY: Duration = Duration::from_millis(100);
/// The delay before a proposed revocation is repeated, since an alarm can keep it from taking effect (as in
/// etcd).
const RETRY_IN_VAIN: Duration = Duration::from_secs(7);

/// How long a new leader accepts remaining times from its predecessor.
const INHERITS_FOR: Duration = Duration::from_secs(10);

/// The expiry times of all leases during one leader's term.
///
/// # Invariants
/// - Each lease in `ends` is either in `due`, with the same time, or in `revoking`.
/// - Once `is_complete` is set, `ends` has every lease of the store.
/// - `list_bytes` is the encoded size of these leases in a lease list response.
#[derive(Debug)]
pub(crate) struct LeaseClock {
    term: Term,
    /// The current lease time. It starts at zero when the clock is created.
    time: Instant,
    /// The driver's clock when `time` was last advanced.
    seen: Instant,
    /// The extra time that every lease from an earlier term gets on top of its TTL.
    grace: Duration,
    ends: PagedMap<LeaseId, Instant>,
    due: PagedMap<(Instant, LeaseId), ()>,
    /// Expired leases whose revocation is in the log, each with the time at which to propose it again.
    revoking: BTreeMap<LeaseId, Instant>,
    list_bytes: usize,
    /// The last lease that the initial scan of the store has loaded.
    last: Option<LeaseId>,
    is_complete: bool,
    /// No revocation is proposed before this time.
    retry_at: Instant,
    /// The lease that [`Self::next_expired`] returned last, if that was a retry of an earlier revocation.
    repeated: Option<LeaseId>,
    /// The clock reflects all grants and revocations up to this index.
    pub(super) applied: Index,
    /// The leases granted or renewed in this term, for which the previous leader's times are stale. `None` if
    /// such times are not accepted, or no longer.
    renewed: Option<PagedMap<LeaseId, ()>>,
}

impl LeaseClock {
    /// Creates the clock of a leader that has just applied the first entry of its term.
    pub(crate) fn new(now: Instant, term: Term, grace: Duration) -> Self {
        Self {
            term,
            time: Instant(0),
            seen: now,
            grace,
            ends: PagedMap::default(),
            due: PagedMap::default(),
            revoking: BTreeMap::new(),
            list_bytes: 0,
            last: None,
            is_complete: false,
            retry_at: Instant(0),
            repeated: None,
            applied: Index(0),
            renewed: None,
        }
    }

    /// Sets whether the clock accepts remaining times from the previous leader.
    pub(super) fn inheriting(self, inherits: bool) -> Self {
        Self { renewed: inherits.then(PagedMap::default), ..self }
    }

    /// Shortens a lease to the time that the previous leader had for it, unless it was renewed here.
    pub(super) fn inherit(&mut self, id: LeaseId, lease: &Lease, left: Duration) {
        let is_current = self.renewed.as_ref().is_some_and(|renewed| renewed.get(id).is_none());
        if is_current && left < self.end(id, lease).since(self.time) {
            self.set(id, self.time + left);
        }
    }

    /// The leases after `last`, with the time that each has left.
    pub(super) fn times(&self, last: Option<LeaseId>) -> impl Iterator<Item = (LeaseId, Duration)> {
        self.ends.behind(last).map(|(id, end)| (id, end.since(self.time)))
    }

    /// Sets an expiry time that may be reported to a client, and marks the lease as renewed so that `inherit`
    /// cannot shorten it.
    fn promise(&mut self, id: LeaseId, end: Instant) {
        if let Some(renewed) = &mut self.renewed {
            renewed.insert(id, ());
        }
        self.set(id, end);
    }

    /// The term for which this clock is valid.
    pub(crate) fn term(&self) -> Term {
        self.term
    }

    /// Advances the clock to `now`.
    pub(crate) fn pass(&mut self, now: Instant) {
        (self.time, self.seen) = (self.time_at(now), now);
        self.renewed.take_if(|_| self.time >= Instant(0) + INHERITS_FOR);
    }

    fn time_at(&self, now: Instant) -> Instant {
        self.time + now.since(self.seen).min(PAUSE_MAX)
    }

    /// Restarts a lease's TTL, unless the lease had expired when the renewal arrived.
    pub(crate) fn extend(&mut self, id: LeaseId, lease: &Lease, arrived: Instant) {
        let time = self.time_at(arrived);
        if self.end(id, lease) > time {
            self.promise(id, time + Duration::from_secs(lease.ttl));
        }
    }

    /// Continues the initial scan of the store by up to `limit` leases.
    pub(crate) fn begin(&mut self, store: &v3::Store, limit: usize) {
        if self.is_complete {
            return;
        }
        let mut looked_at = 0;
        for (id, lease) in store.leases(self.last).take(limit) {
            if self.ends.get(id).is_none() {
                self.set(id, self.first_end(lease));
            }
            (looked_at, self.last) = (looked_at + 1, Some(id));
        }
        self.is_complete = looked_at < limit;
    }

    fn first_end(&self, lease: &Lease) -> Instant {
        let whole = if Bug::ShortLeases.is_planted() { 0 } else { lease.inherited_ttl() };
        Instant(0) + self.grace + Duration::from_secs(whole)
    }

    fn set(&mut self, id: LeaseId, end: Instant) {
        match self.ends.insert(id, end) {
            Some(before) => self.unqueue(id, before),
            None => self.list_bytes += id.message_bytes(),
        }
        self.due.insert((end, id), ());
    }

    fn unqueue(&mut self, id: LeaseId, end: Instant) {
        let was_known = self.due.remove((end, id)).is_some() || self.revoking.remove(&id).is_some();
        assert!(was_known, "a lease is due, or being revoked");
    }

    /// A lease was granted.
    pub(crate) fn granted(&mut self, id: LeaseId, ttl: u64) {
        self.promise(id, self.time + Duration::from_secs(ttl));
    }

    /// Extends a lease to at least `seconds` from now, unless it has expired.
    pub(crate) fn prolong(&mut self, id: LeaseId, seconds: u64) {
        let wanted = self.time + Duration::from_secs(seconds);
        if self.ends.get(id).is_some_and(|end| self.time < *end && *end < wanted) {
            self.set(id, wanted);
        }
    }

    /// Whether `next_expired` has just returned this lease as a retry, so that its revocation may already be
    /// in the log.
    pub(crate) fn is_repeated(&self, id: LeaseId) -> bool {
        self.repeated == Some(id)
    }

    /// Stops tracking a revoked lease.
    pub(crate) fn forget(&mut self, id: LeaseId) {
        if let Some(end) = self.ends.remove(id) {
            self.unqueue(id, end);
            self.list_bytes -= id.message_bytes();
        }
    }

    /// Renews a lease. Returns false if it has expired.
    pub(crate) fn renew(&mut self, id: LeaseId, lease: &Lease) -> bool {
        let is_alive = self.end(id, lease) > self.time || Bug::LateRenewal.is_planted();
        if is_alive {
            self.granted(id, lease.ttl);
        }
        is_alive
    }

    fn end(&self, id: LeaseId, lease: &Lease) -> Instant {
        self.ends.get(id).copied().unwrap_or_else(|| self.first_end(lease))
    }

    /// The whole seconds that a lease has left. Negative if it is overdue.
    ///
    /// As in etcd, that is below the TTL right after a renewal, although the clock may not have advanced.
    pub(crate) fn remaining(&self, id: LeaseId, lease: &Lease) -> i64 {
        let end = self.end(id, lease);
        let seconds = |time: Duration| i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        if end >= self.time {
            seconds(end.since(self.time).saturating_sub(Duration::from_nanos(1)))
        } else {
            -seconds(self.time.since(end))
        }
    }

    /// The seconds that a lease has left, rounded up; zero if its time is up.
    pub(crate) fn remaining_at_most(&self, id: LeaseId, lease: &Lease) -> u64 {
        let left = self.end(id, lease).max(self.time).since(self.time);
        left.as_secs() + u64::from(left.subsec_nanos() > 0)
    }

    /// The next expired lease whose revocation should be proposed.
    pub(crate) fn next_expired(&mut self) -> Option<LeaseId> {
        if self.time < self.retry_at {
            return None;
        }
        let again = self.time + RETRY_IN_VAIN;
        if let Some((id, at)) = self.revoking.iter_mut().find(|(_, at)| **at <= self.time) {
            (*at, self.repeated) = (again, Some(*id));
            return Some(*id);
        }
        self.repeated = None;
        if self.revoking.len() >= LEASES_REVOKED_AT_ONCE {
            return None;
        }
        let (end, id) = self.due.first().filter(|(end, _)| *end <= self.time)?;
        self.due.remove((end, id));
        self.revoking.insert(id, again);
        Some(id)
    }

    /// Schedules a retry for a lease whose revocation could not be proposed.
    pub(crate) fn not_revoked(&mut self, id: LeaseId) {
        assert!(self.revoking.remove(&id).is_some(), "it was to be revoked");
        let end = *self.ends.get(id).expect("what is being revoked has an end");
        self.due.insert((end, id), ());
        self.retry_at = self.time + RETRY;
    }

    /// When there is something to do, by the driver's clock.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        if !self.is_complete {
            return Some(Instant(0));
        }
        let has_room = self.revoking.len() < LEASES_REVOKED_AT_ONCE;
        let next = self.due.first().filter(|_| has_room).map(|(end, _)| end);
        let next = self.revoking.values().copied().chain(next).min()?;
        Some(self.seen + next.max(self.retry_at).since(self.time))
    }

    /// All leases in order of expiry. `None` until the initial scan is complete.
    pub(crate) fn list(&self) -> Option<LeaseList> {
        let ended = || self.revoking.keys().copied().collect();
        self.is_complete.then(|| LeaseList::by_end(ended(), self.due.clone(), self.list_bytes))
    }

    /// Panics if an invariant is broken.
    pub(crate) fn check(&self, store: &v3::Store) {
        assert!(self.ends.len() == self.due.len() + self.revoking.len(), "each is in one of them");
        let are_due = self.due.behind(None).all(|((end, id), ())| self.ends.get(id) == Some(&end));
        assert!(are_due, "a lease is due when it ends");
        let watched = || self.ends.behind(None).map(|(id, _)| id);
        let list_bytes: usize = watched().map(LeaseId::message_bytes).sum();
        assert!(list_bytes == self.list_bytes, "the length of their list is the sum of theirs");
        if self.is_complete {
            let all = store.leases(None).map(|(id, _)| id);
            assert!(all.eq(watched()), "a leader watches all leases");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    const LEASE: LeaseId = LeaseId(7);
    const TTL: u64 = 5;
    const TERMS: Lease = Lease { ttl: TTL, remaining: 0, granted_at: Index(1) };

    /// A time relative to an arbitrary origin.
    fn at(milliseconds: u64) -> Instant {
        Instant((70_000 + milliseconds) * 1_000_000)
    }

    fn store(leases: i64) -> v3::Store {
        let mut store = v3::Store::new(10);
        for id in 1..=leases {
            store.grant(LeaseId(id), TERMS).expect("each has a name of its own");
        }
        store
    }

    /// The lease clock of a new leader that has scanned a store with `leases` leases.
    fn clock(leases: i64) -> LeaseClock {
        let mut clock = LeaseClock::new(at(0), Term(2), Duration::from_secs(1));
        clock.begin(&store(leases), 1_000);
        clock
    }

    /// Advances the clock in steps of 100 ms.
    fn pass(clock: &mut LeaseClock, from: u64, to: u64) {
        (from..=to).step_by(100).for_each(|milliseconds| clock.pass(at(milliseconds)));
    }

    #[test]
    fn a_lease_lives_as_long_as_it_is_kept_alive_and_no_longer() {
        let mut clock = clock(0);
        clock.granted(LEASE, TTL);
        pass(&mut clock, 0, 4_900);
        assert_eq!((clock.next_expired(), clock.remaining(LEASE, &TERMS)), (None, 0));
        assert!(clock.renew(LEASE, &TERMS));
        assert_eq!(clock.remaining(LEASE, &TERMS), 4, "etcd never reports the full TTL");
        pass(&mut clock, 4_900, 9_800);
        assert_eq!((clock.next_expired(), clock.deadline()), (None, Some(at(9_900))));
        pass(&mut clock, 9_800, 9_900);
        assert!(!clock.renew(LEASE, &TERMS), "its revocation may be in the log");
        assert_eq!((clock.next_expired(), clock.next_expired()), (Some(LEASE), None));
        pass(&mut clock, 9_900, 12_000);
        assert_eq!((clock.remaining(LEASE, &TERMS), clock.next_expired()), (-2, None));
        pass(&mut clock, 12_000, 16_900);
        assert_eq!(clock.next_expired(), Some(LEASE), "an alarm may have kept it");
        clock.forget(LEASE);
        clock.check(&store(0));
    }

    #[test]
    fn a_new_leader_gives_every_lease_its_whole_time_and_an_election_timeout() {
        let (store, mut clock) =
            (store(5), LeaseClock::new(at(0), Term(2), Duration::from_secs(1)));
        clock.begin(&store, 2);
        assert!(clock.list().is_none() && clock.deadline() == Some(Instant(0)));
        assert_eq!([1, 5].map(|id| clock.remaining(LeaseId(id), &TERMS)), [5, 5]);
        assert!(
            clock.renew(LeaseId(4), &Lease { ttl: 2 * TTL, ..TERMS }),
            "it was not looked at yet"
        );
        clock.begin(&store, 2);
        clock.begin(&store, 2);
        clock.check(&store);
        let in_order: Vec<i64> = clock.list().into_iter().flatten().map(|id| id.0).collect();
        assert_eq!(in_order, [1, 2, 3, 5, 4]);
        pass(&mut clock, 0, 5_900);
        assert_eq!(clock.next_expired(), None);
    }

    /// A lease list is a point-in-time view. Copying all IDs for it would stall the event loop: 23 ms for a
    /// million.
    #[test]
    fn a_list_is_that_of_its_moment_though_nothing_was_copied() {
        let mut clock = clock(900);
        pass(&mut clock, 0, 6_000);
        assert_eq!(clock.next_expired(), Some(LeaseId(1)));
        let list = clock.list().expect("all were looked at");
        (1..=450).for_each(|id| clock.forget(LeaseId(id)));
        (451..=1_000).rev().for_each(|id| clock.granted(LeaseId(id), TTL));
        assert_eq!((list.len(), list.message_bytes()), (900, 127 * 4 + 773 * 5));
        assert!(list.into_iter().eq((1..=900).map(LeaseId)));
    }

    /// Leases must not expire while the leader is paused, because their clients cannot renew them then.
    #[test]
    fn time_for_leases_stands_still_with_the_leader() {
        let mut clock = clock(1);
        clock.pass(at(60_000));
        assert_eq!((clock.next_expired(), clock.remaining(LeaseId(1), &TERMS)), (None, 4));
        assert!(clock.renew(LeaseId(1), &TERMS));
    }

    #[test]
    fn leases_that_end_together_are_revoked_a_few_at_a_time() {
        let bound = i64::try_from(LEASES_REVOKED_AT_ONCE).expect("it is small");
        let mut clock = clock(2 * bound);
        pass(&mut clock, 0, 6_000);
        let expired = |clock: &mut LeaseClock| core::iter::from_fn(|| clock.next_expired()).count();
        assert_eq!(expired(&mut clock), LEASES_REVOKED_AT_ONCE);
        assert_eq!(clock.deadline(), Some(at(13_000)), "it waits until some are gone");
        clock.forget(LeaseId(1));
        clock.not_revoked(LeaseId(2));
        assert_eq!((expired(&mut clock), clock.deadline()), (0, Some(at(6_100))));
        pass(&mut clock, 6_000, 6_100);
        assert_eq!(expired(&mut clock), 2);
    }
}
