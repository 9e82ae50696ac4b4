//! The reactor's poll, and its wakeups by other threads, signals and a timer.
//!
//! A poll with a timeout makes the kernel start and cancel a timer, and the loop polls twice for every client
//! write. Instead, one timer stays armed and is only ever moved earlier. So a wait may end before its
//! deadline, and ends at most [`GRAIN`] after it.

use std::io;
use std::sync::Arc;

use mio::{Events, Interest, Poll, Token, Waker};
use quorra_core::time::{Duration, Instant};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook_mio::v1_0::Signals;

use super::remote::Remote;
use super::supervisor::Supervisor;
use crate::system::os::PollTimer;

pub(super) const WAKER: Token = Token(usize::MAX);
pub(super) const SIGNALS: Token = Token(usize::MAX - 1);
pub(super) const TIMER: Token = Token(usize::MAX - 2);

/// The shortest timer interval, so that deadlines closer together than this share an event-loop iteration.
const GRAIN: Duration = Duration::from_millis(1);

/// The reactor's poller. It is created before the reactor, because the disk threads need its waker.
pub struct Waiter {
    pub(super) poll: Poll,
    pub(super) waker: Arc<Waker>,
    pub(super) supervisor: Supervisor,
    timer: PollTimer,
    /// The deadline for which the timer is armed; `None` once it has fired.
    timer_set: Option<Instant>,
}

impl Waiter {
    /// Creates a poller, and starts catching SIGTERM and SIGINT for the reactor.
    pub fn new() -> io::Result<Self> {
        let poll = Poll::new()?;
        let mut signals = Signals::new([SIGTERM, SIGINT])?;
        poll.registry().register(&mut signals, SIGNALS, Interest::READABLE)?;
        Self::with(poll, Supervisor::Process(signals))
    }

    /// Leaves signals alone, and takes requests from `remote` instead.
    pub(crate) fn embedded(remote: &Arc<Remote>) -> io::Result<Self> {
        Self::with(Poll::new()?, Supervisor::Program(Arc::clone(remote)))
            .inspect(|waiter| remote.attach(&waiter.waker))
    }

    fn with(poll: Poll, supervisor: Supervisor) -> io::Result<Self> {
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let timer = PollTimer::new(&poll, TIMER)?;
        Ok(Self { poll, waker, supervisor, timer, timer_set: None })
    }

    /// Waits for events, but not beyond the deadline.
    pub(super) fn wait(
        &mut self,
        events: &mut Events,
        now: Instant,
        deadline: Instant,
    ) -> io::Result<()> {
        let is_due = deadline <= now;
        if !is_due && self.timer_set.is_none_or(|set| deadline < set) {
            self.timer.set(deadline.since(now).max(GRAIN))?;
            self.timer_set = Some(deadline);
        }
        let timeout = if is_due { Some(Duration::ZERO) } else { self.timer.timeout() };
        match self.poll.poll(events, timeout) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
        self.timer_set.take_if(|_| self.timer.has_expired(events));
        Ok(())
    }

    /// Returns a function that wakes the event loop from another thread.
    pub fn wake(&self) -> impl Fn() + Send + Sync + 'static {
        let waker = self.waker.clone();
        move || {
            if let Err(error) = waker.wake() {
                log::error!(error:% = error; "cannot wake the event loop");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether it was the timer that ended a wait; times are in milliseconds.
    fn is_timed(waiter: &mut Waiter, now: u64, deadline: u64) -> bool {
        let mut events = Events::with_capacity(4);
        let [now, deadline] = [now, deadline].map(|time| Instant(time * 1_000_000));
        waiter.wait(&mut events, now, deadline).expect("it waits");
        waiter.timer.has_expired(&events)
    }

    #[test]
    fn the_timer_moves_to_an_earlier_deadline_and_is_set_again_after_it() {
        let mut waiter = Waiter::new().expect("there are descriptors");
        waiter.wake()();
        assert!(!is_timed(&mut waiter, 0, 86_400_000));
        assert!(!is_timed(&mut waiter, 1, 1), "what is due does not wait");
        assert!(is_timed(&mut waiter, 1, 2));
        assert!(is_timed(&mut waiter, 2, 3));
    }
}
