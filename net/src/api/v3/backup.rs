//! `quorra.Admin/Backup`: starts a full backup, and reports the state of the continuous backup.

use quorra_core::backup::{Fitness, Health};
use quorra_core::replica::Request as ReplicaRequest;
use quorra_core::store::command::Body;
use quorra_core::time::WallTime;

use super::unary::{Context, Next, Unread, ask};
use crate::api::View;
use crate::grpc::{Code, Status};
use crate::proto::admin::{BackupRequest, BackupResponse};
use crate::proto::insight::BackupWindow;

pub(super) fn backup(
    request: Unread<'_, BackupRequest>,
    call: Context<'_>,
) -> Next<BackupResponse> {
    let (request, status) = (request.read()?, status(call.view));
    let replica_request = match call.view.replica.backup_health() {
        Some(health) if request.forget => {
            let is_off = |fitness: &_| matches!(fitness, Fitness::NoTarget | Fitness::Unknown);
            if !status.target.is_empty() || !health.members.iter().all(|(_, it)| is_off(it)) {
                let text = "a member still has --backup-to. Restart every member without it first";
                return Err(Status::new(Code::FailedPrecondition, text));
            }
            ReplicaRequest::Write(Body::Backup(None))
        }
        _ if request.start && status.active_since != 0 => ReplicaRequest::Backup,
        _ => return call.answer(status),
    };
    ask(replica_request, move |reply, call| reply.and_then(|_| call.answer(status)))
}

fn millis(time: Option<WallTime>) -> i64 {
    time.map_or(0, |time| time.0 / 1_000_000)
}

/// The time span to which the backup can restore. None unless the cluster is backed up.
pub(super) fn window(view: View<'_>) -> Option<BackupWindow> {
    let Health { progress, complete, .. } = view.replica.backup_health()?;
    let progress = progress.unwrap_or_default();
    Some(BackupWindow {
        from: millis(progress.restorable_from),
        until: millis(complete.map(|(time, _)| time)),
        verified: millis(progress.verified),
    })
}

fn status(view: View<'_>) -> BackupResponse {
    let replica = view.replica;
    let leader = replica.raft().leader().filter(|leader| *leader != replica.id());
    let leader = leader.and_then(|leader| replica.membership().members.get(&leader));
    let (policy, status) = replica.backups().unzip();
    let (status, health) = (status.cloned().unwrap_or_default(), replica.backup_health());
    let series = health.as_ref().and_then(|health| health.progress.as_ref()?.series);
    BackupResponse {
        member: replica.id().to_string(),
        target: policy.map(|policy| policy.target.clone()).unwrap_or_default(),
        now: millis(Some(view.now.wall)),
        active_since: millis(status.active_since),
        leader_urls: leader.map(|leader| leader.client_urls.clone()).unwrap_or_default(),
        complete_until: millis(status.complete_until),
        last_full: millis(status.last_full),
        failure: status.failure().unwrap_or_default().into(),
        failures: status.failures,
        series: series.map(|series| series.to_string()).unwrap_or_default(),
        window: window(view),
        can_take_over: health.is_some_and(|health| health.fitness(replica.id()).is_ready()),
    }
}
