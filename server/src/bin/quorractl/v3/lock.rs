//! `lock`: holds a lock until Ctrl-C, or while a command runs.
//!
//! The command runs under a *watchdog*, a helper process that stops it if quorractl is killed or frozen.

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::Command;
use tokio::time::timeout;

use super::client::{Client, wait};
use super::print::Style;
use super::session::{Interrupts, KEY_GONE, Place};
use super::{BAD_ARGUMENTS, ERROR, failed, job, watchdog};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, byte_verb, number};

/// How long the lock outlives a holder that vanishes, in seconds.
const TTL: i64 = 10;
/// The longest time between SIGTERM and SIGKILL.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// Declares the subcommand.
pub(super) fn command() -> Command {
    byte_verb(
        "lock",
        "Hold a lock while a command runs, or until interrupted.",
        "NAME [COMMAND [ARGUMENT]...]",
    )
    .arg(
        number(
            "ttl",
            "TTL of the lock's lease, in seconds. If quorractl dies, the lock is released after \
             this time [default: 10].",
        )
        .value_name("SECONDS"),
    )
    .after_help(
        "COMMAND gets the key and revision of the lock in $ETCD_LOCK_KEY and $ETCD_LOCK_REV. If \
         the lock is lost or about to expire, quorractl sends SIGTERM to COMMAND and its children, \
         SIGKILL after a tenth of the TTL (at most 5 s), and exits with 1. A watchdog process does the \
         same if quorractl is killed or frozen, and a waiting /bin/sh kills them if both are. If \
         COMMAND dies of a signal, its children get 30 s to exit before they are stopped. No lock can \
         stop a request that is already sent or a host that was paused, so use the revision as a \
         fencing token.",
    )
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let arguments = Vec::from_iter(flags.byte_arguments().into_iter().map(OsStr::from_bytes));
    let Some((name, command)) = arguments.split_first() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(failed(BAD_ARGUMENTS, text));
    };
    let name =
        name.to_str().ok_or_else(|| failed(BAD_ARGUMENTS, "the lock's name is not UTF-8"))?;
    let style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    let ttl = u64::try_from(flags.number("ttl")).ok().filter(|ttl| *ttl > 0);
    let time = Duration::from_secs(ttl.unwrap_or(TTL.unsigned_abs()));
    wait(async {
        let mut interrupts = Interrupts::catch()?;
        let mut place = Place::take(&client, (name, ""), time, &mut interrupts).await?;
        let held = tokio::select! {
            held = place.reach_front() => held,
            () = interrupts.next() => Err(failed(ERROR, "context canceled")),
        };
        let held = match held {
            Ok(held) => held,
            Err(failure) => {
                let _gone = place.leave().await;
                return Err(failure);
            }
        };
        if let Some((program, arguments)) = command.split_first() {
            let ended = execute(program, arguments, &mut place, (time / 10).min(GRACE_MAX)).await;
            let left = place.leave().await;
            ended?;
            return if left? { Ok(()) } else { Err(lost(KEY_GONE)) };
        }
        if let Err(failure) = style.print(&held, out) {
            let _gone = place.leave().await;
            return Err(failure);
        }
        tokio::select! {
            () = interrupts.next() => Ok(place.leave().await.map(drop)?),
            cause = place.lost() => Err(lost(&cause)),
        }
    })
}

fn lost(cause: &str) -> Failure {
    failed(ERROR, format!("session expired: the lock is lost, because {cause}"))
}

/// Runs a command. Its exit code is ours, unless the lock is lost.
async fn execute(
    program: &OsStr,
    arguments: &[&OsStr],
    place: &mut Place,
    grace: Duration,
) -> Outcome {
    let deadlines = place.give_up_before_expiry(grace + watchdog::DELAY_MAX);
    // Spare the descendants that exist already: a script may have started them before it called `exec` on
    // quorractl.
    let unrelated = job::descendants(&[]).unwrap_or_default();
    job::adopt_orphans();
    let (mut command, mut socket) = watchdog::command(grace)?;
    let child = command
        .arg(program)
        .args(arguments)
        .env("ETCD_LOCK_KEY", String::from_utf8_lossy(&place.key).as_ref())
        .env("ETCD_LOCK_REV", place.reached.to_string())
        .spawn();
    let program = program.display();
    let mut child = child.map_err(|error| {
        failed(ERROR, format!("cannot start the watchdog of {program}: {error}"))
    })?;
    drop(command);
    let group = job::pid_of(&child).filter(|_| !quorra::system::os::ADOPTS_ORPHANS);
    job::adopt_group(group);
    let cause = tokio::select! {
        biased;
        cause = place.lost() => Some(cause),
        _ = child.wait() => None,
        () = watchdog::feed(&mut socket, deadlines) => None,
        never = job::forward_interrupts(group) => match never {},
    };
    // This closes the socket, so the watchdog stops a command that still runs.
    let pid = watchdog::reported_pid(socket);
    let code = match timeout(grace + watchdog::DELAY_MAX, child.wait()).await {
        Ok(status) => status?.code(),
        Err(_) => None,
    };
    if code.is_none() {
        job::stop(pid, &unrelated, if cause.is_some() { Duration::ZERO } else { grace }).await;
        let _unwritable =
            writeln!(std::io::stderr(), "The watchdog has failed, so {program} was killed.");
    }
    match (code, cause) {
        (_, Some(cause)) => Err(lost(&cause)),
        (Some(0), None) => Ok(()),
        // The failure has already been reported on stderr, so only pass on the exit code.
        (code, None) => {
            let code = code.and_then(|it| u8::try_from(it).ok()).unwrap_or(ERROR);
            Err(Failure { code, message: String::new() })
        }
    }
}
