//! `quorra dev`: a throwaway cluster on loopback, until a signal arrives or a command has exited.
//!
//! The members are ordinary `quorra` processes. Even after SIGKILL nothing stays behind: the kernel
//! stops the children (`child`), and a further process deletes the files (`scratch`).

mod child;
mod cluster;
mod scratch;

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use rustix::process::{Pid, Signal, getpgid, getpgrp, kill_process};
use signal_hook::consts::{SIGCHLD, SIGINT, SIGTERM};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

use cluster::Cluster;

type Signals = SignalsInfo<WithRawSiginfo>;

const DEFAULT_PORT: u16 = 2379;
const START_TIME_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The exit code if `quorra dev` itself fails. As with `env` and `timeout`, it differs from a command's usual
/// codes.
const OWN_FAILURE: u8 = 125;
/// The `si_code` of Ctrl-C, which the terminal sends to the whole process group.
const SI_KERNEL: i32 = 0x80;

const NOTES: &str = "\
The data is kept in $TMPDIR without fsync, and deleted at the end. ETCD_* variables are ignored.

COMMAND gets ETCDCTL_ENDPOINTS, and with --tls also ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY.
Other ETCDCTL_* variables are unset, except for ETCDCTL_API. The cluster's description goes to stderr.
SIGINT and SIGTERM are passed on to COMMAND, which must stop its own children.
The exit code is that of COMMAND, 125 if the cluster fails, or 126 or 127 if COMMAND cannot be run.";

fn command_line() -> Command {
    let switch = |name| Arg::new(name).long(name).action(ArgAction::SetTrue);
    let members = Arg::new("members").long("members").value_name("COUNT").default_value("1");
    let port = Arg::new("port").long("port").value_name("PORT").value_parser(value_parser!(u16));
    let command = Arg::new("command").value_name("COMMAND").num_args(1..).last(true);
    Command::new("quorra dev")
        .no_binary_name(true)
        .about("Start a throwaway cluster on 127.0.0.1.")
        .arg(
            members
                .value_parser(value_parser!(u8).range(1..=9))
                .help("Number of members, from 1 to 9"),
        )
        .arg(switch("tls").help("Use TLS, and require a client certificate"))
        .arg(port.help(
            "Client port of the first member, or 0 for a free one\n\
             [default: 2379 if it is free and there is no COMMAND, otherwise 0]",
        ))
        .arg(switch("json").help("Describe the cluster in one line of JSON when it is ready"))
        .arg(
            command
                .value_parser(value_parser!(OsString))
                .help("Run this command, and then stop the cluster"),
        )
        .after_help(NOTES)
}

/// `arguments` are those after `dev`.
pub(crate) fn main(arguments: &[OsString]) -> ExitCode {
    let result = match arguments {
        [role, rest @ ..] if role == child::ROLE => child::execute(rest),
        [role, path] if role == scratch::ROLE => scratch::clean_up(path.as_ref()).map(|()| 0),
        [flags @ .., last] if last == "--" && !flags.contains(last) => {
            Err(io::Error::other("there is no command after --. Give one, or leave -- out"))
        }
        _ => run(&command_line().get_matches_from(arguments)),
    };
    ExitCode::from(result.unwrap_or_else(|error| {
        report(&error.to_string());
        OWN_FAILURE
    }))
}

fn report(text: &str) {
    let _closed = writeln!(io::stderr(), "quorra dev: {text}");
}

fn run(given: &ArgMatches) -> io::Result<u8> {
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGCHLD])?;
    let command = Vec::from_iter(given.get_many::<OsString>("command").into_iter().flatten());
    let mut start = |port| start(given, port, &mut signals);
    let started = match given.get_one::<u16>("port") {
        Some(&port) => start(port),
        None if !command.is_empty() => start(0),
        None => match start(DEFAULT_PORT) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                report(
                    "another server uses port 2379. Clients reach this cluster only at the endpoints below.",
                );
                start(0)
            }
            started => started,
        },
    };
    let mut cluster = match started? {
        Start::Ready(cluster) => cluster,
        Start::Interrupted(signal) => return Ok(code_of_signal(signal)),
    };
    let description = if given.get_flag("json") { cluster.json() } else { cluster.text() };
    if !command.is_empty() {
        writeln!(io::stderr(), "{description}")?;
        return run_command(&command, &mut cluster, &mut signals);
    }
    writeln!(io::stdout(), "{description}")?;
    if std::env::var_os("ETCDCTL_ENDPOINTS").is_some() {
        report("ETCDCTL_ENDPOINTS is set here. Change it, or clients may reach another cluster.");
    }
    while cluster.report_exits()? > 0 {
        if signals.wait().any(|signal| signal.si_signo != SIGCHLD) {
            return Ok(0);
        }
    }
    Err(io::Error::other("all members have exited"))
}

enum Start {
    Ready(Cluster),
    Interrupted(i32),
}

fn start(given: &ArgMatches, port: u16, signals: &mut Signals) -> io::Result<Start> {
    let size = *given.get_one("members").expect("it has a default");
    let mut cluster = Cluster::spawn(size, port, given.get_flag("tls"))?;
    let deadline = Instant::now() + START_TIME_MAX;
    loop {
        if let Some(signal) = signals.pending().find(|signal| signal.si_signo != SIGCHLD) {
            return Ok(Start::Interrupted(signal.si_signo));
        }
        if cluster.is_ready(deadline)? {
            return Ok(Start::Ready(cluster));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Runs the user's command. Signals are forwarded to it, and the cluster keeps serving until it exits, so
/// that its cleanup can still use the cluster.
fn run_command(
    words: &[&OsString],
    cluster: &mut Cluster,
    signals: &mut Signals,
) -> io::Result<u8> {
    let mut command = child::command(Signal::TERM)?;
    // A leftover such as ETCDCTL_DISCOVERY_SRV would send a test to another cluster.
    child::unset(&mut command, |name| name.starts_with("ETCDCTL_") && name != "ETCDCTL_API");
    let mut process = command.args(words).envs(cluster.variables()).spawn()?;
    loop {
        cluster.report_exits()?;
        if let Some(status) = process.try_wait()? {
            let code = status.code().and_then(|code| u8::try_from(code).ok());
            return Ok(status.signal().map(code_of_signal).or(code).unwrap_or(OWN_FAILURE));
        }
        let pid = Pid::from_child(&process);
        for signal in signals.wait().filter(|it| it.si_signo != SIGCHLD) {
            // Ctrl-C has already reached the command, unless the command left the process group, as `timeout`
            // does.
            if signal.si_code != SI_KERNEL || getpgid(Some(pid)) != Ok(getpgrp()) {
                kill_process(
                    pid,
                    if signal.si_signo == SIGINT { Signal::INT } else { Signal::TERM },
                )?;
            }
        }
    }
}

/// What a shell reports for a process that this signal has killed.
fn code_of_signal(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(OWN_FAILURE)
}
