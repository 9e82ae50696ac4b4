//! Compares the audit log with the calls: each has one record with the right fields, and there is no
//! other.
//!
//! Records are compared in full, so one that leaks a value or a password fails the check.

mod expectation;
mod matching;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use quorra_core::identity::MemberId;
use quorra_core::time::WallTime;
use quorra_net::host::{AuditLevel, AuditQueue};
use serde_json::{Map, Value};

use super::ledger::Ledger;
use super::peer::clock;
use crate::check::{Rule, Verdict};
use crate::fleet::machine::AuditLog;
use crate::host_workload::v2::time;
use crate::http::talk::Token;

/// The fields that say who the client is.
const CLIENT: [&str; 3] = ["identity", "identity_source", "claimed_user"];

pub(super) struct Audit {
    /// None if the member has no audit log.
    pub(super) level: Option<AuditLevel>,
    queue: Queue,
    /// The expected records, by client address and method.
    expected: BTreeMap<(String, String), Vec<Expected>>,
}

/// The record of one call, or of one watch of a stream.
struct Expected {
    call: Token,
    /// When the call was open.
    times: RangeInclusive<u64>,
    is_required: bool,
    content: Content,
}

enum Content {
    Known {
        /// The values of [`CLIENT`] that it may have.
        clients: Vec<[Value; 3]>,
        revisions: RangeInclusive<i64>,
        /// All other fields, as JSON. If several texts are listed, the record may equal any of them.
        fields: Vec<String>,
    },
    /// Only the outcome is checked, for example because the client has not seen the response.
    Outcome(&'static [&'static str]),
}

struct Record {
    time: WallTime,
    client: [Value; 3],
    revision: Option<i64>,
    outcome: Value,
    fields: String,
}

/// An audit queue that periodically claims to be full, so that the member counts records as dropped.
///
/// It keeps those records anyway, so that all can be compared. `check::audit` checks the `gap` records by
/// which the member reports the drops.
#[derive(Clone, Default)]
struct Queue(Rc<RefCell<Offered>>);

#[derive(Default)]
struct Offered {
    lines: Vec<u8>,
    offers: u64,
    is_full: bool,
}

impl AuditQueue for Queue {
    fn offer(&mut self, lines: &[u8]) -> bool {
        let mut offered = self.0.borrow_mut();
        offered.offers += 1;
        offered.is_full = offered.offers % 64 >= 62;
        offered.lines.extend_from_slice(lines);
        !offered.is_full
    }
}

impl Audit {
    pub(super) fn new(level: Option<AuditLevel>) -> Self {
        Self { level, queue: Queue::default(), expected: BTreeMap::new() }
    }

    pub(super) fn log(&self) -> AuditLog {
        let queue = self.queue.clone();
        Box::new(move || Box::new(queue.clone()))
    }

    /// Whether records were dropped, and no record says so yet.
    pub(super) fn has_open_gap(&self) -> bool {
        self.queue.0.borrow().is_full
    }

    /// The outcomes in the records about this key since the last [`Self::check`].
    pub(super) fn outcomes_of(&self, key: &str) -> Vec<Value> {
        let offered = self.queue.0.borrow();
        let records = serde_json::Deserializer::from_slice(&offered.lines).into_iter::<Value>();
        let about_key = records.flatten().filter(|it| it["ranges"][0]["key"] == key);
        about_key.map(|it| it["outcome"].clone()).collect()
    }

