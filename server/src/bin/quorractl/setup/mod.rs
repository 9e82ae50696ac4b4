//! `init`, `cert` and `settings`: the certificates and settings of a secure cluster. They contact no member.

mod cert;
mod directory;
mod env_file;
mod error;
mod init;
mod inventory;
mod member;
mod revoke;
mod settings;
mod shared;

use std::io::Write;
use std::time::Duration;

use clap::{Arg, Command};

use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, repeated, time_in, valued};
use crate::insight::wants_json;
use directory::Directory;
pub(crate) use directory::is_cluster_directory;
pub(crate) use settings::INSTALL;

pub(crate) fn commands() -> [Command; 3] {
    [init::command(), cert::command(), settings::command()]
}

pub(crate) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let directory =
        Directory::new(flags.given_text("dir").unwrap_or("cluster")).map_err(Failure::usage)?;
    let _lock = directory.lock();
    let report = match path {
        ["cert", "client"] => cert::client(&directory, days(flags)?, flags),
        ["cert", "member"] => cert::member(&directory, days(flags)?, flags),
        ["cert", "renew"] => cert::renew(&directory, days(flags)?, flags),
        ["cert", "list"] if !flags.arguments().is_empty() => {
            Err("cert list takes no arguments".into())
        }
        ["cert", "list"] => inventory::list(&directory, wants_json(flags)?).map_err(String::from),
        ["cert", "revoke"] => revoke::run(&directory, flags).map_err(String::from),
        ["settings", ..] => settings::sync(&directory, flags).map_err(String::from),
        _ => init::run(&directory, days(flags)?, flags),
    };
    Ok(writeln!(out, "{}", report.map_err(Failure::usage)?)?)
}

fn days(flags: &Flags<'_>) -> Result<u16, Failure> {
    let days = u16::try_from(flags.given_number("days").unwrap_or(365)).ok();
    let days = days.filter(|days| (1..=3650).contains(days));
    days.ok_or_else(|| Failure::usage("--days must be from 1 to 3650"))
}

fn dir_flag() -> Arg {
    let help = "Directory with the cluster's CAs, certificates and settings [default: cluster].";
    valued("dir", help).value_name("DIR")
}

fn common_flags() -> [Arg; 2] {
    [
        dir_flag(),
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
