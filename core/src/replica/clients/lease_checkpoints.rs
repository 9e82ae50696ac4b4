//! Checkpoints of what leases have left, so that long ones end although leaders change.
//!
//! Once in an interval the leader goes through all leases, and logs what those have left that are
//! longer than that. Its successor goes on from there. One batch is on its way at a time.
//!
//! **Never early.** A keep-alive makes a checkpoint wrong. So it is acknowledged only while no
//! successor can find one of its lease: the applied state has none, and none is on its way. Until
//! then it waits for a *reset*, a checkpoint of zero. Every leader makes those, whatever its flags.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::lease_clock::LeaseClock;
use crate::raft::Index;
use crate::store::v3::{self, Lease, LeaseCheckpoint, LeaseId};
use crate::time::{Duration, Instant};

/// Leases that are looked at for one entry (etcd).
const BATCH_LEASES_MAX: usize = 1_000;
/// When a batch that could not be proposed is followed by the next one.
const RETRY: Duration = Duration::from_millis(100);

/// The checkpoints of one leader's term.
#[derive(Debug, Default)]
pub(crate) struct LeaseCheckpoints {
    /// None if this member makes nothing but resets.
    round: Option<Round>,
    /// Keep-alives wait for these.
    resets: BTreeSet<LeaseId>,
    /// The entry that is not applied yet, and the leases that it names.
    proposed: Option<(Index, BTreeSet<LeaseId>)>,
    /// Nothing is proposed before.
    retry_at: Instant,
}

/// The way through all leases.
#[derive(Debug)]
struct Round {
    interval: Duration,
    due: Instant,
    /// While it is under way: the leases up to this one were looked at.
    last: Option<LeaseId>,
}

impl LeaseCheckpoints {
    /// Of a leader that has just applied the first entry of its term.
    pub(crate) fn new(now: Instant, interval: Option<Duration>) -> Self {
        let round = interval.map(|interval| Round { interval, due: now + interval, last: None });
        Self { round, ..Self::default() }
    }

    /// A lease was kept alive. Whether that may be acknowledged; if not, an entry will be applied
    /// after which this is to be asked again.
    pub(crate) fn clear(&mut self, id: LeaseId, lease: &Lease) -> bool {
        let is_on_its_way = self.proposed.as_ref().is_some_and(|(_, named)| named.contains(&id));
        let is_clear = lease.remaining == 0 && !is_on_its_way;
        if !is_clear {
            self.resets.insert(id);
        }
        is_clear
    }

    /// What is to be proposed now, if anything. `store` is that after the entry `applied`.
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

    /// The batch is in the log at this place.
    pub(crate) fn proposed(&mut self, batch: &[LeaseCheckpoint], at: Index) {
        self.proposed = Some((at, batch.iter().map(|checkpoint| checkpoint.lease).collect()));
    }

    /// The batch did not reach the log. Resets are waited for; the others come with the next round.
    pub(crate) fn not_proposed(&mut self, batch: &[LeaseCheckpoint], now: Instant) {
        let resets = batch.iter().filter(|checkpoint| checkpoint.remaining == 0);
        self.resets.extend(resets.map(|reset| reset.lease));
        self.retry_at = now + RETRY;
    }

    /// When there is something to propose. A round begins in a turn that a leader has anyway.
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
