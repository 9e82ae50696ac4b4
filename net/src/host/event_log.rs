//! What operators search the log for: changes of members, users, roles and alarms, and compactions.
//!
//! Where etcd logs the same event, the message and the field names are etcd's.

use quorra_core::identity::MemberId;
use quorra_core::raft::Notice;
use quorra_core::replica::{LeaderReason, Replica};
use quorra_core::store::alarm::{self, Kind};
use quorra_core::store::command::Body;
use quorra_core::store::live_import::Phase;
use quorra_core::store::membership::Change;
use quorra_core::store::{client_limits, v2, v3};
use quorra_core::time::Instant;

use super::installation_log::InstallationLog;
use crate::machine::{Level, LogEvent};

/// The state that was seen last, so that only changes are logged.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    /// When the running compaction began.
    compacting_since: Option<Instant>,
    has_warned_of_v2: bool,
    import: Option<Phase>,
    installation: InstallationLog,
    is_stalled: bool,
    is_cut_off: bool,
}

impl EventLog {
    /// The log lines for what the replica did in the last event-loop iteration.
    pub(super) fn of_turn(&mut self, now: Instant, replica: &Replica) -> Vec<LogEvent> {
        let mut events = Vec::new();
        for body in replica.administered() {
            match body {
                Body::V3(_) => _ = self.compacting_since.get_or_insert(now),
                Body::V3Auth(change) => events.push(of_v3_auth(change)),
                Body::V2Auth(change) => events.push(of_v2_auth(change).with("api", "v2")),
                Body::Membership(change) => events.push(of_membership(change, replica)),
                Body::Alarm(change) => events.push(of_alarm(*change, replica)),
                Body::ClientLimit(change) => events.push(of_limit(change)),
                Body::FormatLevel(level) => {
                    events
                        .push(info("raised the format level").with("format-level", level.number()));
                }
                _ => {}
            }
        }
        match (std::mem::replace(&mut self.is_stalled, replica.is_stalled()), self.is_stalled) {
            (false, true) => events.push(LogEvent::new(Level::Warn, crate::api::STALLED)),
            (true, false) => events.push(info("this member is no longer stalled")),
            _ => {}
        }
        match (std::mem::replace(&mut self.is_cut_off, replica.is_cut_off()), self.is_cut_off) {
            (false, true) => events.push(info(crate::api::CUT_OFF)),
            (true, false) => events.push(info("this member is no longer cut off")),
            _ => {}
        }
        let phase = replica.state().live_import().map(|import| import.phase);
        if let Some(phase) = phase.filter(|_| std::mem::replace(&mut self.import, phase) != phase) {
            events.push(info("the import is in a new phase").with("phase", phase.name()));
        }
        events.extend(self.installation.of_turn(
            now,
            replica.installation(),
            replica.raft().commit_index(),
        ));
        let store = replica.state().v3();
        if let Some(since) = self.compacting_since.take_if(|_| !store.is_compacting()) {
            events.push(
                info("finished scheduled compaction")
                    .with("compact-revision", store.compact_revision())
                    .with("took", format!("{:?}", now.since(since)))
                    .with("current-db-size-bytes", store.bytes()),
            );
        }
        events
    }

    /// A warning when v3 authentication is enabled, and anyone can write through the v2 API.
    pub(super) fn of_open_v2(&mut self, is_open: bool) -> Option<LogEvent> {
        let has_warned = std::mem::replace(&mut self.has_warned_of_v2, is_open);
        let text = "v3 authentication is enabled, but the v2 API accepts writes without a login. \
                    Start every member with --enable-v2=false unless clients need it";
        (is_open && !has_warned).then(|| LogEvent::new(Level::Warn, text))
    }
}

/// The log line for a notice (an event that the replica reports to the operator) about a member. The line
/// includes that member's name.
pub(super) fn of_notice(notice: Notice, replica: &Replica) -> Option<LogEvent> {
    let (event, member) = match notice {
        Notice::Leader { term, leader: Some(leader) } => {
            let event = info("elected leader").with("term", term.0);
            let event = match replica.leader_reason() {
                LeaderReason::Elected => event,
                reason => event.with("reason", reason.describe()),
            };
            (event.with("leader", leader.to_string()), leader)
        }
        Notice::Misbehaved { peer, reason } => {
            let event = LogEvent::new(Level::Error, "dropped an invalid Raft message from a peer");
            (event.with("peer", peer.to_string()).with("reason", reason), peer)
        }
        Notice::Diverged { member, index } => {
            let text = "the state hash of a member differs from that of the quorum, so its state \
                        will be replaced by a snapshot from the leader. Check the memory and disk \
                        of its host";
            let event = LogEvent::new(Level::Error, text).with("member", member.to_string());
            (event.with("index", index.0), member)
        }
        _ => return None,
    };
    Some(with_name(event, member, replica))
}

