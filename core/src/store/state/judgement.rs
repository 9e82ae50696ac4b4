//! Authorizes commands when they are applied, against the users and roles at that log index.
//!
//! Each API has its own users, which control access to its keys. Anything that both APIs can change is
//! authorized by only one of them at a time, so that one API cannot be used to bypass the other's
//! authentication:
//!
//! | What changes | v3 auth is enabled | Only v2 auth is enabled |
//! | --- | --- | --- |
//! | v3 users and roles | v3 role `root` | v2 role `root` |
//! | membership | v3 role `root` | v2 role `root` |
//! | v3 keys and leases, alarms | v3 permissions | no check |
//! | v2 users and roles | v2 role `root`; v3's if v2 auth is disabled | v2 role `root` |
//! | v2 keys | v2 permissions, if v2 auth is enabled | v2 permissions |

use bytes::Bytes;

use super::{Outcome, State, refused};
use crate::plant::Bug;
use crate::store::command::{Body, Command, Guard};
use crate::store::v2::auth::{Access, Caller as V2Caller, ChangeError, Claim};
use crate::store::v3::auth::{Access as V3Access, Caller, Refusal};
use crate::store::v3::{self, Op, Put, Write};

impl State {
    /// Rejects a command if its caller lacks the required permission.
    pub(super) fn judge(&self, body: &Body, user: &Bytes) -> Result<(), Outcome> {
        match body.guard() {
            Guard::V2Keys(write) if !Bug::UnjudgedWrite.is_planted() => {
                // A write proposed while authentication was disabled names no caller (has no `Claim`). If
                // authentication is enabled by now, the write gets the guest role's permissions.
                let claim = Claim::decode(user);
                let judged = self.v2.authorize(claim.as_ref(), write.path(), Access::Write);
                judged.map_err(|error| Outcome::V2(Err(error)))
            }
            Guard::V2Users if self.v3_auth().is_enabled() && !self.v2.auth().is_enabled() => {
                self.v3_auth().check_root(&Caller::decode(user)).map_err(|_| not_permitted())
            }
            Guard::V2Users => self.judge_v2_root(Claim::decode(user).as_ref()),
            Guard::Members => self.judge_members(user),
            Guard::V3Users if !self.v3_auth().is_enabled() => {
                self.judge_v2_root(Claim::decode(user).as_ref())
            }
            guard if self.v3_auth().is_enabled() => {
                self.judge_v3(guard, &Caller::decode(user)).map_err(refused)
            }
            _ => Ok(()),
        }
    }

    /// Checks that the caller has the permission that `guard` requires, while v3 auth is enabled.
    pub(crate) fn judge_v3(&self, guard: Guard<'_>, caller: &Caller) -> Result<(), Refusal> {
        let auth = self.v3_auth();
        match guard {
            Guard::V3Keys(write) => auth.check_write(caller, write, &self.v3),
            Guard::Name => auth.check_known(caller),
            Guard::Lease(lease) => auth.check_lease(caller, (lease, &self.v3), V3Access::Write),
            Guard::Root | Guard::V3Users | Guard::Members => auth.check_root(caller),
            Guard::Open | Guard::V2Keys(_) | Guard::V2Users => Ok(()),
        }
    }

    /// Authorizes a membership change by v3 auth if it is enabled, and otherwise by v2 auth. A member's own
    /// change, as with `--force-new-cluster`, is always allowed.
    fn judge_members(&self, user: &Bytes) -> Result<(), Outcome> {
        if Caller::decode(user) == Caller::Member {
            return Ok(());
        }
        if self.v3_auth().is_enabled() {
            let judged = self.v3_auth().check_root(&Caller::decode(user));
            let is_v2s = !Caller::is_in(user);
            return judged
                .map_err(|refusal| if is_v2s { not_permitted() } else { refused(refusal) });
        }
        self.judge_v2_root(Claim::decode(user).as_ref())
    }

    fn judge_v2_root(&self, claim: Option<&Claim>) -> Result<(), Outcome> {
        let caller = claim.map_or(&V2Caller::Guest, |claim| &claim.caller);
        let permitted = self.v2.auth().permits_administration(caller);
        if permitted { Ok(()) } else { Err(not_permitted()) }
    }

    /// Whether a command must wait for background work before it is applied.
    ///
    /// A permission check on a lease's keys waits for pending deletions. Until they finish, deleted keys can
    /// still appear attached, and members finish at different times, so their results could differ. Some
    /// steps of a live import also wait, until nothing reads the history.
    #[must_use]
    pub fn has_to_wait(&self, payload: &Bytes) -> bool {
        if self.is_importing() && !self.v3.is_at_rest() {
            let body = Command::decode(payload.clone()).map(|command| command.body);
            return matches!(body, Ok(Body::Import(command)) if command.changes_past());
        }
        if !self.v3_auth().is_enabled() || !self.v3.has_removals() {
            return false;
        }
        let Ok(command) = Command::decode(payload.clone()) else { return false };
        let is_users = matches!(Caller::decode(&command.user), Caller::User { .. });
        is_users
            && match command.body.guard() {
                Guard::V3Keys(write) => attaches(write),
                Guard::Lease(_) => true,
                _ => false,
            }
    }
}

fn not_permitted() -> Outcome {
    Outcome::V2Auth(Err(ChangeError::NotPermitted))
}

/// Whether a write attaches a key to a lease.
fn attaches(write: &Write) -> bool {
    match write {
        Write::Put(put) => has_lease(put),
        Write::Txn(txn) => any_attaches(txn),
        Write::DeleteRange(_) | Write::Compact { .. } => false,
    }
}

fn any_attaches(txn: &v3::Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        Op::Put(put) => has_lease(put),
        Op::Txn(txn) => any_attaches(txn),
        Op::Range(_) | Op::DeleteRange(_) => false,
    })
}

fn has_lease(put: &Put) -> bool {
    matches!(put.lease, Some(Some(_)))
}
