//! `quorractl`: etcdctl's subcommands of both APIs against a running cluster.
//!
//! Output and exit codes match etcdctl's, so that scripts keep working: etcdctl 3.7 for the v3 API, and 3.4
//! for v2. `--api` or `ETCDCTL_API` selects the API, and the default is v3.

mod api;
mod bulk_txn;
mod completion;
mod connect;
mod endpoints;
mod exclusions;
mod failure;
mod flags;
mod go;
mod help;
mod insight;
mod new_files;
mod order;
mod ownership;
mod password;
#[cfg(test)]
mod reference;
mod restore_point;
mod setup;
mod v2;
mod v3;
mod walk;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};

use api::Api;
use failure::{Failure, Outcome};
use flags::Flags;
use order::ETCDCTL_GROUPS;

/// etcdctl's exit code for an unknown v2 subcommand.
const NO_HELP: u8 = 3;
/// The subcommands that Quorra adds to `member`.
const OWN_MEMBER_SUBCOMMANDS: [&str; 2] = ["replace", "retire"];
const NO_DIRECTORY_BACKUP: &str = "backup does not copy a data directory. To back up the keys of both \
    APIs, run: quorractl --api 3 snapshot save FILE";

fn main() -> ExitCode {
    let mut out = io::stdout().lock();
    let outcome = run(std::env::args_os().skip(1), std::env::vars_os(), &mut out);
    let outcome = outcome.and_then(|()| Ok(out.flush()?));
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            let _unwritable = write!(io::stderr(), "{}", failure.message);
            ExitCode::from(failure.code)
        }
    }
}

/// Does what the command line asks for.
fn run(
    arguments: impl Iterator<Item = OsString>,
    environment: impl Iterator<Item = (OsString, OsString)>,
    out: &mut dyn Write,
) -> Outcome {
    let given: Vec<_> = arguments.collect();
    let arguments: Vec<_> = given.iter().map(|it| it.to_string_lossy().into_owned()).collect();
    match arguments.first().map(String::as_str) {
        Some(v3::watchdog::ROLE) => return v3::watchdog::run(&given[1..]),
        Some(v3::config::sweeper::ROLE) => return v3::config::sweeper::run(&given[1..]),
        Some(v3::sentinel::ROLE) => return v3::sentinel::run(&arguments[1..]),
        _ => {}
    }
    if arguments == ["-h"] {
        return Ok(write!(out, "{}", help::SHORT)?);
    }
    let known = |(name, value): (OsString, OsString)| {
        let name = name.into_string().ok().filter(|name| name.starts_with("ETCDCTL_"))?;
        Some((name, value.into_string().ok()?))
    };
    let environment: BTreeMap<_, _> = environment.filter_map(known).collect();
    let variable = environment.get("ETCDCTL_API").map(String::as_str);
    let api = Api::of(&arguments, variable).map_err(|reason| Failure::new(1, reason))?;
    let command = help::arranged(command(api), api);
    let arguments = flags::normalise(arguments, &command);
    // Arguments that are not UTF-8 pass through unchanged, because keys and values may be any bytes.
    let exact = |(text, given): (String, OsString)| match given.to_str() {
        Some(_) => text.into(),
        None => given,
    };
    let mut arguments: Vec<OsString> = arguments.into_iter().zip(given).map(exact).collect();
    let path = match api {
        Api::V2 => Vec::new(),
        Api::V3 => order::subcommands_first(&mut arguments, &command),
    };
    if path == ["backup"]
        && arguments.iter().any(|it| it.as_encoded_bytes().starts_with(b"--backup-dir"))
    {
        return Err(Failure::usage(NO_DIRECTORY_BACKUP));
    }
    let arguments = std::iter::once("quorractl".into()).chain(arguments);
    let error = match command.clone().try_get_matches_from(arguments.clone()) {
        Ok(matches) if matches.get_flag("man") => return Ok(write!(out, "{}", help::manual())?),
        Ok(matches) => return perform(api, &matches, &environment, command, out),
        Err(error) if error.exit_code() == 0 => return Ok(write!(out, "{error}")?),
        Err(error) => error,
    };
    // For an unknown subcommand of a group such as `member`, etcdctl prints the group's help. But it fails if
    // there is also a flag that the group does not know.
    let has_valid_flags = || {
        let with_words = |group: Command| group.arg(Arg::new("words").num_args(0..));
        let parsed =
            command.clone().mut_subcommand(path[0], with_words).try_get_matches_from(arguments);
        parsed.err().is_none_or(|error| error.exit_code() == 0)
    };
    let prints_help = etcdctl_prints_help(&path, &error) && has_valid_flags();
    match group_help(command.clone(), &path).filter(|_| prints_help) {
        Some(help) => Ok(write!(out, "{help}")?),
        // For `config diff`, exit code 1 means that there are differences, so an error needs another code.
        None if path == ["config", "diff"] => {
            Err(Failure { code: v3::config::DIFF_TROUBLE, ..refusal(api, &path, &error) })
        }
        None => Err(refusal(api, &path, &error)),
    }
}

