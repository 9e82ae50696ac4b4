//! `init` and `cert`: the certificates and settings of a secure cluster. They contact no member.

mod cert;
mod directory;
mod init;
mod member;

use std::io::Write;
use std::time::Duration;

use clap::{Arg, Command};

use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, repeated, time_in, valued};
use directory::Directory;

pub(crate) fn commands() -> [Command; 2] {
    [init::command(), cert::command()]
}

pub(crate) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let directory =
        Directory::new(flags.given_text("dir").unwrap_or("cluster")).map_err(Failure::usage)?;
    let days = u16::try_from(flags.given_number("days").unwrap_or(365)).ok();
    let days = days.filter(|days| (1..=3650).contains(days));
    let days = days.ok_or_else(|| Failure::usage("--days must be from 1 to 3650"))?;
    let perform = match path {
        ["cert", "client"] => cert::client,
        ["cert", "member"] => cert::member,
        ["cert", "renew"] => cert::renew,
        _ => init::run,
    };
    Ok(writeln!(out, "{}", perform(&directory, days, flags).map_err(Failure::usage)?)?)
}

fn common_flags() -> [Arg; 2] {
    [
        valued(
            "dir",
            "Directory with the cluster's CAs, certificates and settings [default: cluster].",
        )
        .value_name("DIR"),
        time_in(Duration::from_secs(86_400), "days", "Validity of member and client certificates, such as 90 or 2y, at most 3650 [default: 365].")
            .value_name("DAYS"),
    ]
}

fn san_flag() -> Arg {
    let help = "Further DNS names or IP addresses at which clients reach a member, such as a load \
                balancer's, separated by commas. A name may be a wildcard, such as *.example.com.";
    repeated("san", help).value_name("HOSTS")
}

fn further_hosts(flags: &Flags<'_>) -> Result<Vec<String>, String> {
    flags.texts("san").iter().flat_map(|list| list.split(',')).map(member::further_host).collect()
}
