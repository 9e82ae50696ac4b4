//! The log lane: the queue of Raft's batches for the WAL.
//!
//! A batch gets its ticket (its sequence number) at once, but is written only when preallocated ("prepared")
//! space is available. So an append never fails on a full disk: the messages that depend on it just wait. The
//! bulk lane, the disk queue for background writes, preallocates space ahead of the writer.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::disk::{DiskOp, Lane, Ticket};
use crate::raft::{Index, LogBatch};
use crate::replica::{Effect, Effects};
use crate::time::{Duration, Instant};
use crate::wal::Wal;

/// How long the WAL must be idle before an empty batch records that all earlier batches were synced.
const QUIET: Duration = Duration::from_millis(100);
/// The least preallocated space that a full disk keeps for elections.
const FULL_ROOM_MIN: u64 = 64 << 10;
/// How long to wait before a full disk is tried again.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// # Invariants
/// - Tickets are issued in order, and batches are written in ticket order.
/// - The batches in `flight` have lower tickets than those in `held`.
pub(crate) struct LogLane {
    pub(crate) wal: Wal,
    next: Ticket,
    held: VecDeque<(Ticket, LogBatch)>,
    flight: VecDeque<(Ticket, u64)>,
    appends: u64,
    quiet_since: Option<Instant>,
    is_full: bool,
    /// When a full disk is tried again.
    retry_at: Option<Instant>,
}

impl LogLane {
    /// `first` is the initial batch of a new WAL. It is queued, and written before any other batch.
    pub(crate) fn new(wal: Wal, first: Option<LogBatch>) -> Self {
        let held: VecDeque<_> = first.into_iter().map(|batch| (Ticket(1), batch)).collect();
        Self {
            wal,
            next: Ticket(1 + held.len() as u64),
            held,
            flight: VecDeque::new(),
            appends: 0,
            quiet_since: None,
            is_full: false,
            retry_at: None,
        }
    }

    /// Queues a batch. Returns the ticket with which the disk will report it durable.
    pub(crate) fn submit(&mut self, batch: LogBatch, effects: &mut Effects) -> Ticket {
        let ticket = self.next;
        self.next = ticket.next();
        self.quiet_since = None;
        self.held.push_back((ticket, batch));
        self.write_held(effects);
        ticket
    }

    /// Writes the held batches that fit in the preallocated space.
    pub(crate) fn write_held(&mut self, effects: &mut Effects) {
        while let Some((ticket, batch)) = self.held.front() {
            if Wal::space_with(batch, true) > self.wal.room() {
                break;
            }
            let ticket = *ticket;
            let ops = self.wal.append_with(batch, true);
            self.held.pop_front();
            self.appends += 1;
            self.flight.push_back((ticket, self.appends));
            effects.push(Effect::Disk(Lane::Log, ticket, ops));
        }
    }

    /// Everything up to this ticket is durable.
    pub(crate) fn durable(&mut self, now: Instant, ticket: Ticket) {
        assert!(ticket < self.next, "a disk answers only what it was asked");
        while let Some((first, appends)) = self.flight.front().copied() {
            if first > ticket {
                break;
            }
            self.flight.pop_front();
            self.wal.durable(appends);
        }
        if self.is_idle() {
            self.quiet_since = Some(now);
        }
    }

    /// Whether all that was submitted is durable.
    pub(crate) fn is_idle(&self) -> bool {
        self.flight.is_empty() && self.held.is_empty()
    }

    /// Once the WAL has been idle for `QUIET`, returns an empty batch that records the commit index and that
    /// all earlier batches were synced.
    pub(crate) fn close_gap(&mut self, now: Instant, commit_index: Index) -> Option<LogBatch> {
        let since = self.quiet_since?;
        if now.since(since) < QUIET {
            return None;
        }
        self.quiet_since = None;
        self.wal.close_gap(commit_index)
    }

    /// Returns the bulk operations that preallocate more WAL space. Empty during the retry delay after a full
    /// disk.
    pub(crate) fn prepare(&mut self, now: Instant) -> Vec<DiskOp> {
        if self.retry_at.is_some_and(|at| now < at) {
            return Vec::new();
        }
        self.retry_at = None;
        let wanted = self.held.front().map_or(0, |(_, batch)| Wal::space_with(batch, true));
        let operations = self.wal.prepare(wanted);
        // The space that could not be allocated may no longer be needed.
        self.is_full &= self.wal.preparing().is_some();
        operations
    }

    /// Prepared space is durable.
    pub(crate) fn prepared(&mut self, effects: &mut Effects) {
        self.is_full = false;
        self.wal.prepared();
        self.write_held(effects);
    }

    /// Preallocation failed on a full disk. Writes are refused until a retry succeeds.
    pub(crate) fn prepare_failed(&mut self, now: Instant) {
        self.wal.prepare_failed();
        self.is_full = true;
        self.retry_at = Some(now + FULL_RETRY);
    }

    /// Whether the held batches wait only for a preallocation. The bulk lane is FIFO, so that may be queued
    /// behind chunks of a checkpoint.
    pub(crate) fn awaits_room(&self) -> bool {
        self.flight.is_empty() && !self.held.is_empty() && !self.is_full
    }

    /// Whether the last preallocation failed for lack of space.
    pub(crate) fn is_short(&self) -> bool {
        self.is_full
    }

    /// If preallocation has failed, the WAL space that is left for clients' writes. The rest is kept for elections.
    /// With segments of the usual size, it holds about a hundred new terms or votes.
    pub(crate) fn spare_bytes(&self) -> Option<u64> {
        self.is_full.then(|| {
            let reserve = FULL_ROOM_MIN.max(self.wal.ahead() / 8);
            let held: u64 = self.held.iter().map(|(_, batch)| Wal::space_with(batch, true)).sum();
            self.wal.room().saturating_sub(reserve + held)
        })
    }

    /// The next timer deadline: the empty batch of an idle WAL, or a preallocation retry.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let gap = self.quiet_since.map(|since| since + QUIET);
        Instant::earliest(&[gap, self.retry_at])
    }
}
