//! The one place where commands take effect.

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Applied, Maintenance, Outcome, Session, State, refused, token};
use crate::codec::DecodeError;
use crate::format::Level;
use crate::identity::MemberId;
use crate::raft::{Entry, EntryKind, Index};
use crate::store::command::{self, Body, Command};
use crate::store::membership::{Change, Member, MembershipError};
use crate::store::{alarm, v2, v3};

impl State {
    /// Applies a committed entry.
    ///
    /// # Errors
    /// When this build does not understand the command: the member must stop.
    pub fn apply(&mut self, entry: &Entry) -> Result<Applied, DecodeError> {
        assert!(!self.is_blocked(), "entries are applied one after another");
        if entry.kind == EntryKind::Empty {
            let (identity, outcome, configuration) = (None, Outcome::Done, None);
            let (directories, lease, session, operation) = (0, None, None, None);
            return Ok(Applied {
                identity,
                outcome,
                configuration,
                directories,
                lease,
                session,
                operation,
                administered: None,
            });
        }
        let command = Command::decode(entry.payload.clone())?;
        if command::entry_kind(&command.body) != entry.kind {
            return Err(DecodeError { rule: "a command in an entry of another kind", offset: 0 });
        }
        self.metadata.stamp = command.stamp;
        if command.body.proves_client() {
            self.witnessed.client_write = Some(command.stamp);
        }
        let ends_sessions = matches!(command.body, Body::V3Auth(v3::auth::Change::Disable));
        let login = match &command.body {
            Body::V3Login { user, mark, .. } => Some((user.clone(), *mark)),
            _ => None,
        };
        let directories = match &command.body {
            Body::V2(write) => write.path().depth(),
            _ => 0,
        };
        if let Body::Publish { member, .. } = &command.body
            && self.metadata.membership.members.contains_key(member)
        {
            self.metadata.published_in.insert(*member, command.identity.incarnation);
        }
        let lease = match &command.body {
            Body::LeaseGrant { lease, .. } | Body::LeaseRevoke { lease, .. } => Some(*lease),
            _ => None,
        };
        let operation = command.body.operation();
        let administered = command.body.is_administrative().then(|| Box::new(command.body.clone()));
        let outcome = self.carry_out(command.body, entry.index, &command.user);
        if self.level() >= Level::Four {
            self.metadata.term_marks.record(entry);
        }
        let administered = administered.filter(|_| outcome.took_effect());
        let directories = directories + self.v2.take_visited();
        let is_configuration = entry.kind == EntryKind::Configuration;
        let configuration = is_configuration.then(|| self.metadata.membership.configuration());
        let is_refused =
            matches!(outcome, Outcome::V3(Err(_)) | Outcome::Alarmed(_) | Outcome::Importing);
        let lease = lease.filter(|_| !is_refused);
        let session = match (&outcome, login) {
            (Outcome::V3Auth(v3::auth::Information::Token(token)), Some((user, mark))) => {
                Some(Session::Begun { token: token.clone(), user, mark })
            }
            (Outcome::V3Auth(_), _) if ends_sessions => Some(Session::AllEnded),
            _ => None,
        };
        let identity = Some(command.identity);
        Ok(Applied {
            identity,
            outcome,
            configuration,
            directories,
            lease,
            session,
            operation,
            administered,
        })
    }

    /// The alarm that rejects a write before permissions are checked. For a compaction this is None, because
    /// etcd checks its permission first.
    pub(crate) fn alarm_against(&self, write: &v3::Write) -> Option<alarm::Kind> {
        let is_compaction = matches!(write, v3::Write::Compact { .. });
        self.alarms().against(write).filter(|_| !is_compaction)
    }

