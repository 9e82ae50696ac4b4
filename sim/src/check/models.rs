//! Applies the commands of the committed log to all reference models.

use std::collections::BTreeSet;

use quorra_core::raft::{Entry, EntryKind, Index};
use quorra_core::store::alarm::{self, Alarm, Kind};
use quorra_core::store::command::{Body, Command};
use quorra_core::store::membership::Member;
use quorra_core::store::v2::auth::{Access, Change, ChangeError, Changed, Claim};
use quorra_core::store::v3::auth::Caller;
use quorra_core::store::{v2, v3};
use quorra_core::time::WallTime;

use super::Violation;
use crate::model;

/// The result of a v3 command. Only key-value writes have an `Answer`.
pub(super) type V3Outcome = Result<Option<v3::Answer>, v3::Error>;

/// The reference models of both stores, auth, alarms and the membership.
pub(super) struct Models {
    pub(super) v3: model::v3::Model,
    pub(super) v2: model::v2::Model,
    members: model::members::Model,
    pub(super) auth: model::auth::Model,
    pub(super) v3_auth: model::rights::Model,
    alarms: BTreeSet<Alarm>,
    pub(super) clock: WallTime,
}

/// A command and its result, to be matched with the client operation that requested it.
#[derive(Debug)]
pub(super) enum Made {
    V3(v3::Write, v3::Answer),
    /// A write of the v3 store that made no revision: a compaction, or one that was refused.
    Unnumbered(v3::Write, v3::Finished),
    V2(Option<Claim>, v2::Write, Box<v2::Event>),
    Auth(Option<Claim>, Change, Result<Changed, ChangeError>),
}

impl Models {
    pub(super) fn new(bootstrap: &[Member]) -> Self {
        let mut v2 = model::v2::Model::default();
        bootstrap.iter().for_each(|_| v2.touch());
        let members = model::members::Model::new(bootstrap);
        let (auth, v3) = (model::auth::Model::default(), model::v3::Model::default());
        let (v3_auth, alarms) = (model::rights::Model::default(), BTreeSet::new());
        Self { v3, v2, members, auth, v3_auth, alarms, clock: WallTime::default() }
    }

    pub(super) fn denied(&self) -> v2::Error {
        let (kind, cause) = (v2::ErrorKind::Unauthorized, "Insufficient credentials".into());
        v2::Error { kind, cause, index: self.v2.index() }
    }

    /// Whether an alarm forbids a command.
    fn forbids(&self, body: &Body) -> bool {
        let adds_data = match body {
            Body::V3(write) => write.has_put(),
            Body::LeaseGrant { .. } => true,
            Body::LeaseRevoke { .. } => false,
            _ => return false,
        };
        self.alarms.iter().any(|alarm| alarm.kind == Kind::Corrupt || adds_data)
    }

    fn write_v2(
        &mut self,
        claim: Option<&Claim>,
        write: &v2::Write,
    ) -> Result<v2::Event, v2::Error> {
        let permitted = self.auth.permits(claim, write.path().as_bytes(), Access::Write);
        if permitted { self.v2.apply(write, self.clock) } else { Err(self.denied()) }
    }

    /// Authorizes and applies a command on v3 keys, leases or auth. Returns `None` for any other command that
    /// is authorized, or if an alarm forbids the command.
    pub(super) fn apply_v3(&mut self, at: Index, command: &Command) -> Option<V3Outcome> {
        if self.forbids(&command.body) {
            return None;
        }
        let needs = model::rights::needs(&command.body);
        if let Err(refusal) = self.v3_auth.judge(&Caller::decode(&command.user), &needs, &self.v3) {
            return Some(Err(v3::Error::Auth(refusal)));
        }
        Some(match &command.body {
            Body::V3(write) => self.v3.apply(write).map(Some),
            Body::V3Auth(change) => {
                self.v3_auth.apply(change).map(|()| None).map_err(v3::Error::Auth)
            }
            Body::LeaseGrant { lease, .. } if self.v3.granted_at(*lease).is_some() => {
                Err(v3::Error::LeaseExists)
            }
            Body::LeaseGrant { lease, .. } => {
                self.v3.grant(*lease, at);
                Ok(None)
            }
            Body::LeaseRevoke { lease, expired } => match self.v3.granted_at(*lease) {
                // By the time an expiry is applied, the lease may have been revoked and its ID reused.
                Some(granted) if expired.is_none_or(|expired| expired == granted) => {
                    self.v3.revoke(*lease);
                    Ok(None)
                }
                _ => Err(v3::Error::LeaseNotFound),
            },
            _ => return None,
        })
    }

    /// Applies a command. Returns its result if a client's response has to be matched with it.
    pub(super) fn apply(&mut self, at: Index, command: &Command) -> Option<Made> {
        self.clock = command.stamp;
        match &command.body {
            Body::Alarm(alarm::Change::Raise(alarm)) => {
                self.alarms.insert(*alarm);
                None
            }
            Body::Alarm(alarm::Change::Disarm(alarm)) => {
                self.alarms.remove(alarm);
                None
            }
            Body::V3(write) => {
                let before = self.v3.revision();
                let finished = self.apply_v3(at, command)?.transpose()?;
                match finished {
                    Ok(answer) if self.v3.revision() > before => {
                        Some(Made::V3(write.clone(), answer))
                    }
                    Err(_) | Ok(v3::Answer::Compact { .. }) => {
                        Some(Made::Unnumbered(write.clone(), finished))
                    }
                    Ok(_) => None,
                }
            }
            Body::V2(write) => {
                let claim = Claim::decode(&command.user);
                let event = self.write_v2(claim.as_ref(), write).ok()?;
                Some(Made::V2(claim, write.clone(), Box::new(event)))
            }
            Body::V2Auth(change) => {
                let claim = Claim::decode(&command.user);
                let (touches, outcome) = self.auth.apply(claim.as_ref(), change);
                (0..touches).for_each(|_| self.v2.touch());
                Some(Made::Auth(claim, change.clone(), outcome))
            }
            Body::LeaseGrant { .. } | Body::LeaseRevoke { .. } | Body::V3Auth(_) => {
                self.apply_v3(at, command);
                None
            }
            Body::V3Login { user, .. } => {
                // Recording a rejected login is harmless: no client receives its token.
                self.v3_auth.logins.insert(at, user.clone());
                None
            }
            Body::V2Sync
            | Body::LeaseCheckpoint(_)
            | Body::ClientLimit(_)
            | Body::ClusterKey(_)
            | Body::Backup(_)
            | Body::Fork { .. }
            | Body::Downgrade(_)
            | Body::Import(_)
            | Body::FormatLevel(_) => None,
            Body::Publish { member, .. } => {
                if self.members.contains(*member) {
                    self.v2.touch();
                }
                None
            }
            Body::ClusterVersion(_) => {
                self.v2.touch();
                None
            }
            Body::Membership(_)
                if Caller::decode(&command.user) != Caller::Member
                    && !self.auth.administers(Claim::decode(&command.user).as_ref()) =>
            {
                None
            }
            Body::Membership(change) => {
                (0..self.members.apply(change)).for_each(|_| self.v2.touch());
                None
            }
        }
    }
}

pub(super) fn decode(entry: &Entry) -> Result<Option<Command>, Violation> {
    if entry.kind == EntryKind::Empty {
        return Ok(None);
    }
    let Index(index) = entry.index;
    let command = Command::decode(entry.payload.clone());
    command.map(Some).map_err(|error| Violation(format!("the entry at {index}: {error}")))
}
