//! The table of all flags, including every etcd flag, and how each is supported.
//!
//! A flag that does nothing here is never silently dropped: [`Support::Refused`] ones refuse to
//! start with anything but their default, [`Support::Moot`] ones warn.

mod others;
mod working;

use super::syntax;
use crate::transport::urls::Url;
use Kind::{Bool, Duration, Ignored, LongDuration, Number, OneOf, Origins, Size, Text, Urls};
use others::{MOOT, REFUSED};
use working::WORKING;

/// What a flag's value must look like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Anything.
    Text,
    /// As Go reads it: `1 t T TRUE true True 0 f F FALSE false False`.
    Bool,
    /// An integer as Go reads it, perhaps negative.
    Number,
    /// A number of bytes, which may have a unit: `2GiB`.
    Size,
    /// As Go writes it: `1h30m`, `300ms`, `0`.
    Duration,
    /// The same, or in days, weeks or years: `30d`. Only for flags that etcd does not have.
    LongDuration,
    /// A list of URLs.
    Urls,
    /// A list of origins as browsers name them, or `*`.
    Origins,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// Any value or none: etcd does not parse it.
    Ignored,
}

/// How Quorra supports a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Support {
    /// The flag works, and is listed under this heading in the help.
    Works(&'static str),
    /// Only the default is accepted; the flag's text tells why.
    Refused,
    /// The flag tunes something that only etcd has. Any value is accepted, with a warning that it has no
    /// effect.
    Moot,
}

/// One flag.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    /// What the help calls the value; empty for flags that the help only lists by name.
    pub(super) placeholder: &'static str,
    pub(super) kind: Kind,
    pub(super) default: &'static str,
    pub(super) support: Support,
    /// The help text of a working flag, or the reason why the flag is unsupported.
    pub(super) text: &'static str,
}

/// Flags that etcd 3.7 does not have, besides `--experimental-*` and `--proxy*`: those that it has
/// removed, and Quorra's own.
const UNKNOWN_TO_ETCD: [&str; 17] = [
    "debug",
    "discovery",
    "discovery-proxy",
    "enable-v2",
    "log-output",
    "log-package-levels",
    "auto-promote",
    "bootstrap-requires-all-members",
    "client-cert-allowed-cn",
    "enable-discovery-service",
    "join-history",
    "memory-limit",
    "overrule-history",
    "peer-secret-file",
    "rejoin-password-file",
    "rejoin-wiped",
    "ui",
];

impl Flag {
    /// The environment variable of the same meaning.
    pub(super) fn variable(&self) -> String {
        format!("ETCD_{}", self.name.to_uppercase().replace('-', "_"))
    }

    pub(super) fn is_about_security(&self) -> bool {
        self.support == working::SECURITY || self.name.starts_with("discovery-insecure-")
    }

    /// Whether an invalid variable or config key only causes a warning. etcd 3.7 starts with any
    /// value of a setting that it does not know, and the name may belong to another program.
    pub(super) fn tolerates_invalid_value(&self) -> bool {
        let is_unknown_to_etcd = UNKNOWN_TO_ETCD.contains(&self.name)
            || self.name.starts_with("experimental-")
            || self.name.starts_with("proxy")
            || self.kind == Ignored;
        is_unknown_to_etcd && !self.is_about_security()
    }

    /// Checks the value of a variable or config key.
    ///
    /// For settings that tolerate an invalid value, it also makes the checks that would otherwise fail later,
    /// so that the caller can warn and ignore the value.
    pub(super) fn check_outside_command_line(&self, text: &str) -> Result<(), String> {
        self.kind.check(text)?;
        let is_negative = self.kind == Number && text.starts_with('-');
        match self.name {
            "discovery" if !text.contains(':') => Err("expected a URL".into()),
            "log-output" => crate::telemetry::logging::Output::parse_list(text).map(|_| ()),
            _ if is_negative && self.tolerates_invalid_value() => {
                Err("expected a number that is not negative".into())
            }
            _ => Ok(()),
        }
    }
}

