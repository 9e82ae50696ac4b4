//! `compaction`: forgets all history before a revision.

use std::io::Write;

use clap::Command;
use quorra_net::proto::{CompactionRequest, CompactionResponse};

use super::client::{CallError, Client, Kind};
use super::{ERROR, failed, only};
use crate::failure::Outcome;
use crate::flags::{Flags, boolean, verb};
use crate::go;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    verb("compaction", "Discard the history of all keys before a revision.", "REVISION")
        .arg(boolean("physical", "Wait until the compacted revisions have been removed."))
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let revision = only(flags, "compaction command needs 1 argument")?;
    let revision = go::parse_int(revision, 10).map_err(|reason| failed(ERROR, reason))?;
    let client = Client::open(flags, out)?;
    compact(&client, revision, flags.is_set("physical"))?;
    Ok(writeln!(out, "compacted revision {revision}")?)
}

/// Compacts, and waits until the space is free if that is wanted.
pub(super) fn compact(client: &Client, revision: i64, physical: bool) -> Result<(), CallError> {
    let request = CompactionRequest { revision, physical };
    client.call("etcdserverpb.KV/Compact", &request, Kind::Write).map(|_: CompactionResponse| ())
}
