//! Tracks which Raft state was submitted to the WAL, and which is durable.
//!
//! A ticket identifies each batch. When its write completes, the entries that the batch *still* covers
//! are durable. If a new leader truncates the log while a batch is in flight, the batch's range is
//! truncated too. Otherwise its completion would mark the new entries at the same indexes as durable
//! (etcd-io/raft calls this the ABA problem).

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::log::Log;
use super::{HardState, Index, LogBatch, Position, Term};
use crate::disk::Ticket;
use crate::time::{Duration, Instant};

/// A batch in flight.
#[derive(Clone, Copy, Debug)]
struct Write {
    ticket: Ticket,
    hard_state: HardState,
    last: Index,
    commit_index: Index,
}

/// The submitted (`handed`) state, the durable state, and the batches in flight.
///
/// # Invariants
/// - The tickets in flight ascend. So do the indexes that they cover, apart from truncation.
/// - `durable_index <= handed_index <=` the log's last index.
#[derive(Debug)]
pub(super) struct Writes {
    handed: HardState,
    handed_index: Index,
    handed_commit: Index,
    reset: Option<Position>,
    durable: HardState,
    durable_index: Index,
    durable_commit: Index,
    in_flight: VecDeque<Write>,
    unnamed: Option<Write>,
    waiting_since: Option<Instant>,
    sync_time: Duration,
    /// How long Raft's last writes took, the newest first. The WAL's own records are not timed.
    sync_times: [Duration; 3],
}

impl Writes {
    /// Everything that recovery found is durable.
    pub(super) fn new(hard_state: HardState, last: Index, commit_index: Index) -> Self {
        Self {
            handed: hard_state,
            handed_index: last,
            handed_commit: commit_index,
            reset: None,
            durable: hard_state,
            durable_index: last,
            durable_commit: commit_index,
            in_flight: VecDeque::new(),
            unnamed: None,
            waiting_since: None,
            sync_time: Duration::ZERO,
            sync_times: [Duration::ZERO; 3],
        }
    }

    /// Counts the recovered vote as not yet written.
    pub(super) fn forget_vote(&mut self) {
        (self.handed.vote, self.durable.vote) = (None, None);
    }

    /// The log is durable up to here.
    pub(super) fn durable_index(&self) -> Index {
        self.durable_index
    }

    /// The last entry that was submitted in a batch.
    pub(super) fn submitted_index(&self) -> Index {
        self.handed_index
    }

    /// The commit index that a restart would recover.
    pub(super) fn durable_commit(&self) -> Index {
        self.durable_commit
    }

    /// Whether the durable term is at least `term`.
    pub(super) fn holds_term(&self, term: Term) -> bool {
        self.durable.term >= term
    }

    /// Whether a restart would find exactly this term and vote.
    pub(super) fn holds(&self, hard_state: HardState) -> bool {
        self.durable == hard_state
    }

    /// Whether a batch was handed over whose ticket is not known yet.
    pub(super) fn awaits_ticket(&self) -> bool {
        self.unnamed.is_some()
    }

    /// How long pending writes have waited without any progress from the disk.
    pub(super) fn stalled_for(&self, now: Instant) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// How long the last completed write took.
    pub(super) fn sync_time(&self) -> Duration {
        self.sync_time
    }

    /// How long each of the last writes took at least. A single hang does not raise it.
    pub(super) fn steady_sync_time(&self) -> Duration {
        self.sync_times.into_iter().min().unwrap_or_default()
    }

    /// The next batch to write, if any.
    ///
    /// A new commit index alone causes no write, unless it commits a configuration change. A restart
    /// must not forget that such a change is committed.
    pub(super) fn batch(
        &mut self,
        now: Instant,
        hard_state: HardState,
        log: &Log,
        commit_index: Index,
    ) -> Option<LogBatch> {
        assert!(self.unnamed.is_none(), "the ticket of the last batch is told before the next");
        assert!(self.handed_index <= log.last().index, "nothing was handed over that is gone");
        let has_entries = self.handed_index < log.last().index;
        let change = log.first_change().filter(|&change| change <= commit_index);
        let is_news = change.is_some_and(|change| change > self.handed_commit);
        let changed = (hard_state != self.handed).then_some(hard_state);
        let reset = self.reset.take();
        if !has_entries && changed.is_none() && reset.is_none() && !is_news {
            return None;
        }
        let entries = log.entries_behind(self.handed_index).cloned().collect::<Vec<_>>();
        self.handed = hard_state;
        self.handed_index = log.last().index;
        self.handed_commit = commit_index;
        let last = log.last().index;
        self.unnamed = Some(Write { ticket: Ticket(0), hard_state, last, commit_index });
        self.waiting_since = self.waiting_since.or(Some(now));
        Some(LogBatch { hard_state: changed, reset, entries, commit_index })
    }

    /// Records the ticket of the batch that `batch` just returned.
    pub(super) fn submitted(&mut self, ticket: Ticket) {
        let write = self.unnamed.take().expect("a ticket names the batch just handed over");
        assert!(self.in_flight.back().is_none_or(|last| last.ticket < ticket), "tickets grow");
        self.in_flight.push_back(Write { ticket, ..write });
    }

    /// Everything up to this ticket is durable.
    pub(super) fn durable(&mut self, now: Instant, ticket: Ticket) {
        let pending = self.in_flight.len();
        while let Some(&write) = self.in_flight.front().filter(|write| write.ticket <= ticket) {
            self.in_flight.pop_front();
            self.durable = write.hard_state;
            self.durable_index = self.durable_index.max(write.last);
            self.durable_commit = self.durable_commit.max(write.commit_index);
            assert!(self.durable_index <= self.handed_index, "only what was handed is durable");
        }
        self.sync_time = self.stalled_for(now);
        if self.in_flight.len() < pending {
            self.sync_times = [self.sync_time, self.sync_times[0], self.sync_times[1]];
        }
        self.waiting_since = if self.in_flight.is_empty() { None } else { Some(now) };
    }

    /// Restarts the stall timer, because the disk is making progress on allocating space for the oldest
    /// batch.
    pub(super) fn preparing(&mut self, now: Instant) {
        self.waiting_since = self.waiting_since.map(|since| since.max(now));
    }

    /// Records that the log was truncated after `last`. Writes in flight no longer count for later
    /// indexes.
    pub(super) fn truncated(&mut self, last: Index) {
        assert!(self.unnamed.is_none(), "the log is not cut while a batch has no ticket");
        self.handed_index = self.handed_index.min(last);
        self.durable_index = self.durable_index.min(last);
        self.in_flight.iter_mut().for_each(|write| write.last = write.last.min(last));
    }

    /// The log was replaced by a snapshot; nothing counts as durable until that is written.
    pub(super) fn reset(&mut self, base: Position) {
        self.truncated(Index(0));
        self.handed_index = base.index;
        self.reset = Some(base);
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self, last: Index) {
        assert!(self.durable_index <= self.handed_index, "only what was handed is durable");
        assert!(self.handed_index <= last, "nothing was handed over that is gone");
        assert!(self.durable.term <= self.handed.term, "terms reach the disk in order");
        assert!(self.in_flight.iter().map(|write| write.ticket).is_sorted(), "tickets grow");
        assert!(
            self.in_flight.iter().all(|write| write.last <= self.handed_index),
            "a ticket covers nothing that is gone"
        );
    }
}
