//! Flag helpers and the global flags, with their v2 and v3 etcdctl names and environment variables.
//!
//! A flag overrides its variable. As in Go, a flag may have one dash or two.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::{go, help};

/// The error for an invalid number.
pub(crate) const NOT_A_NUMBER: &str = "not a number";

/// A flag with a value. Whatever follows it is its value, as in Go.
pub(crate) fn valued(name: &'static str, help: &'static str) -> Arg {
    let argument = Arg::new(name).long(name).num_args(1).allow_hyphen_values(true);
    argument.value_name("VALUE").help(help)
}

/// A boolean flag: `--flag`, `--flag=true` or `--flag=false`.
pub(crate) fn boolean(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .value_name("true|false")
        .hide_possible_values(true)
        .value_parser(go::parse_bool)
        .help(help)
}

/// A flag with a whole number.
pub(crate) fn number(name: &'static str, help: &'static str) -> Arg {
    let parse = |text: &str| integer(text).ok_or(NOT_A_NUMBER);
    valued(name, help).value_name("NUMBER").value_parser(parse)
}

/// Like `number`, for a flag that etcdctl does not have. Its error message need not match Go's.
pub(crate) fn count(name: &'static str, help: &'static str) -> Arg {
    let parse = |text: &str| integer(text).ok_or("expected a whole number without a unit");
    valued(name, help).value_name("COUNT").value_parser(parse)
}

/// A flag with a number of bytes, which may have a unit. It is read like a [`number`].
pub(crate) fn size(name: &'static str, help: &'static str) -> Arg {
    let parse = |text: &str| {
        let bytes = integer(text).or_else(|| quorra::util::units::size(text));
        bytes.ok_or("expected a number of bytes, or a size such as 5MB or 2GiB")
    };
    valued(name, help).value_name("SIZE").value_parser(parse)
}

/// A flag that is named after its unit of time, such as `--days`. It also takes a duration that is a
/// multiple of that unit, and is read like a [`number`].
pub(crate) fn time_in(unit: Duration, name: &'static str, help: &'static str) -> Arg {
    let convert = move |text: &str| {
        let (nanos, unit) = (quorra::util::units::duration(text)?.as_nanos(), unit.as_nanos());
        i64::try_from(nanos / unit).ok().filter(|_| nanos.is_multiple_of(unit))
    };
    valued(name, help).value_parser(move |text: &str| {
        integer(text).or_else(|| convert(text)).ok_or_else(|| {
            format!(
                "expected whole {name}, as a number or with one of the units s, m, h, d, w and y"
            )
        })
    })
}

/// Decimal, or with Go's prefixes and underscores. Unlike in Go, a leading zero does not mean octal,
/// and commas may separate thousands, as they do in the dashboard.
fn integer(text: &str) -> Option<i64> {
    if let Some((first, rest)) = text.split_once(',') {
        let is_grouped = matches!(first.as_bytes(), [b'1'..=b'9', more @ ..] if more.len() < 3)
            && rest.split(',').all(|group| group.len() == 3);
        return text.replace(',', "").parse().ok().filter(|_| is_grouped);
    }
    let digits = text.to_ascii_lowercase().replace('_', "");
    let (radix, digits) = match digits.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ => (10, digits.as_str()),
    };
    i64::from_str_radix(digits, radix).ok().filter(|_| !text.split('_').any(str::is_empty))
}

fn duration(name: &'static str, help: &'static str) -> Arg {
    valued(name, help).value_name("DURATION").value_parser(go::parse_duration)
}

/// Declares a subcommand that accepts any arguments, so that it can validate them itself with etcdctl's
/// messages. `path` is its full name, such as `member list`.
pub(crate) fn verb(path: &'static str, about: &'static str, usage: &'static str) -> Command {
    let name = path.rsplit(' ').next().unwrap_or(path);
    let usage = format!("quorractl {path} [OPTIONS] {usage}");
    Command::new(name)
        .about(about)
        .override_usage(usage.trim_end().to_string())
        .arg(Arg::new("arguments").num_args(0..).hide(true))
}

