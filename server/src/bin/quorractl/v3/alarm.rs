//! `alarm`: lists and disarms alarms.

use std::io::{self, Write};

use clap::Command;
use quorra_net::proto::{
    AlarmAction, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, Declared,
};

use super::client::{Client, Kind};
use super::none;
use super::print::{Fields, Out, Printable, Style};
use crate::failure::Outcome;
use crate::flags::{Flags, verb};

/// Declares the subcommand.
pub(super) fn command() -> Command {
    Command::new("alarm").about("List or disarm alarms, such as NOSPACE.").subcommands([
        verb("alarm list", "List all active alarms.", ""),
        verb("alarm disarm", "Disarm all active alarms.", ""),
    ])
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    none(flags, &format!("alarm {} command accepts no arguments", path[1]))?;
    let style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    let method = "etcdserverpb.Maintenance/Alarm";
    let listed: AlarmResponse = client.call(
        method,
        &AlarmRequest { action: AlarmAction::GET, ..AlarmRequest::default() },
        Kind::Read,
    )?;
    if path[1] == "list" {
        return style.print(&listed, out);
    }
    // As in etcd's client, disarm each listed alarm, and merge the responses.
    let mut disarmed = AlarmResponse::default();
    for AlarmMember { member_id, alarm } in listed.alarms {
        let request = AlarmRequest { action: AlarmAction::DEACTIVATE, member_id, alarm };
        let answer: AlarmResponse = client.call(method, &request, Kind::Write)?;
        disarmed.alarms.extend(answer.alarms);
    }
    style.print(&disarmed, out)
}

/// The name of an alarm's kind.
fn name(alarm: i32) -> String {
    AlarmType::DECLARATION.name_of(alarm).map_or_else(|| alarm.to_string(), str::to_string)
}

impl Printable for AlarmResponse {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        self.alarms.iter().try_for_each(|alarm| {
            writeln!(out, "memberID:{} alarm:{}", alarm.member_id, name(alarm.alarm))
        })
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        Some(fields.header(self.header.as_ref()).each(&self.alarms, |fields, alarm| {
            fields.id("MemberID", alarm.member_id).field("AlarmType", name(alarm.alarm)).gap()
        }))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(self)
    }
}