/// Whether the error is an unknown subcommand in one of etcdctl's groups. A typo in one of Quorra's own
/// subcommands must fail instead, or a script would seem to succeed.
fn etcdctl_prints_help(path: &[&str], error: &clap::Error) -> bool {
    let ([group], Some(ContextValue::String(word))) =
        (path, error.get(ContextKind::InvalidSubcommand))
    else {
        return false;
    };
    let resembles =
        |own: &&str| own.starts_with(word) || strsim::damerau_levenshtein(own, word) <= 2;
    let is_own = *group == "member" && OWN_MEMBER_SUBCOMMANDS.iter().any(resembles);
    ETCDCTL_GROUPS.contains(group) && !is_own
}

/// Converts a parse error into etcdctl's message and exit code. In v2, an unknown subcommand exits with
/// `NO_HELP`.
fn refusal(api: Api, path: &[&str], error: &clap::Error) -> Failure {
    let Some(ContextValue::String(verb)) = error.get(ContextKind::InvalidSubcommand) else {
        let message = match api {
            Api::V2 => None,
            Api::V3 => flag_refusal(error),
        };
        let said = |text| format!("Error: {text}\nRun 'quorractl --help' for usage.\n");
        return Failure { code: 1, message: message.map_or_else(|| error.to_string(), said) };
    };
    let has = |commands: Vec<Command>| commands.iter().any(|it| it.get_name() == verb);
    match api {
        Api::V2 if verb == "backup" => Failure::new(NO_HELP, NO_DIRECTORY_BACKUP),
        Api::V2 if has(v3::commands()) || has(insight::commands(Api::V3)) => Failure::new(
            NO_HELP,
            format!("{verb} is a subcommand of the v3 API. Run: quorractl --api 3 {verb}"),
        ),
        Api::V2 => Failure::new(NO_HELP, format!("No help topic for '{verb}'")),
        Api::V3 if path.is_empty() && has(v2::commands()) => Failure::usage(format!(
            "{verb} is a subcommand of the v2 API. Run: quorractl --api 2 {verb}"
        )),
        Api::V3 => {
            let program = quorra::util::program::etcd_name().unwrap_or("quorractl");
            let parent = [&[program], path].concat().join(" ");
            Failure::usage(format!(
                "unknown command \"{verb}\" for \"{parent}\"\nRun '{parent} --help' for usage."
            ))
        }
    }
}

/// etcdctl's message for a flag error, if it has an equivalent.
fn flag_refusal(error: &clap::Error) -> Option<String> {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let flag = text(ContextKind::InvalidArg)?;
    let flag = flag.split_once(' ').map_or(flag, |(name, _)| name);
    let value = text(ContextKind::InvalidValue).unwrap_or_default();
    Some(match error.kind() {
        ErrorKind::UnknownArgument if flag.starts_with("--") => format!("unknown flag: {flag}"),
        ErrorKind::UnknownArgument => {
            let letter = flag.chars().nth(1)?;
            format!("unknown shorthand flag: '{letter}' in {flag}")
        }
        ErrorKind::InvalidValue if value.is_empty() => format!("flag needs an argument: {flag}"),
        ErrorKind::ValueValidation if error.to_string().contains(flags::NOT_A_NUMBER) => format!(
            "invalid argument \"{value}\" for \"{flag}\" flag: strconv.ParseInt: parsing \
             \"{value}\": invalid syntax"
        ),
        _ => return None,
    })
}

