//! Reorders the arguments for clap. etcdctl and etcdutl accept a subcommand's flags anywhere, also before its
//! name, but clap does not.

use std::ffi::OsString;

use clap::{Arg, Command};

/// etcdctl's groups of subcommands. Without a known subcommand, they print help and exit with 0.
pub(crate) const ETCDCTL_GROUPS: [&str; 10] = [
    "alarm",
    "auth",
    "check",
    "downgrade",
    "endpoint",
    "lease",
    "member",
    "role",
    "snapshot",
    "user",
];
/// etcdctl's other top-level subcommands, and those of its nested ones whose abbreviation could be confused
/// with one of Quorra's own or with a name in this list.
const ETCDCTL_OTHERS: &str = "compaction completion defrag del elect get lock make-mirror \
                              move-leader options put txn version watch save remove grant-role \
                              grant-permission";
const ETCDUTL: &str = "completion defrag hashkv migrate snapshot version restore status";

/// Moves the subcommands to the front, and returns their full names.
pub(crate) fn subcommands_first<'a>(arguments: &mut [OsString], root: &'a Command) -> Vec<&'a str> {
    let (mut path, mut command, mut at) = (Vec::new(), root, 0);
    while command.has_subcommands() && at < arguments.len() {
        let word = arguments[at].to_string_lossy().into_owned();
        if matches!(word.as_str(), "--" | "--version" | "-V" | "--man") {
            break;
        } else if word.starts_with('-') {
            let is_valued = takes_value(command, &word).or_else(|| takes_value(root, &word));
            at += usize::from(is_valued == Some(true));
        } else if let Some(below) = subcommand(command, &word) {
            arguments[path.len()..=at].rotate_right(1);
            arguments[path.len()] = below.get_name().into();
            path.push(below.get_name());
            command = below;
        } else {
            break;
        }
        at += 1;
    }
    path
}

/// The subcommand named `word`, or the only one that begins with it. If this binary runs as `etcdctl` or
/// `etcdutl`, the prefix only has to be unique among that tool's subcommands.
fn subcommand<'a>(command: &'a Command, word: &str) -> Option<&'a Command> {
    let is_etcds = |name: &str| match quorra::util::program::etcd_name() {
        Some("etcdutl") => ETCDUTL.split(' ').any(|it| it == name),
        Some(_) => ETCDCTL_OTHERS.split(' ').chain(ETCDCTL_GROUPS).any(|it| it == name),
        None => false,
    };
    let mut matching =
        Vec::from_iter(command.get_subcommands().filter(|it| it.get_name().starts_with(word)));
    if matching.len() > 1 {
        matching.retain(|it| is_etcds(it.get_name()));
    }
    // A prefix of `help` is ambiguous too. That subcommand is not in the list, because clap adds it later.
    command
        .find_subcommand(word)
        .or_else(|| matching.pop().filter(|_| matching.is_empty() && !"help".starts_with(word)))
}

/// Whether the word after `flag` is its value. None if no command from here down has the flag.
fn takes_value(command: &Command, flag: &str) -> Option<bool> {
    let is_meant = |argument: &&Arg| match flag.strip_prefix("--") {
        Some(name) => {
            let aliases = argument.get_all_aliases().unwrap_or_default();
            argument.get_long() == Some(name) || aliases.contains(&name)
        }
        None => {
            let aliases = argument.get_all_short_aliases().unwrap_or_default();
            aliases.into_iter().chain(argument.get_short()).any(|it| flag == format!("-{it}"))
        }
    };
    match command.get_arguments().find(is_meant) {
        Some(argument) => Some(argument.get_num_args().is_some_and(|it| it.min_values() > 0)),
        None => command.get_subcommands().find_map(|below| takes_value(below, flag)),
    }
}
