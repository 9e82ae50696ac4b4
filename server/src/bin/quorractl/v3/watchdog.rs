//! The watchdog: a process that `quorractl lock` starts to run the user's command. It stops the command if
//! quorractl is killed or frozen, and so no longer renews the lock's lease.
//!
//! The watchdog's stdin is a socket. After each lease renewal, quorractl writes a new deadline to it. The
//! watchdog stops the command at the deadline, or when the socket is closed. It also sends back the command's
//! PID, so that quorractl can stop the command if the watchdog is killed or frozen. If both fail, a third
//! process, the [`Sentinel`], stops the command.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use quorra::system::os;
use rustix::process::{Pid, getpid, setsid};
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::sentinel::Sentinel;
use super::{ERROR, failed, job, wait};
use crate::failure::{Failure, Outcome};
use crate::go;

/// The first argument of a watchdog.
pub(crate) const ROLE: &str = "--internal-lock-watchdog";
/// The watchdog's process name. It differs from quorractl's, so that `pkill quorractl` spares the watchdog.
const NAME: &str = "lock-watchdog";
/// A watchdog that has not stopped its command this long after the grace period counts as frozen.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(250);
/// How long the children of a command that died of a signal may run on under the lock.
const ORPHANS_TIME_MAX: Duration = Duration::from_secs(30);

/// Starts a watchdog that waits `grace` between SIGTERM and SIGKILL. The caller adds the command.
pub(super) fn command(grace: Duration) -> io::Result<(Command, UnixStream)> {
    let own = os::own_binary_path().map(OsString::from);
    let own: OsString = own.or_else(|| std::env::args_os().next()).unwrap_or_default();
    let mut command = Command::new(own);
    command.arg0(NAME).args(loader_argument()).args([ROLE, &grace.as_millis().to_string()]);
    if !os::ADOPTS_ORPHANS {
        command.process_group(0);
    }
    let (ours, theirs) = UnixStream::pair()?;
    command.stdin(OwnedFd::from(theirs.into_std()?));
    Ok((command, ours))
}

/// The path of quorractl, if it was started through the dynamic loader. `/proc/self/exe` is then the loader,
/// which needs this path as its first argument.
pub(super) fn loader_argument() -> Option<OsString> {
    let own = std::env::current_exe().ok()?;
    let is_loader = own.file_name()?.as_encoded_bytes().starts_with(b"ld-");
    std::env::args_os().next().filter(|_| is_loader)
}

/// Tells a watchdog each new deadline, until it has exited.
pub(super) async fn feed(socket: &mut UnixStream, mut deadlines: watch::Receiver<Instant>) {
    loop {
        let (now, deadline) = (clock(), *deadlines.borrow_and_update());
        let until = now + deadline.saturating_duration_since(Instant::now());
        if socket.write_f64(until.as_secs_f64()).await.is_err()
            || deadlines.changed().await.is_err()
        {
            return;
        }
    }
}

/// The PID that a watchdog has reported.
pub(super) fn reported_pid(socket: UnixStream) -> Option<Pid> {
    let mut bytes = [0; 4];
    socket.into_std().ok()?.read_exact(&mut bytes).ok()?;
    Pid::from_raw(i32::from_be_bytes(bytes))
}

/// The monotonic time, in a form that another process can compare.
pub(super) fn clock() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

/// How long the command may still run, by quorractl's next message. None if the socket is closed.
async fn time_left(socket: &mut UnixStream) -> Option<Duration> {
    let until = Duration::try_from_secs_f64(socket.read_f64().await.ok()?).ok()?;
    Some(until.saturating_sub(clock()))
}

/// The watchdog's main function. `arguments` are those after [`ROLE`]. The outcome becomes that of `lock`.
pub(crate) fn run(arguments: &[OsString]) -> Outcome {
    let misused = || Failure::usage(format!("only quorractl lock can use {ROLE}"));
    let [grace, path, arguments @ ..] = arguments else { return Err(misused()) };
    let grace = Duration::from_millis(grace.to_string_lossy().parse().map_err(|_| misused())?);
    let program = &path.to_string_lossy();
    os::set_process_name(NAME);
    job::adopt_orphans();
    job::adopt_group(Some(getpid()));
    wait(async {
        let socket =
            std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        socket.peer_addr().map_err(|_| misused())?;
        socket.set_nonblocking(true)?;
        let mut socket = UnixStream::from_std(socket)?;
        let Some(mut left) = time_left(&mut socket).await.filter(|it| !it.is_zero()) else {
            return Err(failed(ERROR, format!("the lock was lost before {program} could start")));
        };
        let _caught = [SignalKind::interrupt(), SignalKind::terminate()].map(signal);
        let sentinel = Sentinel::start()
            .map_err(|error| failed(ERROR, format!("{program} was not started: {error}")))?;
        // If this process freezes, the sentinel takes over half of `DELAY_MAX` after the grace period. That
        // leaves it the other half to stop the command.
        let expect_renewal =
            |left: Duration| sentinel.take_over_after(left + grace + DELAY_MAX / 2);
        expect_renewal(left);
        let spared = Vec::from_iter(sentinel.pid());
        let child = Command::new(path).args(arguments).stdin(Stdio::null()).spawn();
        let mut child = child.map_err(|error| failed(ERROR, go::start_error(program, &error)))?;
        // Catch these only after the spawn. Otherwise the command would not inherit that `nohup` ignores
        // them.
        let _caught = [SignalKind::hangup(), SignalKind::quit()].map(signal);
        // Start a new session, so that Ctrl-Z and signals to the process group reach the command, but no
        // longer this process.
        if os::ADOPTS_ORPHANS {
            let _is_no_group_leader = setsid();
        }
        let pid = job::pid_of(&child);
        sentinel.set_command(pid);
        let own_children = [&spared, pid.as_slice()].concat();
        let _noticed_below = socket.write_i32(Pid::as_raw(pid)).await;
        let mut lost = pin!(async {
            while let Ok(Some(renewed)) = timeout(left, time_left(&mut socket)).await {
                left = renewed;
                expect_renewal(left);
            }
        });
        let status = tokio::select! {
            never = job::reap_orphans(&own_children) => match never {},
            status = child.wait() => status?,
            () = &mut lost => {
                // Stderr may be blocked or closed, so the report comes last.
                let was_killed = job::stop(pid, &spared, grace).await;
                sentinel.set_command(None);
                child.wait().await?;
                writeln!(io::stderr(), "The lock is lost. Sent SIGTERM to {program}.")?;
                if was_killed {
                    writeln!(io::stderr(), "{program} did not stop within {grace:?}, and was killed.")?;
                }
                return Err(Failure { code: ERROR, message: String::new() });
            }
        };
        sentinel.set_command(None);
        let code = match status.code() {
            Some(0) => return Ok(()),
            Some(code) => u8::try_from(code).unwrap_or(ERROR),
            // A signal killed the command, so it could not wait for its children. They may still be cleaning
            // up after the same signal.
            None => {
                let have_ended = tokio::select! {
                    ended = timeout(ORPHANS_TIME_MAX, job::ended(&spared)) => ended.is_ok(),
                    () = lost => false,
                };
                if !have_ended {
                    job::stop(None, &spared, grace).await;
                    writeln!(io::stderr(), "Stopped the processes that {program} has left.")?;
                }
                u8::MAX
            }
        };
        Err(Failure::new(code, format!("Error: {}", go::exit_reason(status))))
    })
}
