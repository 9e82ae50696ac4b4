//! The calls of `Lease`, but for the stream (module `keep_alive`).

use quorra_core::replica::{LeaseTime, Read, Request as ReplicaRequest, Response as Content};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{Answer, Error, LeaseId};
use quorra_core::time::Duration;

use super::errors;
use super::format::{Format, of_member};
use super::unary::{Context, Next, Unread, ask, unasked, written};
use crate::json;
use crate::proto::{self, Header, Lease};

/// The longest time that a lease is granted, in seconds (etcd).
const TTL_MAX: i64 = 9_000_000_000;
/// The TTL that is reported for a lease that does not exist.
const TTL_OF_NONE: i64 = -1;

/// A TTL that is too short, even zero or negative, is raised to the minimum.
pub(super) fn grant(
    request: Unread<'_, proto::LeaseGrantRequest>,
    _: Context<'_>,
) -> Next<proto::LeaseGrantResponse> {
    let proto::LeaseGrantRequest { ttl, id } = request.read()?;
    if ttl > TTL_MAX {
        return Err(errors::lease_too_long());
    }
    let lease = (id != 0).then_some(LeaseId(id));
    ask(
        ReplicaRequest::LeaseGrant { lease, ttl: u64::try_from(ttl).unwrap_or(0) },
        |reply, call| {
            let Content::Lease(Some(time)) = reply? else { unasked() };
            call.view.statistics.requests.lease_times.count(Duration::from_secs(time.ttl));
            let (header, id, ttl) = (call.header(), time.lease.0, time.remaining);
            call.answer(proto::LeaseGrantResponse { header, id, ttl, error: String::new() })
        },
    )
}

pub(super) fn revoke(
    request: Unread<'_, proto::LeaseRevokeRequest>,
    _: Context<'_>,
) -> Next<proto::LeaseRevokeResponse> {
    let lease = match request.read()?.id {
        0 => return Err(errors::of_store(Error::LeaseNotFound)),
        id => LeaseId(id),
    };
    ask(ReplicaRequest::Write(Body::LeaseRevoke { lease, expired: None }), |reply, call| {
        let Content::V3(Ok(Answer::DeleteRange { revision, .. })) = reply? else { unasked() };
        let header = Header { revision, ..of_member(call.view) }.field();
        call.answer(proto::LeaseRevokeResponse { header })
    })
}

/// Requests the remaining TTL from the replica first, and then the lease's keys if the client wants them.
pub(super) fn time_to_live(
    request: Unread<'_, proto::LeaseTimeToLiveRequest>,
    _: Context<'_>,
) -> Next<proto::LeaseTimeToLiveResponse> {
    let proto::LeaseTimeToLiveRequest { id, keys } = request.read()?;
    read_lease(id, keys)
}

fn read_lease(id: i64, keys: bool) -> Next<proto::LeaseTimeToLiveResponse> {
    let lease = LeaseId(id);
    let grant = move |call: &Context<'_>| {
        call.view.replica.state().v3().lease(lease).map(|found| found.granted_at)
    };
    ask(ReplicaRequest::LeaseTime { lease, renews: false }, move |reply, call| {
        let Content::Lease(time) = reply? else { unasked() };
        let Some(time) = time else { return answer(missing(id), call) };
        if !keys {
            return answer(told(time), call);
        }
        let timed = grant(&call);
        ask(ReplicaRequest::Read(Read::LeaseKeys(lease)), move |reply, call| {
            if reply.as_ref().err() == Some(&errors::of_store(Error::LeaseNotFound)) {
                return answer(missing(id), call);
            }
            let Content::V3(Ok(Answer::Range(range))) = reply? else { unasked() };
            // If the lease has ended and its ID was granted again between the two requests, the TTL and the
            // keys belong to different leases. Start over in that case.
            if timed.is_some() && grant(&call) != timed {
                return read_lease(id, keys);
            }
            answer(Lease { keys: range.records, ..told(time) }, call)
        })
    })
}

pub(super) fn list(
    request: Unread<'_, proto::LeaseLeasesRequest>,
    _: Context<'_>,
) -> Next<proto::LeaseLeasesResponse> {
    request.read()?;
    ask(ReplicaRequest::Read(Read::Leases), |reply, call| {
        let Content::Leases(leases) = reply? else { unasked() };
        written(match call.format {
            Format::Grpc => proto::leases(&of_member(call.view), leases),
            Format::Json => json::leases(&of_member(call.view), leases),
        })
    })
}

fn answer(lease: Lease, call: Context<'_>) -> Next<proto::LeaseTimeToLiveResponse> {
    written(match call.format {
        Format::Grpc => proto::lease(&of_member(call.view), lease),
        Format::Json => json::lease(&of_member(call.view), lease),
    })
}

fn told(time: LeaseTime) -> Lease {
    let granted_ttl = i64::try_from(time.ttl).unwrap_or(i64::MAX);
    Lease { id: time.lease.0, ttl: time.remaining, granted_ttl, ..Lease::default() }
}

fn missing(id: i64) -> Lease {
    Lease { id, ttl: TTL_OF_NONE, ..Lease::default() }
}
