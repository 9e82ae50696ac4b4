//! `upgrade status` and `upgrade finalize`.

use std::io::Write;
use std::time::{Duration, Instant};

use clap::Command;
use quorra::jobs::backup::timestamp;
use quorra_core::time::WallTime;
use quorra_net::grpc::Code;
use quorra_net::proto::admin::{UpgradeMember, UpgradeRequest, UpgradeResponse};
use serde_json::{Value, json};

use super::client::{CallError, Client, Kind};
use super::replace::is_json;
use super::{ERROR, failed, none};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, verb};
use crate::go;

const POLL: Duration = Duration::from_millis(100);
/// How long `finalize` waits for members that have just restarted to connect to each other.
const PATIENCE: Duration = Duration::from_secs(3);

pub(super) fn command() -> Command {
    let status = "Print the format level, what each member supports, and when the upgrade is \
                  finalized automatically.";
    let finalize =
        "Raise the format level. Members can then no longer return to the previous version.";
    Command::new("upgrade").about("Show or finalize an upgrade of Quorra.").subcommands([
        verb("upgrade status", status, ""),
        verb("upgrade finalize", finalize, "")
            .arg(boolean("dry-run", "Check that all members are ready, and change nothing.")),
    ])
}

pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    none(flags, "this subcommand takes no arguments")?;
    let (is_json, client) = (is_json(flags)?, Client::open(flags, out)?);
    let finalizes = path[1] == "finalize";
    let is_dry = finalizes && flags.is_set("dry-run");
    let mut status = if finalizes { await_members(&client)? } else { ask(&client, false)? };
    let was_pending = is_pending(&status);
    if finalizes && !is_dry {
        status = ask(&client, true)?;
    }
    if is_json {
        return Ok(writeln!(out, "{}", to_json(&status, is_dry))?);
    }
    let level = status.supported_level;
    Ok(match (finalizes, was_pending) {
        (_, false) => {
            writeln!(out, "The cluster uses format level {level}. No upgrade is pending.")
        }
        (false, true) => print_pending(&status, out),
        _ if is_dry => writeln!(out, "Dry run: this would raise the format level to {level}."),
        _ => writeln!(out, "Finalized the upgrade. The cluster uses format level {level}."),
    }?)
}

fn is_pending(status: &UpgradeResponse) -> bool {
    status.level < status.supported_level
}

/// Asks each endpoint in turn until one runs a version that knows the request. It is safe to repeat.
fn ask(client: &Client, finalize: bool) -> Result<UpgradeResponse, Failure> {
    let call = |client: &Client| {
        client.call("quorra.Admin/Upgrade", &UpgradeRequest { finalize }, Kind::Read)
    };
    let is_old = |result: &Result<UpgradeResponse, CallError>| matches!(result, Err(CallError::Refused(refusal)) if refusal.code == Code::Unimplemented);
    let each = client.endpoints.iter().map(|endpoint| call(&client.at(endpoint)));
    let result = std::iter::once(call(client)).chain(each).find(|result| !is_old(result));
    let text = "this subcommand needs Quorra 0.3.0 or later, but the endpoint is etcd or runs an \
                older version. Upgrade it, or give an upgraded member in --endpoints";
    result.ok_or_else(|| failed(ERROR, text))?.map_err(Failure::of_admin_call)
}

/// The status, once no member prevents finalizing.
fn await_members(client: &Client) -> Result<UpgradeResponse, Failure> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let status = ask(client, false)?;
        let obstacles = status.obstacles();
        if obstacles.is_empty() || !is_pending(&status) {
            return Ok(status);
        }
        if Instant::now() >= deadline {
            let text = format!(
                "the upgrade cannot be finalized: {}. Start the new version on every member, \
                 learners included, or remove those that are gone",
                go::visible(&obstacles.join(", "))
            );
            return Err(failed(ERROR, text));
        }
        std::thread::sleep(POLL);
    }
}

fn to_json(status: &UpgradeResponse, is_dry: bool) -> Value {
    let member = |it: &UpgradeMember| {
        json!({ "id": it.id, "name": it.name, "reachable": it.supported_level > 0,
                "supported_level": it.supported_level, "running_time_ms": it.running_time,
                "finalize_after_ms": (it.finalize_after >= 0).then_some(it.finalize_after) })
    };
    let deadline = WallTime(status.deadline.saturating_mul(1_000_000));
    json!({ "level": status.level, "supported_level": status.supported_level,
            "finalized": !is_pending(status), "deadline": (deadline.0 > 0).then(|| timestamp(deadline)),
            "members": Value::from_iter(status.members.iter().map(member)),
            "waiting": status.waiting, "dry_run": is_dry })
}

fn print_pending(status: &UpgradeResponse, out: &mut dyn Write) -> std::io::Result<()> {
    let (level, supported) = (status.level, status.supported_level);
    writeln!(
        out,
        "The cluster uses format level {level}. The upgrade to level {supported} is pending."
    )?;
    for member in &status.members {
        let name = go::visible(member.label());
        match member.supported_level {
            0 => writeln!(out, "  {name} is unreachable")?,
            level => writeln!(out, "  {name} supports level {level}")?,
        }
    }
    writeln!(out, "{}", go::visible(&status.outlook()))?;
    writeln!(out, "Protections that wait for \"quorractl upgrade finalize\":")?;
    status.waiting.iter().try_for_each(|text| writeln!(out, "  {}", go::visible(text)))
}
