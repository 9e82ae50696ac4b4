//! The records of long answers, which readers may keep for as long as they like.
//!
//! A long answer is a list of handles, eight bytes for a record, that goes as its reader takes it.
//! Who asks again and again and takes nothing would have ever more of them gathered. So a long read
//! is begun only while few are under way and little is lent; the others wait, and hold nothing but
//! their request. Each size class has its own queue, so a list never waits for much longer ones.

use alloc::collections::VecDeque;
use alloc::rc::Rc;
use alloc::vec::Vec;

use super::assembly::Hole;
use super::read_queue::ReadQueue;
use super::reading::Reading;
use super::{Queued, Record, Records, Revision};
use crate::store::WorkId;

/// Blocks of answers above which no long read is begun: 32 MiB of handles.
const LENT_MAX: usize = 1_024;
/// The same for the reads of a request that has begun: beyond it, the request is given up.
const LENT_ALONE_MAX: usize = 4 * LENT_MAX;
/// The most slices that a request of each size class takes. The last class has no bound.
const CLASS_SLICES: [usize; 2] = [16, 128];
/// Long reads of one size class that run side by side.
const READS_AT_ONCE: usize = 8;
/// How many blocks of answers a slice looks at to find one that came back.
const LENT_PER_SLICE: usize = 16;

/// What is lent, and who waits until some of it came back.
///
/// # Invariants
/// - A read that waits has gathered nothing.
#[derive(Debug, Default)]
pub(super) struct Lending {
    /// The blocks of long answers. Somebody may still be reading them; the last handle is here.
    lent: VecDeque<Rc<Vec<Record>>>,
    /// A block came back when it was looked at last: others may have.
    is_reclaiming: bool,
    queues: [ReadQueue; CLASS_SLICES.len() + 1],
}

impl Lending {
    /// Returns the read if it may begin now. Otherwise it waits, and drops what it has gathered.
    /// `slices` estimates the work of its whole request.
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

    /// Names the client of a request.
    pub(super) fn assign(&mut self, work: WorkId, client: u64) {
        self.queues.iter_mut().for_each(|queue| queue.assign(work, client));
    }

    /// The next read that may begin.
    pub(super) fn next(&mut self) -> Option<Queued> {
        let class = self.queues.iter().position(|queue| self.has_next(queue))?;
        self.queues[class].pop()
    }

    /// The largest request that is being answered, if it has more to read and too much is held already.
    pub(super) fn overdrawn(&self) -> Option<WorkId> {
        let largest = self.queues.iter().rev().find_map(ReadQueue::unfinished);
        largest.filter(|_| self.lent.len() >= LENT_ALONE_MAX)
    }

    /// A read that was begun is over.
    pub(super) fn ended(&mut self, work: WorkId) {
        let ended = self.queues.iter_mut().find_map(|queue| {
            queue.running.remove(queue.running.iter().position(|it| *it == work)?)
        });
        assert!(ended.is_some(), "a read that ends has begun");
    }

    /// Nobody waits for these reads any more.
    pub(super) fn cancel(&mut self, work: WorkId) {
        self.queues.iter_mut().for_each(|queue| queue.remove(work));
    }

    /// These go into an answer.
    pub(super) fn lend(&mut self, records: &Records) {
        self.lent.extend(records.full().iter().cloned());
    }

    /// Drops a block of an answer that was sent, or that nobody waits for any more.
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

    /// Whether there is something to do: to begin, or to take back.
    pub(super) fn has_work(&self) -> bool {
        self.is_reclaiming || self.queues.iter().any(|queue| self.has_next(queue))
    }

    /// Whether anything is lent.
    pub(super) fn has_lent(&self) -> bool {
        !self.lent.is_empty()
    }

    /// Whether reads wait for nothing but readers who keep their answers.
    pub(super) fn is_starved(&self) -> bool {
        self.waiting() > 0
            && self.queues.iter().all(|queue| queue.running.is_empty() && !self.has_next(queue))
    }

    /// How many reads wait.
    pub(super) fn waiting(&self) -> usize {
        self.queues.iter().map(ReadQueue::len).sum()
    }

    /// Whether a read that waits is of the state before a place.
    pub(super) fn reads_before(&self, place: Revision) -> bool {
        self.queues.iter().flat_map(ReadQueue::readings).any(|reading| reading.at() < place)
    }

    fn has_next(&self, queue: &ReadQueue) -> bool {
        queue.first().is_some_and(|work| self.has_place(queue, work))
    }

    /// A response is sent once all its reads are done, so they do not wait for what the first one holds.
    fn has_place(&self, queue: &ReadQueue, work: WorkId) -> bool {
        let is_free = self.lent.len() < LENT_MAX || queue.begun == Some(work);
        queue.running.len() < READS_AT_ONCE && is_free
    }
}
