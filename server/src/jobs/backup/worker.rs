//! The threads that perform a member's backup tasks. `Task::queue` decides which thread runs a task.

use std::fs::File;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use quorra_core::backup::{self, Done, Task};
use quorra_core::replica::{JobId, JobResult};

use super::target::read_part;
use super::{Settings, Target};
use crate::jobs::result_sender::ResultSender;
use crate::storage::disk::Paths;

/// These threads yield the CPU to the event loop.
const NICENESS: i32 = 10;
/// While a problem lasts, changes in its details are logged at most so often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The task channels of the backup threads.
pub(crate) struct Worker(Vec<Sender<(JobId, Task)>>);

impl Worker {
    pub(crate) fn start(
        settings: &Settings,
        paths: &Paths,
        result_sender: &ResultSender,
    ) -> Result<Self, String> {
        let start = |queue: usize| {
            let Settings { location, key_file, access, .. } = settings;
            let target = Target::with_access(location, key_file.as_deref(), access)?;
            let thread =
                Thread { target, paths: paths.clone(), logged: (Vec::new(), Instant::now()) };
            let ((sender, tasks), result_sender) = (channel(), result_sender.clone());
            let name = format!("backup-{queue}");
            let spawned =
                crate::system::threads::spawn(&name, move || thread.run(&tasks, &result_sender));
            spawned.map(|_| sender).map_err(|error| error.to_string())
        };
        (0..Task::QUEUES).map(start).collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn begin(&self, id: JobId, task: Task) {
        let queue = &self.0[task.queue()];
        assert!(queue.send((id, task)).is_ok(), "the threads end with the event loop");
    }
}

struct Thread {
    target: Target,
    paths: Paths,
    /// The warnings that were logged last, and when.
    logged: (Vec<String>, Instant),
}

impl Thread {
    fn run(mut self, tasks: &Receiver<(JobId, Task)>, result_sender: &ResultSender) {
        crate::system::os::lower_thread_priority(NICENESS);
        while let Ok((id, task)) = tasks.recv() {
            let path = task.checkpoint().map(|file| self.paths.of(file));
            let mut file = path.map(File::open);
            let done = backup::perform(task, &mut self.target, &mut || {
                let unreadable = |error: &_| format!("cannot read the member's snapshot: {error}");
                let file = file.as_mut().expect("only a task with a checkpoint reads one");
                read_part(file.as_mut().map_err(|it| unreadable(&*it))?)
                    .map_err(|it| unreadable(&it))
            });
            self.log(&done);
            result_sender.deliver(id, JobResult::Backup(done));
        }
    }

    fn log(&mut self, done: &Done) {
        if let Some(piece) = done.stored().filter(|piece| piece.taken().is_some()) {
            log::info!(file:% = piece, index = piece.end.index.0; "stored and verified a full backup");
        }
        let (warnings, (logged, at)) = (done.warnings(), &self.logged);
        if warnings == *logged || warnings.len() == logged.len() && at.elapsed() < LOG_INTERVAL {
            return;
        }
        warnings.iter().filter(|it| !logged.contains(it)).for_each(|it| log::warn!("{it}"));
        if warnings.is_empty() {
            log::info!("the backup works again");
        }
        self.logged = (warnings, Instant::now());
    }
}
