//! The `Cluster` service: lists and changes the members.

use quorra_core::identity::MemberId;
use quorra_core::replica::{Failure, Read, Request as ReplicaRequest, Response as Content};
use quorra_core::store::command::Body;
use quorra_core::store::membership::{self, Change, MembershipError};

use super::errors::{self, Nonsense};
use super::unary::{Context, Next, Unread, ask, unasked};
use crate::api::peer_urls;
use crate::grpc::Status;
use crate::proto::{self, Declared, ResponseHeader};

const NANOSECONDS: i64 = 1_000_000_000;
/// The size limit of a request with URLs. It bounds the memory for decoding: an empty URL takes only two
/// bytes, and the number of URLs is checked afterwards.
const URLS_BYTES_MAX: usize = 128 << 10;

pub(super) fn list(
    request: Unread<'_, proto::MemberListRequest>,
    call: Context<'_>,
) -> Next<proto::MemberListResponse> {
    let answer = |header, members| proto::MemberListResponse { header, members };
    let linearizable = request.read()?.linearizable;
    if linearizable || !call.view.replica.has_joined() {
        return members_after(ReplicaRequest::Read(Read::Members { linearizable }), answer);
    }
    let members = call.view.replica.membership().members.values();
    call.answer(answer(header(call), members.map(member).collect()))
}

fn read_urls<Q: Declared + Default>(request: &Unread<'_, Q>) -> Result<Q, Status> {
    if request.body.len() > URLS_BYTES_MAX {
        return Err(errors::of_replica(Failure::TooLarge));
    }
    request.read()
}

/// The new member's ID is a hash of its peer URLs and the current time.
pub(super) fn add(
    request: Unread<'_, proto::MemberAddRequest>,
    call: Context<'_>,
) -> Next<proto::MemberAddResponse> {
    let proto::MemberAddRequest { peer_urls, is_learner } = read_urls(&request)?;
    let peer_urls = checked(&peer_urls)?;
    let id = MemberId::of_added(&peer_urls, call.view.now.wall.0.div_euclid(NANOSECONDS));
    let (name, client_urls) = (String::new(), Vec::new());
    let added = membership::Member { id, name, peer_urls, client_urls, is_learner };
    members_after(change(Change::Add(added)), move |header, members| {
        let member = members.iter().find(|member| member.id == id.0).cloned();
        proto::MemberAddResponse { header, member, members }
    })
}

pub(super) fn remove(
    request: Unread<'_, proto::MemberRemoveRequest>,
    _: Context<'_>,
) -> Next<proto::MemberRemoveResponse> {
    let replica_request = change(Change::Remove(MemberId(request.read()?.id)));
    members_after(replica_request, |header, members| proto::MemberRemoveResponse {
        header,
        members,
    })
}

/// etcd accepts invalid URLs here, and its members then panic. Quorra refuses them, but reports an
/// unknown member first.
pub(super) fn update(
    request: Unread<'_, proto::MemberUpdateRequest>,
    call: Context<'_>,
) -> Next<proto::MemberUpdateResponse> {
    let request = read_urls(&request)?;
    let id = MemberId(request.id);
    let urls = checked(&request.peer_urls);
    if urls.is_err() && !call.view.replica.membership().members.contains_key(&id) {
        return Err(errors::of_replica(Failure::Membership(MembershipError::NotFound)));
    }
    let replica_request = change(Change::Update(id, urls?));
    members_after(replica_request, |header, members| proto::MemberUpdateResponse {
        header,
        members,
    })
}

pub(super) fn promote(
    request: Unread<'_, proto::MemberPromoteRequest>,
    _: Context<'_>,
) -> Next<proto::MemberPromoteResponse> {
    let replica_request = change(Change::Promote(MemberId(request.read()?.id)));
    members_after(replica_request, |header, members| proto::MemberPromoteResponse {
        header,
        members,
    })
}

fn checked(urls: &[String]) -> Result<Vec<String>, Status> {
    peer_urls::checked(urls).map_err(|_| Nonsense::MemberUrls.into())
}

fn change(change: Change) -> ReplicaRequest {
    ReplicaRequest::Write(Body::Membership(change))
}

/// Submits a request, and responds with the resulting member list.
fn members_after<R: Declared>(
    replica_request: ReplicaRequest,
    answer: impl FnOnce(Option<ResponseHeader>, Vec<proto::Member>) -> R + 'static,
) -> Next<R> {
    ask(replica_request, |reply, call| {
        let Content::Members(members) = reply? else { unasked() };
        call.answer(answer(header(call), members.iter().map(member).collect()))
    })
}

/// The response header, without a revision, as in etcd.
fn header(call: Context<'_>) -> Option<ResponseHeader> {
    call.header().map(|header| ResponseHeader { revision: 0, ..header })
}

fn member(member: &membership::Member) -> proto::Member {
    proto::Member {
        id: member.id.0,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}
