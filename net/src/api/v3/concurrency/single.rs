//! The `Lock` and `Election` calls that need only one request to the replica.

use bytes::Bytes;
use quorra_core::replica::{Read, Request as ReplicaRequest, Response as Content};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{Answer, DeleteRange, Interval, Write};

use super::{queue, write};
use crate::api::v3::errors::{self, Nonsense};
use crate::api::v3::unary::{Context, Next, Unread, ask, unasked};
use crate::grpc::{Code, Status};
use crate::proto::{self, Declared, LeaderKey, ResponseHeader};

/// Deletes the key without checking that the caller holds the lock.
pub(in crate::api::v3) fn unlock(
    request: Unread<'_, proto::UnlockRequest>,
    _: Context<'_>,
) -> Next<proto::UnlockResponse> {
    let interval = Interval::Key(given(request.read()?.key)?);
    let removal = Write::DeleteRange(DeleteRange { interval, previous: false });
    ask_store(ReplicaRequest::Write(Body::V3(removal)), |header, _| {
        Ok(proto::UnlockResponse { header })
    })
}

pub(in crate::api::v3) fn proclaim(
    request: Unread<'_, proto::ProclaimRequest>,
    _: Context<'_>,
) -> Next<proto::ProclaimResponse> {
    let proto::ProclaimRequest { leader, value } = request.read()?;
    let LeaderKey { key, rev, lease, .. } = leader_of(leader)?;
    ask_store(write(queue::proclaim(&key, rev, &value, lease)), |header, answer| match answer {
        Answer::Txn { succeeded: false, .. } => Err(not_leader()),
        _ => Ok(proto::ProclaimResponse { header }),
    })
}

pub(in crate::api::v3) fn resign(
    request: Unread<'_, proto::ResignRequest>,
    _: Context<'_>,
) -> Next<proto::ResignResponse> {
    let LeaderKey { key, rev, .. } = leader_of(request.read()?.leader)?;
    ask_store(write(queue::leave(&key, rev)), |header, _| Ok(proto::ResignResponse { header }))
}

pub(in crate::api::v3) fn leader(
    request: Unread<'_, proto::LeaderRequest>,
    _: Context<'_>,
) -> Next<proto::LeaderResponse> {
    let range = queue::first(&request.read()?.name);
    ask_store(
        ReplicaRequest::Read(Read::V3Range { range, serializable: false }),
        |header, answer| {
            let Answer::Range(range) = answer else { unasked() };
            match range.records.first() {
                Some(record) => Ok(proto::LeaderResponse { header, kv: Some(record.into()) }),
                None => Err(Status::new(Code::Unknown, "election: no leader")),
            }
        },
    )
}

/// Submits a request. Its errors get the gRPC code `Unknown`, as in etcd's `Lock` and `Election` services.
fn ask_store<R: Declared + 'static>(
    replica_request: ReplicaRequest,
    then: fn(Option<ResponseHeader>, Answer) -> Result<R, Status>,
) -> Next<R> {
    ask(replica_request, move |reply, call| {
        let Content::V3(Ok(answer)) = reply.map_err(errors::without_code)? else { unasked() };
        call.answer(then(call.header_at(answer.revision()).field(), answer)?)
    })
}

fn leader_of(leader: Option<LeaderKey>) -> Result<LeaderKey, Status> {
    let missing = || Status::new(Code::Unknown, "\"leader\" field must be provided");
    let leader = leader.ok_or_else(missing)?;
    Ok(LeaderKey { key: given(leader.key)?, ..leader })
}

fn given(key: Bytes) -> Result<Bytes, Status> {
    if key.is_empty() {
        return Err(errors::without_code(Nonsense::KeyMissing.into()));
    }
    Ok(key)
}

/// The error for a `Proclaim` from a client that is not the election's leader.
fn not_leader() -> Status {
    Status::new(Code::Unknown, "election: not leader")
}
