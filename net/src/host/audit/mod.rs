//! The audit log: one line of JSON for each request.
//!
//! The driver, which does the member's I/O, writes the log from a queue. The lines of a turn (one event-loop
//! iteration) are offered to that queue before the turn's responses are sent. If the queue is full they are
//! dropped and counted, and the next lines begin with a `gap` record that says so.

mod nesting;
mod record;

use bytes::{BufMut, BytesMut};
use quorra_core::identity::MemberId;
use quorra_core::plant::Bug;
use quorra_core::time::WallTime;
use serde::Serialize;

pub(super) use self::record::Record;
use super::identity::{Client, Source};
use crate::api::v2::json::put_time;

/// Lines are offered before the end of a turn once they are this long.
const BATCH_BYTES: usize = 256 << 10;

/// `--audit-level`. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditLevel {
    /// Logins, administration, snapshots, and every denied request.
    Admin,
    /// Changes of keys and leases.
    Writes,
    /// Reads, new watches and keep-alive streams.
    All,
}

/// A bounded queue in memory, from which the driver writes the audit log.
pub trait AuditQueue {
    /// Takes whole lines, all of them or none. It must not wait for I/O.
    fn offer(&mut self, lines: &[u8]) -> bool;
}

pub(super) struct AuditLog {
    level: AuditLevel,
    queue: Box<dyn AuditQueue>,
    member: MemberId,
    lines: Vec<u8>,
    /// The number of records in `lines`.
    records: u64,
    /// The cached prefix of all lines with this timestamp.
    start: (WallTime, BytesMut),
    /// The time of the first dropped record and the number dropped, until a `gap` record reports them.
    gap: Option<(WallTime, u64)>,
    /// The records that were queued, and dropped, since the member started.
    pub(super) totals: (u64, u64),
}

impl AuditLog {
    pub(super) fn new(level: AuditLevel, queue: Box<dyn AuditQueue>, member: MemberId) -> Self {
        Self {
            level,
            queue,
            member,
            lines: Vec::new(),
            records: 0,
            start: Default::default(),
            gap: None,
            totals: (0, 0),
        }
    }

    fn start(&mut self, now: WallTime) -> &[u8] {
        let (time, text) = &mut self.start;
        if std::mem::replace(time, now) != now || text.is_empty() {
            text.clear();
            text.put_slice(b"{\"time\":\"");
            put_time(text, now);
            text.put_slice(format!("\",\"member\":\"{}\"", self.member).as_bytes());
        }
        text
    }

    fn push(&mut self, now: WallTime, event: &'static str, put_fields: impl FnOnce(&mut Vec<u8>)) {
        self.start(now);
        self.lines.put_slice(&self.start.1);
        put_word(&mut self.lines, "event", event);
        put_fields(&mut self.lines);
        self.lines.put_slice(b"}\n");
        self.records += 1;
        if self.lines.len() >= BATCH_BYTES {
            self.flush(now);
        }
    }

    /// Records that the member starts or stops. A start without a stop before it shows a crash.
    pub(super) fn mark(&mut self, now: WallTime, event: &'static str) {
        self.push(now, event, |_| {});
        self.flush(now);
    }

    pub(super) fn write(&mut self, now: WallTime, record: &Record, client: Client<'_>) {
        if record.level() > self.level || (Bug::UnauditedResponse.is_planted() && self.records > 0)
        {
            return;
        }
        self.push(now, "request", |out| {
            let source = match client.source {
                Source::User => "user",
                Source::Certificate => "certificate",
                Source::Address => "address",
            };
            put(out, "identity", client.identity);
            put_word(out, "identity_source", source);
            put(out, "address", client.address);
            client.claimed.iter().for_each(|user| put(out, "claimed_user", user));
            record.put(out);
        });
    }

    pub(super) fn flush(&mut self, now: WallTime) {
        if self.records == 0 {
            return;
        }
        let records = std::mem::take(&mut self.records);
        if self.offer(now) {
            self.totals.0 += records;
        } else {
            self.totals.1 += records;
            self.gap.take_if(|_| Bug::UndercountedGap.is_planted());
            self.gap.get_or_insert((now, 0)).1 += records;
        }
    }

    /// Records a gap even if no request follows it.
    pub(super) fn tick(&mut self, now: WallTime) {
        if self.gap.is_some() && self.records == 0 {
            self.offer(now);
        }
    }

    fn offer(&mut self, now: WallTime) -> bool {
        if let Some((since, dropped)) = self.gap {
            let (mut line, mut time) = (self.start(now).to_vec(), BytesMut::new());
            put_time(&mut time, since);
            put(&mut line, "event", "gap");
            put(&mut line, "since", String::from_utf8_lossy(&time));
            put(&mut line, "dropped", dropped);
            self.lines = [&line, &b"}\n"[..], &self.lines].concat();
        }
        let is_taken = self.queue.offer(&self.lines);
        self.gap.take_if(|_| is_taken);
        self.lines.clear();
        is_taken
    }
}

/// Appends text that is JSON already. Inlining lets constant parts be copied without a call.
#[inline(always)]
fn put_raw<const N: usize>(out: &mut Vec<u8>, parts: [&str; N]) {
    for part in parts {
        out.extend_from_slice(part.as_bytes());
    }
}

/// Like [`put`], for a constant string that needs no escaping.
#[inline(always)]
fn put_word(out: &mut Vec<u8>, name: &str, word: &'static str) {
    put_raw(out, [",\"", name, "\":\"", word, "\""]);
}

/// Appends a field that is not the first of its object.
#[inline(always)]
fn put(out: &mut Vec<u8>, name: &str, value: impl Serialize) {
    put_raw(out, [",\"", name, "\":"]);
    serde_json::to_writer(out, &value).expect("text and numbers can be written to memory");
}
