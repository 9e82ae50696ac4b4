//! v3's users and roles, and the switch that makes them count.
//!
//! A user has a password's hash and the names of roles; a role has intervals of keys that may be read
//! or written. Who has the role `root` may do everything. The rights of all his roles add up: what
//! two neighbouring intervals cover together may be read in one range.
//!
//! | part | is |
//! | --- | --- |
//! | [`Change`] | what an administrator can ask for, decided when it is applied |
//! | [`Permission`], `coverage` | intervals, as they were granted and as they are looked up |
//! | [`Caller`] | on whose behalf something is asked; it travels with a command |
//! | `rights` | what each request takes |
//! | `record` | users and roles as bytes, in checkpoints and hashes |
//!
//! **A write is judged where it stands in the log**, by the state that it meets there: every member
//! alike refuses the write of a user who was revoked meanwhile. A read is judged by the state that
//! answers it.
//!
//! Each change takes a *revision* (not the store's). Whoever was known at an earlier one has to say
//! again who he is (etcd): what he asks is refused, and nothing else can come of it.
//!
//! # Invariants
//! - The switch is on only while there is a user `root` with the role `root`.
//! - Users and roles together have at most [`limits::V3_AUTH_BYTES_MAX`] bytes.
//!
//! [`limits::V3_AUTH_BYTES_MAX`]: crate::limits::V3_AUTH_BYTES_MAX

mod cache;
mod caller;
mod change;
mod coverage;
mod permission;
mod query;
pub(in crate::store) mod record;
mod rights;

use alloc::collections::BTreeMap;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;

pub use caller::Caller;
pub use change::Change;
pub use permission::{Access, Permission};
pub use query::{Information, Query};

use crate::limits;
use crate::store::hash;
use crate::store::v2::auth::PasswordHash;
use cache::CoverageCache;
use coverage::Coverage;

/// The user that must exist, and the role that may do everything.
pub const ROOT: &str = "root";

/// Why something is refused, or has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Nobody can make the rules count without a user `root`.
    NoRootUser,
    /// The user `root` does not have the role `root`.
    NoRootRole,
    /// There is such a user.
    UserExists,
    /// There is no such user.
    NoSuchUser,
    /// A user needs a name; or the caller did not say his.
    Nameless,
    /// There is such a role.
    RoleExists,
    /// There is no such role.
    NoSuchRole,
    /// A role needs a name.
    NamelessRole,
    /// The user does not have this role.
    RoleNotGranted,
    /// The role does not have this permission.
    PermissionNotGranted,
    /// What `root` is must stay while the rules count; or a permission is none.
    InvalidManagement,
    /// There is no such user, or he has another password.
    WrongPassword,
    /// This user cannot log in: he is known by his certificate.
    NoPassword,
    /// This member can read signed tokens, but not sign any.
    NoSigningKey,
    /// There is nothing to log in to: the rules do not count.
    NotEnabled,
    /// The token is none, or has expired.
    UnknownToken,
    /// Users or roles have changed since the caller was known.
    OldRevision,
    /// The caller may not do this.
    NotPermitted,
    /// There would be too much of users and roles.
    TooLarge,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// What the password is compared with; none for who has none and is known by a certificate.
    pub hash: Option<PasswordHash>,
    /// Names of roles, in order. All of them exist, but perhaps `root`.
    pub roles: Vec<String>,
}

impl User {
    /// Changes with the password; zero for a user without.
    #[must_use]
    pub fn mark(&self) -> u64 {
        self.hash.as_ref().map_or(0, |hash| hash::of_block(hash.0.as_bytes()))
    }

    fn is_root(&self) -> bool {
        self.roles.binary_search_by(|role| role.as_str().cmp(ROOT)).is_ok()
    }
}

/// A role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Role {
    /// In the order of their keys.
    permissions: Vec<Permission>,
    coverage: Rc<Coverage>,
}

impl Role {
    fn new(permissions: Vec<Permission>) -> Self {
        Self { coverage: Rc::new(Coverage::of(&permissions)), permissions }
    }
}

/// All users and roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Auth {
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Role>,
    enabled: bool,
    revision: u64,
    bytes: usize,
    records_hash: u64,
    coverages: CoverageCache,
}

impl Default for Auth {
    fn default() -> Self {
        let (users, roles) = (BTreeMap::new(), BTreeMap::new());
        let coverages = CoverageCache::default();
        Self { users, roles, enabled: false, revision: 1, bytes: 0, records_hash: 0, coverages }
    }
}

