//! The calls of `Lease`, but for the stream (module `keep_alive`).

use bytes::Bytes;
use quorra_core::replica::{self, LeaseTime, Read, Response as Content};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{Answer, Error, LeaseId};
use quorra_core::time::Duration;

use super::begin::{Begin, Then};
use super::errors;
use super::format::{Format, of_member};
use crate::api::View;
use crate::grpc::Status;
use crate::http::Response;
use crate::json;
use crate::proto::{self, Header, Lease};

/// The longest time that a lease is granted, in seconds (etcd).
const TTL_MAX: i64 = 9_000_000_000;
/// What is told of a lease that does not exist.
const TTL_OF_NONE: i64 = -1;

/// What a call about leases waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    /// A lease is granted or revoked, or all are listed.
    Once,
    /// How long it has left; its keys come afterwards, if they are wanted.
    Time { id: i64, keys: bool },
    /// The keys of a lease whose time is known.
    Keys(LeaseTime),
}

/// `LeaseGrant`. Whatever is too short, even what is no time at all, becomes the shortest time.
pub(super) fn grant(format: Format, body: &Bytes) -> Result<Begin, Status> {
    let proto::LeaseGrantRequest { ttl, id } = format.read(body)?;
    if ttl > TTL_MAX {
        return Err(errors::lease_too_long());
    }
    let lease = (id != 0).then_some(LeaseId(id));
    let ttl = u64::try_from(ttl).unwrap_or(0);
    Ok(Begin::Ask(replica::Request::LeaseGrant { lease, ttl }, Some(Box::new(Asked::Once))))
}

/// `LeaseRevoke`
pub(super) fn revoke(format: Format, body: &Bytes) -> Result<Begin, Status> {
    match format.read(body)? {
        proto::LeaseRequest { id: 0 } => Err(errors::of_store(Error::LeaseNotFound)),
        proto::LeaseRequest { id } => Ok(Begin::Ask(
            replica::Request::Write(Body::LeaseRevoke { lease: LeaseId(id), expired: None }),
            Some(Box::new(Asked::Once)),
        )),
    }
}

/// `LeaseTimeToLive`
pub(super) fn time_to_live(format: Format, body: &Bytes) -> Result<Begin, Status> {
    let proto::LeaseTimeToLiveRequest { id, keys } = format.read(body)?;
    let question = replica::Request::LeaseTime { lease: LeaseId(id), renews: false };
    Ok(Begin::Ask(question, Some(Box::new(Asked::Time { id, keys }))))
}

/// `LeaseLeases`
pub(super) fn list(format: Format, body: &Bytes) -> Result<Begin, Status> {
    let proto::LeaseLeasesRequest {} = format.read(body)?;
    Ok(Begin::Ask(replica::Request::Read(Read::Leases), Some(Box::new(Asked::Once))))
}

impl Then for Asked {
    fn go_on(
        self: Box<Self>,
        format: Format,
        said: Content,
        view: View<'_>,
    ) -> Result<Begin, Status> {
        let answer = |lease| Ok(Begin::Answer(format.lease(&of_member(view), lease)));
        match (*self, said) {
            (Self::Time { keys: true, .. }, Content::Lease(Some(time))) => {
                let question = replica::Request::Read(Read::LeaseKeys(time.lease));
                Ok(Begin::Ask(question, Some(Box::new(Self::Keys(time)))))
            }
            (Self::Time { .. }, Content::Lease(Some(time))) => answer(told(time)),
            (Self::Time { id, .. }, Content::Lease(None)) => answer(missing(id)),
            (Self::Keys(time), Content::V3(Ok(Answer::Range(range)))) => {
                answer(Lease { keys: range.records, ..told(time) })
            }
            (Self::Keys(time), Content::V3(Err(Error::LeaseNotFound))) => {
                answer(missing(time.lease.0))
            }
            (Self::Once, Content::Lease(Some(LeaseTime { lease, ttl, remaining }))) => {
                view.statistics.requests.lease_times.count(Duration::from_secs(ttl));
                answer(Lease { id: lease.0, ttl: remaining, ..Lease::default() })
            }
            (Self::Once, Content::Leases(leases)) => {
                Ok(Begin::Answer(format.leases(&leases, view)))
            }
            (Self::Once, Content::V3(Ok(Answer::DeleteRange { revision, .. }))) => {
                let header = Header { revision, ..of_member(view) };
                Ok(Begin::Answer(format.lease(&header, Lease::default())))
            }
            (_, Content::V3(Err(error))) => Err(errors::of_store(error)),
            (asked, said) => unreachable!("{said:?} does not answer {asked:?}"),
        }
    }
}

fn told(time: LeaseTime) -> Lease {
    let granted_ttl = i64::try_from(time.ttl).unwrap_or(i64::MAX);
    Lease { id: time.lease.0, ttl: time.remaining, granted_ttl, ..Lease::default() }
}

fn missing(id: i64) -> Lease {
    Lease { id, ttl: TTL_OF_NONE, ..Lease::default() }
}

impl Format {
    fn lease(self, header: &Header, lease: Lease) -> Response {
        self.succeeded(match self {
            Self::Grpc => proto::lease(header, lease),
            Self::Json => json::lease(header, lease),
        })
    }

    fn leases(self, leases: &[LeaseId], view: View<'_>) -> Response {
        let header = of_member(view);
        self.succeeded(match self {
            Self::Grpc => proto::leases(&header, leases),
            Self::Json => json::leases(&header, leases),
        })
    }
}
