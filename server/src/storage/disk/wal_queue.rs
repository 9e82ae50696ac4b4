//! The queue between the event loop and the WAL thread, with one lock for both directions.
//!
//! Every write crosses between CPU cores twice here, and is slowed by each cache line that both threads
//! touch. One channel per direction would double the number of those cache lines. Finished batches are handed
//! back, so that their memory is freed by the thread that allocates the next write.
//!
//! The invariant: batches come back in the order in which they were submitted.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use quorra_core::disk::Ticket;

use super::Work;

/// Batches share one fsync until their total reaches this size.
const GATHERED_BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
#[repr(align(128))]
pub(super) struct WalQueue {
    content: Mutex<Content>,
    changed: Condvar,
}

#[derive(Default)]
struct Content {
    waiting: VecDeque<Work>,
    durable: Vec<Work>,
    /// The WAL thread is waiting. This is tracked because a notification costs a system call even without a
    /// waiter.
    is_idle: bool,
    is_closed: bool,
}

/// The event loop's side.
impl WalQueue {
    pub(super) fn submit(&self, work: Work) {
        let mut content = self.content();
        content.waiting.push_back(work);
        self.tell_lane(content);
    }

    /// The newest ticket (a batch's sequence number) that has become durable since the last call.
    pub(super) fn collect(&self) -> Option<Ticket> {
        self.content().durable.drain(..).next_back().map(|work| work.ticket)
    }

    /// Makes the WAL thread exit after it has finished the submitted work.
    pub(super) fn close(&self) {
        let mut content = self.content();
        content.is_closed = true;
        self.tell_lane(content);
    }

    fn tell_lane(&self, mut content: MutexGuard<'_, Content>) {
        if mem::take(&mut content.is_idle) {
            drop(content);
            self.changed.notify_one();
        }
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The WAL thread's side.
impl WalQueue {
    /// Waits for work, and moves the batches that will share an fsync into `gathered`. Returns their last
    /// ticket, or None once the queue is closed and empty.
    pub(super) fn gather(&self, gathered: &mut Vec<Work>) -> Option<Ticket> {
        assert!(gathered.is_empty(), "what was gathered before was given back");
        let woken = self.changed.wait_while(self.content(), |content| {
            content.is_idle = content.waiting.is_empty() && !content.is_closed;
            content.is_idle
        });
        let mut content = woken.unwrap_or_else(PoisonError::into_inner);
        let mut bytes = 0;
        while bytes < GATHERED_BYTES_MAX
            && let Some(work) = content.waiting.pop_front()
        {
            bytes += work.bytes();
            gathered.push(work);
        }
        gathered.last().map(|work| work.ticket)
    }

    /// Hands the gathered batches back once they are durable.
    pub(super) fn give_back(&self, gathered: &mut Vec<Work>) {
        self.content().durable.append(gathered);
    }
}

#[cfg(test)]
mod tests {
    use quorra_core::disk::{DiskOp, File};

    use super::*;

    fn work(ticket: u64, bytes: usize) -> Work {
        let write =
            DiskOp::Write { file: File::Segment(1), offset: 0, bytes: vec![0; bytes].into() };
        Work { ticket: Ticket(ticket), operations: vec![write] }
    }

    #[test]
    fn what_came_during_a_sync_is_not_made_durable_by_it() {
        let (queue, mut gathered) = (WalQueue::default(), Vec::new());
        queue.submit(work(1, 1));
        queue.submit(work(2, 1));
        assert_eq!(queue.gather(&mut gathered), Some(Ticket(2)));
        queue.submit(work(3, 1));
        assert_eq!(queue.collect(), None);
        queue.give_back(&mut gathered);
        assert_eq!((queue.collect(), queue.collect()), (Some(Ticket(2)), None));
    }

    #[test]
    fn a_closed_queue_is_emptied_in_bounded_parts() {
        let (queue, mut gathered) = (WalQueue::default(), Vec::new());
        (1..=3).for_each(|ticket| queue.submit(work(ticket, GATHERED_BYTES_MAX / 2)));
        queue.close();
        for last in [Some(Ticket(2)), Some(Ticket(3)), None] {
            assert_eq!(queue.gather(&mut gathered), last);
            queue.give_back(&mut gathered);
        }
        assert_eq!(queue.collect(), Some(Ticket(3)));
    }
}
