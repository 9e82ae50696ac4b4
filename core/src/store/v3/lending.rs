//! Limits the memory that is *lent* to large responses, which clients may read arbitrarily slowly.
//!
//! A large response is a list of record handles that is freed as the client reads it. A client that keeps
//! sending requests and reads nothing would accumulate such lists without limit. A long read therefore starts
//! only while few are running and little is lent. The others wait, and hold only their request. Each size
//! class has its own queue, so a read never waits behind much longer ones.
//!
//! Lent memory is counted in *blocks* of a few thousand handles. A request's size class depends on how many
//! *slices* it takes: steps of work that each visit a bounded number of keys.

use alloc::collections::VecDeque;
use alloc::rc::Rc;
use alloc::vec::Vec;

use super::assembly::Hole;
use super::read_queue::ReadQueue;
use super::reading::Reading;
use super::{Queued, Record, Records, Revision};
use crate::store::WorkId;

/// No long read starts while this many blocks are lent. That is about four million handles.
const LENT_MAX: usize = 1_024;
/// A transaction that has started may begin further reads above `LENT_MAX`. At this many lent blocks it is
/// aborted.
const LENT_ALONE_MAX: usize = 4 * LENT_MAX;
/// The most slices that a request of each size class takes. The last class has no bound.
const CLASS_SLICES: [usize; 2] = [16, 128];
/// Long reads of one size class that run side by side.
const READS_AT_ONCE: usize = 8;
/// The most lent blocks that one slice examines to find one that can be freed.
const LENT_PER_SLICE: usize = 16;

/// The lent blocks, and the reads that wait to start.
///
/// # Invariants
/// - A waiting read holds no records.
#[derive(Debug, Default)]
pub(super) struct Lending {
    /// A handle to each block of a large response. It outlives the response, so that blocks are freed here,
    /// one at a time.
    lent: VecDeque<Rc<Vec<Record>>>,
    /// The last `reclaim` freed a block, so there may be more to free.
    is_reclaiming: bool,
    queues: [ReadQueue; CLASS_SLICES.len() + 1],
}

impl Lending {
    /// Returns the read if it may begin now. Otherwise queues it, and drops the records that it has
    /// collected. `slices` estimates the work of the whole request that the read belongs to.
    pub(super) fn begin(
        &mut self,
        work: WorkId,
        slices: usize,
        hole: &Hole,
        reading: Reading,
    ) -> Option<Reading> {
        let class = CLASS_SLICES.partition_point(|most| *most < slices);
        if self.queues[class].len() == 0 && self.has_place(&self.queues[class], work) {
            self.queues[class].start(work);
            return Some(reading);
        }
        self.queues[class].push(work, hole.clone(), reading.anew());
        None
    }

    /// Records which client a request belongs to, so that clients take turns in the queues.
    pub(super) fn assign(&mut self, work: WorkId, client: u64) {
        self.queues.iter_mut().for_each(|queue| queue.assign(work, client));
    }

    /// The next read that may begin.
    pub(super) fn next(&mut self) -> Option<Queued> {
        let class = self.queues.iter().position(|queue| self.has_next(queue))?;
        self.queues[class].pop()
    }

    /// The request to abort once `LENT_ALONE_MAX` is reached: the one in the largest size class that has
    /// started and still has waiting reads.
    pub(super) fn overdrawn(&self) -> Option<WorkId> {
        let largest = self.queues.iter().rev().find_map(ReadQueue::unfinished);
        largest.filter(|_| self.lent.len() >= LENT_ALONE_MAX)
    }

    /// Records that a running read has finished.
    pub(super) fn ended(&mut self, work: WorkId) {
        let ended = self.queues.iter_mut().find_map(|queue| {
            queue.running.remove(queue.running.iter().position(|it| *it == work)?)
        });
        assert!(ended.is_some(), "a read that ends has begun");
    }

    /// Drops the waiting reads of a cancelled request.
    pub(super) fn cancel(&mut self, work: WorkId) {
        self.queues.iter_mut().for_each(|queue| queue.remove(work));
    }

    /// Tracks the blocks of records that go into a response.
    pub(super) fn lend(&mut self, records: &Records) {
        self.lent.extend(records.full().iter().cloned());
    }

    /// Frees at most one block whose response was sent or cancelled.
    pub(super) fn reclaim(&mut self) {
        self.is_reclaiming = false;
        for _ in 0..self.lent.len().min(LENT_PER_SLICE) {
            let Some(block) = self.lent.pop_front() else { return };
            if Rc::strong_count(&block) == 1 {
                self.is_reclaiming = true;
                return;
            }
            self.lent.push_back(block);
        }
    }

    /// Whether a read can start, or a block may be ready to be freed.
    pub(super) fn has_work(&self) -> bool {
        self.is_reclaiming || self.queues.iter().any(|queue| self.has_next(queue))
    }

    /// Whether anything is lent.
    pub(super) fn has_lent(&self) -> bool {
        !self.lent.is_empty()
    }

    /// Whether reads are waiting only because clients have not read earlier responses.
    pub(super) fn is_starved(&self) -> bool {
        self.waiting() > 0
            && self.queues.iter().all(|queue| queue.running.is_empty() && !self.has_next(queue))
    }

    /// How many reads wait.
    pub(super) fn waiting(&self) -> usize {
        self.queues.iter().map(ReadQueue::len).sum()
    }

    /// Whether a waiting read needs the state before the revision `place`.
    pub(super) fn reads_before(&self, place: Revision) -> bool {
        self.queues.iter().flat_map(ReadQueue::readings).any(|reading| reading.at() < place)
    }

    fn has_next(&self, queue: &ReadQueue) -> bool {
        queue.first().is_some_and(|work| self.has_place(queue, work))
    }

    /// Whether a read may start. A request that has started is exempt from `LENT_MAX`, because its blocks
    /// cannot be freed until all its reads are done.
    fn has_place(&self, queue: &ReadQueue, work: WorkId) -> bool {
        let is_free = self.lent.len() < LENT_MAX || queue.begun == Some(work);
        queue.running.len() < READS_AT_ONCE && is_free
    }
}