/// All flags, the working ones first and in the order of the help.
pub(super) fn all() -> impl Iterator<Item = Flag> {
    let row = |support| {
        move |&(name, kind, default, text)| Flag {
            name,
            placeholder: "",
            kind,
            default,
            support,
            text,
        }
    };
    let working = WORKING.iter().map(|&(support, name, placeholder, kind, default, text)| Flag {
        name,
        placeholder,
        kind,
        default,
        support,
        text,
    });
    let refused = REFUSED.iter().map(row(Support::Refused));
    working.chain(refused).chain(MOOT.iter().map(row(Support::Moot)))
}

/// The flag of that name.
pub(super) fn find(name: &str) -> Option<Flag> {
    all().find(|flag| flag.name == name)
}

impl Kind {
    /// Whether the text is a value of this kind; if not, why.
    pub(super) fn check(self, text: &str) -> Result<(), String> {
        let (good, expected) = match self {
            Text | Ignored => return Ok(()),
            Bool => (syntax::boolean(text).is_some(), "true or false"),
            Number => (syntax::integer(text).is_some(), "an integer without a unit"),
            Size => (
                crate::util::units::size(text).is_some(),
                "a number of bytes, or a size such as 2GiB",
            ),
            Duration => (syntax::duration(text).is_some(), "a duration such as 500ms or 1h30m"),
            LongDuration => {
                (syntax::signed_duration(text).is_some(), "a duration such as 10s, 1h30m or 7d")
            }
            OneOf(words) if words.contains(&text) => return Ok(()),
            OneOf(words) => {
                let words: Vec<_> = words.iter().copied().filter(|it| !it.is_empty()).collect();
                return Err(format!("expected one of: {}", words.join(", ")));
            }
            Urls | Origins if text.is_empty() => return Ok(()),
            Origins => return text.split(',').try_for_each(|entry| origin(entry.trim())),
            Urls => return Url::parse_list(text).map(|_| ()),
        };
        good.then_some(()).ok_or_else(|| format!("parse error: expected {expected}"))
    }
}

/// Validates a CORS origin or `*`. Unlike in etcd, the port is optional, because browsers omit default ports.
fn origin(text: &str) -> Result<(), String> {
    let lower = text.to_ascii_lowercase();
    let rest = lower.strip_prefix("http://").or_else(|| lower.strip_prefix("https://"));
    let is_host = |rest: &str| !rest.is_empty() && !rest.contains(['/', '?', '#', '@', ' ']);
    let good = text == "*" || rest.is_some_and(is_host) || Url::parse(text).is_ok();
    good.then_some(()).ok_or_else(|| format!("{text:?} is neither * nor http[s]://HOST[:PORT]"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_flag_stands_once_and_its_default_is_good() {
        let mut seen = BTreeSet::new();
        for flag in all() {
            assert!(seen.insert(flag.name), "--{} stands twice", flag.name);
            assert_eq!(flag.kind.check(flag.default), Ok(()), "--{}", flag.name);
        }
        assert!(seen.len() > 150, "etcd's table has more flags than {}", seen.len());
    }

    #[test]
    fn origins_are_what_browsers_send() {
        for good in ["", "*", "http://a.example", "http://a.example:80, https://[::1]:443", "*,*"] {
            assert_eq!(Origins.check(good), Ok(()), "{good}");
        }
        for bad in ["x", "a.example", "ftp://a", "http://", "http://a/", "http://a,", "null"] {
            assert!(Origins.check(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn every_flag_of_etcd_is_known_under_its_variable() {
        let lines = include_str!("../etcd_flags.txt").lines().filter(|line| !line.starts_with('#'));
        let mut etcds = BTreeSet::from(["version"]);
        for line in lines {
            let (name, variable) = line.split_once(' ').expect("a name and a variable");
            if name == "version" {
                continue;
            }
            let flag = find(name).unwrap_or_else(|| panic!("--{name} is unknown"));
            assert_eq!(flag.variable(), variable);
            etcds.insert(name);
        }
        assert_eq!(etcds.len(), 165, "the fixture is whole");
    }

    #[test]
    fn every_flag_has_a_help_or_tells_why_it_does_not_work() {
        for flag in all() {
            assert!(!flag.text.is_empty(), "--{}", flag.name);
            if matches!(flag.support, Support::Works(_)) {
                assert!(
                    flag.text.ends_with('.') && !flag.placeholder.is_empty(),
                    "--{}",
                    flag.name
                );
            }
        }
    }
}
