//! The layout of `-h`, `--help` and `--man`, and the texts that belong to no subcommand.

use clap::builder::StyledStr;
use clap::{Arg, Command};
use quorra::util::manual::{Manual, wrapped};

use crate::api::Api;
use crate::{command, flags, insight};

/// The heading of the flags that every subcommand accepts.
pub(crate) const GLOBAL_HEADING: &str = "Global options";

/// What `-h` prints.
pub(crate) const SHORT: &str = "\
quorractl is a client for Quorra and etcd clusters, with etcdctl's subcommands and flags.

  quorractl put /app/color blue
  quorractl get --prefix /app/
  quorractl --endpoints 10.0.0.1:2379 doctor

Common subcommands of etcdctl: put, get, del, watch, lease, member, endpoint, snapshot.
Quorra's own subcommands: init, doctor, top, ui, ls, find, history, undo, backup, restore, import.
For configuration files and service discovery: config, catalog.
To list all subcommands, run quorractl --help. For the flags of one, run quorractl get --help.
";

/// What follows the options in `--help`.
const NOTES: &str = "\
quorractl uses the v3 API unless --api 2 or ETCDCTL_API=2 selects the v2 API:

  quorractl put name value
  quorractl get name
  quorractl --api 2 set /message Hello
  quorractl --api 2 get /message

With the v3 API, each global option can also be set by an environment variable: --endpoints is \
ETCDCTL_ENDPOINTS. With the v2 API, only the options for endpoints, TLS and authentication can. A \
flag takes precedence over its variable.

The v2 names --ca-file, --cert-file, --key-file and --username are accepted for --cacert, --cert, \
--key and --user. A <DURATION> is a number with a unit, such as 500ms, 30s or 1h30m.";

const SEE_GLOBAL_OPTIONS: &str =
    "To list the global options, such as --endpoints and --user, run: quorractl options";

/// The exit codes, each with its meaning.
pub(crate) const EXIT_CODES: [(&str, &[(u8, &str)]); 4] = [
    ("v3 subcommands", &crate::v3::EXIT_CODES),
    ("v2 subcommands and cluster-health", &crate::v2::EXIT_CODES),
    ("config diff", &crate::v3::config::DIFF_EXIT_CODES),
    (
        "doctor",
        &[
            (1, "There is a warning, but no critical finding."),
            (2, "There is a critical finding, or authentication is required."),
            (3, "No endpoint is reachable."),
        ],
    ),
];

/// Whether etcdctl and etcdutl have no such subcommand for this API.
pub(crate) fn is_own(subcommand: &Command, api: Api) -> bool {
    let name = subcommand.get_name();
    let is_operation = api == Api::V3
        && ["backup", "catalog", "config", "import", "limit", "restore", "upgrade"].contains(&name);
    is_operation
        || ["cert", "init", "settings"].contains(&name)
        || insight::commands(api).iter().any(|own| own.get_name() == name)
}

/// The command line with its help laid out for a terminal.
///
/// clap has no headings for subcommands, and would repeat the global options in the help of every
/// subcommand. So both lists are rendered here, and clap's own copies are hidden.
pub(crate) fn arranged(command: Command, api: Api) -> Command {
    let (own, etcdctls) = command.get_subcommands().cloned().partition(|it| is_own(it, api));
    let list = |subcommands: Vec<Command>| {
        let list = Command::new("list").subcommands(subcommands).disable_help_subcommand(true);
        list.help_template("{subcommands}").render_help()
    };
    let template = format!(
        "{{about}}\n\n\
         {{usage-heading}} {{usage}}\n\n\
         Commands of etcdctl and etcdutl:\n\
         {}\n\
         Quorra's own commands:\n\
         {}\n\
         Options:\n\
         {{options}}\n\n\
         {}\n\
         {}\n",
        list(etcdctls),
        list(own),
        global_options(),
        paragraphs(NOTES)
    );
    command
        .help_template(template)
        .mut_args(|flag| if flag.is_global_set() { flag.hide(true) } else { flag })
        .mut_subcommands(arranged_subcommand)
}

fn arranged_subcommand(subcommand: Command) -> Command {
    let notes = match subcommand.get_after_help() {
        Some(notes) => format!("{}\n\n{SEE_GLOBAL_OPTIONS}", paragraphs(&notes.to_string())),
        None => SEE_GLOBAL_OPTIONS.to_string(),
    };
    subcommand.after_help(notes).mut_args(arranged_flag).mut_subcommands(arranged_subcommand)
}

/// Lays a flag out as the server's help does, with its default on a line of its own.
fn arranged_flag(flag: Arg) -> Arg {
    let Some(help) = flag.get_help().map(ToString::to_string) else { return flag };
    let help = match help.strip_suffix("].").and_then(|help| help.rsplit_once(" [default: ")) {
        Some((text, default)) => format!("{}.\n[default: {default}]", wrapped(text, "")),
        None => wrapped(&help, ""),
    };
    flag.help(help).next_line_help(true)
}

/// Wraps each line, except for indented ones, which are examples.
fn paragraphs(text: &str) -> String {
    let fitted = |line: &str| if line.starts_with(' ') { line.into() } else { wrapped(line, "") };
    text.lines().map(fitted).collect::<Vec<_>>().join("\n")
}

/// What `quorractl options` prints.
pub(crate) fn global_options() -> StyledStr {
    let options = Command::new("options").args(flags::global().into_iter().map(arranged_flag));
    options.disable_help_flag(true).help_template("{all-args}").render_help()
}

/// The man page.
pub(crate) fn manual() -> String {
    let mut statuses = String::from("The exit status is 0 on success.\n");
    for (subcommands, codes) in EXIT_CODES {
        statuses += &format!("\nFor {subcommands}:\n");
        for (code, meaning) in codes {
            statuses += &format!("\n{code}: {meaning}\n");
        }
    }
    Manual::of(&command(Api::V3), NOTES)
        .verbs("COMMANDS", &command(Api::V3))
        .verbs("COMMANDS OF THE V2 API", &command(Api::V2))
        .section("EXIT STATUS", &statuses)
        .see_also("quorra")
}
