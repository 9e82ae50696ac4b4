//! The operations below `/kv`.

use bytes::Bytes;
use quorra_core::store::v3::{
    Answer, Compare, DeleteRange, Interval, LeaseId, Op, Put, Range, Record, Txn, Write,
};

use super::client::{ATTEMPTS_MAX, Client};
use super::conditions::{self, Conditions};
use super::error::{Error, shown};
use super::ttl::{self, LeasedPut};
use super::{key_list, response};
use crate::api::v3::unary::unasked;
use crate::http::Response;

/// Which part of a prefix is listed. Zero means the current revision, and no limit.
pub(super) struct Page {
    pub(super) revision: i64,
    pub(super) limit: u64,
    pub(super) after: Option<Bytes>,
    pub(super) keys_only: bool,
}

/// The result of a conditional write.
pub(super) enum Attempt<T> {
    Done(T),
    /// A comparison has failed while the store and the key had these revisions.
    Refused {
        revision: i64,
        mod_revision: i64,
    },
}

pub(super) fn put_of(key: &Bytes, value: &Bytes, lease: Option<LeaseId>) -> Put {
    Put { key: key.clone(), value: Some(value.clone()), lease: Some(lease), previous: false }
}

pub(super) fn deletion_of(keys: &Interval) -> DeleteRange {
    DeleteRange { interval: keys.clone(), previous: false }
}

/// How many keys a write has deleted.
pub(super) fn deleted_by(answer: &Answer) -> u64 {
    match answer {
        Answer::DeleteRange { deleted, .. } => *deleted,
        Answer::Txn { answers, .. } => answers.iter().map(deleted_by).sum(),
        _ => 0,
    }
}

fn start_of(keys: &Interval) -> &Bytes {
    let (Interval::Key(start) | Interval::From(start) | Interval::Between(start, _)) = keys;
    start
}

fn missing(key: &Interval, revision: i64) -> Response {
    response::error(&Error::NoKey(shown(start_of(key))), revision)
}

pub(super) async fn get(
    client: &mut Client,
    key: Interval,
    revision: i64,
    is_stale: bool,
    conditions: &Conditions,
) -> Result<Response, Error> {
    let read = client.range(Range { revision, ..Range::of(key.clone()) }, is_stale).await?;
    let Some(record) = read.records.first() else { return Ok(missing(&key, read.revision)) };
    let tag = record.mod_revision();
    Ok(match (conditions.matches(tag), conditions.hold(tag)) {
        (false, _) => response::error(&Error::Precondition(tag), read.revision),
        (true, false) => response::tagged(response::empty(304, read.revision), tag),
        (true, true) => response::tagged(response::value(record, read.revision), tag),
    })
}

pub(super) async fn list(
    client: &mut Client,
    keys: Interval,
    Page { revision, limit, after, keys_only }: Page,
    is_stale: bool,
) -> Result<Response, Error> {
    let mut range = Range { revision, limit, keys_only, ..Range::of(keys) };
    if let Some(next) = after.map(|key| Bytes::from([&key[..], &[0]].concat())) {
        match &mut range.interval {
            // `after` is past the end of the range, so the page is empty. Still send a count-only read, so
            // that the permission is checked.
            Interval::Between(_, end) if next >= *end => {
                (range.count_only, range.limit) = (true, 0);
            }
            Interval::Between(start, _) | Interval::From(start) if next > *start => *start = next,
            _ => {}
        }
    }
    let read = client.range(range, is_stale).await?;
    let (current, listed) = (read.revision, if revision > 0 { revision } else { read.revision });
    Ok(Response { body: key_list::body(read, listed), ..response::json(Bytes::new(), current) })
}

pub(super) async fn put(
    client: &mut Client,
    key: Bytes,
    value: Bytes,
    conditions: &Conditions,
) -> Result<Response, Error> {
    let put = put_of(&key, &value, None);
    let revision = if conditions.is_empty() {
        client.write(Write::Put(put)).await?.revision()
    } else {
        let key = Interval::Key(key.clone());
        match Box::pin(write_if(client, &key, conditions, Op::Put(put))).await? {
            Attempt::Done(answer) => answer.revision(),
            Attempt::Refused { revision, mod_revision } => {
                return Ok(response::error(&Error::Precondition(mod_revision), revision));
            }
        }
    };
    if client.port.facts().has_leases {
        Box::pin(ttl::release_replaced(client, &key, &key, revision)).await;
    }
    Ok(response::tagged(response::written(revision, ""), revision))
}

