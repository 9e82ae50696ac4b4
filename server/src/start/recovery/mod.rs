//! Loads a member's data at a start. With gigabytes of data this takes a while, so other threads read
//! ahead, report the progress and watch the memory.

mod file_stream;
mod memory_guard;
mod progress;
mod read_ahead;

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use quorra_core::replica::{Recovery, RecoveryStep, Replica};
use quorra_core::wal::Found;

use crate::reactor::{EarlyProbes, Listening};
use crate::storage::data_dir::{DataDir, SetAside};
use crate::storage::set_aside_watch;
use crate::system::memory;
use memory_guard::MemoryGuard;
use progress::Progress;
use read_ahead::ReadAhead;

/// For this long, recovery logs no progress and answers no health probes. After a short recovery, the event
/// loop answers them.
const QUIET_TIME: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Below this memory limit nothing is read ahead, because the buffers would take too much of the headroom.
const READ_AHEAD_LIMIT_MIN: u64 = 2 << 30;

/// The part of a start in which data is loaded into memory.
pub(crate) struct Loading {
    progress: Arc<Progress>,
    memory_limit: u64,
    guard: Option<MemoryGuard>,
}

impl Loading {
    /// With a limit and `may_exit`, the process exits with an error before it runs out of memory.
    pub(crate) fn begin(limit_flag: Option<u64>, may_exit: bool) -> Result<Self, String> {
        let progress = Arc::new(Progress::default());
        let guard =
            limit_flag.filter(|_| may_exit).map(|_| MemoryGuard::start(Arc::clone(&progress)));
        let memory_limit = memory::limit_bytes(limit_flag);
        Ok(Self { progress, memory_limit, guard: guard.transpose().map_err(no_thread)? })
    }

    /// Runs `wait` without the memory guard. A wait for peers loads no data and may last for hours, during
    /// which the guard's polling would waste CPU time.
    pub(crate) fn suspended<T>(&mut self, wait: impl FnOnce() -> T) -> Result<T, String> {
        let was_guarded = self.guard.take().is_some();
        let result = wait();
        if was_guarded {
            self.guard = Some(MemoryGuard::start(Arc::clone(&self.progress)).map_err(no_thread)?);
        }
        Ok(result)
    }

    /// The files that recovery is going to read.
    pub(crate) fn expect(&self, found: &[Found]) {
        self.progress.expect(found);
    }

    /// Runs a recovery to its end.
    pub(crate) fn recover(
        &self,
        recovery: Recovery,
        data_dir: &DataDir,
        listeners: &mut [Listening],
    ) -> Result<Replica, String> {
        let progress = &*self.progress;
        thread::scope(|scope| {
            let (_running, ended) = channel::<()>();
            let report = move || {
                let (mut probes, mut pause) = (EarlyProbes::new(listeners), QUIET_TIME);
                let mut next_log = Instant::now();
                while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                    pause = PROBE_INTERVAL;
                    probes.answer(progress);
                    if Instant::now() >= next_log {
                        next_log = Instant::now() + LOG_INTERVAL;
                        progress.log();
                    }
                }
            };
            let builder = thread::Builder::new().name("recovery".into());
            builder.spawn_scoped(scope, report).map_err(no_thread)?;
            run(recovery, data_dir, progress, self.memory_limit)
        })
    }
}

fn no_thread(error: std::io::Error) -> String {
    format!("cannot start a thread: {error}")
}

/// Reads and writes what recovery asks for, until the replica is ready.
fn run(
    recovery: Recovery,
    data_dir: &DataDir,
    progress: &Progress,
    memory_limit: u64,
) -> Result<Replica, String> {
    let set_aside = || SetAside::list(data_dir.paths());
    let mut recovery = recovery.with_set_aside(set_aside().len()).within_memory(memory_limit);
    let read_ahead = || {
        let fits = memory_limit >= READ_AHEAD_LIMIT_MIN;
        fits.then(|| ReadAhead::start(data_dir.paths())).transpose().map_err(no_thread)
    };
    let mut reader = read_ahead()?;
    let mut bytes = None;
    loop {
        let mut announce = |read| reader.iter_mut().for_each(|it| it.begin(read));
        match recovery.next_announcing(bytes.take(), &mut announce) {
            RecoveryStep::Read(read) => {
                progress.reading(read);
                let ready = reader.as_mut().and_then(|it| it.take(read));
                let result = ready.map_or_else(|| data_dir.read(read), Ok);
                bytes = result
                    .map_err(|error| log::error!(error:% = error; "cannot read {}", read.file))
                    .ok();
            }
            RecoveryStep::Write(operations) => {
                if let Some(cause) = recovery.take_repair_cause() {
                    log::error!(
                        "{}. Starting a self-repair: the WAL and the snapshots are moved to \
                         member/set-aside. Check the disk",
                        cause.finding()
                    );
                }
                data_dir.write(operations.into_iter()).map_err(|error| error.to_string())?;
                reader = read_ahead()?;
            }
            RecoveryStep::Ready(mut replica) => {
                replica.note_set_aside(set_aside().iter().map(|state| state.number));
                if let Some(tail) = recovery.dropped() {
                    let (offset, reason) = (tail.offset, tail.reason);
                    log::warn!(
                        offset, reason;
                        "discarded an incomplete write at the end of {}", tail.file
                    );
                }
                if replica.is_repairing() {
                    log::warn!(
                        "self-repair is in progress: this member does not vote or serve until it \
                         has fetched its data from the leader"
                    );
                }
                return Ok(*replica);
            }
            RecoveryStep::Failed(error) => {
                if let Some(obstacle) = recovery.obstacle() {
                    log::error!("self-repair is not possible: {obstacle}");
                }
                set_aside().iter().for_each(set_aside_watch::log);
                return Err(error.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_guard_ends_for_a_wait_and_resumes_after_it() {
        for may_exit in [true, false] {
            let mut loading = Loading::begin(Some(0), may_exit).expect("a thread");
            // The guard's thread holds a reference to the progress while it runs.
            let progress = Arc::downgrade(&loading.progress);
            let deadline = Instant::now() + Duration::from_secs(60);
            let wait = || {
                while progress.strong_count() > 1 {
                    assert!(Instant::now() < deadline, "the guard still runs");
                    thread::sleep(Duration::from_millis(1));
                }
            };
            loading.suspended(wait).expect("a thread");
            assert_eq!(progress.strong_count(), 1 + usize::from(may_exit));
        }
    }
}
