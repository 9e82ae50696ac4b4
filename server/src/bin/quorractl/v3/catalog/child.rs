//! The program that `catalog register` runs.
//!
//! It has its own process group, so that Ctrl-C reaches it only after it has been deregistered.

use std::ffi::OsStr;
use std::future::poll_fn;
use std::io::{self, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::task::Poll;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{self, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, timeout_at};

use crate::failure::{Failure, Outcome};
use crate::go;
use crate::v3::report::log;
use crate::v3::{ERROR, failed, job};

const FORWARDED: [Signal; 6] =
    [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2, Signal::ALARM, Signal::WINCH];
/// Its stdin is closed if quorractl is killed. The program would otherwise keep its port, unlisted.
const GUARD: &str = r#"read -r line; kill -s TERM -- "-$0""#;

/// Signals that no longer end this process.
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    pub(super) fn catch(signals: &[Signal]) -> io::Result<Self> {
        let catch = |it: &Signal| Ok((*it, unix::signal(SignalKind::from_raw(it.as_raw()))?));
        signals.iter().map(catch).collect::<io::Result<_>>().map(Self)
    }

    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut caught = self.0.iter_mut();
            let received =
                caught.find_map(|(it, stream)| stream.poll_recv(context).is_ready().then_some(*it));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

pub(super) struct Child {
    process: process::Child,
    forwarded: Signals,
    /// None on a host without `/bin/sh`.
    guard: Option<process::Child>,
    /// The descendants of quorractl that do not belong to the program.
    unrelated: Vec<Pid>,
}

impl Child {
    pub(super) fn start(program: &OsStr, arguments: &[&OsStr]) -> Result<Self, Failure> {
        let mut unrelated = job::descendants(&[]).unwrap_or_default();
        job::adopt_orphans();
        // Reading the terminal would stop a process outside its foreground group.
        let stdin = if io::stdin().is_terminal() { Stdio::null() } else { Stdio::inherit() };
        let process = Command::new(program).args(arguments).stdin(stdin).process_group(0).spawn();
        let process = process
            .map_err(|error| failed(ERROR, go::start_error(&program.to_string_lossy(), &error)))?;
        job::adopt_group(job::pid_of(&process));
        // Only now, so that the program inherits what `nohup` ignores.
        let forwarded = Signals::catch(&FORWARDED)?;
        let guard = process.id().and_then(|group| {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", GUARD, &group.to_string()]).env_clear().process_group(0);
            shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
        });
        unrelated.extend(guard.as_ref().and_then(job::pid_of));
        Ok(Self { process, forwarded, guard, unrelated })
    }

    /// The processes whose exit status this type collects.
    pub(super) fn pids(&self) -> Vec<Pid> {
        self.guard.iter().chain([&self.process]).filter_map(job::pid_of).collect()
    }

    /// Forwards signals until the program has exited.
    pub(super) async fn exited(&mut self) -> io::Result<ExitStatus> {
        loop {
            tokio::select! {
                status = self.process.wait() => return status,
                signal = self.forwarded.next() => self.send(signal),
            }
        }
    }

    fn send(&self, signal: Signal) {
        if let Some(pid) = job::pid_of(&self.process) {
            let _gone = kill_process(pid, signal);
        }
    }

    /// Stops the program and all its descendants within `limit`, and returns its exit code.
    pub(super) async fn stop(mut self, signal: Signal, limit: Duration) -> Outcome {
        let deadline = Instant::now() + limit;
        self.send(signal);
        let is_late = timeout_at(deadline, self.exited()).await.is_err();
        if is_late {
            self.send(Signal::KILL);
        }
        let grace = deadline.saturating_duration_since(Instant::now());
        if job::stop(None, &self.unrelated, grace).await || is_late {
            log("Warning: killed the processes that were left after --stop-timeout.");
        }
        if let Some(guard) = &mut self.guard {
            let _gone = guard.kill().await;
        }
        let status = self.process.wait().await?;
        // As in a shell.
        let code = status.code().or_else(|| Some(128 + status.signal()?));
        match code.and_then(|code| u8::try_from(code).ok()).unwrap_or(ERROR) {
            0 => Ok(()),
            code => Err(Failure { code, message: String::new() }),
        }
    }
}
