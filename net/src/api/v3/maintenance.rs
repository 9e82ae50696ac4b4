//! The unary calls of the `Maintenance` service.

use quorra_core::identity::MemberId;
use quorra_core::replica::{Read, Request as ReplicaRequest, Response as Content};
use quorra_core::store::Maintenance;
use quorra_core::store::alarm::{Alarm, Change, Kind};
use quorra_core::store::command::Body;
use quorra_core::store::v3::Answer;

use super::unary::{Context, Next, Unread, ask, unasked};
use crate::api::{VERSION, View};
use crate::proto::{self, AlarmAction, AlarmType};

pub(super) fn status(
    request: Unread<'_, proto::StatusRequest>,
    call: Context<'_>,
) -> Next<proto::StatusResponse> {
    request.read()?;
    call.answer(proto::StatusResponse { header: call.header(), ..member_status(call.view) })
}

/// Sizes are reported in whole pages like those of etcd's file, and are never zero, because
/// monitoring divides by them. The whole size is in use: there is nothing to defragment.
fn member_status(view: View<'_>) -> proto::StatusResponse {
    const PAGE_BYTES: u64 = 4096;
    let pages = |bytes: u64| bytes.div_ceil(PAGE_BYTES).max(1) * PAGE_BYTES;
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let status = view.replica.status();
    let in_use = pages(status.counted_bytes);
    let no_leader = status.leader.is_none().then(|| "etcdserver: no leader".to_string());
    let is_behind = status.leader.is_some() && !view.replica.has_joined();
    let not_joined = is_behind.then(|| format!("etcdserver: {}", crate::api::not_joined(view)));
    let loading = view.replica.is_loading_snapshot();
    let loading = loading.then(|| "etcdserver: this member is loading a snapshot".to_string());
    let hang = view.statistics.trends.disk_hangs.get(&status.member);
    let hang = hang.map(|hang| format!("etcdserver: the disk has hung for {} s", hang.seconds));
    let alarms = view.replica.alarms().into_iter().map(|alarm| {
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
        errors: no_leader
            .into_iter()
            .chain(not_joined.or(loading))
            .chain(crate::api::refusal(view).map(|it| format!("etcdserver: {it}")))
            .chain(hang)
            .chain(alarms)
            .collect(),
        db_size_in_use: bytes(in_use),
        is_learner: status.is_learner,
        storage_version: view.replica.spoken_version(),
        db_size_quota: quota,
        downgrade_info: Some(proto::DowngradeInfo {
            enabled: target.is_some(),
            target_version: target.unwrap_or_default().to_string(),
        }),
    }
}

/// Does nothing, because the storage needs no defragmentation. As in etcd, the response has no header.
pub(super) fn defragment(
    request: Unread<'_, proto::DefragmentRequest>,
    call: Context<'_>,
) -> Next<proto::DefragmentResponse> {
    request.read()?;
    call.answer(proto::DefragmentResponse { header: None })
}

/// Activating or deactivating an alarm of type `NONE`, or of an unknown type, does nothing.
pub(super) fn alarm(
    request: Unread<'_, proto::AlarmRequest>,
    call: Context<'_>,
) -> Next<proto::AlarmResponse> {
    let request = request.read()?;
    let kind = match request.alarm {
        AlarmType::NOSPACE => Some(Kind::NoSpace),
        AlarmType::CORRUPT => Some(Kind::Corrupt),
        _ => None,
    };
    let member = MemberId(request.member_id);
    let change = |change| ReplicaRequest::Write(Body::Alarm(change));
    let replica_request = match (request.action, kind.map(|kind| Alarm { kind, member })) {
        (AlarmAction::ACTIVATE, Some(alarm)) => change(Change::Raise(alarm)),
        (AlarmAction::DEACTIVATE, Some(alarm)) => change(Change::Disarm(alarm)),
        (AlarmAction::ACTIVATE | AlarmAction::DEACTIVATE, None) => {
            return call.answer(proto::AlarmResponse { header: call.header(), alarms: Vec::new() });
        }
        _ => ReplicaRequest::Read(Read::Alarms(kind)),
    };
    ask(replica_request, |reply, call| {
        let Content::Maintenance(Maintenance::Alarms(alarms)) = reply? else { unasked() };
        let alarms = alarms.iter().map(|alarm| proto::AlarmMember {
            member_id: alarm.member.0,
            alarm: match alarm.kind {
                Kind::NoSpace => AlarmType::NOSPACE,
                Kind::Corrupt => AlarmType::CORRUPT,
            },
        });
        call.answer(proto::AlarmResponse { header: call.header(), alarms: alarms.collect() })
    })
}

/// etcd hashes its whole database file, whose layout differs between releases. This hash covers the
/// key history. Both are useful only for comparing members.
pub(super) fn hash(
    request: Unread<'_, proto::HashRequest>,
    _: Context<'_>,
) -> Next<proto::HashResponse> {
    request.read()?;
    ask(ReplicaRequest::Read(Read::V3Hash { revision: 0 }), |reply, call| {
        let Content::V3(Ok(Answer::Hash { hashed, .. })) = reply? else { unasked() };
        call.answer(proto::HashResponse { header: call.header(), hash: hashed.hash })
    })
}

pub(super) fn hash_kv(
    request: Unread<'_, proto::HashKvRequest>,
    _: Context<'_>,
) -> Next<proto::HashKvResponse> {
    ask(ReplicaRequest::Read(Read::V3Hash { revision: request.read()?.revision }), |reply, call| {
        let Content::V3(Ok(Answer::Hash { hashed, .. })) = reply? else { unasked() };
        call.answer(proto::HashKvResponse {
            header: call.header(),
            hash: hashed.hash,
            compact_revision: hashed.compact_revision,
            hash_revision: hashed.revision,
        })
    })
}

/// The answer has no header (as in etcd).
pub(super) fn move_leader(
    request: Unread<'_, proto::MoveLeaderRequest>,
    _: Context<'_>,
) -> Next<proto::MoveLeaderResponse> {
    ask(ReplicaRequest::TransferLeadership(MemberId(request.read()?.target_id)), |reply, call| {
        reply?;
        call.answer(proto::MoveLeaderResponse { header: None })
    })
}
