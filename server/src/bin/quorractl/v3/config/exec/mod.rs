//! `config exec`: runs a program with keys as environment variables.
//!
//! The [`Source`] reads all prefixes at one revision, and [`environment`] turns their keys into variables. With
//! `--watch`, the [`supervisor`] runs beside the source, and learns only of versions that are complete and valid.

mod environment;
mod source;
mod supervisor;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::os::unix::process::CommandExt;
use std::time::Duration;

use clap::{Arg, Command, value_parser};
use rustix::process::Signal;
use tokio::sync::watch;

use self::environment::Rules;
use self::source::{Source, Version};
use self::supervisor::Supervisor;
use super::failure;
use super::schedule::Schedule;
use crate::exclusions::{self, Exclusions};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, repeated, verb};
use crate::go;
use crate::v3::client::{Client, wait};
use crate::v3::none;
use crate::v3::options::{self, duration, invalid, text};
use crate::v3::report::Warnings;

const DELAY: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(5);
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn command() -> Command {
    let prefix =
        "Set a variable for each key with this prefix. Can be repeated, and later prefixes win.";
    let allow =
        "Let a key set this protected variable, such as PATH or LD_PRELOAD. Can be repeated.";
    let signal = "After a change, send this signal, such as HUP, instead of restarting. The environment \
                  of the running program does not change.";
    let stop = "Time that COMMAND and its descendants get to exit, before SIGKILL [default: 30s].";
    verb(
        "config exec",
        "Run a program with keys as environment variables.",
        "-- COMMAND [ARGUMENT]...",
    )
    .args([
        Arg::new("command")
            .num_args(0..)
            .last(true)
            .hide(true)
            .value_parser(value_parser!(OsString)),
        repeated("prefix", prefix).value_name("PREFIX").required(true),
        repeated("allow", allow).value_name("NAME"),
        boolean("allow-empty", "Accept a prefix without keys."),
        boolean("keep-case", "Do not convert names to uppercase."),
        boolean("raw", "Keep the final newline and the byte order mark of values."),
        boolean("watch", "Restart COMMAND when its variables change."),
        text("signal", "SIGNAL", signal).requires("watch"),
        duration("delay", "Wait until no key has changed for this long [default: 250ms]."),
        duration("max-delay", "Wait at most this long [default: 5s, or --delay if longer]."),
        duration("stop-timeout", stop),
    ])
    .args(exclusions::flags())
    .after_help(
        "With --prefix /app/, the key /app/db/pool-size sets DB_POOL_SIZE. All keys come from one \
             revision. An outage or an invalid key never stops a running COMMAND. quorractl passes \
             signals on to COMMAND, and exits with its code.",
    )
}

pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let usage = "config exec needs a command after --, as in: config exec --prefix /app/ -- env";
    none(flags, usage)?;
    let words = flags.raw("command");
    let (program, arguments) = words.split_first().ok_or_else(|| invalid(usage))?;
    let supervisor = Supervisor {
        program,
        arguments,
        change_signal: flags.text("signal").map(signal).transpose()?,
        stop_timeout: flags.duration("stop-timeout").unwrap_or(STOP_TIMEOUT),
    };
    let (mut source, watches) = (source(flags, out)?, flags.is_set("watch"));
    out.flush()?;
    // A container's first process must collect orphans and handle SIGTERM, which most programs do not.
    let is_init = std::process::id() == 1 && !io::stdin().is_terminal();
    if !watches && !is_init {
        let error =
            supervisor.command(&wait(source.read_once()).map_err(failure)?.variables).exec();
        return Err(failure(go::start_error(&program.to_string_lossy(), &error)));
    }
    let delay = flags.duration("delay").unwrap_or(DELAY);
    let delay_max = flags.duration("max-delay").unwrap_or_else(|| delay.max(DELAY_MAX));
    let (sender, versions) = watch::channel(Version::default());
    let publish = async {
        match watches {
            true => Err(source.follow(Schedule::new(delay, delay_max), &sender).await),
            false => source.read_once().await.map(|version| sender.send_replace(version)),
        }
    };
    wait(async {
        tokio::select! {
            biased;
            outcome = supervisor.run(versions) => outcome,
            Err(error) = publish => Err(failure(error)),
        }
    })
}

fn source<'a>(flags: &Flags<'a>, out: &mut dyn Write) -> Result<Source<'a>, Failure> {
    let prefixes =
        flags.texts("prefix").into_iter().map(options::prefix).collect::<Result<Vec<_>, _>>()?;
    Ok(Source {
        exclusions: Exclusions::of_flags(flags, &prefixes).map_err(failure)?,
        client: Client::prepare(flags, out)?,
        prefixes,
        rules: Rules {
            allowed: flags.texts("allow").into_iter().flat_map(|it| it.split(',')).collect(),
            keeps_case: flags.is_set("keep-case"),
            is_raw: flags.is_set("raw"),
        },
        allows_empty: flags.is_set("allow-empty"),
        is_logged_in: false,
        warnings: Warnings::default(),
    })
}

/// A name with or without SIG, or a number.
fn signal(text: &str) -> Result<Signal, Failure> {
    let name = format!("SIG{}", text.to_ascii_uppercase().trim_start_matches("SIG"));
    let number =
        name.parse::<nix::sys::signal::Signal>().map(|it| it as i32).or_else(|_| text.parse());
    number.ok().and_then(Signal::from_named_raw).ok_or_else(|| {
        invalid(format!("--signal {text:?} is unknown. Give a name such as HUP or USR1"))
    })
}
