//! The operations below `/services`.
//!
//! An instance's *record* is the key that lists it for consumers. It may also have two *health keys*: a
//! *status* while it is registered but not listed, and a *drain key* while an operator keeps it out of
//! service. For a user who may not read the health keys, only the records are used.

use bytes::Bytes;
use quorra_core::replica::{self, Read, Request};
use quorra_core::store::v3::{self, Answer, CompareResult, Interval, Op, Range, Txn, Write};

use super::client::{ATTEMPTS_MAX, Client};
use super::conditions::compare;
use super::error::Error;
use super::keys::{Attempt, deleted_by, deletion_of, transact};
use super::ttl::{self, LeasedPut};
use super::{response, service_list};
use crate::api::v3::unary::unasked;
use crate::catalog::{self, Address, Keys, Metadata, Record, State, Status};
use crate::http::Response;

/// What a list shows.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) root: String,
    /// The root, or the prefix of one service.
    pub(super) prefix: String,
    pub(super) is_one_service: bool,
    pub(super) shows_all: bool,
    pub(super) is_for_prometheus: bool,
    /// Zero means no limit.
    pub(super) records_max: u64,
}

impl Selection {
    /// The range of health keys to read. None if the list does not depend on them.
    pub(super) fn health_keys(&self) -> Option<Interval> {
        let has_counts = !self.is_one_service && !self.is_for_prometheus;
        (self.shows_all || has_counts)
            .then(|| Interval::of_prefix(&catalog::health_key(&self.prefix).into()))
    }
}

pub(super) struct Registration {
    pub(super) keys: Keys,
    pub(super) address: Address,
    /// None keeps the metadata that the instance has.
    pub(super) metadata: Option<Metadata>,
    pub(super) ttl: u64,
}

pub(super) async fn list(
    client: &mut Client,
    keys: Interval,
    selection: Selection,
    is_stale: bool,
) -> Result<Response, Error> {
    let limit = selection.records_max;
    for _ in 0..ATTEMPTS_MAX {
        let records = client.range(Range { limit, ..Range::of(keys.clone()) }, is_stale).await?;
        let revision = records.revision;
        let health = match selection.health_keys() {
            Some(keys) => client.range(Range { limit, revision, ..Range::of(keys) }, true).await,
            None => Ok(Default::default()),
        };
        let health = match health {
            Err(Error::Compacted | Error::FutureRevision) => continue,
            Err(error) if error.is_denial() => None,
            health => Some(health?),
        };
        let body = service_list::body(selection, records, health);
        return Ok(Response { body, ..response::json(Bytes::new(), revision) });
    }
    Err(Error::Interrupted)
}

/// The keys of an instance at one revision.
struct Found {
    revision: i64,
    record: Option<v3::Record>,
    status: Option<v3::Record>,
    /// None if the caller may not read the drain key.
    is_drained: Option<bool>,
}

fn single(key: &str) -> Interval {
    Interval::Key(Bytes::copy_from_slice(key.as_bytes()))
}

impl Found {
    async fn read(client: &mut Client, keys: &Keys) -> Result<Self, Error> {
        let ranges = [&keys.record, &keys.status, &keys.drain].map(|it| Range::of(single(it)));
        let txn = Txn { success: ranges.map(Op::Range).into(), ..Txn::default() };
        match client.call(Request::Read(Read::V3ReadTxn { txn, serializable: false })).await {
            Ok(replica::Response::V3(Ok(Answer::Txn { revision, answers, .. }))) => {
                let [record, status, drain] = std::array::from_fn(|at| match &answers[at] {
                    Answer::Range(read) => read.records.first().cloned(),
                    _ => unasked(),
                });
                Ok(Self { revision, record, status, is_drained: Some(drain.is_some()) })
            }
            Ok(_) => unasked(),
            Err(error) if error.is_denial() => {
                let read = client.range(Range::of(single(&keys.record)), false).await?;
                let record = read.records.first().cloned();
                Ok(Self { revision: read.revision, record, status: None, is_drained: None })
            }
            Err(error) => Err(error),
        }
    }

    fn metadata(&self) -> Option<Metadata> {
        match &self.record {
            Some(record) => Some(Record::decode(record.value()).ok()?.metadata),
            None => Some(Status::decode(self.status.as_ref()?.value()).ok()?.metadata),
        }
    }
}

