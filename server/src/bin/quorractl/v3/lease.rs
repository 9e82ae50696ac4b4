//! `lease`: grants, renews, inspects and revokes leases.

use std::io::{self, Write};

use clap::Command;
use quorra_net::proto::{
    Declared, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, ResponseHeader,
};

use super::client::{CallError, Client, Kind, wait};
use super::keep_alive::KeepAlive;
use super::print::{Fields, Object, Out, Printable, Style, keys, list, nullable};
use super::{BAD_ARGUMENTS, BAD_CONNECTION, ERROR, failed, only};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, verb};
use crate::go;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let keys = boolean("keys", "Also print the keys that are attached to the lease.");
    let once = boolean("once", "Renew the lease once and exit.");
    Command::new("lease").about("Manage leases.").subcommands([
        verb("lease grant", "Grant a lease with a TTL of SECONDS, and print its ID.", "SECONDS"),
        verb("lease revoke", "Revoke a lease, and delete the keys that are attached to it.", "ID"),
        verb("lease timetolive", "Print the remaining TTL of a lease.", "ID").arg(keys),
        verb("lease list", "List all leases.", ""),
        verb("lease keep-alive", "Keep renewing a lease until interrupted.", "ID").arg(once),
    ])
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let style = Style::of(flags)?;
    match path[1] {
        "grant" => {
            let ttl = go::parse_int(only(flags, "lease grant command needs TTL argument")?, 10);
            let ttl = ttl.map_err(|reason| failed(BAD_ARGUMENTS, format!("bad TTL ({reason})")))?;
            let client = Client::open(flags, out)?;
            let granted = grant(&client, ttl);
            let granted = granted.map_err(|error| wrapped(&error, "failed to grant lease"))?;
            style.print(&Granted(granted), out)
        }
        "revoke" => {
            let id = id(flags, "lease revoke command needs 1 argument")?;
            let client = Client::open(flags, out)?;
            let answer = revoke(&client, id);
            let answer = answer.map_err(|error| wrapped(&error, "failed to revoke lease"))?;
            style.print(&Revoked { id, answer }, out)
        }
        "timetolive" => {
            let id = id(flags, "lease timetolive command needs lease ID as argument")?;
            let client = Client::open(flags, out)?;
            let keys = flags.is_set("keys");
            let request = LeaseTimeToLiveRequest { id, keys };
            let method = "etcdserverpb.Lease/LeaseTimeToLive";
            let answer = client.call(method, &request, Kind::Read).map_err(connection)?;
            style.print(&Remaining { answer, keys }, out)
        }
        "list" => {
            let client = Client::open(flags, out)?;
            let method = "etcdserverpb.Lease/LeaseLeases";
            let answer: LeaseLeasesResponse =
                client.call(method, &LeaseLeasesRequest {}, Kind::Read).map_err(connection)?;
            style.print(&answer, out)
        }
        _ => keep_alive(flags, style, out),
    }
}

/// Reports the error with `BAD_CONNECTION`, which is etcdctl's exit code here.
fn connection(error: CallError) -> Failure {
    Failure::of_call(&error, BAD_CONNECTION, "")
}

fn wrapped(error: &CallError, words: &str) -> Failure {
    let mut failure = Failure::of_call(error, ERROR, &format!("{words} ("));
    failure.message.insert(failure.message.len() - 1, ')');
    failure
}

fn id(flags: &Flags<'_>, complaint: &str) -> Result<i64, Failure> {
    let id = go::parse_int(only(flags, complaint)?, 16);
    let wrong = |reason| format!("bad lease ID arg ({reason}), expecting ID in Hex");
    id.map_err(|reason| failed(BAD_ARGUMENTS, wrong(reason)))
}

/// Grants a lease with an id of the server's choice.
pub(super) fn grant(client: &Client, ttl: i64) -> Result<LeaseGrantResponse, CallError> {
    let request = LeaseGrantRequest { ttl, id: 0 };
    client.call("etcdserverpb.Lease/LeaseGrant", &request, Kind::Write)
}

/// Revokes a lease.
pub(super) fn revoke(client: &Client, id: i64) -> Result<LeaseRevokeResponse, CallError> {
    client.call("etcdserverpb.Lease/LeaseRevoke", &LeaseRevokeRequest { id }, Kind::Write)
}

