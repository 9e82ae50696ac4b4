//! `move-leader`: transfers leadership to another member.

use std::io::{self, Write};

use clap::Command;
use quorra::transport::grpc::policy::{self, Attempt};
use quorra_net::proto::{
    Declared, MoveLeaderRequest, MoveLeaderResponse, StatusRequest, StatusResponse,
};

use super::client::{CallError, Client, Kind, wait};
use super::print::{Out, Printable, Style, header};
use super::{BAD_ARGUMENTS, failed, only};
use crate::failure::Outcome;
use crate::flags::{Flags, verb};
use crate::go;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    verb("move-leader", "Transfer leadership to another member.", "MEMBER_ID").after_help(
        "The current leader must be among the --endpoints. MEMBER_ID is in hexadecimal.",
    )
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let target = go::parse_uint(only(flags, "move-leader command needs 1 argument")?, 16);
    let target = target.map_err(|reason| failed(BAD_ARGUMENTS, reason))?;
    let style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    if let Some((at, leader)) = wait(find_leader(&client))? {
        let request = MoveLeaderRequest { target_id: target };
        let method = "etcdserverpb.Maintenance/MoveLeader";
        let answer = client.at(&client.endpoints[at]).call(method, &request, Kind::Write)?;
        return style.print(&Moved { leader, target, answer }, out);
    }
    let endpoints: Vec<_> = client.endpoints.iter().map(ToString::to_string).collect();
    let text = format!("no leader endpoint given at [{}]", endpoints.join(" "));
    Err(failed(BAD_ARGUMENTS, text))
}

/// The index of the leader's endpoint, and its member ID.
async fn find_leader(client: &Client) -> Result<Option<(usize, u64)>, CallError> {
    // First select an endpoint that reaches a quorum: a partitioned member may still take itself for the
    // leader.
    client.select().await;
    let leader = status(client).await?.leader;
    let attempt = |at: usize| async move {
        match status(&client.at(&client.endpoints[at])).await {
            Ok(status) if header(status.header.as_ref()).member_id == leader => {
                Attempt::Done(leader)
            }
            _ => Attempt::GiveUp,
        }
    };
    let order = policy::order(client.pinned(), client.endpoints.len());
    Ok(policy::race(order, policy::PROBE_DELAY, attempt).await)
}

async fn status(client: &Client) -> Result<StatusResponse, CallError> {
    let status = client.ask("etcdserverpb.Maintenance/Status", &StatusRequest {}, Kind::Read);
    client.within(client.command_timeout(), status).await
}

struct Moved {
    leader: u64,
    target: u64,
    answer: MoveLeaderResponse,
}

impl Printable for Moved {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "Leadership transferred from {:x} to {:x}", self.leader, self.target)
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.answer)
    }
}