/// A subcommand whose arguments are keys and values, which need not be text: see [`Flags::byte_arguments`].
pub(crate) fn byte_verb(path: &'static str, about: &'static str, usage: &'static str) -> Command {
    let any = clap::value_parser!(OsString);
    verb(path, about, usage).mut_arg("arguments", |arguments| arguments.value_parser(any))
}

/// The flags of every subcommand.
pub(crate) fn global() -> Vec<Arg> {
    let text = valued;
    let arguments = vec![
        text(
            "api",
            "Version of the API to use: 2 or 3. Each has its own keys, users and subcommands \
             [default: 3].",
        )
        .value_name("VERSION"),
        repeated(
            "endpoints",
            "Client URLs of the members, separated by commas. HOST:PORT is accepted too [default: \
             127.0.0.1:2379].",
        )
        .value_name("URLS"),
        text("endpoint", "Deprecated name of --endpoints.").value_name("URLS").hide(true),
        text("peers", "Deprecated name of --endpoints.").value_name("URLS").short('C').hide(true),
        text(
            "discovery-srv",
            "Find the endpoints in the SRV records _etcd-client-ssl._tcp and _etcd-client._tcp of \
             this DNS domain.",
        )
        .value_name("DOMAIN")
        .short('D')
        .short_alias('d'),
        text(
            "discovery-srv-name",
            "Suffix for the SRV records of --discovery-srv, as in _etcd-client-ssl-SUFFIX._tcp.",
        )
        .value_name("SUFFIX"),
        boolean(
            "insecure-discovery",
            "Accept SRV records of endpoints without TLS. If it is false, server certificates \
             must also be valid for the --discovery-srv domain [default: true in v3, false in v2].",
        ),
        text(
            "cacert",
            "PEM file with the CA certificates that verify the members [default: the system's \
             CAs].",
        )
        .value_name("FILE")
        .alias("ca-file"),
        text("cert", "PEM file with the client certificate to present to the members.")
            .value_name("FILE")
            .alias("cert-file"),
        text("key", "PEM file with the private key for --cert.")
            .value_name("FILE")
            .alias("key-file"),
        boolean(
            "insecure-skip-tls-verify",
            "Do not verify the TLS certificates of the members. Use this only for testing.",
        ),
        boolean(
            "insecure-transport",
            "Connect without TLS to endpoints that have no scheme, unless a TLS flag is set \
             [default: true].",
        )
        .hide(true),
        text(
            "user",
            "User to authenticate as, in the form NAME or NAME:PASSWORD. If there is no password \
             here or in --password, quorractl prompts for it.",
        )
        .value_name("USER")
        .short('u')
        .alias("username"),
        text(
            "password",
            "Password for --user. If it is set, all of --user is the user name, including any \
             colon.",
        )
        .value_name("PASSWORD"),
        text(
            "password-file",
            "File with the password for --user. Unlike --password, it does not show in the \
             process list. It is read again for each v3 login.",
        )
        .value_name("FILE"),
        boolean("debug", "Print each request and its endpoint to stderr."),
        text(
            "output",
            "Output format of v2 subcommands: simple, extended or json [default: simple].",
        )
        .value_name("FORMAT")
        .short('o'),
        boolean(
            "no-sync",
            "Use only the given endpoints for v2 requests, instead of the client URLs in the \
             member list.",
        ),
        duration("timeout", "Timeout for one v2 request to one endpoint [default: 2s]."),
        duration("total-timeout", "Timeout for a v2 subcommand, except for watches [default: 5s]."),
        text(
            "write-out",
            "Output format of v3 subcommands: simple, json, fields, table or protobuf. Not every \
             subcommand supports every format [default: simple].",
        )
        .value_name("FORMAT")
        .short('w'),
        boolean("hex", "Print v3 keys and values in hexadecimal."),
        duration(
            "dial-timeout",
            "Timeout for connecting to a v3 endpoint, before the next is tried. 0 means no timeout [default: 2s].",
        ),
        duration(
            "command-timeout",
            "Timeout for the requests of a v3 subcommand. It does not limit watches or the wait \
             for a lock, and it limits snapshot save only if it is set [default: 5s].",
        ),
        duration(
            "keepalive-time",
            "Time after which an idle v3 connection is checked with a ping. The minimum is 10s \
             [default: 10s].",
        ),
        duration(
            "keepalive-timeout",
            "Time to wait for the response to a keepalive ping before the v3 connection is closed \
             [default: 6s].",
        ),
        number(
            "max-request-bytes",
            "Maximum size of a v3 request that quorractl sends, in bytes [default: 2097152, which \
             is 2 MiB].",
        )
        .value_name("BYTES"),
        number(
            "max-recv-bytes",
            "Maximum size of a v3 response that quorractl accepts, in bytes [default: 2147483647, \
             which is about 2 GiB].",
        )
        .value_name("BYTES"),
        text(
            "auth-jwt-token",
            "JWT with which to authenticate v3 requests. If it is set, --user is ignored.",
        )
        .value_name("TOKEN"),
    ];
    let global = |argument: Arg| argument.global(true).help_heading(help::GLOBAL_HEADING);
    arguments.into_iter().map(global).collect()
}

