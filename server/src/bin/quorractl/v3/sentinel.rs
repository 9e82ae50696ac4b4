//! Stops the command of `lock` if quorractl and its watchdog fail together.
//!
//! Both run the same binary and have the command in their arguments, so one `pidof` or `pkill -f` selects
//! both. The sentinel is a shell that shares neither with them. It waits on a pipe from the watchdog, and
//! executes quorractl again if the watchdog dies. A kernel timer kills a watchdog that is frozen.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{SigEvent, SigevNotify, Signal};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;
use rustix::process::Pid;

use super::{job, watchdog};
use crate::failure::{Failure, Outcome};

/// The first argument of the quorractl that a sentinel executes.
pub(crate) const ROLE: &str = "--internal-lock-sentinel";
/// Stdout is the open binary, which an upgrade cannot replace. The last line of stdin is the command's PID.
const SCRIPT: &str =
    r#"while read -r line; do pid=$line; done; exec /proc/self/fd/1 "$@" "$ROLE" "$pid""#;

/// The watchdog's side. Dropping it ends the shell, and leaves the job alone.
pub(super) struct Sentinel {
    /// None on a host without `/bin/sh` or `/proc`.
    shell: Option<Child>,
    timer: RefCell<Timer>,
}

impl Sentinel {
    pub(super) fn start() -> io::Result<Self> {
        let kill = SigevNotify::SigevSignal { signal: Signal::SIGKILL, si_value: 0 };
        let timer = Timer::new(ClockId::CLOCK_MONOTONIC, SigEvent::new(kill))?.into();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", SCRIPT, "sentinel"]).args(watchdog::loader_argument());
        shell.env_clear().envs(job::lock_variables()).env("ROLE", ROLE);
        shell.process_group(0).stdin(Stdio::piped());
        match File::open("/proc/self/exe").and_then(|own| shell.stdout(own).spawn()) {
            Ok(shell) => Ok(Self { shell: Some(shell), timer }),
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => {
                    Ok(Self { shell: None, timer })
                }
                _ => Err(error),
            },
        }
    }

    pub(super) fn pid(&self) -> Option<Pid> {
        self.shell.as_ref().map(Pid::from_child)
    }

    /// Names the command, or none once its PID can be reused.
    pub(super) fn set_command(&self, command: Option<Pid>) {
        if let Some(mut pipe) = self.shell.as_ref().and_then(|it| it.stdin.as_ref()) {
            let _was_killed = writeln!(pipe, "{}", Pid::as_raw(command));
        }
    }

    /// The kernel kills this process after `time`, even if it is stopped, unless this is called again.
    pub(super) fn take_over_after(&self, time: Duration) {
        if self.shell.is_some() {
            let expiration = Expiration::OneShot(time.into());
            let _is_valid = self.timer.borrow_mut().set(expiration, TimerSetTimeFlags::empty());
        }
    }
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        if let Some(shell) = &mut self.shell {
            let _has_exited = shell.kill().and_then(|()| shell.wait());
        }
    }
}

/// The sentinel's side, after the watchdog has died. The lock may be about to expire, so there is no SIGTERM.
pub(crate) fn run(arguments: &[String]) -> Outcome {
    let ([command], [_, _]) = (arguments, job::lock_variables().as_slice()) else {
        return Err(Failure::usage(format!("only quorractl lock can use {ROLE}")));
    };
    job::kill_abandoned(command.parse().ok().filter(|it| *it > 0).and_then(Pid::from_raw));
    Ok(writeln!(
        io::stderr(),
        "The watchdog of quorractl lock has died, so its command was killed."
    )?)
}
