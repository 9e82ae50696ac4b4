//! `move-leader`: hands leadership over to another member.

use std::io::{self, Write};

use clap::Command;
use quorra_net::proto::{
    Declared, MoveLeaderRequest, MoveLeaderResponse, StatusRequest, StatusResponse,
};

use super::client::{Client, Kind};
use super::print::{Out, Printable, Style, header};
use super::{BAD_ARGUMENTS, failed, only};
use crate::failure::Outcome;
use crate::flags::{Flags, verb};
use crate::go;

/// The verb.
pub(super) fn command() -> Command {
    verb("move-leader", "Transfer leadership to another member.", "MEMBER_ID").after_help(
        "The current leader must be among the --endpoints. MEMBER_ID is in hexadecimal.",
    )
}

/// Performs it.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let target = go::parse_uint(only(flags, "move-leader command needs 1 argument")?, 16);
    let target = target.map_err(|reason| failed(BAD_ARGUMENTS, reason))?;
    let style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    for endpoint in &*client.endpoints {
        let client = client.at(endpoint);
        let status: StatusResponse =
            client.call("etcdserverpb.Maintenance/Status", &StatusRequest {}, Kind::Read)?;
        let leader = status.leader;
        if header(status.header.as_ref()).member_id == leader {
            let request = MoveLeaderRequest { target_id: target };
            let method = "etcdserverpb.Maintenance/MoveLeader";
            let answer = client.call(method, &request, Kind::Write)?;
            return style.print(&Moved { leader, target, answer }, out);
        }
    }
    let endpoints: Vec<_> = client.endpoints.iter().map(ToString::to_string).collect();
    let text = format!("no leader endpoint given at [{}]", endpoints.join(" "));
    Err(failed(BAD_ARGUMENTS, text))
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
