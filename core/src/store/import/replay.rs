//! Applies the v3 requests of etcd's WAL that its database does not contain yet.
//!
//! The result is what etcd serves after a restart on the same files, so the rules here are etcd's and
//! not those of [`State::apply`]. For example, etcd authorizes compactions, alarms and lease grants
//! before it proposes them, and applies whatever is in the WAL. etcd 3.4 does not record that it has
//! applied such requests, and applies them again at every start; so does this module.

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;

use super::role::{StoredPermission, StoredRole};
use super::{Release, each};
use crate::store::State;
use crate::store::alarm::{self, Kind};
use crate::store::bolt::{Bolt, File};
use crate::store::state::WorkId;
use crate::store::v3::auth::{Access, Caller, Change, Refusal};
use crate::store::v3::{self, Lease, LeaseCheckpoint, LeaseId, Op, Put, Txn, Write};

/// etcd rejects a longer TTL, in seconds.
const LEASE_TTL_MAX: u64 = 9_000_000_000;
/// etcd raises a shorter TTL to this, at its default election timeout.
const LEASE_TTL_MIN: u64 = 2;

/// A request in etcd's WAL that can change v3 state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// A put, delete, transaction or compaction.
    Write(Write),
    /// Grants a lease with a TTL in seconds.
    GrantLease(LeaseId, i64),
    /// Revokes a lease, because a client asked or because it expired.
    RevokeLease(LeaseId),
    /// Records the remaining TTL of leases, in seconds.
    CheckpointLeases(Vec<(LeaseId, u64)>),
    /// Activates or deactivates an alarm.
    Alarm(alarm::Change),
    /// Changes users or roles.
    Auth(Change),
    /// Grants a role a permission, which [`Change::Grant`] cannot hold if it is invalid.
    GrantPermission(String, StoredPermission),
}

/// Why a request cannot be replayed exactly. The state must not be used afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayError {
    /// Some patch releases of etcd apply the request and others reject it, and etcd's files do not say
    /// which one wrote them.
    DependsOnRelease,
    /// Users and roles would exceed Quorra's limit.
    AuthTooLarge,
}

/// Whether etcd lets a request through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admission {
    Admitted,
    Rejected,
    DependsOnRelease,
}

/// A replay onto an imported state.
#[derive(Debug)]
pub struct Replay<'a> {
    state: &'a mut State,
    roles: BTreeMap<String, StoredRole>,
    release: Release,
}

impl<'a> Replay<'a> {
    /// Starts with a state that was [imported](super::import) from `bolt` and not changed since.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read.
    pub fn new<F: File>(
        bolt: &Bolt<'_, F>,
        state: &'a mut State,
        release: Release,
    ) -> Result<Self, F::Error> {
        let mut roles = BTreeMap::new();
        for (_, items) in bolt.buckets()?.into_iter().filter(|(name, _)| name == "authRoles") {
            each(items, |_, value| {
                roles.extend([StoredRole::read(value)?]);
                Ok(true)
            })?;
        }
        Ok(Self { state, roles, release })
    }

    /// Applies the next request. One that etcd rejects changes nothing, and is not an error.
    ///
    /// # Errors
    /// See [`ReplayError`].
    pub fn apply(&mut self, request: Request, caller: &Caller) -> Result<(), ReplayError> {
        let is_admin = self.state.v3_auth().check_root(caller).is_ok();
        match request {
            Request::Write(write) => return self.write(write, caller),
            Request::RevokeLease(id) => return self.revoke_lease(id, caller),
            Request::Auth(change) if is_admin => return self.change_auth(change),
            Request::GrantPermission(role, new) if is_admin => return self.grant(role, new),
            Request::Auth(_) | Request::GrantPermission(..) => {}
            Request::GrantLease(id, ttl) => self.grant_lease(id, ttl),
            Request::CheckpointLeases(leases) => {
                let granted_at = v3::Import::GRANTED_AT;
                let checkpoint =
                    |(lease, remaining)| LeaseCheckpoint { lease, granted_at, remaining };
                let checkpoints: Vec<_> = leases.into_iter().map(checkpoint).collect();
                self.state.v3_mut().checkpoint_leases(&checkpoints);
            }
            Request::Alarm(change) => drop(self.state.metadata_mut().alarms.change(change)),
        }
        Ok(())
    }

    fn write(&mut self, mut write: Write, caller: &Caller) -> Result<(), ReplayError> {
        // Before 3.7, etcd drops a transaction's reads when no client waits for the response. So a read
        // that failed the transaction the first time does not fail it on replay.
        if let Write::Txn(txn) = &mut write
            && self.release < Release::V3_7
        {
            txn.success.retain(|op| !matches!(op, Op::Range(_)));
            txn.failure.retain(|op| !matches!(op, Op::Range(_)));
        }
        let admission = match &write {
            write if self.admits(write, caller) => Admission::Admitted,
            Write::Txn(txn) if self.release < Release::V3_7 => {
                let checked = Write::Txn(checked_by_every_release(txn));
                let is_admitted = self.admits(&checked, caller);
                if is_admitted { Admission::DependsOnRelease } else { Admission::Rejected }
            }
            _ => Admission::Rejected,
        };
        self.run(admission, |store| drop(store.apply(write, WorkId(0))))
    }