/// The help of a subcommand group. `None` if `path` is not a group.
fn group_help(mut command: Command, path: &[&str]) -> Option<StyledStr> {
    command.build();
    let verb = path.iter().try_fold(&mut command, |above, name| above.find_subcommand_mut(name))?;
    verb.has_subcommands().then(|| verb.render_help())
}

/// Runs the selected subcommand. As in etcdctl, a group without a subcommand prints its help.
fn perform(
    api: Api,
    matches: &ArgMatches,
    environment: &BTreeMap<String, String>,
    command: Command,
    out: &mut dyn Write,
) -> Outcome {
    let mut path = Vec::new();
    let mut matches = matches;
    while let Some((verb, below)) = matches.subcommand() {
        path.push(verb);
        matches = below;
    }
    if let Some(help) = group_help(command, &path) {
        if let Some(group) = path.first().filter(|group| !ETCDCTL_GROUPS.contains(group)) {
            return Err(Failure::usage(format!("{group} needs a subcommand\n\n{help}")));
        }
        return Ok(write!(out, "{help}")?);
    }
    let flags = Flags::new(matches, environment);
    restore_point::check(&flags)?;
    let verb = *path.first().expect("without a verb there is help");
    match verb {
        "completion" => completion::run(&flags, self::command(api), out),
        "options" => Ok(write!(out, "{}", help::global_options())?),
        "init" | "cert" | "settings" => setup::run(&path, &flags, out),
        "cluster-health" => v2::run(&path, &flags, out),
        _ => insight::run(api, verb, &flags, out).unwrap_or_else(|| match api {
            Api::V2 => v2::run(&path, &flags, out),
            Api::V3 => v3::run(&path, &flags, out),
        }),
    }
}

