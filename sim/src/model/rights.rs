//! The reference model of v3 users, roles and permissions.
//!
//! A request is translated into a list of requirements, and each is checked against every permission. Unlike
//! the real implementation, the model does not merge, sort or cache permissions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorra_core::raft::Index;
use quorra_core::store::command::Body;
use quorra_core::store::v2::auth::PasswordHash;
use quorra_core::store::v3::auth::{Access, Caller, Change, ROOT, Refusal};
use quorra_core::store::v3::{Interval, LeaseId, Op, Txn, Write};

use super::v3::{self, holds};

/// One requirement for a request to be authorized.
#[derive(Clone, Debug)]
pub enum Need {
    /// An authenticated caller.
    Name,
    /// The role `root`.
    Root,
    /// This access to every key of an interval, which is not empty.
    Keys(Interval, Access),
    /// This access to every key that a lease has.
    Lease(LeaseId, Access),
}

/// The requirements of a command, in the order in which they are checked.
#[must_use]
pub fn needs(body: &Body) -> Vec<Need> {
    match body {
        Body::V3(Write::Put(put)) => needs_of_op(&Op::Put(put.clone())),
        Body::V3(Write::DeleteRange(delete)) => needs_of_op(&Op::DeleteRange(delete.clone())),
        Body::V3(Write::Txn(txn)) => needs_of_txn(txn),
        Body::V3(Write::Compact { .. }) | Body::V3Auth(_) => vec![Need::Root],
        Body::LeaseGrant { .. } => vec![Need::Name],
        Body::LeaseRevoke { lease, expired: None } => vec![Need::Lease(*lease, Access::Write)],
        _ => Vec::new(),
    }
}

/// The requirements of a transaction. Both branches count, regardless of which one runs.
#[must_use]
pub fn needs_of_txn(txn: &Txn) -> Vec<Need> {
    let compares = txn.compares.iter().map(|it| Need::Keys(it.interval.clone(), Access::Read));
    compares.chain(txn.success.iter().chain(&txn.failure).flat_map(needs_of_op)).collect()
}

fn needs_of_op(op: &Op) -> Vec<Need> {
    let (interval, lease, previous) = match op {
        Op::Range(range) => return vec![Need::Keys(range.interval.clone(), Access::Read)],
        Op::Txn(txn) => return needs_of_txn(txn),
        Op::Put(put) => (Interval::Key(put.key.clone()), put.lease.flatten(), put.previous),
        Op::DeleteRange(delete) => (delete.interval.clone(), None, delete.previous),
    };
    let mut needs = vec![Need::Keys(interval.clone(), Access::Write)];
    needs.extend(lease.map(|lease| Need::Lease(lease, Access::Write)));
    needs.extend(previous.then_some(Need::Keys(interval, Access::Read)));
    needs
}

/// The part of the auth state that a snapshot contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Whether authentication is enabled.
    pub enabled: bool,
    /// The auth revision minus one.
    pub changes: u64,
    /// Each user's password and roles.
    pub users: BTreeMap<String, (Option<PasswordHash>, BTreeSet<String>)>,
    /// What each role permits, by key and end as they were granted.
    pub roles: BTreeMap<String, BTreeMap<(Bytes, Bytes), Access>>,
}

/// The v3 auth state, including the simple tokens.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// The users and roles, and whether authentication is enabled.
    pub rules: Rules,
    /// The user of each valid simple token, by the index of its login entry.
    pub logins: BTreeMap<Index, String>,
}

fn demand(condition: bool, refusal: Refusal) -> Result<(), Refusal> {
    if condition { Ok(()) } else { Err(refusal) }
}

