//! Stateful simulated clients ("tenants") that act as v3 users: they use a few keys and leases while `root`
//! changes their permissions.
//!
//! They keep a token until it is refused, and occasionally send a request without one. No password is
//! set twice, because simulated hashes have no salt.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorra_core::replica::{Read, Request};
use quorra_core::store::command::Body;
use quorra_core::store::v3::auth::{Access, Change, Permission, ROOT, Refusal};
use quorra_core::store::v3::{
    Compare, CompareResult, CompareTarget, DeleteRange, Error, Interval, LeaseId, Op, Put, Range,
    Txn, Write,
};

use super::{Ask, Tenants, Told, hash};
use crate::chance::Chance;

/// Each tenant's user name. One tenant administers, one takes snapshots, four read and write, two
/// watch.
const NAMES: [&str; Tenants::COUNT] = [ROOT, ROOT, "ann", "bob", "ann", "bob", "ann", "bob"];
const USERS: [&str; 2] = ["ann", "bob"];
const ROLES: [&str; 2] = ["red", "blue"];
/// Sorted. No key can lie between `c` and `c\0`.
const KEYS: [&str; 6] = ["a", "b", "c", "c\0", "d", "e"];
/// The key ranges to grant. They are adjacent, overlap, or leave a gap of one key.
const GRANTED: [(&str, &str); 7] =
    [("a", "c"), ("c\0", "\0"), ("c", ""), ("b", "d"), ("d", "\0"), ("a", ""), ("c", "e")];

#[derive(Debug, Default)]
struct Tenant {
    /// Changes that the tenant makes as `root` before anything else. Each is retried until answered.
    plan: VecDeque<Change>,
    tokens: BTreeMap<&'static str, String>,
    must_log_in: bool,
}

/// The state of all tenants in a world with v3 users.
#[derive(Debug)]
pub(crate) struct Users {
    pub(super) have_signed_tokens: bool,
    chance: Chance,
    tenants: Box<[Tenant; Tenants::COUNT]>,
    /// Each user's possible passwords: the last one confirmed, and all attempted since.
    passwords: BTreeMap<String, Vec<String>>,
    /// The highest revision in any response so far.
    revision: i64,
}

fn add_user(name: &str) -> Change {
    Change::AddUser { name: name.into(), hash: None }
}

fn grant_role(user: &str, role: &str) -> Change {
    Change::GrantRole { user: user.into(), role: role.into() }
}

fn grant(role: &str, access: Access, (key, end): (&'static str, &'static str)) -> Change {
    let permission = Permission::new(access, key.into(), end.into()).expect("it is an interval");
    Change::Grant { role: role.into(), permission }
}

impl Users {
    pub(super) fn new(mut chance: Chance) -> Self {
        let mut tenants: Box<[Tenant; Tenants::COUNT]> = Default::default();
        tenants[0].plan = [add_user(ROOT), grant_role(ROOT, ROOT), Change::Enable].into();
        for (place, (user, role)) in USERS.into_iter().zip(ROLES).enumerate() {
            let granted = grant(role, Access::ReadWrite, GRANTED[place]);
            tenants[2 + place].plan = [Change::AddRole(role.into()), granted].into();
            tenants[4 + place].plan = [add_user(user), grant_role(user, role)].into();
        }
        let have_signed_tokens = chance.per_mille(300);
        Self { have_signed_tokens, chance, tenants, passwords: BTreeMap::new(), revision: 1 }
    }

    pub(super) fn ask(&mut self, tenant: usize) -> Option<(Ask, Option<String>)> {
        let Tenant { plan, tokens, must_log_in } = &self.tenants[tenant];
        let user = if plan.is_empty() { NAMES[tenant] } else { ROOT };
        if *must_log_in {
            let known = self.passwords.get(user)?;
            let password = known[self.chance.index(known.len())].clone();
            return Some((Ask::LogIn { user, password }, None));
        }
        let token = tokens.get(user).cloned().filter(|_| self.chance.per_mille(970));
        let ask = match (plan.front().cloned(), tenant, self.chance.between(0, 199)) {
            (Some(change), ..) => self.with_password(change),
            (_, 0, 0..60) | (_, 2..6, 0..4) => {
                let change = self.change();
                self.with_password(change)
            }
            (_, 1, 0..4) | (_, 2..6, 4) => Ask::Snapshot,
            (_, 1, 4..8) | (_, 2..6, 5) => {
                let compact = Write::Compact { revision: self.revision, physical: false };
                Ask::Store(Request::Write(Body::V3(compact)))
            }
            (_, 1, 8..50) | (_, 2..6, 6..120) => self.work(),
            (_, 6.., 0..60) => Ask::Watch(self.interval()),
            _ => return None,
        };
        Some((ask, token))
    }

