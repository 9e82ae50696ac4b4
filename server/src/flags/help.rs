//! The texts of `-h`, `--help` and `--man` that are not in the flag table.

use clap::Command;

use super::table::{self, Flag, Support};
use crate::util::manual::{Manual, wrapped};

pub(super) const ABOUT: &str =
    "Quorra is a drop-in etcd. It serves the v2 and v3 APIs on one port.";

/// What `-h` prints.
pub(super) const SHORT: &str = "\
Quorra is a drop-in etcd. It serves the v2 and v3 APIs on one port.

Start a single member, with clients on port 2379 and data in default.quorra:

  quorra

For a throwaway cluster, run: quorra dev [--members 3] [--tls] [-- COMMAND]

Start one member of a cluster (quorractl init writes these settings, with TLS):

  quorra --name infra1 --data-dir /var/lib/quorra \\
    --initial-cluster infra1=http://10.0.0.1:2380,infra2=http://10.0.0.2:2380,infra3=http://10.0.0.3:2380 \\
    --listen-peer-urls http://10.0.0.1:2380 --initial-advertise-peer-urls http://10.0.0.1:2380 \\
    --listen-client-urls http://10.0.0.1:2379 --advertise-client-urls http://10.0.0.1:2379

Quorra takes etcd's flags, ETCD_* variables and --config-file. To list all flags, run: quorra --help

To check a cluster, run quorractl doctor, or open the dashboard at http://localhost:2379/ui/.
";

/// A flag's help with its default, in lines that fit a terminal.
pub(super) fn of_flag(flag: Flag) -> String {
    match flag.default {
        "" => wrapped(flag.text, ""),
        default => format!("{}\n[default: {default}]", wrapped(flag.text, "")),
    }
}

/// What follows the flags in `--help`.
pub(super) fn notes() -> String {
    let names = |support| {
        let flags = table::all().filter(|flag| flag.support == support);
        wrapped(&flags.map(|flag| format!("--{} ", flag.name)).collect::<String>(), "  ")
    };
    format!(
        "For a throwaway cluster, see: quorra dev --help\n\
         Each flag can also be set by an environment variable: --data-dir is ETCD_DATA_DIR.\n\
         A <DURATION> is a number with a unit, such as 500ms, 30s or 1h30m.\n\
         Lists such as <URLS> are separated by commas.\n\n\
         These etcd flags are refused unless they have their default value:\n{}\n\n\
         These etcd flags are accepted, but have no effect and cause a warning:\n{}",
        names(Support::Refused),
        names(Support::Moot)
    )
}

/// The man page.
pub(super) fn manual(command: &Command) -> String {
    let statuses = "The exit status is 0 after SIGTERM or after the member was removed from the \
                    cluster, 1 if the member cannot start or continue, and 2 if the command line \
                    cannot be parsed.";
    Manual::of(command, SHORT)
        .section("NOTES", &notes().replace("\n  ", "\n"))
        .section("EXIT STATUS", statuses)
        .see_also("quorractl")
}
