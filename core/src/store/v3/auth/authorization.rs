//! The permissions that each v3 request requires.
//!
//! | request | requires |
//! | --- | --- |
//! | read, watch or compare keys | read access |
//! | put or delete keys | write access, and read access if `prev_kv` is set |
//! | attach a key to a lease | write access to all keys of the lease, the same as for revoking it |
//! | transaction | the above for every comparison and both branches, including nested transactions |
//! | revoke a lease or keep it alive | write access to all its keys |
//! | list the keys of a lease | read access to all its keys |
//! | list all leases | read access to the keys of every lease |
//! | grant a lease; list members or alarms; read a member's status | an authenticated caller |
//! | everything else | the role `root` |
//!
//! The first failed check determines the error. An unauthenticated caller or an old auth revision is reported
//! before a missing permission.

use alloc::collections::BTreeSet;
use alloc::rc::Rc;

use super::coverage::Coverage;
use super::{Access, Auth, Caller, Refusal, User};
use crate::plant::Bug;
use crate::store::v3::{DeleteRange, Interval, LeaseId, Op, Put, Store, Txn, Write};

type Judgement = Result<(), Refusal>;

impl Auth {
    /// Checks that the caller has the permissions of the role `root`.
    ///
    /// # Errors
    /// If authentication is enabled and the caller is neither a member nor a user with that role.
    pub fn check_root(&self, caller: &Caller) -> Judgement {
        match self.known(caller)? {
            Some(user) if !user.is_root() => Err(Refusal::NotPermitted),
            _ => Ok(()),
        }
    }

    /// Checks that the caller is authenticated. As in etcd, a certificate's common name need not be an
    /// existing user.
    ///
    /// # Errors
    /// If authentication is enabled and the caller is unauthenticated.
    pub fn check_known(&self, caller: &Caller) -> Judgement {
        let is_nobody = *caller == Caller::Nobody && self.is_enabled();
        if is_nobody { Err(Refusal::Nameless) } else { Ok(()) }
    }

    /// Looks up the caller's user. Returns `None` if authentication is disabled or the caller is a member.
    fn known(&self, caller: &Caller) -> Result<Option<&User>, Refusal> {
        match caller {
            Caller::Nobody if self.is_enabled() => Err(Refusal::Nameless),
            Caller::User { .. } if self.is_enabled() => {
                let user = caller.name().and_then(|name| self.user(name));
                user.map(Some).ok_or(Refusal::NoSuchUser)
            }
            _ => Ok(None),
        }
    }

    /// The keys that the caller may use; `None` if there is no restriction. Refuses a caller that was
    /// authenticated at an old auth revision.
    fn coverage(&self, caller: &Caller) -> Result<Option<Rc<Coverage>>, Refusal> {
        if let Caller::User { revision, .. } = caller
            && self.is_enabled()
            && *revision < self.revision()
        {
            return Err(Refusal::OldRevision);
        }
        let gone =
            |refusal| if refusal == Refusal::NoSuchUser { Refusal::NotPermitted } else { refusal };
        let user = self.known(caller).map_err(gone)?.filter(|user| !user.is_root());
        Ok(user.zip(caller.name()).map(|(user, name)| {
            let mut roles = user.roles.iter().filter_map(|role| self.roles.get(role));
            match user.roles.len() {
                0 | 1 => roles.next().map(|role| Rc::clone(&role.coverage)).unwrap_or_default(),
                _ => self.coverages.get(name, || Coverage::union(roles.map(|it| &*it.coverage))),
            }
        }))
    }

    /// Checks that the caller has this access to every key in the range.
    ///
    /// # Errors
    /// If the caller is unauthenticated, has an old auth revision, or lacks the permission.
    pub fn check_keys(&self, caller: &Caller, interval: &Interval, access: Access) -> Judgement {
        let Some(keys) = self.coverage(caller)? else { return Ok(()) };
        let permitted = match interval {
            Interval::Key(key) => keys.reaches(access, key).is_some(),
            Interval::From(start) => keys.covers(access, start, None),
            Interval::Between(start, end) if end > start => keys.covers(access, start, Some(end)),
            // An empty or reversed range. As in etcd, it requires permission from `end` through `start`.
            Interval::Between(start, end) => {
                keys.covers(access, end, Some(start)) && keys.reaches(access, start).is_some()
            }
        };
        if permitted { Ok(()) } else { Err(Refusal::NotPermitted) }
    }

