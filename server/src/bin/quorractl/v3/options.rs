//! Kinds of flags and arguments that `config` and `catalog` share.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use clap::Arg;
use clap::builder::NonEmptyStringValueParser;

use super::{BAD_ARGUMENTS, failed};
use crate::failure::Failure;
use crate::flags::{Flags, valued};
use crate::go;

const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) fn invalid(reason: impl Display) -> Failure {
    failed(BAD_ARGUMENTS, reason)
}

/// A flag that refuses an empty value, which usually comes from an unset shell variable.
pub(super) fn text(name: &'static str, value_name: &'static str, help: &'static str) -> Arg {
    valued(name, help).value_name(value_name).value_parser(NonEmptyStringValueParser::new())
}

/// A duration of at most a day.
pub(super) fn duration(name: &'static str, help: &'static str) -> Arg {
    duration_from(Duration::ZERO, name, help)
}

/// The same, but not zero.
pub(super) fn positive_duration(name: &'static str, help: &'static str) -> Arg {
    duration_from(Duration::from_millis(1), name, help)
}

/// A plain number means seconds, as in `lock --ttl`.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_secs).or_else(|_| go::parse_duration(text))
}

fn duration_from(min: Duration, name: &'static str, help: &'static str) -> Arg {
    let parse = move |text: &str| match parse_duration(text)? {
        duration if (min..=DURATION_MAX).contains(&duration) => Ok(duration),
        _ => Err(format!("it must be between {} and 24h", go::duration(min))),
    };
    valued(name, help).value_name("DURATION").value_parser(parse)
}

/// A prefix must end with a slash, so that `/app` cannot select the keys of `/app-dev`.
pub(super) fn prefix(text: &str) -> Result<&str, Failure> {
    match text.ends_with('/') {
        true => Ok(text),
        false => Err(invalid(format!("the prefix {text:?} must end with a slash, as /app/ does"))),
    }
}

/// Checks a path to write to. A leading `~` that the shell has not expanded is refused: a directory of that
/// name is never wanted, and is dangerous to remove.
pub(super) fn destination(path: &Path) -> Result<&Path, Failure> {
    match path.to_string_lossy() {
        text if text.starts_with('~') => Err(invalid(format!(
            "the ~ in {text} is not expanded. Use $HOME, or ./{text} if that is the name"
        ))),
        _ => Ok(path),
    }
}

/// The values of a repeated `NAME=VALUE` flag.
pub(super) fn pairs(flags: &Flags<'_>, flag: &str) -> Result<Vec<(String, String)>, Failure> {
    let pair = |text: &str| match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(invalid(format!("--{flag} {text:?} must have the form NAME=VALUE"))),
    };
    flags.texts(flag).into_iter().map(pair).collect()
}
