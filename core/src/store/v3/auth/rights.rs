//! What each request takes, in one place.
//!
//! | asked | takes |
//! | --- | --- |
//! | to read or watch keys, to compare them | reading them |
//! | to put or remove keys | writing them, and reading them if the pairs before are wanted |
//! | to attach a key to a lease | writing all keys that it has: who cannot end it shall not fill it |
//! | a transaction | all of this, for every condition and for both lists, however deep |
//! | to revoke a lease or keep it alive | writing all its keys |
//! | the keys of a lease | reading them |
//! | to grant a lease; who the members are, and how they are | to be somebody |
//! | everything else | the role `root` |
//!
//! The first refusal counts: who is nobody, or was known too long ago, hears that first.

use alloc::collections::BTreeSet;
use alloc::rc::Rc;

use super::coverage::Coverage;
use super::{Access, Auth, Caller, Refusal, User};
use crate::plant::Bug;
use crate::store::v3::{DeleteRange, Interval, LeaseId, Op, Put, Store, Txn, Write};

type Judgement = Result<(), Refusal>;

impl Auth {
    /// Whether the caller may change everything.
    ///
    /// # Errors
    /// Why not.
    pub fn check_root(&self, caller: &Caller) -> Judgement {
        match self.known(caller)? {
            Some(user) if !user.is_root() => Err(Refusal::NotPermitted),
            _ => Ok(()),
        }
    }

    /// Whether the caller has shown who he is. A certificate's name need not be a user's (etcd).
    ///
    /// # Errors
    /// He has not.
    pub fn check_known(&self, caller: &Caller) -> Judgement {
        let is_nobody = *caller == Caller::Nobody && self.is_enabled();
        if is_nobody { Err(Refusal::Nameless) } else { Ok(()) }
    }

    /// The user who asks; none if he need not be one.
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

    /// The keys that the caller may use; none if there is no restriction. Here it counts when the
    /// caller was known.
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

    /// Whether the caller may use all these keys.
    ///
    /// # Errors
    /// Why not.
    pub fn check_keys(&self, caller: &Caller, interval: &Interval, access: Access) -> Judgement {
        let Some(keys) = self.coverage(caller)? else { return Ok(()) };
        let permitted = match interval {
            Interval::Key(key) => keys.reaches(access, key).is_some(),
            Interval::From(start) => keys.covers(access, start, None),
            Interval::Between(start, end) if end > start => keys.covers(access, start, Some(end)),
            // It has no keys. Who asks for it has to have rights at both ends (etcd).
            Interval::Between(start, end) => {
                keys.covers(access, end, Some(start)) && keys.reaches(access, start).is_some()
            }
        };
        if permitted { Ok(()) } else { Err(Refusal::NotPermitted) }
    }

    /// Whether the caller may use all keys that a lease has; there need be no such lease.
    ///
    /// # Errors
    /// Why not.
    pub fn check_lease(
        &self,
        caller: &Caller,
        (lease, store): (LeaseId, &Store),
        access: Access,
    ) -> Judgement {
        self.check_known(caller)?;
        // Whoever may everything is not asked since when he is known (etcd).
        if self.check_root(caller).is_ok() {
            return Ok(());
        }
        // A search for each stretch that he may use, and not for each key.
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

    /// Whether the caller may write this.
    ///
    /// # Errors
    /// Why not.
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

    /// `judged` are the leases that he is known to have a right to: each takes a walk through its keys.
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

    /// Whether the caller may carry out a transaction, whichever of its lists is taken. One that does
    /// nothing is everybody's.
    ///
    /// # Errors
    /// Why not.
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
