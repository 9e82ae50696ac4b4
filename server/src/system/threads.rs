//! Starts a member's background threads, so that an embedded member can end and join them all.
//!
//! A thread belongs to the group of the thread that started it. The binary has no group, because its
//! threads end with the process. A background thread must either return when its channel closes, or
//! wait only through [`sleep`] and [`unless_ended`].

use std::cell::RefCell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, Builder, JoinHandle};
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::Notify;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Group>>> = const { RefCell::new(None) };
}

struct Group {
    state: Mutex<State>,
    sleepers: Condvar,
    tasks: Notify,
    runtime: OnceLock<Runtime>,
    on_panic: Box<dyn Fn(String) + Send + Sync>,
}

#[derive(Default)]
struct State {
    threads: Vec<JoinHandle<()>>,
    has_ended: bool,
}

impl Group {
    fn current() -> Option<Arc<Self>> {
        CURRENT.with_borrow(Clone::clone)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enter(self: &Arc<Self>, work: impl FnOnce()) {
        CURRENT.set(Some(Arc::clone(self)));
        if let Err(panic) = catch_unwind(AssertUnwindSafe(work)) {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            (self.on_panic)(text.unwrap_or("no message").into());
        }
        CURRENT.set(None);
    }
}

/// Runs `work` in a new group, and then ends and joins the group's threads. `on_panic` gets the message
/// of a panic in any of them.
pub(crate) fn group(on_panic: impl Fn(String) + Send + Sync + 'static, work: impl FnOnce()) {
    let (state, sleepers, tasks, runtime) = Default::default();
    let group = Arc::new(Group { state, sleepers, tasks, runtime, on_panic: Box::new(on_panic) });
    group.enter(work);
    group.lock().has_ended = true;
    group.sleepers.notify_all();
    group.tasks.notify_waiters();
    // The lock is free during a join, because that thread may still start another.
    for thread in std::iter::from_fn(|| group.lock().threads.pop()) {
        let _panic_was_reported = thread.join();
    }
}

/// Starts a thread that the group joins.
pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let thread = spawn_joinable(name, work)?;
    if let Some(group) = Group::current() {
        let mut state = group.lock();
        for finished in state.threads.extract_if(.., |it| it.is_finished()) {
            let _panic_was_reported = finished.join();
        }
        state.threads.push(thread);
    }
    Ok(())
}

/// Starts a thread that the caller joins.
pub(crate) fn spawn_joinable(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let group = Group::current();
    Builder::new().name(name.into()).spawn(move || match group {
        Some(group) => group.enter(work),
        None => work(),
    })
}

pub(crate) fn has_ended() -> bool {
    Group::current().is_some_and(|group| group.lock().has_ended)
}

/// Sleeps, but returns false as soon as the group has ended.
pub(crate) fn sleep(time: Duration) -> bool {
    match Group::current() {
        Some(it) => drop(it.sleepers.wait_timeout_while(it.lock(), time, |state| !state.has_ended)),
        None => thread::sleep(time),
    }
    !has_ended()
}

/// Cancels `work` when the group ends.
pub(crate) async fn unless_ended<T>(work: impl Future<Output = T>) -> Option<T> {
    let Some(group) = Group::current() else { return Some(work.await) };
    let ended = group.tasks.notified();
    if has_ended() {
        return None;
    }
    tokio::select! {
        result = work => Some(result),
        () = ended => None,
    }
}

/// Runs a future on the runtime of the group, or else on that of the process.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    let start = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("the system gives a process its first descriptors")
    };
    let group = Group::current();
    group.as_ref().map_or(&RUNTIME, |it| &it.runtime).get_or_init(start).block_on(future)
}