    fn carry_out(&mut self, body: Body, at: Index, user: &Bytes) -> Outcome {
        if self.is_importing() && body.is_client_write() {
            return Outcome::Importing;
        }
        if let Body::V3(write) = &body
            && let Some(kind) = self.alarm_against(write)
        {
            return Outcome::Alarmed(kind);
        }
        if let Err(refused) = self.judge(&body, user) {
            return refused;
        }
        match body {
            Body::V3(write) => {
                if let Some(kind) = self.alarms().against(&write) {
                    return Outcome::Alarmed(kind);
                }
                let work = self.new_work();
                let author = self.author(user);
                self.v3.set_authorship(v3::Authorship { time: self.stamp(), author });
                self.v3.apply(write, work).map_or(Outcome::Later(work), Outcome::V3)
            }
            Body::LeaseGrant { lease, ttl } => {
                if let Some(kind) = self.alarms().against_lease(true) {
                    return Outcome::Alarmed(kind);
                }
                let granted = self.v3.grant(lease, v3::Lease { ttl, remaining: 0, granted_at: at });
                let answer = |()| Outcome::LeaseGranted { lease, ttl };
                granted.map_or_else(|error| Outcome::V3(Err(error)), answer)
            }
            Body::LeaseRevoke { lease, expired } => {
                if let Some(kind) = self.alarms().against_lease(false) {
                    return Outcome::Alarmed(kind);
                }
                let work = self.new_work();
                let author = expired.map_or_else(|| self.author(user), |_| v3::Author::CLUSTER);
                self.v3.set_authorship(v3::Authorship { time: self.stamp(), author });
                self.v3.revoke(lease, expired, work).map_or(Outcome::Later(work), Outcome::V3)
            }
            // Applied even during an alarm, because a keep-alive may be waiting for it.
            Body::LeaseCheckpoint(checkpoints) => {
                self.v3.checkpoint_leases(&checkpoints);
                Outcome::Done
            }
            Body::V2(write) => Outcome::V2(self.v2.apply(&write, self.stamp())),
            Body::V2Auth(change) => Outcome::V2Auth(self.v2.change_auth(&change)),
            Body::V3Auth(change) => match Rc::make_mut(&mut self.metadata.auth).apply(&change) {
                Ok(()) => Outcome::V3Auth(v3::auth::Information::Done),
                Err(refusal) => refused(refusal),
            },
            Body::V3Login { user, mark, letters } => match self.metadata.auth.log_in(&user, mark) {
                Ok(()) => Outcome::V3Auth(v3::auth::Information::Token(token(&letters, at))),
                Err(refusal) => refused(refusal),
            },
            Body::V2Sync => {
                self.expiring = Some(self.stamp());
                self.expire();
                Outcome::Done
            }
            Body::Publish { member, name, client_urls } => {
                self.publish(member, name, client_urls);
                Outcome::Done
            }
            Body::ClusterVersion(version) => {
                self.v2.touch_as(v2::Action::Set);
                self.metadata.cluster_version = Some(version);
                Outcome::Done
            }
            Body::ClusterKey(key) => {
                if self.metadata.cluster_key.is_none() {
                    self.metadata.cluster_key = Some(key);
                    self.witnessed.cluster_key = Some(self.stamp());
                }
                Outcome::Done
            }
            Body::Backup(record) => {
                self.metadata.backup = record;
                Outcome::Done
            }
            Body::Fork { id, last } => {
                self.fork(id, last);
                Outcome::Done
            }
            Body::Alarm(change) => {
                Outcome::Maintenance(Maintenance::Alarms(self.metadata.alarms.change(change)))
            }
            Body::ClientLimit(change) => match self.metadata.client_limits.apply(change) {
                true => Outcome::Done,
                false => refused(v3::auth::Refusal::TooLarge),
            },
            Body::Downgrade(change) => {
                let version = self.metadata.cluster_version.as_deref();
                let changed = self.metadata.downgrade.change(version, change);
                Outcome::Maintenance(Maintenance::Downgrade(changed))
            }
            Body::FormatLevel(level) => {
                self.raise_level(level);
                Outcome::Done
            }
            Body::Import(command) => {
                self.advance_import(*command);
                Outcome::Done
            }
            Body::Membership(change) => Outcome::Members(self.change_members(change)),
        }
    }

    /// The author number of a command's caller. A user is assigned a number at their first write.
    fn author(&mut self, user: &Bytes) -> v3::Author {
        let caller = v3::auth::Caller::decode(user);
        let Some(name) = caller.name() else {
            let is_cluster = caller == v3::auth::Caller::Member;
            return if is_cluster { v3::Author::CLUSTER } else { v3::Author::NOBODY };
        };
        let known = self.metadata.authors.find(name);
        known.unwrap_or_else(|| Rc::make_mut(&mut self.metadata.authors).add(name))
    }

    /// Records a member's name and client URLs. As in etcd, this does nothing if the member was removed.
    fn publish(&mut self, member: MemberId, name: String, client_urls: Vec<String>) {
        if let Some(member) = self.metadata.membership.members.get_mut(&member) {
            member.name = name;
            member.client_urls = client_urls;
            self.v2.touch_as(v2::Action::Set);
        }
    }

    /// Applies a membership change, and advances the v2 index as etcd does.
    ///
    /// etcd stores members in hidden v2 nodes, so a change uses one index. A removal uses two, because it
    /// also creates a node for the removed ID.
    fn change_members(&mut self, change: Change) -> Result<Vec<Member>, MembershipError> {
        let actions: &[_] = match &change {
            Change::Add(_) | Change::AddLearner(..) => &[v2::Action::Create],
            Change::Update(..) | Change::Promote(_) => &[v2::Action::Update],
            Change::Remove(_) => &[v2::Action::Delete, v2::Action::Create],
        };
        self.metadata.membership.change(change)?;
        let members = &self.metadata.membership.members;
        self.metadata.published_in.retain(|member, _| members.contains_key(member));
        for action in actions {
            self.v2.touch_as(*action);
        }
        Ok(self.metadata.membership.members.values().cloned().collect())
    }
}
