//! `quorra.Admin`: sets, deletes and lists the limits of clients.

use quorra_core::limits::{CLIENT_LIMITS_MAX, IDENTITY_BYTES_MAX};
use quorra_core::replica::{Need, Read, Request as ReplicaRequest};
use quorra_core::store::client_limits::{Change, Limit};
use quorra_core::store::command::Body;
use quorra_core::store::v3::auth::Refusal;

use super::errors;
use super::unary::{Context, Next, Unread, ask};
use crate::grpc::{Code, Status};
use crate::proto::admin::{
    ClientLimit, LimitDeleteRequest, LimitListRequest, LimitSetRequest, LimitsResponse,
};

pub(super) fn set(request: Unread<'_, LimitSetRequest>, _: Context<'_>) -> Next<LimitsResponse> {
    let LimitSetRequest { identity, requests, bytes, watches } = request.read()?;
    change(Change { identity, limit: Some(Limit { requests, bytes, watches }) })
}

pub(super) fn delete(
    request: Unread<'_, LimitDeleteRequest>,
    _: Context<'_>,
) -> Next<LimitsResponse> {
    change(Change { identity: request.read()?.identity, limit: None })
}

/// The list is linearizable.
pub(super) fn list(request: Unread<'_, LimitListRequest>, _: Context<'_>) -> Next<LimitsResponse> {
    request.read()?;
    ask(ReplicaRequest::Read(Read::Barrier), |reply, _| {
        reply?;
        ask(ReplicaRequest::Permission(Need::Root), |reply, call| reply.and_then(|_| answer(call)))
    })
}

fn change(change: Change) -> Next<LimitsResponse> {
    if !(1..=IDENTITY_BYTES_MAX).contains(&change.identity.len()) {
        let text = format!(
            "the identity must have 1 to {IDENTITY_BYTES_MAX} bytes: give a name that \
             \"quorractl top --by client\" shows"
        );
        return Err(Status::new(Code::InvalidArgument, text));
    }
    ask(ReplicaRequest::Write(Body::ClientLimit(change)), |reply, call| match reply {
        Err(status) if status == errors::of_auth(Refusal::TooLarge) => {
            let text = format!("there are {CLIENT_LIMITS_MAX} limits already: delete one first");
            Err(Status::new(Code::ResourceExhausted, text))
        }
        reply => reply.and_then(|_| answer(call)),
    })
}

fn answer(call: Context<'_>) -> Next<LimitsResponse> {
    let limits = call.view.replica.state().client_limits().iter().map(|(identity, limit)| {
        let Limit { requests, bytes, watches } = limit;
        let (delayed, refused) = call.view.statistics.throttled.of(identity);
        ClientLimit { identity: identity.into(), requests, bytes, watches, delayed, refused }
    });
    call.answer(LimitsResponse {
        member: call.view.replica.id().to_string(),
        limits: limits.collect(),
    })
}
