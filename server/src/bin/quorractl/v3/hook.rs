//! Runs a shell command from the command line with a timeout. Keys and values never become part of it.

use std::cell::Cell;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;
use tokio::time::timeout;

use super::job;
use crate::go;

#[derive(Debug, thiserror::Error)]
pub(super) enum HookError {
    #[error("cannot run it with /bin/sh: {0}")]
    Io(#[from] io::Error),
    #[error("{}", go::exit_reason(*.0))]
    Failed(ExitStatus),
    #[error("it timed out after {}", go::duration(*.0))]
    TimedOut(Duration),
}

pub(super) struct Hook {
    script: String,
    timeout: Duration,
    running: Cell<Option<Pid>>,
}

/// Kills the process group of a command that has timed out, or whose run was canceled.
struct KillOnDrop<'a>(&'a Cell<Option<Pid>>);

impl Drop for KillOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(group) = self.0.take() {
            let _gone = kill_process_group(group, Signal::KILL);
        }
    }
}

impl Hook {
    pub(super) fn new(script: &str, timeout: Duration) -> Self {
        Self { script: script.to_owned(), timeout, running: Cell::new(None) }
    }

    /// The shell's process, while it runs.
    pub(super) fn pid(&self) -> Option<Pid> {
        self.running.get()
    }

    /// Runs it once. `prepare` sets its variables and its output.
    pub(super) async fn run(
        &self,
        prepare: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<(), HookError> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &self.script]).stdin(Stdio::null()).process_group(0);
        let mut child = prepare(&mut command).spawn()?;
        self.running.set(job::pid_of(&child));
        let _guard = KillOnDrop(&self.running);
        let status = timeout(self.timeout, child.wait()).await;
        let status = status.map_err(|_| HookError::TimedOut(self.timeout))??;
        // A daemon that the command has started keeps running.
        self.running.set(None);
        if status.success() { Ok(()) } else { Err(HookError::Failed(status)) }
    }
}