/// The command line: the subcommands of one API.
fn command(api: Api) -> Command {
    let mut verbs = match api {
        Api::V2 => v2::commands(),
        Api::V3 => v3::commands().into_iter().chain([v2::cluster_health()]).collect(),
    };
    verbs.extend(insight::commands(api));
    verbs.extend(setup::commands());
    verbs.sort_by_key(|verb| verb.get_name().to_string());
    Command::new("quorractl")
        .version(quorra_net::version::with_commit(quorra::COMMIT))
        .about("quorractl is a command-line client for Quorra and etcd clusters.")
        .args_override_self(true)
        // As in etcdctl, v3 subcommands may be abbreviated.
        .infer_subcommands(api == Api::V3)
        .arg(
            Arg::new("man")
                .long("man")
                .action(ArgAction::SetTrue)
                .help("Print the man page and exit."),
        )
        .args(flags::global())
        .subcommands(verbs.into_iter().map(|verb| verb.args_override_self(true)))
        .subcommand(completion::command())
        .subcommand(flags::verb(
            "options",
            "Print the global options, which every subcommand accepts.",
            "",
        ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_lines_of_both_apis_are_sound() {
        for api in [Api::V2, Api::V3] {
            help::arranged(command(api), api).debug_assert();
        }
    }

    /// What a command line that needs no server prints.
    fn said(arguments: &[&str]) -> Result<String, Failure> {
        let mut out = Vec::new();
        let arguments = arguments.iter().map(OsString::from);
        run(arguments, std::iter::empty(), &mut out)?;
        Ok(String::from_utf8(out).expect("help is text"))
    }

    #[test]
    fn the_short_help_is_short_and_the_man_page_has_both_apis() {
        assert!(said(&["-h"]).expect("help").lines().count() < 12);
        let page = said(&["--man"]).expect("a page");
        for verb in ["member add", "doctor", "mkdir"] {
            assert!(page.contains(&format!(".SS quorractl {verb} ")), "{verb}");
        }
    }

    #[test]
    fn the_help_lists_own_subcommands_apart_and_global_options_once() {
        let help = said(&["--help"]).expect("help is no failure");
        let (etcdctls, own) = help.split_once("\nQuorra's own commands").expect("a heading");
        for (name, is_own) in [("put", false), ("member", false), ("doctor", true), ("ls", true)] {
            let line = format!("\n  {name} ");
            assert_eq!(
                (etcdctls.contains(&line), own.contains(&line)),
                (!is_own, is_own),
                "{name}"
            );
        }
        for arguments in [&["--help"][..], &["options"], &["completion", "bash"]] {
            assert!(said(arguments).expect("it is printed").contains("--dial-timeout"));
        }
        let help = said(&["get", "--help"]).expect("help is no failure");
        assert!(help.contains("quorractl options") && !help.contains("--dial-timeout"), "{help}");
    }

    #[test]
    fn a_verb_that_stands_for_others_prints_help() {
        let groups: [&[&str]; 8] = [
            &["member"],
            &["endpoint", "--cluster"],
            &["lease"],
            &["--api=2", "member"],
            &["--api=2", "user", "--debug"],
            &["--api=2", "role"],
            &["--api=2", "auth"],
            &[],
        ];
        for group in groups {
            let help = said(group).expect("help is no failure");
            assert!(help.contains("\nCommands"), "{group:?}: {help}");
            let verb = group.iter().find(|it| !it.starts_with('-'));
            let verb = verb.map(|verb| format!(" {verb}")).unwrap_or_default();
            assert!(help.contains(&format!("Usage: quorractl{verb} [")), "{group:?}: {help}");
        }
    }

    #[test]
    fn the_beginning_of_a_verb_is_enough_in_v3() {
        let help = said(&["mem", "rem", "--help"]).expect("help is no failure");
        assert!(help.contains("Usage: quorractl member remove "), "{help}");
        assert!(said(&["me", "p"]).is_err_and(|failure| failure.message.contains("ID")));
        assert_eq!(said(&["--api=2", "mem"]).map_err(|failure| failure.code), Err(3));
        assert_eq!(said(&["m"]).map_err(|failure| failure.code), Err(1), "member or move-leader");
    }

    #[test]
    fn a_verb_of_the_other_api_says_how_to_reach_it() {
        let said = |arguments| said(arguments).expect_err("it has no such verb");
        let failure = said(&["mkdir", "/a"]);
        let text = "Error: mkdir is a subcommand of the v2 API. Run: quorractl --api 2 mkdir\n";
        assert_eq!((failure.code, failure.message.as_str()), (1, text));
        let failure = said(&["--api", "2", "put", "a", "b"]);
        let text = "put is a subcommand of the v3 API. Run: quorractl --api 3 put\n";
        assert_eq!((failure.code, failure.message.as_str()), (3, text));
        assert!(said(&["--api", "2", "undo", "a"]).message.ends_with("quorractl --api 3 undo\n"));
    }

    #[test]
    fn an_unknown_verb_is_refused_with_the_exit_code_of_its_api() {
        let no_help = Failure { code: 3, message: "No help topic for 'bogus'\n".into() };
        for arguments in [&["--api=2", "bogus"][..], &["--api=2", "member", "bogus", "x"]] {
            assert_eq!(said(arguments).as_ref(), Err(&no_help), "{arguments:?}");
        }
        let rows: [(&[&str], &str); 5] = [
            (&["bogus"], "Error: unknown command \"bogus\" for \"quorractl\"\n"),
            (&["get", "--bogus", "a"], "Error: unknown flag: --bogus\n"),
            (&["put", "a", "-1"], "Error: unknown shorthand flag: '1' in -1\n"),
            (&["get", "a", "--limit"], "Error: flag needs an argument: --limit\n"),
            (&["get", "a", "--limit", "x"], "Error: invalid argument \"x\" for \"--limit\" flag: "),
        ];
        for (arguments, expected) in rows {
            let failure = said(arguments).expect_err("it makes no sense");
            assert_eq!(failure.code, 1, "{arguments:?}");
            assert!(failure.message.starts_with(expected), "{}", failure.message);
        }
        for group in [&["member", "bogus"][..], &["--endpoints", "a", "member", "bogus"]] {
            let help = said(group).expect("a group answers with help");
            assert!(help.contains("Usage: quorractl member ["), "{help}");
        }
    }
}
