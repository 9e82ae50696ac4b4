//! `quorra.Admin/Upgrade`: reports how far an upgrade has come, and finalizes it.

use bytes::BytesMut;
use quorra_core::format::PROTECTIONS;
use quorra_core::replica::Request as ReplicaRequest;
use quorra_core::time::{Duration, WallTime};

use super::unary::{Context, Next, Unread, ask};
use crate::api::View;
use crate::api::v2::json::put_time;
use crate::proto::admin::{UpgradeMember, UpgradeRequest, UpgradeResponse};

pub(super) fn upgrade(
    request: Unread<'_, UpgradeRequest>,
    call: Context<'_>,
) -> Next<UpgradeResponse> {
    if !request.read()?.finalize {
        return call.answer(status(call.view));
    }
    ask(ReplicaRequest::FinalizeUpgrade, |reply, call| {
        reply.and_then(|_| call.answer(status(call.view)))
    })
}

fn millis(duration: Duration) -> i64 {
    duration.as_millis().try_into().unwrap_or(i64::MAX)
}

/// RFC 3339, in whole seconds.
fn timestamp(millis: i64) -> String {
    let mut text = BytesMut::new();
    put_time(&mut text, WallTime((millis / 1_000).saturating_mul(1_000_000_000)));
    String::from_utf8_lossy(&text).into_owned()
}

/// The state of the upgrade, as far as this member knows it.
pub(super) fn status(view: View<'_>) -> UpgradeResponse {
    let (state, levels, now) = (view.replica.state(), view.replica.levels(), view.now.monotonic);
    let is_pending = state.level() < levels.supported();
    let members = state.membership().members.values().map(|member| {
        let readiness = levels.readiness_of(member.id, now).filter(|_| is_pending);
        UpgradeMember {
            id: member.id.to_string(),
            name: member.name.clone(),
            supported_level: levels.reported_by(member.id).map_or(0, |it| it.number().into()),
            running_time: readiness.map_or(0, |it| millis(it.running_time)),
            finalize_after: readiness.map_or(0, |it| it.finalize_after.map_or(-1, millis)),
        }
    });
    let (now_millis, left) = (view.now.wall.0 / 1_000_000, levels.time_left(state, now));
    let waiting = PROTECTIONS.iter().filter(|(level, _)| *level > state.level());
    UpgradeResponse {
        member: view.replica.id().to_string(),
        level: state.level().number().into(),
        supported_level: levels.supported().number().into(),
        now: now_millis,
        deadline: left.filter(|_| is_pending).map_or(0, |it| now_millis.saturating_add(millis(it))),
        members: members.collect(),
        waiting: waiting.map(|(_, text)| (*text).to_owned()).collect(),
    }
}

impl UpgradeMember {
    /// The member's name, or its ID if it has never started.
    #[must_use]
    pub fn label(&self) -> &str {
        if self.name.is_empty() { &self.id } else { &self.name }
    }
}

impl UpgradeResponse {
    /// A clause for each member that prevents finalizing.
    #[must_use]
    pub fn obstacles(&self) -> Vec<String> {
        let lagging = self.members.iter().filter(|it| it.supported_level < self.supported_level);
        let describe = |member: &UpgradeMember| match member.supported_level {
            0 => format!("{} is unreachable", member.label()),
            _ => format!("{} runs an older version", member.label()),
        };
        lagging.map(describe).collect()
    }

    /// A sentence that says when a pending upgrade is finalized automatically, or why it is not.
    #[must_use]
    pub fn outlook(&self) -> String {
        let (obstacles, left) = (self.obstacles(), self.deadline.saturating_sub(self.now));
        let never = self.members.iter().find(|member| member.finalize_after < 0);
        match never {
            _ if !obstacles.is_empty() => {
                format!("It cannot be finalized yet: {}.", obstacles.join(", "))
            }
            Some(member) => format!(
                "It is not finalized automatically: {} has --upgrade-finalize-after=never.",
                member.label()
            ),
            None if self.deadline > 0 => format!(
                "It is finalized automatically in {}, at {}.",
                super::insight::span(left.saturating_mul(1_000_000)),
                timestamp(self.deadline)
            ),
            None => "The deadline is not known yet.".to_owned(),
        }
    }
}
