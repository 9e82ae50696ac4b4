//! Who may have a command carried out, as of where it stands in the log.
//!
//! Each API has users of its own, and its keys are theirs to guard. What both APIs can change has one
//! guard at a time, so that nobody gets round the users of one by way of the other:
//!
//! | changed | v3's users count | only v2's count |
//! | --- | --- | --- |
//! | v3's users and roles | v3's role `root` | v2's role `root` |
//! | the members | v3's role `root` | v2's role `root` |
//! | v3's keys and leases, alarms | v3's rights | nobody is asked |
//! | v2's users and roles | v2's role `root`; v3's, if v2's do not count | v2's role `root` |
//! | v2's keys | v2's rights, if they count | v2's rights |

use bytes::Bytes;

use super::{Outcome, State, refused};
use crate::plant::Bug;
use crate::store::command::{Body, Command, Guard};
use crate::store::v2::auth::{Access, Caller as V2Caller, ChangeError, Claim};
use crate::store::v3::auth::{Access as V3Access, Caller, Refusal};
use crate::store::v3::{self, Op, Put, Write};

impl State {
    /// Refuses a command that whoever asks may not have carried out.
    pub(super) fn judge(&self, body: &Body, user: &Bytes) -> Result<(), Outcome> {
        match body.guard() {
            Guard::V2Keys(write) if !Bug::UnjudgedWrite.is_planted() => {
                // Whoever was not asked for a name counts as a guest, if that matters by now.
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

    /// Whether the caller passes a guard, while v3's users count.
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

    /// The members have one guard: v3's users, or v2's if those do not count. A member that begins again
    /// alone asks nobody.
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

    /// Whether a command can only be judged once all removals are carried out: a lease may seem to
    /// have keys until then that it has not, and how long that takes differs from member to member.
    /// Some steps of a live import also wait, until nothing reads the history.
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