/// Rewrites Go's `-flag` as `--flag` for clap, if the flag is known.
pub(crate) fn normalise(arguments: Vec<String>, command: &Command) -> Vec<String> {
    let mut literal = false;
    let double = |argument: String| {
        literal |= argument == "--";
        let name = argument.strip_prefix('-').filter(|name| name.len() > 1 && !literal);
        let name = name.map(|name| name.split('=').next().unwrap_or(name));
        match name {
            Some(name) if knows(command, name) => format!("-{argument}"),
            _ => argument,
        }
    };
    arguments.into_iter().map(double).collect()
}

/// Whether the command or one below it has a flag of that name.
fn knows(command: &Command, name: &str) -> bool {
    let mut arguments = command.get_arguments();
    let named = |argument: &Arg| {
        let aliases = argument.get_all_aliases().unwrap_or_default();
        argument.get_long() == Some(name) || aliases.contains(&name)
    };
    arguments.any(named) || command.get_subcommands().any(|below| knows(below, name))
}

/// What the command line and the environment say.
pub(crate) struct Flags<'a> {
    matches: &'a ArgMatches,
    environment: &'a BTreeMap<String, String>,
}

impl<'a> Flags<'a> {
    /// The flags of a subcommand; `matches` are the subcommand's own.
    pub(crate) fn new(matches: &'a ArgMatches, environment: &'a BTreeMap<String, String>) -> Self {
        Self { matches, environment }
    }

