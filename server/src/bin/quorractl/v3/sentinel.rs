//! Stops the command of `lock` if quorractl and its watchdog fail together.
//!
//! The *watchdog* is the helper process that starts the command, and stops it if quorractl fails. The *job*
//! is the command with all processes that it starts.
//!
//! quorractl and the watchdog run the same binary and have the command in their arguments, so one `pidof` or
//! `pkill -f` selects both. The sentinel is a shell, which neither search matches. It waits on a pipe from
//! the watchdog, and executes quorractl again if the watchdog dies. A kernel timer kills a watchdog that is
//! frozen.
//!
//! By then the job's processes have lost their common ancestor, so they are found by a mark: a unique value
//! of `RLIMIT_LOCKS`. Linux ignores that limit, and children inherit it even if they clear their
//! environment and close their files.
//!
//! Other systems have neither the mark nor the timer. There the shell kills the watchdog's process group.

use std::cell::RefCell;
use std::env;
use std::io::ErrorKind::{NotFound, PermissionDenied, Unsupported};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorra::system::os::{self, KillTimer};
use rustix::process::Pid;

use super::{job, watchdog};
use crate::failure::{Failure, Outcome};

/// The first argument of the quorractl that a sentinel executes.
pub(crate) const ROLE: &str = "--internal-lock-sentinel";
/// The sentinel's script on Linux. Its stdout is an open descriptor of quorractl's binary, which stays
/// executable even if an upgrade replaces the file. The last line of stdin is the command's PID.
const SCRIPT: &str = r#"trap '' HUP INT QUIT TERM; while read -r line; do pid=$line; done
exec /proc/self/fd/1 "$@" "$ROLE" "$MARK" "$pid""#;
/// The sentinel's script on other systems. `$0` is the process group to kill, and `$1` the message to print.
const GROUP_SCRIPT: &str = r#"trap '' HUP INT QUIT TERM; while read -r line; do :; done
kill -s KILL -- "-$0" 2>/dev/null && echo "$1" >&2"#;
const KILLED: &str = "The watchdog of quorractl lock has died, so its command was killed.";
/// The lowest mark. It is far above any `RLIMIT_LOCKS` that an administrator would set.
const MARK_MIN: u64 = 1 << 62;
/// How many times `/proc` is searched for the job. A process that forks and exits at once can escape a single
/// search.
const SEARCHES: usize = 10;

/// The watchdog's handle to the sentinel. Dropping it ends the sentinel's shell, and leaves the job running.
pub(super) struct Sentinel {
    /// None on a host without `/bin/sh` or `/proc`.
    shell: Option<Child>,
    timer: RefCell<KillTimer>,
}

impl Sentinel {
    /// Marks this process, and so the command that it starts afterwards.
    pub(super) fn start() -> Result<Self, String> {
        let timer = KillTimer::new()
            .map_err(|error| format!("cannot create a timer ({error}). Raise ulimit -i"))?;
        let shell = match start_shell() {
            Ok(shell) => Some(shell),
            Err(error) if matches!(error.kind(), NotFound | PermissionDenied | Unsupported) => {
                let text = "without /proc or /bin/sh, quorractl cannot always stop the command";
                let _closed = writeln!(io::stderr(), "Warning: {text} if the lock is lost.");
                None
            }
            Err(error) => return Err(format!("cannot start /bin/sh to supervise it: {error}")),
        };
        Ok(Self { shell, timer: timer.into() })
    }

    pub(super) fn pid(&self) -> Option<Pid> {
        self.shell.as_ref().map(Pid::from_child)
    }

    /// Sends the command's PID to the sentinel. Pass `None` once the command has exited, because its PID can
    /// be reused.
    pub(super) fn set_command(&self, command: Option<Pid>) {
        if let Some(mut pipe) = self.shell.as_ref().and_then(|it| it.stdin.as_ref()) {
            let _was_killed = writeln!(pipe, "{}", Pid::as_raw(command));
        }
    }

    /// The kernel kills this process after `time`, even if it is stopped, unless this is called again.
    pub(super) fn take_over_after(&self, time: Duration) {
        if self.shell.is_some() {
            let _is_valid = self.timer.borrow_mut().set(time);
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

fn start_shell() -> io::Result<Child> {
    let mut shell = Command::new("/bin/sh");
    // Variables such as TMOUT would change what the shell does.
    shell.env_clear().envs(env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"));
    if os::ADOPTS_ORPHANS {
        shell.args(["-c", SCRIPT, "sentinel"]).args(watchdog::loader_argument());
        shell.env("ROLE", ROLE).env("MARK", set_mark().to_string()).stdout(os::open_own_binary()?);
    } else {
        shell.args(["-c", GROUP_SCRIPT, &std::process::id().to_string(), KILLED]);
    }
    shell.process_group(0).stdin(Stdio::piped()).spawn()
}

fn set_mark() -> u64 {
    let time = watchdog::clock();
    let mark = MARK_MIN | u64::from(std::process::id()) << 32 | u64::from(time.subsec_nanos());
    // This fails if the hard limit is below the mark. The sentinel then finds only the command and its
    // descendants.
    let _exceeds_hard_limit = os::set_lock_limit(mark);
    mark
}

/// Kills the job. The sentinel runs this after the watchdog has died. The lock may be about to expire, so
/// there is no time for SIGTERM first.
pub(crate) fn run(arguments: &[String]) -> Outcome {
    let misused = || Failure::usage(format!("only quorractl lock can use {ROLE}"));
    let [mark, command] = arguments else { return Err(misused()) };
    let mark = mark.parse().ok().filter(|it| *it >= MARK_MIN).ok_or_else(misused)?;
    let mut command = command.parse().ok().filter(|it| *it > 0).and_then(Pid::from_raw);
    for _ in 0..SEARCHES {
        job::kill_abandoned(command.take(), |process| os::lock_limit(process) == Some(mark));
    }
    Ok(writeln!(io::stderr(), "{KILLED}")?)
}
