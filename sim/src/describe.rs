//! Requests, responses and times in a few plain words, for failure reports and the output of `--brief`.

use std::fmt::{self, Debug};

use quorra_core::replica::{Read, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{Answer, Interval, Record, Write};
use quorra_core::store::{membership, v2};

use crate::history::Outcome;

/// Longer texts are cut.
const TEXT_CHARS_MAX: usize = 140;

/// A virtual time in nanoseconds, printed in seconds.
#[derive(Clone, Copy, Debug)]
pub struct Time(pub u64);

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06} s", self.0 / 1_000_000_000, self.0 / 1_000 % 1_000_000)
    }
}

/// Something that has a short description beside its `Debug` output.
pub(crate) trait Describe: Debug {
    fn describe(&self) -> String;
}

/// The start of the `Debug` output.
pub(crate) fn shortened(value: &dyn Debug) -> String {
    let text = format!("{value:?}");
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

/// A key as text.
pub(crate) fn text(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// A list of at most four items.
pub(crate) fn list(items: impl ExactSizeIterator<Item = String>) -> String {
    let more = items.len().saturating_sub(4);
    let named = items.take(4).collect::<Vec<_>>().join(", ");
    match (named.is_empty(), more) {
        (true, _) => "nothing".into(),
        (false, 0) => named,
        (false, _) => format!("{named} and {more} more"),
    }
}

impl Describe for &str {
    fn describe(&self) -> String {
        (*self).into()
    }
}

impl Describe for Interval {
    fn describe(&self) -> String {
        match self {
            Self::Key(key) => text(key),
            Self::Between(first, end) => format!("the keys from {} to {}", text(first), text(end)),
            Self::From(first) if first[..] == [0] => "all keys".into(),
            Self::From(first) => format!("the keys from {}", text(first)),
        }
    }
}

impl Describe for Record {
    fn describe(&self) -> String {
        format!("{} of revision {}", text(self.key()), self.mod_revision())
    }
}

impl Describe for Request {
    fn describe(&self) -> String {
        match self.asked() {
            Self::Read(read) => read.describe(),
            Self::Write(Body::V3(write)) => write.describe(),
            Self::Write(Body::V2(write)) => {
                let deletes =
                    matches!(write, v2::Write::Delete { .. } | v2::Write::CompareAndDelete { .. });
                let verb = if deletes { "delete" } else { "write" };
                format!("v2 {verb} of {}", text(write.path().as_bytes()))
            }
            Self::Write(Body::LeaseRevoke { lease, .. }) => format!("revoke lease {}", lease.0),
            Self::LeaseGrant { lease: Some(lease), ttl } => {
                format!("grant lease {} with a TTL of {ttl} s", lease.0)
            }
            Self::LeaseTime { lease, renews: true } => format!("renew lease {}", lease.0),
            Self::LeaseTime { lease, renews: false } => format!("get the TTL of lease {}", lease.0),
            Self::Write(body) => shortened(body),
            Self::V2Auth { change, .. } => format!("v2 auth: {}", shortened(change)),
            other => shortened(other),
        }
    }
}

impl Describe for membership::Change {
    fn describe(&self) -> String {
        match self {
            Self::Add(member) if member.is_learner => format!("add {} as a learner", member.id),
            Self::Add(member) => format!("add {}", member.id),
            Self::Promote(id) => format!("promote {id}"),
            Self::Remove(id) => format!("remove {id}"),
            other => shortened(other),
        }
    }
}

impl Describe for Read {
    fn describe(&self) -> String {
        let kind = |is_local: bool| if is_local { "serializable" } else { "linearizable" };
        match self {
            Self::V3Range { range, serializable } => {
                let past = format!(" at revision {}", range.revision);
                let past = if range.revision > 0 { past.as_str() } else { "" };
                format!("{} read of {}{past}", kind(*serializable), range.interval.describe())
            }
            Self::V3ReadTxn { serializable, .. } => {
                format!("{} read-only transaction", kind(*serializable))
            }
            Self::V2Get { get, quorum } => {
                format!("{} v2 read of {}", kind(!quorum), text(get.path.as_bytes()))
            }
            Self::Members { .. } => "list the members".into(),
            Self::Barrier => "health check".into(),
            other => shortened(other),
        }
    }
}

impl Describe for Write {
    fn describe(&self) -> String {
        match self {
            Self::Put(put) => format!("put {}", text(&put.key)),
            Self::DeleteRange(delete) => format!("delete {}", delete.interval.describe()),
            Self::Txn(_) => "transaction".into(),
            Self::Compact { revision, .. } => format!("compact to revision {revision}"),
        }
    }
}

impl Describe for Answer {
    fn describe(&self) -> String {
        let content = match self {
            Self::Range(range) => {
                let records: Vec<String> = range.records.iter().map(Describe::describe).collect();
                format!(", count {}: {}", range.count, list(records.into_iter()))
            }
            Self::DeleteRange { deleted, .. } => format!(", {deleted} deleted"),
            Self::Txn { succeeded: false, .. } => ", comparison failed".into(),
            _ => String::new(),
        };
        format!("OK at revision {}{content}", self.revision())
    }
}

impl Describe for Outcome {
    fn describe(&self) -> String {
        let response = match self {
            Self::Open => return "no response yet".into(),
            Self::Lost => return "no response".into(),
            Self::Refused(failure) => return format!("error {failure:?}"),
            Self::Answered(_, response) => &**response,
        };
        match response {
            Response::V3(Ok(answer)) => answer.describe(),
            Response::V3(Err(error)) => format!("error {error:?}"),
            Response::V2(Ok(event)) => format!("OK at v2 index {}", event.index),
            Response::V2(Err(error)) => {
                format!("error {:?} at v2 index {}", error.kind, error.index)
            }
            Response::Lease(Some(time)) => format!("OK, {} s left", time.remaining),
            Response::Lease(None) => "no such lease".into(),
            Response::Done | Response::Members(_) => "OK".into(),
            other => shortened(other),
        }
    }
}