    /// Checks that the caller has this access to every key attached to a lease. The lease need not exist.
    ///
    /// # Errors
    /// If the caller is unauthenticated, has an old auth revision, or lacks the permission.
    pub fn check_lease(
        &self,
        caller: &Caller,
        (lease, store): (LeaseId, &Store),
        access: Access,
    ) -> Judgement {
        self.check_known(caller)?;
        // As in etcd, the auth revision is not checked for a caller with the role `root`.
        if self.check_root(caller).is_ok() {
            return Ok(());
        }
        // Skipping to the end of each permitted span costs one search per span instead of one per key.
        let mut next = store.attached_from(lease, &[]);
        while let Some(key) = next {
            let Some(keys) = self.coverage(caller)? else { return Ok(()) };
            match keys.reaches(access, key) {
                None => return Err(Refusal::NotPermitted),
                Some(None) => return Ok(()),
                Some(Some(end)) => next = store.attached_from(lease, end),
            }
        }
        Ok(())
    }

    /// Checks that the caller may perform a write.
    ///
    /// # Errors
    /// The error of the first permission check that fails.
    pub fn check_write(&self, caller: &Caller, write: &Write, store: &Store) -> Judgement {
        if !self.is_enabled() {
            return Ok(());
        }
        match write {
            Write::Put(put) => self.check_put(caller, put, store, &mut BTreeSet::new()),
            Write::DeleteRange(delete) => self.check_removal(caller, delete),
            Write::Txn(txn) => self.check_txn(caller, txn, store),
            Write::Compact { .. } => self.check_root(caller),
        }
    }

    /// `judged` holds the leases already checked for this request, because each check scans the lease's keys.
    fn check_put(
        &self,
        caller: &Caller,
        put: &Put,
        store: &Store,
        judged: &mut BTreeSet<LeaseId>,
    ) -> Judgement {
        let key = Interval::Key(put.key.clone());
        self.check_keys(caller, &key, Access::Write)?;
        if let Some(Some(lease)) = put.lease
            && judged.insert(lease)
            && !Bug::UnjudgedLease.is_planted()
        {
            self.check_lease(caller, (lease, store), Access::Write)?;
        }
        if put.previous { self.check_keys(caller, &key, Access::Read) } else { Ok(()) }
    }

    fn check_removal(&self, caller: &Caller, delete: &DeleteRange) -> Judgement {
        self.check_keys(caller, &delete.interval, Access::Write)?;
        if delete.previous {
            self.check_keys(caller, &delete.interval, Access::Read)
        } else {
            Ok(())
        }
    }

    /// Checks that the caller may run a transaction, whichever branch is taken. An empty transaction requires
    /// no permission.
    ///
    /// # Errors
    /// The error of the first permission check that fails.
    pub fn check_txn(&self, caller: &Caller, txn: &Txn, store: &Store) -> Judgement {
        self.check_ops(caller, txn, store, &mut BTreeSet::new())
    }

    fn check_ops(
        &self,
        caller: &Caller,
        txn: &Txn,
        store: &Store,
        judged: &mut BTreeSet<LeaseId>,
    ) -> Judgement {
        for compare in &txn.compares {
            self.check_keys(caller, &compare.interval, Access::Read)?;
        }
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
            Op::Range(range) => self.check_keys(caller, &range.interval, Access::Read),
            Op::Put(put) => self.check_put(caller, put, store, judged),
            Op::DeleteRange(delete) => self.check_removal(caller, delete),
            Op::Txn(_) if Bug::UnjudgedNesting.is_planted() => Ok(()),
            Op::Txn(txn) => self.check_ops(caller, txn, store, judged),
        })
    }
}