    /// Whether alarms and permissions let a write through in the newest release.
    fn admits(&self, write: &Write, caller: &Caller) -> bool {
        let is_authorized = matches!(write, Write::Compact { .. })
            || self.state.v3_auth().check_write(caller, write, self.state.v3()).is_ok();
        is_authorized && self.state.alarms().against(write).is_none()
    }

    fn grant_lease(&mut self, id: LeaseId, ttl: i64) {
        let ttl = u64::try_from(ttl).unwrap_or(0).max(LEASE_TTL_MIN);
        let is_valid = id != LeaseId(0) && ttl <= LEASE_TTL_MAX;
        if is_valid && self.state.alarms().against_lease(true).is_none() {
            let lease = Lease { ttl, remaining: 0, granted_at: v3::Import::GRANTED_AT };
            let _exists = self.state.v3_mut().grant(id, lease);
        }
    }

    fn revoke_lease(&mut self, id: LeaseId, caller: &Caller) -> Result<(), ReplayError> {
        let (auth, store) = (self.state.v3_auth(), self.state.v3());
        let has_old_token = auth.is_enabled()
            && matches!(caller, Caller::User { revision, .. } if *revision < auth.revision());
        let admission = if self.state.alarms().has(Kind::Corrupt) {
            Admission::Rejected
        } else if store.attached_from(id, &[]).is_none() {
            // etcd checks permissions only for the lease's keys, so anyone may revoke a lease without keys.
            Admission::Admitted
        } else if auth.check_lease(caller, (id, store), Access::Write).is_err() {
            Admission::Rejected
        } else if has_old_token && self.release < Release::V3_6 {
            // The caller is root, with a token from an older auth revision. Earlier patch releases reject
            // such a token, and later ones accept it.
            Admission::DependsOnRelease
        } else {
            Admission::Admitted
        };
        self.run(admission, |store| drop(store.revoke(id, None, WorkId(0))))
    }

    /// Applies a change completely, unless it is rejected. `DependsOnRelease` is an error only if keys
    /// change, because otherwise all releases end in the same state.
    fn run(
        &mut self,
        admission: Admission,
        change: impl FnOnce(&mut v3::Store),
    ) -> Result<(), ReplayError> {
        if admission == Admission::Rejected {
            return Ok(());
        }
        match changes_keys(self.state, change) && admission == Admission::DependsOnRelease {
            true => Err(ReplayError::DependsOnRelease),
            false => Ok(()),
        }
    }

    fn change_auth(&mut self, change: Change) -> Result<(), ReplayError> {
        if let Change::Revoke { role, key, end } = change {
            if self.roles.get_mut(&role).is_some_and(|stored| stored.revoke(&key, &end)) {
                self.update_role(role);
            }
            return Ok(());
        }
        match (Rc::make_mut(&mut self.state.metadata_mut().auth).apply(&change), change) {
            (Err(Refusal::TooLarge), _) => return Err(ReplayError::AuthTooLarge),
            (Ok(()), Change::AddRole(name)) => drop(self.roles.insert(name, StoredRole::default())),
            (Ok(()), Change::DeleteRole(name)) => drop(self.roles.remove(&name)),
            _ => {}
        }
        Ok(())
    }

    fn grant(&mut self, role: String, permission: StoredPermission) -> Result<(), ReplayError> {
        let Some(stored) = self.roles.get_mut(&role) else { return Ok(()) };
        if permission.has_valid_range() {
            stored.grant(permission);
            self.update_role(role);
        } else if self.release < Release::V3_6 {
            return Err(ReplayError::DependsOnRelease);
        }
        match self.state.v3_auth().is_too_large() {
            true => Err(ReplayError::AuthTooLarge),
            false => Ok(()),
        }
    }

    fn update_role(&mut self, name: String) {
        let permissions = self.roles.get(&name).map(StoredRole::permissions).unwrap_or_default();
        Rc::make_mut(&mut self.state.metadata_mut().auth).change_role(name, permissions);
    }
}

/// Starts a change, finishes all the work that it leaves, and returns whether it took a revision.
pub(super) fn changes_keys(state: &mut State, change: impl FnOnce(&mut v3::Store)) -> bool {
    let revision = state.revision();
    change(state.v3_mut());
    state.finish_work();
    state.revision() != revision
}

/// The part of a transaction that all releases check against permissions and the NOSPACE alarm. Older
/// ones overlook nested transactions, and the lease and `prev_kv` of a put.
fn checked_by_every_release(txn: &Txn) -> Txn {
    let checked = |op: &Op| match op {
        Op::Txn(_) => None,
        Op::Put(put) => Some(Op::Put(Put { lease: None, previous: false, ..put.clone() })),
        Op::Range(_) | Op::DeleteRange(_) => Some(op.clone()),
    };
    Txn {
        compares: txn.compares.clone(),
        success: txn.success.iter().filter_map(checked).collect(),
        failure: txn.failure.iter().filter_map(checked).collect(),
    }
}