    pub(super) fn hear(&mut self, tenant: usize, ask: &Ask, told: &Told) {
        let Tenant { plan, tokens, must_log_in } = &mut self.tenants[tenant];
        *must_log_in = matches!(
            told,
            Told::Refused(Error::Auth(
                Refusal::Nameless | Refusal::UnknownToken | Refusal::OldRevision
            ))
        );
        match (ask, told) {
            (Ask::LogIn { user, .. }, Told::Token(token)) => {
                tokens.insert(user, token.clone());
            }
            (_, Told::Answer(answer)) => self.revision = self.revision.max(answer.revision()),
            (Ask::Change(change, password), _) if !*must_log_in => {
                plan.pop_front();
                if let (Some(user), Told::Done) = (change.user(), told) {
                    self.passwords.insert(user.into(), vec![password.clone()]);
                }
                // Recreate deleted users and roles, or soon every request would be denied.
                match (change, told) {
                    (Change::DeleteUser(user), Told::Done) => {
                        plan.extend([add_user(user), grant_role(user, self.chance.pick(&ROLES))]);
                    }
                    (Change::DeleteRole(role), Told::Done) => {
                        plan.push_back(Change::AddRole(role.clone()));
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    fn with_password(&mut self, mut change: Change) -> Ask {
        let password = self.chance.bits().to_string();
        change.set_hash(hash(&password));
        if let Some(user) = change.user() {
            self.passwords.entry(user.into()).or_default().push(password.clone());
        }
        Ask::Change(change, password)
    }

    fn change(&mut self) -> Change {
        let user = self.chance.pick(&USERS);
        let role = if self.chance.per_mille(50) { ROOT } else { self.chance.pick(&ROLES) };
        let (key, end) = self.chance.pick(&GRANTED);
        match self.chance.between(0, 39) {
            0..8 => grant(role, Access::ReadWrite, (key, end)),
            8..13 => grant(role, self.chance.pick(&[Access::Read, Access::Write]), (key, end)),
            13..19 => Change::Revoke { role: role.into(), key: key.into(), end: end.into() },
            19..26 => grant_role(user, role),
            26..29 => Change::RevokeRole { user: user.into(), role: role.into() },
            29..31 => Change::ChangePassword { name: user.into(), hash: None },
            31 => Change::DeleteUser(user.into()),
            32 => Change::DeleteRole(role.into()),
            33 => Change::Disable,
            _ => Change::Enable,
        }
    }

    fn work(&mut self) -> Ask {
        let (lease, serializable) = (self.lease(), self.chance.per_mille(300));
        let write = |write| Request::Write(Body::V3(write));
        Ask::Store(match self.chance.between(0, 19) {
            0..2 => Request::LeaseGrant { lease: Some(lease), ttl: 3 },
            2 => Request::Write(Body::LeaseRevoke { lease, expired: None }),
            3 => Request::LeaseTime { lease, renews: true },
            4 => return Ask::LeaseKeys(lease),
            _ => match self.op(2) {
                Op::Range(range) => Request::Read(Read::V3Range { range, serializable }),
                Op::Put(put) => write(Write::Put(put)),
                Op::DeleteRange(delete) => write(Write::DeleteRange(delete)),
                Op::Txn(txn)
                    if txn
                        .success
                        .iter()
                        .chain(&txn.failure)
                        .all(|op| matches!(op, Op::Range(_))) =>
                {
                    Request::Read(Read::V3ReadTxn { txn, serializable })
                }
                Op::Txn(txn) => write(Write::Txn(txn)),
            },
        })
    }

    /// Draws an operation whose transactions nest at most `depth` levels deep.
    fn op(&mut self, depth: u32) -> Op {
        let previous = self.chance.per_mille(300);
        match self.chance.between(0, if depth == 0 { 6 } else { 9 }) {
            0..2 => Op::Range(Range::of(self.interval())),
            2..6 => {
                let (key, value) = (self.chance.pick(&KEYS).into(), self.chance.bits().to_string());
                let lease = Some(self.chance.per_mille(400).then(|| self.lease()));
                Op::Put(Put { key, value: Some(value.into()), lease, previous })
            }
            6 => Op::DeleteRange(DeleteRange { interval: self.interval(), previous }),
            _ => {
                let (target, result) = (CompareTarget::Version(1), CompareResult::Greater);
                let compare = Compare { interval: self.interval(), target, result };
                let compares = Vec::from_iter(self.chance.per_mille(500).then_some(compare));
                let failure = Vec::from_iter(self.chance.per_mille(400).then(|| self.op(0)));
                Op::Txn(Txn { compares, success: vec![self.op(depth - 1)], failure })
            }
        }
    }

    fn lease(&mut self) -> LeaseId {
        LeaseId(self.chance.pick(&[1, 2]))
    }

    fn interval(&mut self) -> Interval {
        let [first, end] = [(); 2].map(|()| Bytes::from(self.chance.pick(&KEYS)));
        match self.chance.per_mille(150) {
            true => Interval::From(first),
            false if first < end => Interval::Between(first, end),
            false => Interval::Key(first),
        }
    }
}