pub(super) async fn register(
    client: &mut Client,
    instance: Registration,
) -> Result<Response, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let found = Found::read(client, &instance.keys).await?;
        if let Some((revision, ttl)) = instance.store(client, &found).await? {
            let state =
                if found.is_drained == Some(true) { State::Drained } else { State::Passing };
            let fields = format!(",\"ttl\":{ttl},\"state\":\"{}\"", state.name());
            return Ok(response::written(revision, &fields));
        }
    }
    Err(Error::Interrupted)
}

impl Registration {
    /// Writes or renews the record, or the status of a drained instance. Returns the revision and the TTL,
    /// or none if the instance was drained or resumed meanwhile.
    async fn store(&self, client: &mut Client, found: &Found) -> Result<Option<(i64, u64)>, Error> {
        let Self { keys, address, metadata, ttl } = self;
        let metadata = metadata.clone().or_else(|| found.metadata()).unwrap_or_default();
        let mut record = Record::new(address.clone(), metadata.clone());
        record.is_drainable = found.is_drained.is_some();
        // Encoding validates the record. That matters for a drained instance too, which needs a valid record
        // when it is resumed.
        let record = record.encode()?;
        let is_drained = found.is_drained == Some(true);
        let (key, value, current, expected) = if is_drained {
            let status = Status::new(address.clone(), State::Passing, "", metadata).encode();
            (&keys.status, status, &found.status, CompareResult::Greater)
        } else {
            (&keys.record, record, &found.record, CompareResult::Equal)
        };
        let guard = found.is_drained.map(|_| compare(&single(&keys.drain), expected, 0));
        let unlist = Op::DeleteRange(deletion_of(&single(&keys.record)));
        let put = LeasedPut {
            key: &key.clone().into(),
            value: &value.into(),
            owner: &keys.record.clone().into(),
            ttl: *ttl,
            compares: guard.into_iter().collect(),
            also: (is_drained && found.record.is_some()).then(|| unlist.clone()),
        };
        match put.perform(client, current.as_ref(), found.revision).await {
            Ok(Attempt::Done(stored)) => Ok(Some((stored.revision, stored.ttl))),
            Ok(Attempt::Refused { .. }) => Ok(None),
            // The caller may be allowed to write the record, but not the status key. Then only delete the
            // record, so that the drained instance is not listed.
            Err(error) if is_drained && error.is_denial() => {
                match transact(client, &single(&keys.record), put.compares, vec![unlist]).await? {
                    Attempt::Done(answer) => Ok(Some((answer.revision(), *ttl))),
                    Attempt::Refused { .. } => Ok(None),
                }
            }
            Err(error) => Err(error),
        }
    }
}

async fn has_visible_status(client: &mut Client, keys: &Keys) -> Result<bool, Error> {
    match client.range(Range::of(single(&keys.status)), false).await {
        Ok(read) => Ok(!read.records.is_empty()),
        Err(error) if error.is_denial() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Deletes an instance's record and status. The drain key stays, so that the instance is still drained if it
/// restarts and registers again.
pub(super) async fn deregister(client: &mut Client, keys: Keys) -> Result<Response, Error> {
    let [record, status] = [&keys.record, &keys.status].map(|it| deletion_of(&single(it)));
    let success = vec![Op::DeleteRange(record.clone()), Op::DeleteRange(status)];
    let answer = match client.write(Write::Txn(Txn { success, ..Txn::default() })).await {
        Err(error) if error.is_denial() => {
            let answer = client.write(Write::DeleteRange(record)).await?;
            // The caller may not delete the status key. A drained instance has only that key, so it would
            // stay registered, and be listed again when it is resumed. Report the denial in that case.
            if deleted_by(&answer) == 0 && has_visible_status(client, &keys).await? {
                return Err(error);
            }
            answer
        }
        answer => answer?,
    };
    let revision = answer.revision();
    if deleted_by(&answer) == 0 {
        return Ok(response::error(&Error::NoInstance, revision));
    }
    for key in [&keys.record, &keys.status] {
        ttl::release_replaced(client, &key.clone().into(), keys.record.as_bytes(), revision).await;
    }
    Ok(response::written(revision, ",\"deleted\":1"))
}
