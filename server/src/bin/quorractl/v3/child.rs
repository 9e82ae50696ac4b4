//! A program that quorractl runs and supervises.
//!
//! It has its own process group, so that Ctrl-C reaches it only through quorractl.

use std::future::poll_fn;
use std::io::{self, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::task::Poll;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};
use tokio::process::{self, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{Instant, sleep, timeout_at};

use crate::failure::{Failure, Outcome};
use crate::go;
use crate::v3::report::log;
use crate::v3::{ERROR, failed, job};

pub(super) const FORWARDED: [Signal; 6] =
    [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2, Signal::ALARM, Signal::WINCH];
/// A shell script that sends SIGTERM to the program's process group (`$0`) when its stdin is closed. So the
/// program does not run on unsupervised if quorractl is killed.
const GUARD: &str = r#"read -r line; kill -s TERM -- "-$0""#;

/// Handlers for a set of signals, which therefore no longer terminate this process.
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
    group: Option<Pid>,
    forwarded: Signals,
    /// The shell that runs `GUARD`. `None` on a host without `/bin/sh`.
    guard: Option<process::Child>,
    /// The descendants of quorractl that do not belong to the program.
    unrelated: Vec<Pid>,
}

impl Child {
    pub(super) fn start(
        command: std::process::Command,
        forwarded: &[Signal],
    ) -> Result<Self, Failure> {
        let mut unrelated = job::descendants(&[]).unwrap_or_default();
        job::adopt_orphans();
        // Do not pass a terminal on as stdin. The program is not in the terminal's foreground process group,
        // so a read would suspend it.
        let stdin = if io::stdin().is_terminal() { Stdio::null() } else { Stdio::inherit() };
        let program = command.get_program().to_owned();
        let process = Command::from(command).stdin(stdin).process_group(0).spawn();
        let process = process
            .map_err(|error| failed(ERROR, go::start_error(&program.to_string_lossy(), &error)))?;
        let group = job::pid_of(&process);
        job::adopt_group(group);
        // Install handlers only after the spawn. Otherwise the program would not inherit that `nohup` ignores
        // SIGHUP.
        let forwarded = Signals::catch(forwarded)?;
        let guard = process.id().and_then(|group| {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", GUARD, &group.to_string()]).env_clear().process_group(0);
            shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()
        });
        unrelated.extend(guard.as_ref().and_then(job::pid_of));
        Ok(Self { process, group, forwarded, guard, unrelated })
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

    pub(super) fn send(&self, signal: Signal) {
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
        let has_killed = match self.group.filter(|_| job::descendants(&[]).is_none()) {
            Some(group) => stop_group(group, deadline).await,
            None => job::stop(None, &self.unrelated, grace).await,
        };
        if has_killed || is_late {
            log("Warning: killed the processes that were left after --stop-timeout.");
        }
        if let Some(guard) = &mut self.guard {
            let _gone = guard.kill().await;
        }
        let status = self.process.wait().await?;
        // As in a shell, death by a signal gives 128 plus the signal's number.
        let code = status.code().or_else(|| Some(128 + status.signal()?));
        match code.and_then(|code| u8::try_from(code).ok()).unwrap_or(ERROR) {
            0 => Ok(()),
            code => Err(Failure { code, message: String::new() }),
        }
    }
}

/// Stops the program's process group, on a host where its descendants cannot be listed. Returns whether that
/// needed SIGKILL.
async fn stop_group(group: Pid, deadline: Instant) -> bool {
    let _gone = kill_process_group(group, Signal::TERM);
    while test_kill_process_group(group).is_ok() {
        if Instant::now() >= deadline {
            return kill_process_group(group, Signal::KILL).is_ok();
        }
        sleep(Duration::from_millis(10)).await;
    }
    false
}