impl Auth {
    /// As it was kept somewhere, before its users and roles are put in and [`Self::complete`] has
    /// looked at it.
    pub(in crate::store) fn kept(enabled: bool, revision: u64) -> Self {
        Self { enabled, revision, ..Self::default() }
    }

    /// All users and roles that were kept are there.
    ///
    /// # Errors
    /// When nobody could have come to them by changes.
    pub(in crate::store) fn complete(self) -> Result<Self, &'static str> {
        let is_new = self.revision < 2 && self.bytes > 0;
        match () {
            () if self.is_too_large() => Err("too many users and roles"),
            () if self.revision == 0 || is_new => {
                Err("the auth revision does not match the users and roles")
            }
            () if self.enabled && self.has_root().is_err() => {
                Err("authentication is enabled without a user root")
            }
            () => Ok(self),
        }
    }

    /// Whether the rules count.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Whether nothing was ever changed.
    pub(in crate::store) fn is_new(&self) -> bool {
        self.revision == 1 && !self.enabled
    }

    /// Counts the changes, from 1.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// All users, by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (name.as_str(), user))
    }

    /// The user of that name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// All roles, by name, with what was granted to them.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &[Permission])> {
        self.roles.iter().map(|(name, role)| (name.as_str(), role.permissions.as_slice()))
    }

    /// Whether there is a role of that name.
    pub(in crate::store) fn has_role(&self, name: &str) -> bool {
        self.roles.contains_key(name)
    }

    /// A digest, equal on members that applied the same changes; zero before the first one.
    pub(in crate::store) fn hash(&self) -> u64 {
        let switches = (u64::from(self.enabled), self.revision);
        let of_switches =
            if switches == (0, 1) { 0 } else { hash::of_pair(switches.0, switches.1) };
        self.records_hash.wrapping_add(of_switches)
    }

    pub(in crate::store) fn put_user(&mut self, name: String, user: Option<User>) {
        let old = self.users.get(&name).map(|old| record::of_user(&name, old));
        let new = user.as_ref().map(|user| record::of_user(&name, user));
        self.count(old, new);
        match user {
            Some(user) => self.users.insert(name, user),
            None => self.users.remove(&name),
        };
    }

    /// Permissions come in the order of their keys.
    pub(in crate::store) fn put_role(
        &mut self,
        name: String,
        permissions: Option<Vec<Permission>>,
    ) {
        let of_role = |permissions: &[Permission]| record::of_role(&name, permissions);
        let old = self.roles.get(&name).map(|old| of_role(&old.permissions));
        let new = permissions.as_deref().map(of_role);
        self.count(old, new);
        match permissions {
            Some(permissions) => self.roles.insert(name, Role::new(permissions)),
            None => self.roles.remove(&name),
        };
    }

    /// Replaces the permissions of a role, as one change. They must be sorted by key.
    pub(in crate::store) fn change_role(&mut self, name: String, permissions: Vec<Permission>) {
        self.put_role(name, Some(permissions));
        self.revision += 1;
    }

    /// Whether users and roles exceed their limit. Only imported ones can.
    pub(in crate::store) fn is_too_large(&self) -> bool {
        self.bytes > limits::V3_AUTH_BYTES_MAX
    }

    /// A record takes another one's place.
    fn count(&mut self, old: Option<Vec<u8>>, new: Option<Vec<u8>>) {
        self.coverages = CoverageCache::default();
        if let Some(old) = old {
            self.bytes -= old.len();
            self.records_hash = self.records_hash.wrapping_sub(hash::of_block(&old));
        }
        if let Some(new) = new {
            self.bytes += new.len();
            self.records_hash = self.records_hash.wrapping_add(hash::of_block(&new));
        }
    }

    fn has_root(&self) -> Result<(), Refusal> {
        let root = self.users.get(ROOT).ok_or(Refusal::NoRootUser)?;
        if root.is_root() { Ok(()) } else { Err(Refusal::NoRootRole) }
    }

    /// Panics if an invariant is broken.
    pub(in crate::store) fn check(&self) {
        assert!(!self.enabled || self.has_root().is_ok(), "somebody can switch the rules off");
        let users = self.users.iter().map(|(name, user)| record::of_user(name, user));
        let roles = self.roles().map(|(name, permissions)| record::of_role(name, permissions));
        let (bytes, sum) = users.chain(roles).fold((0, 0_u64), |(bytes, sum), record| {
            (bytes + record.len(), sum.wrapping_add(hash::of_block(&record)))
        });
        assert_eq!(bytes, self.bytes, "every record is counted");
        assert_eq!(sum, self.records_hash, "every record is hashed");
    }
}

#[cfg(test)]
pub(in crate::store) mod tests;
