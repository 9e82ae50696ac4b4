//! Checks that every response has an audit record. The simulated queue is full now and then, and a `gap`
//! record must then report how many records were dropped.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use quorra_core::replica::Response;
use quorra_net::host::AuditQueue;
use serde_json::Value;

use super::{Rule, Verdict};
use crate::history::{History, Outcome};

/// Only one member is audited, so that each run also has members without an audit log.
pub(crate) const SEAT: usize = 0;

#[derive(Clone, Debug, Default)]
pub(crate) struct Audit(Rc<RefCell<Seen>>);

#[derive(Debug, Default)]
struct Seen {
    /// How many records of successful requests were queued or dropped, keyed by (is v2, revision).
    successes: BTreeMap<(bool, u64), u64>,
    mistake: Option<String>,
}

/// The queue of one process.
struct Queue {
    audit: Audit,
    offers: u64,
    /// How many records were dropped since the queue last had room.
    dropped: u64,
}

impl AuditQueue for Queue {
    fn offer(&mut self, lines: &[u8]) -> bool {
        let (mut seen, mut records, mut gap) = (self.audit.0.borrow_mut(), 0, 0);
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            let record: Value = serde_json::from_slice(line).expect("each audit line is JSON");
            gap += record["dropped"].as_u64().unwrap_or(0);
            records += u64::from(record["event"] != "gap");
            if let Some(revision) =
                record["revision"].as_u64().filter(|_| record["outcome"] == "ok")
            {
                let is_v2 = record["method"].as_str().is_some_and(|it| it.contains("/v2/"));
                *seen.successes.entry((is_v2, revision)).or_default() += 1;
            }
        }
        if gap != self.dropped {
            seen.mistake =
                Some(format!("m{SEAT} dropped {} records, and reports {gap}", self.dropped));
        }
        self.offers += 1;
        let has_room = self.offers % 16 < 13;
        self.dropped = if has_room { 0 } else { self.dropped + records };
        has_room
    }
}

impl Audit {
    /// The queue for a new process.
    pub(crate) fn queue(&self) -> Box<dyn AuditQueue> {
        Box::new(Queue { audit: self.clone(), offers: 0, dropped: 0 })
    }

    /// Matches each successful read and write with a record of its own.
    pub(crate) fn check(&self, history: &History) -> Verdict {
        let Seen { mut successes, mistake } = self.0.take();
        Rule::Audited.require(mistake.is_none(), || mistake.unwrap_or_default())?;
        for operation in history.operations().iter().filter(|it| it.seat == SEAT) {
            let Outcome::Answered(_, response) = &operation.outcome else { continue };
            let key = match &**response {
                Response::V3(Ok(answer)) => (false, answer.revision().unsigned_abs()),
                Response::V2(Ok(event)) => (true, event.index),
                _ => continue,
            };
            let left = successes.entry(key).or_default();
            Rule::Audited.require_at(operation.ended, *left > 0, || {
                format!(
                    "m{SEAT} answers call {} at revision {} without a record",
                    operation.call, key.1
                )
            })?;
            *left -= 1;
        }
        Ok(())
    }
}
