//! The link between an embedded member and its program. It replaces signals and the service manager.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use mio::Waker;

/// The lifecycle stage of an embedded member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    #[default]
    Starting,
    /// The event loop runs.
    Running,
    /// Clients are served.
    Ready,
    /// The event loop and all background threads have ended.
    Ended,
}

#[derive(Debug, Default)]
pub(crate) struct Remote {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    stage: Stage,
    /// Weak, so that its descriptor is closed with the member.
    waker: Weak<Waker>,
    is_stop_requested: bool,
    /// The message of the first panic.
    panic: Option<String>,
}

impl Remote {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn attach(&self, waker: &Arc<Waker>) {
        self.lock().waker = Arc::downgrade(waker);
    }

    pub(crate) fn reach(&self, stage: Stage) {
        self.lock().stage = stage;
        self.changed.notify_all();
    }

    /// Waits for this stage or a later one, and returns the current stage.
    pub(crate) fn wait_for(&self, stage: Stage, timeout: Duration) -> Stage {
        let waited = self.changed.wait_timeout_while(self.lock(), timeout, |it| it.stage < stage);
        waited.unwrap_or_else(PoisonError::into_inner).0.stage
    }

    pub(crate) fn request_stop(&self) {
        self.lock().is_stop_requested = true;
        self.wake();
    }

    pub(super) fn is_stop_requested(&self) -> bool {
        self.lock().is_stop_requested
    }

    /// Ends the event loop at once, because a member must not run without one of its threads.
    pub(crate) fn report_panic(&self, message: String) {
        self.lock().panic.get_or_insert(message);
        self.wake();
    }

    pub(crate) fn panic(&self) -> Option<String> {
        self.lock().panic.clone()
    }

    fn wake(&self) {
        // If waking fails, the event loop still wakes at its next timer.
        let _failed = self.lock().waker.upgrade().map(|waker| waker.wake());
    }
}