fn keep_alive(flags: &Flags<'_>, style: Style, out: &mut dyn Write) -> Outcome {
    let id = id(flags, "lease keep-alive command needs lease ID as argument")?;
    let client = Client::open(flags, out)?;
    let mut renewals = KeepAlive::new(&client, id);
    if flags.is_set("once") {
        let renewed = wait(renewals.renewed()).ok_or_else(|| match renewals.refusal {
            _ if renewals.is_gone => {
                failed(BAD_CONNECTION, "etcdserver: requested lease not found")
            }
            Some(refusal) => connection(refusal),
            None => {
                failed(BAD_CONNECTION, "no member has renewed the lease in time. Check --endpoints")
            }
        })?;
        return style.print(&Renewed(renewed), out);
    }
    while let Some(renewed) = wait(renewals.renewed()) {
        style.print(&Renewed(renewed), out)?;
    }
    if let Some(refusal) = renewals.refusal {
        return Err(connection(refusal));
    }
    if style.is_simple() {
        writeln!(out, "lease {id:016x} expired or revoked.")?;
    }
    Ok(())
}

/// Starts a JSON object with the header's fields at its top level, because etcd's client embeds the header in
/// the response.
fn object(header: Option<&ResponseHeader>) -> Object {
    header.map_or_else(Object::default, |header| Object::extending(header))
}

struct Granted(LeaseGrantResponse);

impl Printable for Granted {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "lease {:016x} granted with TTL({}s)", self.0.id, self.0.ttl)
    }

    fn json(&self, _: Style) -> Option<String> {
        let LeaseGrantResponse { header, id, ttl, error } = &self.0;
        let granted = object(header.as_ref()).field("ID", id).field("TTL", ttl);
        Some(granted.field("Error", go::json(error)).finish())
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        Some(fields.header(self.0.header.as_ref()).lease("ID", self.0.id).field("TTL", self.0.ttl))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.0)
    }
}

struct Renewed(LeaseKeepAliveResponse);

impl Printable for Renewed {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "lease {:016x} keepalived with TTL({})", self.0.id, self.0.ttl)
    }

    fn json(&self, _: Style) -> Option<String> {
        let LeaseKeepAliveResponse { header, id, ttl } = &self.0;
        Some(object(header.as_ref()).field("ID", id).field("TTL", ttl).finish())
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        Some(fields.header(self.0.header.as_ref()).lease("ID", self.0.id).field("TTL", self.0.ttl))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.0)
    }
}

struct Revoked {
    id: i64,
    answer: LeaseRevokeResponse,
}

impl Printable for Revoked {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "lease {:016x} revoked", self.id)
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        Some(fields.header(self.answer.header.as_ref()))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.answer)
    }
}

struct Remaining {
    answer: LeaseTimeToLiveResponse,
    /// Whether its keys were asked for.
    keys: bool,
}

impl Printable for Remaining {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        let LeaseTimeToLiveResponse { id, ttl, granted_ttl, keys, .. } = &self.answer;
        if (*granted_ttl, *ttl) == (0, -1) {
            return writeln!(out, "lease {id:016x} already expired");
        }
        write!(out, "lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)")?;
        if self.keys {
            write!(out, ", attached keys([")?;
            out.write_all(&keys.join(&b' '))?;
            write!(out, "])")?;
        }
        writeln!(out)
    }

    fn json(&self, _: Style) -> Option<String> {
        let object = object(self.answer.header.as_ref())
            .field("id", self.answer.id)
            .field("ttl", self.answer.ttl)
            .field("granted-ttl", self.answer.granted_ttl)
            .field("keys", nullable(&keys(&self.answer.keys)));
        Some(object.finish())
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let fields = fields.header(self.answer.header.as_ref()).lease("ID", self.answer.id);
        let times =
            fields.field("TTL", self.answer.ttl).field("GrantedTTL", self.answer.granted_ttl);
        Some(times.each(&self.answer.keys, |fields, key| fields.quoted("Key", key)))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.answer)
    }
}

impl Printable for LeaseLeasesResponse {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "found {} leases", self.leases.len())?;
        self.leases.iter().try_for_each(|lease| writeln!(out, "{:016x}", lease.id))
    }

    fn json(&self, _: Style) -> Option<String> {
        let leases = self.leases.iter();
        let leases = leases.map(|lease| Object::default().field("id", lease.id).finish());
        let leases: Vec<_> = leases.collect();
        Some(object(self.header.as_ref()).field("leases", list(&leases)).finish())
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let fields = fields.header(self.header.as_ref());
        Some(fields.each(&self.leases, |fields, lease| fields.lease("ID", lease.id)))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(self)
    }
}