pub(super) async fn put_with_ttl(
    client: &mut Client,
    key: Bytes,
    value: Bytes,
    ttl: u64,
    conditions: &Conditions,
) -> Result<Response, Error> {
    let interval = Interval::Key(key.clone());
    for _ in 0..ATTEMPTS_MAX {
        let read = client.range(Range::of(interval.clone()), false).await?;
        let current = read.records.first();
        let seen = current.map_or(0, Record::mod_revision);
        if !conditions.hold(seen) {
            // A user without write permission must get 403, whatever the key's state. To check that
            // permission, submit a put under a condition that never holds.
            let put = vec![Op::Put(put_of(&key, &Bytes::new(), None))];
            transact(client, &interval, vec![conditions::never(&interval)], put).await?;
            return Ok(response::error(&Error::Precondition(seen), read.revision));
        }
        let compares = conditions.compares(&interval, seen);
        let put = LeasedPut { key: &key, value: &value, owner: &key, ttl, compares, also: None };
        match put.perform(client, current, read.revision).await? {
            Attempt::Done(put) => {
                let response = response::written(put.revision, &format!(",\"ttl\":{}", put.ttl));
                return Ok(response::tagged(response, put.mod_revision));
            }
            Attempt::Refused { mod_revision, .. } if conditions.hold(mod_revision) => {}
            Attempt::Refused { revision, mod_revision } => {
                return Ok(response::error(&Error::Precondition(mod_revision), revision));
            }
        }
    }
    Err(Error::Interrupted)
}

pub(super) async fn delete(
    client: &mut Client,
    keys: Interval,
    conditions: &Conditions,
) -> Result<Response, Error> {
    let deletion = deletion_of(&keys);
    let answer = if conditions.is_empty() {
        client.write(Write::DeleteRange(deletion)).await?
    } else {
        match Box::pin(write_if(client, &keys, conditions, Op::DeleteRange(deletion))).await? {
            Attempt::Done(answer) => answer,
            // Conditions do not apply to a request that would fail anyway (RFC 9110, 13.2.1).
            Attempt::Refused { revision, mod_revision: 0 } => return Ok(missing(&keys, revision)),
            Attempt::Refused { revision, mod_revision } => {
                return Ok(response::error(&Error::Precondition(mod_revision), revision));
            }
        }
    };
    let (revision, deleted) = (answer.revision(), deleted_by(&answer));
    match &keys {
        Interval::Key(_) if deleted == 0 => return Ok(missing(&keys, revision)),
        Interval::Key(key) => Box::pin(ttl::release_replaced(client, key, key, revision)).await,
        _ if deleted > 0 && client.port.facts().has_leases => {
            Box::pin(ttl::release_deleted(client, keys.clone(), revision)).await;
        }
        _ => {}
    }
    Ok(response::written(revision, &format!(",\"deleted\":{deleted}")))
}

async fn write_if(
    client: &mut Client,
    key: &Interval,
    conditions: &Conditions,
    write: Op,
) -> Result<Attempt<Answer>, Error> {
    let mut seen = 0;
    for _ in 0..ATTEMPTS_MAX {
        match transact(client, key, conditions.compares(key, seen), vec![write.clone()]).await? {
            Attempt::Refused { mod_revision, .. } if conditions.hold(mod_revision) => {
                seen = mod_revision;
            }
            attempt => return Ok(attempt),
        }
    }
    Err(Error::Interrupted)
}

/// Performs `success` if the comparisons hold, and otherwise reads the revision of `key`.
pub(super) async fn transact(
    client: &mut Client,
    key: &Interval,
    compares: Vec<Compare>,
    success: Vec<Op>,
) -> Result<Attempt<Answer>, Error> {
    let failure = vec![Op::Range(Range { keys_only: true, ..Range::of(key.clone()) })];
    match client.write(Write::Txn(Txn { compares, success, failure })).await? {
        Answer::Txn { succeeded: false, revision, answers } => {
            let [Answer::Range(read)] = &answers[..] else { unasked() };
            let mod_revision = read.records.first().map_or(0, Record::mod_revision);
            Ok(Attempt::Refused { revision, mod_revision })
        }
        answer => Ok(Attempt::Done(answer)),
    }
}