impl Model {
    /// The revision of users and roles.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.rules.changes + 1
    }

    /// Applies a change that is already authorized.
    ///
    /// # Errors
    ///
    /// When the change is invalid. The state is then unchanged.
    pub fn apply(&mut self, change: &Change) -> Result<(), Refusal> {
        let Rules { enabled, changes, users, roles } = &mut self.rules;
        let harms_root = match change {
            Change::DeleteUser(name) | Change::DeleteRole(name) => name == ROOT,
            Change::RevokeRole { user, role } => user == ROOT && role == ROOT,
            _ => false,
        };
        demand(!(*enabled && harms_root), Refusal::InvalidManagement)?;
        match change {
            Change::Enable => {
                let (_, held) = users.get(ROOT).ok_or(Refusal::NoRootUser)?;
                demand(held.contains(ROOT), Refusal::NoRootRole)?;
                *enabled = true;
                return Ok(());
            }
            Change::Disable if !*enabled => return Ok(()),
            Change::Disable => {
                *enabled = false;
                self.logins.clear();
            }
            Change::AddUser { name, hash } => {
                demand(!name.is_empty(), Refusal::Nameless)?;
                demand(!users.contains_key(name), Refusal::UserExists)?;
                users.insert(name.clone(), (hash.clone(), BTreeSet::new()));
            }
            Change::DeleteUser(name) => {
                users.remove(name).ok_or(Refusal::NoSuchUser)?;
                self.logins.retain(|_, user| user != name);
            }
            Change::ChangePassword { name, hash } => {
                let (old, _) = users.get_mut(name).ok_or(Refusal::NoSuchUser)?;
                // A user without a password stays without one.
                *old = old.as_ref().and_then(|_| hash.clone());
                self.logins.retain(|_, user| user != name);
            }
            Change::GrantRole { user, role } => {
                let (_, held) = users.get_mut(user).ok_or(Refusal::NoSuchUser)?;
                demand(role == ROOT || roles.contains_key(role), Refusal::NoSuchRole)?;
                if !held.insert(role.clone()) {
                    return Ok(());
                }
            }
            Change::RevokeRole { user, role } => {
                let (_, held) = users.get_mut(user).ok_or(Refusal::NoSuchUser)?;
                demand(held.remove(role), Refusal::RoleNotGranted)?;
            }
            Change::AddRole(name) => {
                demand(!name.is_empty(), Refusal::NamelessRole)?;
                demand(!roles.contains_key(name), Refusal::RoleExists)?;
                roles.insert(name.clone(), BTreeMap::new());
            }
            Change::DeleteRole(name) => {
                roles.remove(name).ok_or(Refusal::NoSuchRole)?;
                users.values_mut().for_each(|(_, held)| held.retain(|role| role != name));
            }
            Change::Grant { role, permission } => {
                let ends = (permission.key().clone(), permission.end().clone());
                roles.get_mut(role).ok_or(Refusal::NoSuchRole)?.insert(ends, permission.access);
            }
            Change::Revoke { role, key, end } => {
                let granted = roles.get_mut(role).ok_or(Refusal::NoSuchRole)?;
                granted.remove(&(key.clone(), end.clone())).ok_or(Refusal::PermissionNotGranted)?;
            }
        }
        *changes += 1;
        Ok(())
    }

    /// Checks a login with the password of this hash.
    ///
    /// # Errors
    ///
    /// When authentication is disabled, the user is unknown, or the password is wrong.
    pub fn authenticate(&self, user: &str, hash: &PasswordHash) -> Result<(), Refusal> {
        demand(self.rules.enabled, Refusal::NotEnabled)?;
        let known = self.rules.users.get(user).and_then(|(hash, _)| hash.as_ref());
        demand(known == Some(hash), Refusal::WrongPassword)
    }

    /// Authorizes a caller.
    ///
    /// # Errors
    ///
    /// At the first requirement that the caller does not meet.
    pub fn judge(&self, caller: &Caller, needs: &[Need], store: &v3::Model) -> Result<(), Refusal> {
        self.judge_with(caller, needs, |lease| store.attached(lease))
    }

    /// Like `judge`, with `attached` to look up the keys of a lease.
    pub(crate) fn judge_with(
        &self,
        caller: &Caller,
        needs: &[Need],
        attached: impl Fn(LeaseId) -> Vec<Bytes>,
    ) -> Result<(), Refusal> {
        if !self.rules.enabled || needs.is_empty() || *caller == Caller::Member {
            return Ok(());
        }
        let Caller::User { revision, .. } = caller else { return Err(Refusal::Nameless) };
        let held = caller.name().and_then(|name| self.rules.users.get(name)).map(|user| &user.1);
        let is_root = held.is_some_and(|held| held.contains(ROOT));
        let may_use = |interval: &Interval, access| {
            demand(*revision >= self.revision(), Refusal::OldRevision)?;
            let is_covered = held.is_some_and(|held| self.covers(held, interval, access));
            demand(is_root || is_covered, Refusal::NotPermitted)
        };
        needs.iter().try_for_each(|need| match need {
            Need::Name => Ok(()),
            Need::Root if held.is_none() => Err(Refusal::NoSuchUser),
            Need::Root => demand(is_root, Refusal::NotPermitted),
            Need::Keys(interval, access) => may_use(interval, *access),
            Need::Lease(..) if is_root => Ok(()),
            Need::Lease(lease, access) => attached(*lease)
                .into_iter()
                .try_for_each(|key| may_use(&Interval::Key(key), *access)),
        })
    }

    /// Whether the roles grant `access` to all of `wanted`. The first uncovered key would be the start of
    /// `wanted` or the first key after a granted range, so only those are tested.
    fn covers(&self, held: &BTreeSet<String>, wanted: &Interval, access: Access) -> bool {
        let granted: Vec<Interval> = held
            .iter()
            .filter_map(|role| self.rules.roles.get(role))
            .flatten()
            .filter(|(_, given)| [access, Access::ReadWrite].contains(given))
            .map(|((key, end), _)| match end[..] {
                [] => Interval::Key(key.clone()),
                [0] => Interval::From(key.clone()),
                _ => Interval::Between(key.clone(), end.clone()),
            })
            .collect();
        let behind = granted.iter().filter_map(|interval| match interval {
            Interval::Key(key) => Some([&key[..], &[0]].concat().into()),
            Interval::Between(_, end) => Some(end.clone()),
            Interval::From(_) => None,
        });
        let (Interval::Key(first) | Interval::Between(first, _) | Interval::From(first)) = wanted;
        let mut tried = behind.chain([first.clone()]).filter(|key| holds(wanted, key));
        tried.all(|key| granted.iter().any(|interval| holds(interval, &key)))
    }
}