    /// The same environment, with another command line.
    pub(crate) fn with<'b>(&self, matches: &'b ArgMatches) -> Flags<'b>
    where
        'a: 'b,
    {
        Flags { matches, environment: self.environment }
    }

    /// The positional arguments.
    pub(crate) fn arguments(&self) -> Vec<&'a str> {
        let values = self.matches.get_many::<String>("arguments");
        values.into_iter().flatten().map(String::as_str).collect()
    }

    /// The positional arguments of a [`byte_verb`]. They must not be read with `arguments`.
    pub(crate) fn byte_arguments(&self) -> Vec<&'a [u8]> {
        self.matches.get_raw("arguments").into_iter().flatten().map(OsStr::as_bytes).collect()
    }

    /// The values of an argument that need not be text.
    pub(crate) fn raw(&self, name: &str) -> Vec<&'a OsStr> {
        self.matches.get_raw(name).into_iter().flatten().collect()
    }

    /// The value of a flag, without falling back to its variable. `None` if it is missing or empty.
    pub(crate) fn text(&self, name: &str) -> Option<&'a str> {
        self.matches.get_one::<String>(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    /// A flag's value, even if it is empty. The subcommand need not have that flag.
    pub(crate) fn given_text(&self, name: &str) -> Option<&'a str> {
        self.matches.try_get_one::<String>(name).ok()?.map(String::as_str)
    }

    /// All values of a repeatable flag.
    pub(crate) fn texts(&self, name: &str) -> Vec<&'a str> {
        let values = self.matches.get_many::<String>(name);
        values.into_iter().flatten().map(String::as_str).collect()
    }

    /// Whether a flag is set.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.matches.get_one::<bool>(name).copied().unwrap_or_default()
    }

    /// Whether a flag was given as false.
    pub(crate) fn is_unset(&self, name: &str) -> bool {
        self.matches.get_one::<bool>(name).is_some_and(|set| !set)
    }

    /// A whole number; zero when not given.
    pub(crate) fn number(&self, name: &str) -> i64 {
        self.matches.get_one::<i64>(name).copied().unwrap_or_default()
    }

    /// A flag's value, or that of the first of these variables (`ETCDCTL_` is put before them).
    pub(crate) fn text_or(&self, name: &str, variables: &[&str]) -> Option<&'a str> {
        self.text(name).or_else(|| variables.iter().find_map(|variable| self.variable(variable)))
    }

    /// Whether a flag is set, or its variable; `None` if neither was given.
    pub(crate) fn bool_or(&self, name: &str, variable: &str) -> Result<Option<bool>, String> {
        if let Some(set) = self.matches.get_one::<bool>(name) {
            return Ok(Some(*set));
        }
        let wrong = |text: &str| format!("invalid value {text:?} for ETCDCTL_{variable}");
        let value = self.variable(variable);
        value.map(|text| go::parse_bool(text).map_err(|_| wrong(text))).transpose()
    }

    /// A whole number, if it was given.
    pub(crate) fn given_number(&self, name: &str) -> Option<i64> {
        self.matches.get_one::<i64>(name).copied()
    }

    /// A flag's duration.
    pub(crate) fn duration(&self, name: &str) -> Option<Duration> {
        self.matches.get_one::<Duration>(name).copied()
    }

    /// A duration from a flag, from its variable, or the default.
    pub(crate) fn duration_or(
        &self,
        name: &str,
        variable: &str,
        default: Duration,
    ) -> Result<Duration, String> {
        if let Some(duration) = self.matches.get_one::<Duration>(name) {
            return Ok(*duration);
        }
        let wrong = |reason| format!("invalid value for ETCDCTL_{variable}: {reason}");
        let value = self.variable(variable);
        value.map_or(Ok(default), |text| go::parse_duration(text).map_err(wrong))
    }

    /// A whole number from a flag or from its variable; zero if neither was given.
    pub(crate) fn number_or(&self, name: &str) -> Result<i64, String> {
        if let Some(number) = self.matches.get_one::<i64>(name) {
            return Ok(*number);
        }
        let variable = name.replace('-', "_").to_ascii_uppercase();
        let wrong = |_| format!("invalid value for ETCDCTL_{variable}: not a number");
        self.variable(&variable).map_or(Ok(0), |text| text.parse().map_err(wrong))
    }

    /// The value of the variable `ETCDCTL_{name}`, unless it is empty.
    pub(crate) fn variable(&self, name: &str) -> Option<&'a str> {
        let value = self.environment.get(&format!("ETCDCTL_{name}"));
        value.map(String::as_str).filter(|text| !text.is_empty())
    }
}

/// A repeatable flag.
pub(crate) fn repeated(name: &'static str, help: &'static str) -> Arg {
    valued(name, help).action(ArgAction::Append)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_take_separators_and_units() {
        let days = || time_in(Duration::from_secs(86_400), "n", "");
        for (flag, text, expected) in [
            (number("n", ""), "4,000,000,000", Some(4_000_000_000)),
            (number("n", ""), "1,5", None),
            (number("n", ""), "0,500", None),
            (number("n", ""), "1000,200", None),
            (size("n", ""), "5MB", Some(5_000_000)),
            (size("n", ""), "0x10", Some(16)),
            (size("n", ""), "1,5MB", None),
            (days(), "90", Some(90)),
            (days(), "1y", Some(365)),
            (days(), "6m", None),
        ] {
            let matches = Command::new("c").arg(flag).try_get_matches_from(["c", "--n", text]);
            assert_eq!(
                matches.ok().and_then(|mut it| it.remove_one::<i64>("n")),
                expected,
                "{text}"
            );
        }
    }
}
