//! `lock`: holds a lock until Ctrl-C, or while a command runs.

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use clap::Command;
use rustix::process::Pid;
use tokio::process::Command as Process;

use super::client::{Client, wait};
use super::print::Style;
use super::session::{Interrupts, KEY_GONE, Place};
use super::{BAD_ARGUMENTS, ERROR, failed, job};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, number, verb};
use crate::go;

/// How long the lock outlives a holder that vanishes, in seconds.
const TTL: i64 = 10;
/// The longest time between SIGTERM and SIGKILL.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// The verb.
pub(super) fn command() -> Command {
    verb(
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
         SIGKILL after a tenth of the TTL (at most 5 s), and exits with 1.",
    )
}

/// Performs it.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let arguments = flags.arguments();
    let Some((name, command)) = arguments.split_first() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(failed(BAD_ARGUMENTS, text));
    };
    let style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    let ttl = u64::try_from(flags.number("ttl")).ok().filter(|ttl| *ttl > 0);
    let time = Duration::from_secs(ttl.unwrap_or(TTL.unsigned_abs()));
    wait(async {
        let mut interrupts = Interrupts::catch()?;
        let mut place = Place::take(&client, name, "", time).await?;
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
        style.print(&held, out)?;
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
async fn execute(program: &str, arguments: &[&str], place: &mut Place, grace: Duration) -> Outcome {
    place.give_up_before_expiry(grace);
    job::adopt_orphans();
    let child = Process::new(program)
        .args(arguments)
        .env("ETCD_LOCK_KEY", String::from_utf8_lossy(&place.key).as_ref())
        .env("ETCD_LOCK_REV", place.reached.to_string())
        .stdin(Stdio::null())
        .spawn();
    let mut child = child.map_err(|error| failed(ERROR, go::start_error(program, &error)))?;
    let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let status = tokio::select! {
        never = job::reap_orphans(pid) => match never {},
        status = child.wait() => status?,
        cause = place.lost() => {
            if let Some(pid) = pid {
                eprintln!("The lock is lost. Sent SIGTERM to {program}.");
                if job::stop(pid, grace).await {
                    eprintln!("{program} did not stop within {grace:?}, and was killed.");
                }
            }
            child.wait().await?;
            return Err(lost(&cause));
        }
    };
    let code = match status.code() {
        Some(0) => return Ok(()),
        Some(code) => u8::try_from(code).unwrap_or(ERROR),
        None => u8::MAX,
    };
    Err(Failure::new(code, format!("Error: {}", go::exit_reason(status))))
}
