//! The two threads that perform a leader's backup tasks: one for the log, one for full backups.

use std::io::{self, Read};
use std::sync::mpsc::{Receiver, Sender, channel};

use quorra_core::backup::{Done, Piece, Retention, Task};
use quorra_core::limits::CHECKPOINT_CHUNK_BYTES;
use quorra_core::replica::{JobId, JobResult};

use super::{Settings, Target};
use crate::courier::Courier;
use crate::data_dir::Paths;

/// These threads yield the CPU to the event loop.
const NICENESS: i32 = 10;

/// See the module.
pub(crate) struct Worker {
    log: Sender<(JobId, Task)>,
    full: Sender<(JobId, Task)>,
}

impl Worker {
    pub(crate) fn start(
        settings: &Settings,
        paths: &Paths,
        courier: &Courier,
    ) -> Result<Self, String> {
        let start = |name: &str| -> Result<_, String> {
            let target = Target::with_access(
                &settings.location,
                settings.key_file.as_deref(),
                &settings.access,
            )?;
            let thread = Thread { target, paths: paths.clone(), retention: settings.retention };
            let ((sender, tasks), courier) = (channel(), courier.clone());
            let builder = std::thread::Builder::new().name(name.into());
            builder
                .spawn(move || thread.run(&tasks, &courier))
                .map_err(|error| error.to_string())?;
            Ok(sender)
        };
        Ok(Self { log: start("backup-log")?, full: start("backup-full")? })
    }

    pub(crate) fn begin(&self, id: JobId, task: Task) {
        let queue = match task {
            Task::FindTip(_) | Task::Audit(..) | Task::StoreLog(..) => &self.log,
            Task::StoreFull { .. } | Task::Prune(_) => &self.full,
        };
        assert!(queue.send((id, task)).is_ok(), "the threads end with the event loop");
    }
}

struct Thread {
    target: Target,
    paths: Paths,
    retention: Retention,
}

impl Thread {
    fn run(mut self, tasks: &Receiver<(JobId, Task)>, courier: &Courier) {
        // On Linux this affects only the calling thread.
        let _denied = rustix::process::setpriority_process(None, NICENESS);
        if let Err(error) = self.target.prepare() {
            log::warn!("cannot create the backup directory: {error}");
        }
        let mut is_failing = false;
        while let Ok((id, task)) = tasks.recv() {
            let outcome = self.perform(task);
            match (&outcome, is_failing) {
                (Err(error), false) => {
                    log::warn!(error = error.as_str(); "the backup has failed, and is retried");
                }
                (Ok(_), true) => log::info!("the backup works again"),
                _ => {}
            }
            is_failing = outcome.is_err();
            courier.deliver(id, JobResult::Backup(outcome.unwrap_or_else(Done::Failed)));
        }
    }

    fn perform(&mut self, task: Task) -> Result<Done, String> {
        match task {
            Task::FindTip(cluster) => {
                let tip = self.target.list()?.0.tip(cluster);
                if let Some(piece) = tip.map(|tip| tip.piece).filter(|it| it.taken().is_none())
                    && let Err(reason) = self.target.check(&piece)?
                {
                    log::warn!(
                        "the backup starts a new series, because {piece} is unusable: {reason}"
                    );
                    return Ok(Done::Tip(None));
                }
                Ok(Done::Tip(tip))
            }
            Task::Audit(series, index) => {
                let is_complete = self.target.list()?.0.reaches(series, index);
                if !is_complete {
                    log::warn!(
                        "the backup starts a new series, because pieces of {series} have \
                         disappeared. Check that the target is mounted, and that nothing else \
                         deletes its files"
                    );
                }
                Ok(Done::Audited(is_complete))
            }
            Task::StoreLog(piece, bytes) => self.target.store(piece, &bytes[..]).map(Done::Stored),
            Task::StoreFull { series, file, taken } => {
                let unreadable = |error: io::Error| format!("cannot read {file}: {error}");
                let (mut rest, mut start) =
                    (std::fs::File::open(self.paths.of(file)).map_err(unreadable)?, Vec::new());
                rest.by_ref()
                    .take(CHECKPOINT_CHUNK_BYTES as u64)
                    .read_to_end(&mut start)
                    .map_err(unreadable)?;
                let piece = Piece::of_checkpoint(series, taken, &start);
                let piece = piece.map_err(|error| format!("{file} is damaged: {}", error.rule))?;
                let piece = self.target.store(piece, start.chain(rest))?;
                log::info!(file:% = piece, index = piece.end.index.0; "stored and verified a full backup");
                Ok(Done::Stored(piece))
            }
            Task::Prune(stored) => {
                let obsolete = self.target.list()?.0.obsolete(&stored, self.retention);
                obsolete.iter().try_for_each(|name| self.target.delete(name))?;
                Ok(Done::Pruned)
            }
        }
    }
}
