//! Encodes v3 lease requests for gRPC, and decodes the responses.
//!
//! `LeaseKeepAlive` is a bidirectional stream, but is used like a unary call: a client that sends one
//! message and half-closes gets one response and the trailers.

use bytes::Bytes;
use prost::Message;
use quorra_core::replica::{LeaseTime, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{Error, LeaseId};
use quorra_net::proto;

use crate::check::Violation;
use crate::history::Outcome;

/// The gRPC method and message of a lease request, or `None` for other requests.
pub(super) fn question(request: &Request) -> Option<(&'static str, Vec<u8>)> {
    Some(match request {
        Request::LeaseGrant { lease, ttl } => {
            let ttl = i64::try_from(*ttl).expect("no lease is long");
            let id = lease.map_or(0, |lease| lease.0);
            ("Lease/LeaseGrant", proto::LeaseGrantRequest { ttl, id }.encode_to_vec())
        }
        Request::Write(Body::LeaseRevoke { lease, expired: None }) => {
            ("Lease/LeaseRevoke", proto::LeaseRevokeRequest { id: lease.0 }.encode_to_vec())
        }
        Request::LeaseTime { lease, renews: true } => {
            ("Lease/LeaseKeepAlive", proto::LeaseKeepAliveRequest { id: lease.0 }.encode_to_vec())
        }
        Request::LeaseTime { lease, renews: false } => (
            "Lease/LeaseTimeToLive",
            proto::LeaseTimeToLiveRequest { id: lease.0, keys: false }.encode_to_vec(),
        ),
        _ => return None,
    })
}

/// Decodes the response to a lease request.
///
/// # Errors
/// If no correct member could send this response.
pub(super) fn answer(request: &Request, message: Bytes) -> Result<Outcome, Violation> {
    // The fields of the other lease responses are a prefix of this message's fields.
    let answer = proto::LeaseTimeToLiveResponse::decode(message);
    let answer = answer.map_err(|error| Violation(format!("{request:?}: {error}")))?;
    let lease = LeaseId(answer.id);
    let seconds = |ttl: i64| u64::try_from(ttl).unwrap_or(0);
    let response = match request {
        Request::LeaseGrant { .. } => {
            let (ttl, remaining) = (seconds(answer.ttl), answer.ttl);
            Response::Lease(Some(LeaseTime { lease, ttl, remaining }))
        }
        // The TTL is zero for a missing lease, and the full granted TTL for a renewed one.
        Request::LeaseTime { renews: true, .. } => {
            let (ttl, remaining) = (seconds(answer.ttl), answer.ttl);
            Response::Lease((ttl > 0).then_some(LeaseTime { lease, ttl, remaining }))
        }
        Request::LeaseTime { renews: false, .. } => {
            let (ttl, remaining) = (seconds(answer.granted_ttl), answer.ttl);
            Response::Lease((ttl > 0).then_some(LeaseTime { lease, ttl, remaining }))
        }
        _ => Response::Done,
    };
    Ok(Outcome::Answered(Default::default(), Box::new(response)))
}

/// Decodes a lease error of the store, or returns `None` for other errors.
pub(super) fn refusal(status: &str, text: &str) -> Option<Outcome> {
    let error = match (status, text) {
        ("5", "etcdserver: requested lease not found") => Error::LeaseNotFound,
        ("9", "etcdserver: lease already exists") => Error::LeaseExists,
        _ => return None,
    };
    Some(Outcome::Answered(Default::default(), Box::new(Response::V3(Err(error)))))
}