fn info(message: &str) -> LogEvent {
    LogEvent::new(Level::Info, message)
}

fn with_name(event: LogEvent, id: MemberId, replica: &Replica) -> LogEvent {
    match replica.membership().members.get(&id).filter(|member| !member.name.is_empty()) {
        Some(member) => event.with("name", member.name.as_str()),
        None => event,
    }
}

pub(super) fn of_membership(change: &Change, replica: &Replica) -> LogEvent {
    let (event, id) = match change {
        Change::Add(member) | Change::AddLearner(member, _) => {
            let event = info("added member")
                .with("added-peer-id", member.id.to_string())
                .with("added-peer-peer-urls", member.peer_urls.join(","))
                .with("added-peer-is-learner", member.is_learner);
            (event, member.id)
        }
        Change::Remove(id) => {
            (info("removed member").with("removed-remote-peer-id", id.to_string()), *id)
        }
        Change::Update(id, urls) => {
            let event = info("updated member").with("updated-remote-peer-id", id.to_string());
            (event.with("updated-remote-peer-urls", urls.join(",")), *id)
        }
        Change::Promote(id) => {
            (info("promote member").with("promoted-peer-id", id.to_string()), *id)
        }
    };
    with_name(event, id, replica)
        .with("cluster-id", replica.membership().cluster.to_string())
        .with("local-member-id", replica.id().to_string())
}

pub(super) fn of_alarm(change: alarm::Change, replica: &Replica) -> LogEvent {
    let (message, alarm) = match change {
        alarm::Change::Raise(alarm) => ("alarm raised", alarm),
        alarm::Change::Disarm(alarm) => ("alarm disarmed", alarm),
    };
    let kind = if alarm.kind == Kind::Corrupt { "CORRUPT" } else { "NOSPACE" };
    let event = LogEvent::new(Level::Warn, message).with("alarm", kind);
    with_name(event.with("from", alarm.member.to_string()), alarm.member, replica)
}

pub(super) fn of_limit(change: &client_limits::Change) -> LogEvent {
    let event = |message| info(message).with("identity", change.identity.as_str());
    let Some(limit) = change.limit else { return event("deleted the limit of a client") };
    event("set the limit of a client")
        .with("requests", limit.requests)
        .with("bytes", limit.bytes)
        .with("watches", limit.watches)
}

fn of_user(message: &str, name: &str) -> LogEvent {
    info(message).with("user-name", name)
}

fn of_role(message: &str, name: &str) -> LogEvent {
    info(message).with("role-name", name)
}

fn with_range(event: LogEvent, key: &[u8], end: &[u8]) -> LogEvent {
    event.with("key", String::from_utf8_lossy(key)).with("range-end", String::from_utf8_lossy(end))
}

pub(super) fn of_v3_auth(change: &v3::auth::Change) -> LogEvent {
    use v3::auth::{Access, Change};
    match change {
        Change::Enable => info("enabled authentication"),
        Change::Disable => info("disabled authentication"),
        Change::AddUser { name, .. } => of_user("added a user", name),
        Change::DeleteUser(name) => of_user("deleted a user", name),
        Change::ChangePassword { name, .. } => of_user("changed a password of a user", name),
        Change::GrantRole { user, role } => {
            of_user("granted a role to a user", user).with("added-role-name", role.as_str())
        }
        Change::RevokeRole { user, role } => {
            of_user("revoked a role from a user", user).with("revoked-role-name", role.as_str())
        }
        Change::AddRole(name) => of_role("created a role", name),
        Change::DeleteRole(name) => of_role("deleted a role", name),
        Change::Grant { role, permission } => {
            let access = match permission.access {
                Access::Read => "READ",
                Access::Write => "WRITE",
                Access::ReadWrite => "READWRITE",
            };
            let event = of_role("granted/updated a permission to a role", role);
            with_range(event.with("permission-name", access), permission.key(), permission.end())
        }
        Change::Revoke { role, key, end } => {
            with_range(of_role("revoked a permission on range", role), key, end)
        }
    }
}

pub(super) fn of_v2_auth(change: &v2::auth::Change) -> LogEvent {
    use v2::auth::Change;
    match change {
        Change::Enable => info("enabled authentication"),
        Change::Disable => info("disabled authentication"),
        Change::CreateUser { name, .. } => of_user("added a user", name),
        Change::PutUser { name, .. } => of_user("added or updated a user", name),
        Change::UpdateUser { name, .. } => of_user("updated a user", name),
        Change::DeleteUser(name) => of_user("deleted a user", name),
        Change::CreateRole(name, _) => of_role("created a role", name),
        Change::UpdateRole { name, .. } => of_role("updated a role", name),
        Change::DeleteRole(name) => of_role("deleted a role", name),
    }
}