    /// Checks the log of a process that has ended, with no call open. `marks` lists the expected events
    /// other than requests and gaps.
    pub(super) fn check(&mut self, ledger: &Ledger, marks: &[&str]) -> Verdict {
        let (lines, mut expected) = (self.queue.0.take().lines, std::mem::take(&mut self.expected));
        let (mut records, mut found) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        let member = MemberId(ledger.member).to_string();
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            let mut fields: Map<_, _> = serde_json::from_slice(line).unwrap_or_default();
            let [at, by, event, address, method] = ["time", "member", "event", "address", "method"]
                .map(|name| fields.remove(name).and_then(|it| it.as_str().map(String::from)))
                .map(Option::unwrap_or_default);
            let Some(time) = time(&at).filter(|_| by == member) else {
                let line = String::from_utf8_lossy(line);
                return Err(Rule::Audited.broken(&format!("m0 writes the record {}", line.trim())));
            };
            match event.as_str() {
                "request" => {
                    records.entry((address, method)).or_default().push(record(time, fields));
                }
                "gap" => {}
                _ => found.push(event),
            }
        }
        Rule::Audited.require(self.level.is_none() || found == marks, || {
            format!("m0 records the events {found:?}, not {marks:?}")
        })?;
        for (key, records) in records {
            check_group(&key, &expected.remove(&key).unwrap_or_default(), &records, ledger.now)?;
        }
        expected.iter().try_for_each(|(key, expected)| check_group(key, expected, &[], ledger.now))
    }
}

fn record(time: WallTime, mut fields: Map<String, Value>) -> Record {
    let client = CLIENT.map(|name| fields.remove(name).unwrap_or_default());
    let revision = fields.remove("revision").and_then(|it| it.as_i64());
    let outcome = fields.get("outcome").cloned().unwrap_or_default();
    Record { time, client, revision, outcome, fields: canonical(fields.into()) }
}

fn canonical(mut fields: Value) -> String {
    fields.sort_all_objects();
    fields.to_string()
}

/// Matches the calls and records of one address and method. `records` must be sorted by time.
fn check_group(
    key: &(String, String),
    expected: &[Expected],
    records: &[Record],
    now: u64,
) -> Verdict {
    let (address, method) = key;
    let (mut required, mut of_calls) = (Vec::new(), Vec::new());
    let mut of_records = vec![Vec::new(); records.len()];
    for (position, call) in expected.iter().enumerate() {
        let fitting = Vec::from_iter(call.during(records).filter(|it| call.fits(&records[*it])));
        fitting.iter().for_each(|record| of_records[*record].push(position));
        if call.is_required && *call.times.end() <= now {
            required.push(call);
            of_calls.push(fitting);
        }
    }
    if let Some(position) = matching::unmatched(&of_calls, records.len()) {
        let call = required[position];
        let others = call.during(records).filter(|it| of_records[*it].is_empty());
        let others = Vec::from_iter(others.take(2).map(|it| records[it].to_string()));
        return Rule::Audited.require_at(*call.times.end(), false, || {
            format!("call {} to {method} needs the record {call}, and m0 has {others:?}", call.call)
        });
    }
    let Some(position) = matching::unmatched(&of_records, expected.len()) else { return Ok(()) };
    let record = &records[position];
    Rule::Audited.require_at((record.time.0 - clock(0).wall.0).unsigned_abs(), false, || {
        format!("no call from {address} to {method} explains the record {record} of m0")
    })
}

impl Expected {
    /// The positions of the records that were written while the call was open.
    fn during(&self, records: &[Record]) -> std::ops::Range<usize> {
        let [first, last] = [self.times.start(), self.times.end()].map(|it| clock(*it).wall);
        records.partition_point(|it| it.time < first)..records.partition_point(|it| it.time <= last)
    }

    fn fits(&self, record: &Record) -> bool {
        match &self.content {
            Content::Known { clients, revisions, fields } => {
                fields.contains(&record.fields)
                    && clients.contains(&record.client)
                    && record.revision.is_some_and(|it| revisions.contains(&it))
            }
            Content::Outcome(outcomes) => outcomes.iter().any(|it| record.outcome == *it),
        }
    }
}

impl std::fmt::Display for Expected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.content {
            Content::Known { clients, revisions, fields } => {
                let clients = Value::from_iter(clients.iter().cloned());
                write!(f, "{:.600} of {clients} at {revisions:?}", fields[0])
            }
            Content::Outcome(outcomes) => write!(f, "with one of the outcomes {outcomes:?}"),
        }
    }
}

impl std::fmt::Display for Record {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let client = Value::from(self.client.clone());
        write!(f, "{:.600} of {client} at {:?}", self.fields, self.revision)
    }
}
