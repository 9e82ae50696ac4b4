//! What the simulations ("worlds") take from madsim: a runtime for each seed, its clock, and nodes that run
//! tasks.
//!
//! A world is madsim's main task. It moves madsim's clock to the time of each event, which fires the
//! timers that are due, and then yields until every other task waits again. It cannot sleep until the
//! next event instead, because madsim rounds every sleep up to a millisecond.
//!
//! Killing a node drops its tasks at the await points where they stand.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use madsim::runtime::{Handle, Runtime};
use madsim::task::NodeId;
use madsim::time::TimeHandle;

use crate::chance::nanos;

/// Runs a world. Meanwhile the system's clock and randomness are virtual for every crate.
pub(crate) fn run<T>(seed: u64, world: impl Future<Output = T>) -> T {
    Runtime::with_seed_and_config(seed, madsim::Config::default()).block_on(world)
}

/// Moves madsim's clock forward to a world's time, in nanoseconds. It never moves back.
pub(crate) fn advance_clock(time: u64) {
    if let Some(clock) = TimeHandle::try_current()
        && let Some(lag) = Duration::from_nanos(time).checked_sub(clock.elapsed())
    {
        clock.advance(lag);
    }
}

/// The time on madsim's clock, in nanoseconds. Each poll of a task advances it by 50 to 100 ns.
pub(crate) fn now() -> u64 {
    nanos(TimeHandle::current().elapsed())
}

/// Counts the tasks that are ready to run. madsim does not expose its queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scheduler {
    ready: Arc<AtomicUsize>,
}

impl Scheduler {
    /// A node without tasks.
    pub(crate) fn node(&self) -> Node {
        let id = Handle::current().create_node().build().id();
        Node { id, scheduler: self.clone(), tasks: Vec::new() }
    }

    /// Whether every task waits for a timer or a response.
    pub(crate) fn is_idle(&self) -> bool {
        self.ready.load(Ordering::Relaxed) == 0
    }

    /// Lets tasks run until all of them wait. madsim chooses their order by the seed.
    pub(crate) async fn run_until_idle(&self) {
        while !self.is_idle() {
            madsim::task::yield_now().await;
        }
    }
}

/// A madsim node: the tasks of one process.
pub(crate) struct Node {
    id: NodeId,
    scheduler: Scheduler,
    tasks: Vec<Arc<Readiness>>,
}

impl Node {
    /// Starts a task. Its future is created on the node, so it need not be `Send`.
    pub(crate) fn spawn<F>(&mut self, task: impl FnOnce() -> F + Send + 'static)
    where
        F: Future<Output = ()> + 'static,
    {
        let readiness = Arc::new(Readiness {
            scheduler: self.scheduler.clone(),
            is_ready: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
        });
        readiness.set(true);
        self.tasks.push(readiness.clone());
        let node = Handle::current().get_node(self.id).expect("nodes are never deleted");
        node.spawn(async move {
            madsim::task::spawn_local(Counted { future: Box::pin(task()), readiness });
        });
    }

    /// Kills every task, and restarts the node without any.
    pub(crate) fn restart(&mut self) {
        if !self.tasks.is_empty() {
            Handle::current().restart(self.id);
            self.tasks.drain(..).for_each(|task| task.end());
        }
    }
}

/// Whether one task counts as ready.
struct Readiness {
    scheduler: Scheduler,
    is_ready: AtomicBool,
    has_ended: AtomicBool,
}

impl Readiness {
    fn set(&self, is_ready: bool) {
        let is_ready = is_ready && !self.has_ended.load(Ordering::Relaxed);
        match (self.is_ready.swap(is_ready, Ordering::Relaxed), is_ready) {
            (false, true) => self.scheduler.ready.fetch_add(1, Ordering::Relaxed),
            (true, false) => self.scheduler.ready.fetch_sub(1, Ordering::Relaxed),
            _ => return,
        };
    }

    /// Marks the task as ended, so that its timers, which can still fire, do not make it count as ready.
    fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
        self.set(false);
    }
}

/// A task that tells the [`Scheduler`] when it is woken.
struct Counted<F> {
    future: Pin<Box<F>>,
    readiness: Arc<Readiness>,
}

struct CountingWaker(Arc<Readiness>, Waker);

impl Wake for CountingWaker {
    fn wake(self: Arc<Self>) {
        self.0.set(true);
        self.1.wake_by_ref();
    }
}

impl<F: Future<Output = ()>> Future for Counted<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.readiness.set(false);
        let waker = Arc::new(CountingWaker(self.readiness.clone(), context.waker().clone())).into();
        let polled = self.future.as_mut().poll(&mut Context::from_waker(&waker));
        if polled.is_ready() {
            self.readiness.end();
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_follows_the_worlds_clock_until_its_node_is_killed() {
        run(1, async {
            let (scheduler, ticks) = (Scheduler::default(), Arc::new(AtomicUsize::new(0)));
            let mut node = scheduler.node();
            let count_seconds = |node: &mut Node| {
                let ticks = ticks.clone();
                node.spawn(|| async move {
                    loop {
                        madsim::time::sleep(Duration::from_secs(1)).await;
                        ticks.fetch_add(1, Ordering::Relaxed);
                    }
                });
            };
            let ticks_at = async |milliseconds: u64| {
                advance_clock(milliseconds * 1_000_000);
                scheduler.run_until_idle().await;
                ticks.load(Ordering::Relaxed)
            };
            count_seconds(&mut node);
            assert_eq!([ticks_at(0).await, ticks_at(999).await, ticks_at(1_001).await], [0, 0, 1]);
            node.restart();
            assert_eq!(ticks_at(5_000).await, 1);
            count_seconds(&mut node);
            assert_eq!([ticks_at(5_000).await, ticks_at(6_001).await], [1, 2]);
        });
    }
}
