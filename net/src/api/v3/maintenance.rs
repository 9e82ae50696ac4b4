//! The calls of `Maintenance`: how the member is, and what operators do about it.

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::replica::{Read, Request as Question};
use quorra_core::store::alarm::{Alarm, Change, Kind};
use quorra_core::store::command;
use quorra_core::store::v3::Hashed;

use super::Method;
use super::begin::Begin;
use super::format::{Format, framed, message, of_member};
use crate::api::VERSION;
use crate::api::View;
use crate::grpc::Status;
use crate::http::{Body, Response};
use crate::json;
use crate::proto;

/// `AlarmRequest.action`
const ACTIVATE: i32 = 1;
const DEACTIVATE: i32 = 2;
/// `AlarmType`
const NOSPACE: i32 = 1;
const CORRUPT: i32 = 2;

/// `Status`
pub(super) fn status(format: Format, body: &Bytes, view: View<'_>) -> Result<Response, Status> {
    let proto::StatusRequest {} = format.read(body)?;
    let header = of_member(view);
    let mut status = member_status(view);
    Ok(match format {
        Format::Grpc => {
            status.header = message(&header);
            framed(&status)
        }
        Format::Json => format.succeeded(Body::Full(json::status(&header, &status))),
    })
}

/// Sizes are told in whole pages, as of etcd's file: monitoring divides by them. All of it is in use:
/// there is nothing to defragment.
fn member_status(view: View<'_>) -> proto::StatusResponse {
    const PAGE_BYTES: u64 = 4096;
    let pages = |bytes: u64| bytes.div_ceil(PAGE_BYTES).max(1) * PAGE_BYTES;
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let status = view.replica.status();
    let in_use = pages(status.counted_bytes);
    let no_leader = status.leader.is_none().then(|| "etcdserver: no leader".to_string());
    let alarms = view.replica.state().alarms().iter().map(|alarm| {
        let name = if alarm.kind == Kind::Corrupt { "CORRUPT" } else { "NOSPACE" };
        format!("memberID:{} alarm:{name}", alarm.member.0)
    });
    let quota = view.options.quota_bytes.map_or(-1, bytes);
    let target = view.replica.state().downgrade().target();
    proto::StatusResponse {
        header: None,
        version: VERSION.to_string(),
        db_size: bytes(in_use),
        leader: status.leader.map_or(0, |leader| leader.0),
        raft_index: status.commit_index.0,
        raft_term: status.term.0,
        raft_applied_index: status.applied_index.0,
        errors: no_leader.into_iter().chain(alarms).collect(),
        db_size_in_use: bytes(in_use),
        is_learner: status.is_learner,
        storage_version: view.replica.cluster_version().unwrap_or_default().to_string(),
        db_size_quota: quota,
        downgrade_info: Some(proto::DowngradeInfo {
            enabled: target.is_some(),
            target_version: target.unwrap_or_default().to_string(),
        }),
    }
}

/// `Defragment`: nothing is ever so scattered here that somebody would have to wait for order.
pub(super) fn defragment(format: Format, body: &Bytes) -> Result<Response, Status> {
    let proto::Empty {} = format.read(body)?;
    Ok(empty(format))
}

/// `Alarm`. One of no kind is neither raised nor disarmed.
pub(super) fn alarm(format: Format, body: &Bytes, view: View<'_>) -> Result<Begin, Status> {
    let request: proto::AlarmRequest = format.read(body)?;
    let kind = match request.alarm {
        NOSPACE => Some(Kind::NoSpace),
        CORRUPT => Some(Kind::Corrupt),
        _ => None,
    };
    let member = MemberId(request.member_id);
    Ok(match (request.action, kind.map(|kind| Alarm { kind, member })) {
        (ACTIVATE, Some(alarm)) => {
            Begin::Ask(Question::Write(command::Body::Alarm(Change::Raise(alarm))), None)
        }
        (DEACTIVATE, Some(alarm)) => {
            Begin::Ask(Question::Write(command::Body::Alarm(Change::Disarm(alarm))), None)
        }
        (ACTIVATE | DEACTIVATE, None) => Begin::Answer(alarms(format, &[], view)),
        _ => Begin::Ask(Question::Read(Read::Alarms(kind)), None),
    })
}

/// The answer to it.
pub(super) fn alarms(format: Format, alarms: &[Alarm], view: View<'_>) -> Response {
    let header = of_member(view);
    let alarms = alarms.iter().map(|alarm| proto::AlarmMember {
        member_id: alarm.member.0,
        alarm: if alarm.kind == Kind::Corrupt { CORRUPT } else { NOSPACE },
    });
    let alarms: Vec<_> = alarms.collect();
    match format {
        Format::Grpc => framed(&proto::AlarmResponse { header: message(&header), alarms }),
        Format::Json => format.succeeded(Body::Full(json::alarms(&header, &alarms))),
    }
}

/// `Hash`. etcd's covers its whole file, whose layout differs from release to release; this one covers
/// the history. Both can only be compared among members.
pub(super) fn hash(format: Format, body: &Bytes) -> Result<Question, Status> {
    let proto::Empty {} = format.read(body)?;
    Ok(Question::Read(Read::V3Hash { revision: 0 }))
}

/// `HashKV`
pub(super) fn hash_kv(format: Format, body: &Bytes) -> Result<Question, Status> {
    let request: proto::HashKvRequest = format.read(body)?;
    Ok(Question::Read(Read::V3Hash { revision: request.revision }))
}

/// The answer to either.
pub(super) fn hashed(format: Format, hashed: Hashed, method: Method, view: View<'_>) -> Response {
    let header = of_member(view);
    let mut answer =
        proto::HashKvResponse { header: None, hash: hashed.hash, ..Default::default() };
    if method == Method::HashKv {
        answer.compact_revision = hashed.compact_revision;
        answer.hash_revision = hashed.revision;
    }
    match format {
        Format::Grpc => framed(&proto::HashKvResponse { header: message(&header), ..answer }),
        Format::Json => format.succeeded(Body::Full(json::hash(&header, &answer))),
    }
}

/// `MoveLeader`
pub(super) fn move_leader(format: Format, body: &Bytes) -> Result<Question, Status> {
    let request: proto::MoveLeaderRequest = format.read(body)?;
    Ok(Question::TransferLeadership(MemberId(request.target_id)))
}

/// An answer that says nothing, not even who gives it (as in etcd).
pub(super) fn empty(format: Format) -> Response {
    match format {
        Format::Grpc => framed(&proto::Empty {}),
        Format::Json => format.succeeded(Body::Full(Bytes::from_static(b"{}"))),
    }
}
