//! The WAL hangs for longer than the request timeout, so writes end without a known result.
//!
//! Afterwards the store shows which of them were applied. Neither a response nor an audit record may
//! have claimed anything else.

use quorra_core::disk::Lane;
use quorra_core::store::v2::Path;
use quorra_net::host::AuditLevel;

use super::clients::{Clients, Progress, put};
use crate::api_workload::audit::Audit;
use crate::api_workload::{SECOND, v2};
use crate::chance::{Chance, nanos};
use crate::check::{Rule, Verdict};
use crate::faults::Fault;
use crate::http::habits::Habits;
use crate::http::protocol::Talk;
use crate::http::talk::{Call, Token};

const WRITES: usize = 12;

/// A put of a key that nothing else writes. In v2, it also creates a directory of its own.
struct Write {
    key: String,
    token: Token,
    /// The client has given up before the response.
    is_canceled: bool,
}

pub(super) fn run(clients: &mut Clients<'_>, audit: &Audit, chance: &mut Chance) -> Verdict {
    let fleet = &mut clients.server.fleet;
    let timeout = 5 * SECOND + 2 * nanos(fleet.swarm.knobs.election_timeout);
    fleet.trace.count("trials with timed-out writes");
    fleet.trace.strike(Fault::SlowDisk);
    fleet.set_disk_hung(0, &[Lane::Log]);
    let mut writes = Vec::new();
    for number in 0..WRITES {
        let mut write = Write::send(format!("/late-{number}/key"), clients, chance);
        clients.wait(chance.between(SECOND / 100, SECOND))?;
        let call = &clients.calls[&write.token];
        if call.progress == Progress::Open && chance.per_mille(200) {
            write.is_canceled = clients.talk(call.connection).cancel(write.token);
        }
        writes.push(write);
    }
    clients.wait(chance.between(timeout / 2, timeout))?;
    clients.server.fleet.set_disk_hung(0, &[]);
    clients.wait(2 * SECOND)?;
    clients.require_success(&put("recovered", 1).call(None))?;
    writes.iter().try_for_each(|write| write.check(clients, audit, timeout))
}

impl Write {
    fn send(key: String, clients: &mut Clients<'_>, chance: &mut Chance) -> Self {
        let call = match chance.index(5) {
            0 => v2::Request::new("PUT", &key, "value", "v").call(true),
            1 => {
                let (target, body) = (format!("/kv?key={key}"), "v".into());
                Call { method: "PUT", target, media: "text/plain", authorization: None, body }
            }
            2 => put(key.clone(), 1).call(Some(chance)),
            _ => put(key.clone(), 1).call(None),
        };
        let timeout = chance.pick(&[None, None, Some("2S")]);
        let connection = clients.connect(Talk::http2(Habits { timeout, ..Habits::draw(chance) }));
        Self { key, token: clients.send(connection, &call), is_canceled: false }
    }

    fn check(&self, clients: &Clients<'_>, audit: &Audit, timeout: u64) -> Verdict {
        let (key, call) = (&self.key, &clients.calls[&self.token]);
        let state = clients.server.replica().state();
        let directory = Path::clean(key.trim_end_matches("/key").as_bytes());
        let is_applied = state.v2().bytes_below(&directory).is_some()
            || state.v3().records_at(state.revision()).any(|it| it.key() == key.as_bytes());
        let describe = || {
            let effect = if is_applied { "applied" } else { "not applied" };
            format!("the put of {key} at m0 was {effect}, and is {}", call.describe())
        };
        if !self.is_canceled {
            let due = call.sent + timeout + SECOND;
            let is_in_time = matches!(call.progress, Progress::Complete(time) if time <= due);
            Rule::Answered.require(is_in_time, describe)?;
            let is_unknown = call.response.status == 504
                || ["timed out", "deadline exceeded"].iter().any(|it| call.response.has_error(it));
            let rule = if is_applied { Rule::AppliedOnce } else { Rule::KeptWrite };
            rule.require(is_unknown || call.has_succeeded() == is_applied, describe)?;
        }
        if audit.level < Some(AuditLevel::Writes) {
            return Ok(());
        }
        let outcomes = audit.outcomes_of(key);
        let is_true = match &outcomes[..] {
            [outcome] if call.has_succeeded() => outcome == "ok",
            [outcome] => outcome == "unknown" || !is_applied && outcome != "ok",
            _ => false,
        };
        Rule::Audited.require(is_true, || format!("{}, with the records {outcomes:?}", describe()))
    }
}
