//! `defrag`: gives the members' unused space back to the system.

use std::io::Write;
use std::path::Path;
use std::time::Instant;

use clap::Command;
use quorra::storage::data_dir::{DataDir, is_taken_over};
use quorra_net::proto::{DefragmentRequest, DefragmentResponse};

use super::client::{CallError, Client, Kind};
use super::{ERROR, endpoint, failed};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, valued, verb};
use crate::go;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let all = boolean("cluster", "Use the endpoints of all members in the member list.");
    let stopped = valued(
        "data-dir",
        "Instead of contacting endpoints, remove unfinished files from this data directory of a \
         stopped member.",
    )
    .value_name("DIR");
    verb("defrag", "Defragment etcd members. Quorra members do not need it.", "")
        .args([all, stopped])
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    if let Some(root) = flags.text("data-dir") {
        return tidy(Path::new(root)).map_err(|reason| {
            failed(ERROR, format!("Failed to defragment etcd data[{root}] ({reason})"))
        });
    }
    let client = Client::open(flags, out)?;
    let mut failed = false;
    for client in endpoint::each(&client, flags)? {
        let (endpoint, start) = (&client.endpoints[0], Instant::now());
        let defragmented = defragment(&client);
        let took = go::duration(start.elapsed());
        match defragmented {
            Ok(()) => {
                writeln!(out, "Finished defragmenting etcd member[{endpoint}]. took {took}")?;
            }
            Err(error) => {
                failed = true;
                eprintln!("Failed to defragment etcd member[{endpoint}]. took {took}. ({error})");
            }
        }
        out.flush()?;
    }
    if failed { Err(Failure { code: ERROR, message: String::new() }) } else { Ok(()) }
}

/// Defragments the data directory of a stopped member.
///
/// The WAL and the checkpoints (Raft snapshots) have no free pages. The only space to reclaim is in
/// unfinished files, which opening the directory removes.
pub(super) fn tidy(root: &Path) -> Result<(), String> {
    if !is_taken_over(root) {
        return Err("this is not a Quorra data directory; for etcd's data, use etcdutl".into());
    }
    DataDir::open(root).map(drop).map_err(|error| error.to_string())
}

/// Defragments the client's endpoint.
pub(super) fn defragment(client: &Client) -> Result<(), CallError> {
    let method = "etcdserverpb.Maintenance/Defragment";
    client.call(method, &DefragmentRequest {}, Kind::Write).map(|_: DefragmentResponse| ())
}
