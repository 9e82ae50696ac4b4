//! Checkpoints of the remaining TTLs of leases, so that long leases expire despite leader changes.
//!
//! Once per interval, the leader scans all leases and proposes the remaining TTL of those that are longer
//! than the interval. The next leader resumes from these values. Only one batch is in flight at a time.
//!
//! **A lease never expires early.** A keep-alive invalidates the lease's checkpoint, so it is acknowledged
//! only when no future leader can find one: the applied state has none, and none is in flight. Until then the
//! keep-alive waits for a *reset*, which is a checkpoint of zero. Every leader proposes resets, whatever its
//! flags.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::lease_clock::LeaseClock;
use crate::raft::Index;
use crate::store::v3::{self, Lease, LeaseCheckpoint, LeaseId};
use crate::time::{Duration, Instant};

/// The most leases that are examined for one log entry, as in etcd.
const BATCH_LEASES_MAX: usize = 1_000;
/// The delay before the next batch, after one could not be proposed.
const RETRY: Duration = Duration::from_millis(100);

/// The checkpoints of one leader's term.
#[derive(Debug, Default)]
pub(crate) struct LeaseCheckpoints {
    /// `None` if periodic checkpoints are disabled, so that this member proposes only resets.
    round: Option<Round>,
    /// The leases whose keep-alives wait for a reset.
    resets: BTreeSet<LeaseId>,
    /// The entry that is not applied yet, and the leases that it names.
    proposed: Option<(Index, BTreeSet<LeaseId>)>,
    /// Nothing is proposed before this time.
    retry_at: Instant,
}

/// The periodic scan of all leases.
#[derive(Debug)]
struct Round {
    interval: Duration,
    due: Instant,
    /// The last lease examined, while a scan is in progress.
    last: Option<LeaseId>,
}

impl LeaseCheckpoints {
    /// Creates the state for a leader that has just applied the first entry of its term.
    pub(crate) fn new(now: Instant, interval: Option<Duration>) -> Self {
        let round = interval.map(|interval| Round { interval, due: now + interval, last: None });
        Self { round, ..Self::default() }
    }

    /// Whether an entry that is not applied yet has a checkpoint of this lease.
    pub(crate) fn is_pending(&self, id: LeaseId) -> bool {
        self.proposed.as_ref().is_some_and(|(_, named)| named.contains(&id))
    }

    /// Returns whether a keep-alive of this lease may be acknowledged. If not, schedules a reset, and the
    /// caller must try again after the next entry is applied.
    pub(crate) fn clear(&mut self, id: LeaseId, lease: &Lease) -> bool {
        let is_on_its_way = self.is_pending(id);
        let is_clear = lease.remaining == 0 && !is_on_its_way;
        if !is_clear {
            self.resets.insert(id);
        }
        is_clear
    }

    /// The batch to propose now, which may be empty. `store` is the state at index `applied`.
    pub(crate) fn next_batch(
        &mut self,
        now: Instant,
        applied: Index,
        store: &v3::Store,
        clock: &LeaseClock,
    ) -> Vec<LeaseCheckpoint> {
        self.proposed.take_if(|(at, _)| *at <= applied);
        let mut batch = Vec::new();
        if self.proposed.is_some() || now < self.retry_at {
            return batch;
        }
        for id in core::iter::from_fn(|| self.resets.pop_first()).take(BATCH_LEASES_MAX) {
            if let Some(&Lease { granted_at, remaining: 1.., .. }) = store.lease(id) {
                batch.push(LeaseCheckpoint { lease: id, granted_at, remaining: 0 });
            }
        }
        match &mut self.round {
            Some(round) if batch.is_empty() && round.due <= now => round.advance(now, store, clock),
            _ => batch,
        }
    }

    /// Records that the batch was appended at index `at`.
    pub(crate) fn proposed(&mut self, batch: &[LeaseCheckpoint], at: Index) {
        self.proposed = Some((at, batch.iter().map(|checkpoint| checkpoint.lease).collect()));
    }

    /// Records that the batch was not appended. Resets are retried, because keep-alives wait for them. The
    /// other checkpoints are left to the next scan.
    pub(crate) fn not_proposed(&mut self, batch: &[LeaseCheckpoint], now: Instant) {
        let resets = batch.iter().filter(|checkpoint| checkpoint.remaining == 0);
        self.resets.extend(resets.map(|reset| reset.lease));
        self.retry_at = now + RETRY;
    }

    /// When the next batch is due. The start of a scan needs no timer, because a leader ticks regularly
    /// anyway.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let is_under_way = self.round.as_ref().is_some_and(|round| round.last.is_some());
        let has_more = is_under_way || !self.resets.is_empty();
        (has_more && self.proposed.is_none()).then_some(self.retry_at)
    }
}

impl Round {
    fn advance(
        &mut self,
        now: Instant,
        store: &v3::Store,
        clock: &LeaseClock,
    ) -> Vec<LeaseCheckpoint> {
        let (mut leases, mut batch) = (store.leases(self.last), Vec::new());
        for (id, lease) in leases.by_ref().take(BATCH_LEASES_MAX) {
            let (known, remaining) = (lease.inherited_ttl(), clock.remaining_at_most(id, lease));
            if Duration::from_secs(known) > self.interval && (1..known).contains(&remaining) {
                batch.push(LeaseCheckpoint { lease: id, granted_at: lease.granted_at, remaining });
            }
            self.last = Some(id);
        }
        if leases.next().is_none() {
            (self.due, self.last) = (now + self.interval, None);
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Term;

    const SECOND: Duration = Duration::from_secs(1);
    const TERMS: Lease = Lease { ttl: 9, remaining: 0, granted_at: Index(1) };

    #[test]
    fn batches_follow_each_other_and_one_on_its_way_holds_its_keep_alives_back() {
        let mut store = v3::Store::new(10);
        (1..=1_500).for_each(|id| store.grant(LeaseId(id), TERMS).expect("it is new"));
        let mut clock = LeaseClock::new(Instant(0), Term(2), Duration::ZERO);
        let mut checkpoints = LeaseCheckpoints::new(Instant(0), Some(SECOND));
        let now = Instant(0) + SECOND * 3 / 2;
        clock.pass(Instant(0) + SECOND);
        clock.pass(now);
        let first = checkpoints.next_batch(now, Index(4), &store, &clock);
        assert_eq!((first.len(), first[0].remaining), (1_000, 8), "7.5 s are rounded up");
        checkpoints.proposed(&first, Index(5));
        assert_eq!([1_000, 1_001].map(|id| checkpoints.clear(LeaseId(id), &TERMS)), [false, true]);
        let lengths =
            [4, 5, 6].map(|at| checkpoints.next_batch(now, Index(at), &store, &clock).len());
        assert_eq!((lengths, checkpoints.deadline()), ([0, 500, 0], None));
    }
}
