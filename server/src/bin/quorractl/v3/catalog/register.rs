//! `catalog register`: its command line, and the order in which an instance starts and stops.

use std::ffi::OsString;
use std::io::{self, Write};
use std::time::Duration;

use clap::{Arg, Command, value_parser};
use quorra_net::catalog::State;
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::time::sleep;

use super::check::Checks;
use super::entry::Entry;
use super::lease::Lease;
use super::policy::{Health, Listing};
use super::registration::Registration;
use super::status::StatusKey;
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, repeated, verb};
use crate::v3::child::{Child, FORWARDED, Signals};
use crate::v3::client::{Client, wait};
use crate::v3::options::{duration, positive_duration, text};
use crate::v3::report::log;
use crate::v3::{ERROR, failed, job};

const DRAIN: Duration = Duration::from_secs(5);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const LOOKUP_PAUSE: Duration = Duration::from_secs(5);

pub(super) fn command() -> Command {
    let about = "List an instance of a service while its health checks pass.";
    let ttl = "If quorractl or its host dies, the record expires after this time [default: 10s].";
    let also = "Write this key too, with the same lease. {name}, {id}, {address}, {host}, {port} \
                and {lease} are replaced in KEY and VALUE. A key that exists without a lease is left \
                alone. Can be repeated.";
    let legacy = "Write --meta into the field Metadata, which quorractl 0.4.0 reads. That field \
                  crashes some Go gRPC clients.";
    let ca = "CA certificates for --check-http [default: the system's CAs].";
    let drain = "Time between deregistering and stopping [default: 5s with COMMAND, otherwise 0].";
    let stop = "Time that COMMAND and its descendants get to exit, before SIGKILL [default: 30s].";
    verb("catalog register", about, "NAME HOST:PORT [-- COMMAND [ARGUMENT]...]")
        .args([
            Arg::new("command").num_args(0..).last(true).hide(true).value_parser(value_parser!(OsString)),
            text("ttl", "DURATION", ttl),
            repeated("meta", "Add metadata to the record. Can be repeated.").value_name("NAME=VALUE"),
            boolean("legacy-metadata", legacy),
            repeated("also", also).value_name("KEY=VALUE"),
            text("check-http", "URL", "Check that a GET of this URL returns a 2xx status."),
            text("check-cacert", "FILE", ca).requires("check-http"),
            text("check-tcp", "HOST:PORT", "Check that this address accepts a connection."),
            text("check-command", "COMMAND", "Check that this shell command exits with 0."),
            positive_duration("check-interval", "Pause between checks [default: 1s]."),
            positive_duration("check-timeout", "A check fails after this time [default: 2s]."),
            duration("drain", drain),
            duration("stop-timeout", stop),
        ])
        .after_help(
            "The instance is listed after two passed checks in a row, and removed after three failed \
             ones. An outage of the cluster never stops COMMAND or prevents its start. On SIGTERM or \
             SIGINT, quorractl deregisters, waits for --drain, and passes the signal on. It forwards \
             HUP, QUIT, USR1, USR2, ALRM and WINCH at once, and exits with the code of COMMAND. \
             Without COMMAND, it ignores HUP. A duration without a unit is in seconds.",
        )
}

pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let (entry, checks, command) = (Entry::new(flags)?, Checks::new(flags)?, flags.raw("command"));
    // A failure is retried later if DNS is used, because a cluster's SRV records may be missing while it is
    // down.
    let uses_dns = flags.text_or("discovery-srv", &["DISCOVERY_SRV"]).is_some();
    let client = match Client::prepare(flags, out) {
        Err(failure) if !uses_dns => return Err(failure),
        client => client,
    };
    if checks.are_missing() && !command.is_empty() {
        log(format_args!(
            "Warning: without a check, the instance is listed before the command listens. Add \
             --check-tcp {}.",
            entry.record.address
        ));
    }
    wait(async {
        let _ignored = command.is_empty().then(|| Signals::catch(&[Signal::HUP])).transpose()?;
        let mut stops = Signals::catch(&[Signal::TERM, Signal::INT])?;
        let child = command.split_first().map(|(program, rest)| {
            let mut command = std::process::Command::new(program);
            command.args(rest);
            Child::start(command, &FORWARDED)
        });
        let mut child = child.transpose()?;
        let awaited = child.as_ref().map(Child::pids).unwrap_or_default();
        let is_awaited = |pid| awaited.contains(&pid) || checks.pid() == Some(pid);
        let state = if checks.are_missing() { State::Passing } else { State::Starting };
        let health = watch::Sender::new(Health::new(state));
        let (listing, is_published) =
            (watch::Sender::new(Listing::Pending), watch::Sender::new(false));
        let mut writers = None;
        let follow = async {
            let lease = Lease::new(discovered(client, flags).await, entry.ttl_seconds);
            let status = StatusKey::new(lease.another(), &entry, &is_published);
            let registration = Registration::new(lease, &entry, &listing, command.is_empty());
            let (registration, status) = writers.insert((registration, status));
            tokio::select! {
                error = registration.follow(health.subscribe(), is_published.subscribe()) => error,
                never = status.follow(health.subscribe(), listing.subscribe()) => match never {},
            }
        };
        let signal = tokio::select! {
            never = checks.monitor(&health) => match never {},
            never = job::reap_orphans_except(is_awaited) => match never {},
            error = follow => {
                return Err(failed(ERROR, format!("cannot register {}: {error}", entry.title)));
            }
            () = exited(child.as_mut()) => Signal::TERM,
            signal = stops.next() => signal,
        };
        if let Some((registration, status)) = &mut writers {
            tokio::join!(registration.end(), status.end());
        }
        let drain = flags.duration("drain").or_else(|| child.is_some().then_some(DRAIN));
        tokio::select! {
            () = sleep(drain.unwrap_or_default()) => {}
            () = exited(child.as_mut()) => {}
        }
        match child {
            Some(it) => {
                it.stop(signal, flags.duration("stop-timeout").unwrap_or(STOP_TIMEOUT)).await
            }
            None => Ok(()),
        }
    })
}

/// Waits until the child process has exited. Without a child, this never returns.
async fn exited(child: Option<&mut Child>) {
    match child {
        Some(child) => drop(child.exited().await),
        None => std::future::pending().await,
    }
}

/// Repeats the lookup of `--discovery-srv` until there is a client.
async fn discovered(mut attempt: Result<Client, Failure>, flags: &Flags<'_>) -> Client {
    loop {
        match attempt {
            Ok(client) => return client,
            Err(failure) => log(format_args!("{}. Retrying.", failure.message.trim_end())),
        }
        sleep(LOOKUP_PAUSE).await;
        // Use another thread: the DNS resolver starts its own async runtime, which it cannot do inside this
        // thread's runtime.
        let prepare = || Client::prepare(flags, &mut io::stderr());
        attempt = std::thread::scope(|it| it.spawn(prepare).join()).expect("it does not panic");
    }
}
