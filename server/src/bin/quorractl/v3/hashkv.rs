//! `hashkv`: etcdutl's equivalent of `endpoint hashkv` for a snapshot file.

use std::io::{self, Write};
use std::path::Path;

use clap::Command;
use quorra::restore::etcd::hash_history;
use quorra_core::store::v3::Hashed;

use super::print::{Fields, Object, Out, Printable, Style, Table};
use super::{ERROR, failed};
use crate::failure::Outcome;
use crate::flags::{Flags, number, verb};

/// Declares the subcommand.
pub(super) fn command() -> Command {
    verb("hashkv", "Print the hash of the key history in a snapshot file.", "FILE").arg(
        number("rev", "Hash the history up to this revision. 0 means the latest [default: 0].")
            .value_name("REVISION"),
    )
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let arguments = flags.arguments();
    let [path] = arguments[..] else {
        return Err(failed(ERROR, format!("accepts 1 arg(s), received {}", arguments.len())));
    };
    let style = Style::of(flags)?;
    let hashed = hash_history(Path::new(path), flags.number("rev"));
    style.print(&hashed.map_err(|reason| failed(ERROR, reason))?, out)
}

impl Printable for Hashed {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        row(self).print_lines(out)
    }

    fn json(&self, _: Style) -> Option<String> {
        let hash = Object::default().field("hash", self.hash).field("hashRevision", self.revision);
        Some(hash.field("compactRevision", self.compact_revision).finish())
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let hash = fields.field("Hash", self.hash).field("Hash revision", self.revision);
        Some(hash.field("Compact revision", self.compact_revision))
    }

    fn table(&self) -> Option<Table> {
        Some(row(self))
    }
}

fn row(Hashed { hash, revision, compact_revision }: &Hashed) -> Table {
    Table {
        columns: &["hash", "hash revision", "compact revision"],
        rows: vec![vec![hash.to_string(), revision.to_string(), compact_revision.to_string()]],
    }
}
