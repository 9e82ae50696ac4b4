//! The v3 auth state: users, roles, and whether authentication is enabled.
//!
//! A user has a password hash and role names. A role has key ranges that may be read or written, and the role
//! `root` permits everything. A user's permissions are the union over all of the user's roles, so one request
//! may span two adjacent ranges.
//!
//! | part | purpose |
//! | --- | --- |
//! | [`Change`] | an administrator's change, validated when it is applied |
//! | [`Permission`], `coverage` | key ranges as granted, and merged for lookup |
//! | [`Caller`] | the identity of a request, which is stored in its command |
//! | `authorization` | the permissions that each request requires |
//! | `record` | the encoding of users and roles, for checkpoints and hashes |
//!
//! **Permissions are checked when a write is applied**, so every member refuses a write whose permission was
//! revoked after it was proposed. A read is checked against the state that serves it.
//!
//! Each change to users or roles increments the *auth revision*, which is separate from the store's revision.
//! As in etcd, a caller that was authenticated at an older auth revision must authenticate again: its
//! requests for keys are refused and have no effect.
//!
//! # Invariants
//! - Authentication is enabled only while there is a user `root` with the role `root`.
//! - Users and roles together have at most [`limits::V3_AUTH_BYTES_MAX`] bytes.
//!
//! [`limits::V3_AUTH_BYTES_MAX`]: crate::limits::V3_AUTH_BYTES_MAX

mod authorization;
mod cache;
mod caller;
mod change;
mod coverage;
mod permission;
mod query;
pub(in crate::store) mod record;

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

/// Why an auth request or a permission check failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Authentication cannot be enabled without a user `root`.
    NoRootUser,
    /// The user `root` does not have the role `root`.
    NoRootRole,
    /// The user already exists.
    UserExists,
    /// There is no such user.
    NoSuchUser,
    /// The user name is empty, or the caller is unauthenticated.
    Nameless,
    /// The role already exists.
    RoleExists,
    /// There is no such role.
    NoSuchRole,
    /// A role needs a name.
    NamelessRole,
    /// The user does not have this role.
    RoleNotGranted,
    /// The role does not have this permission.
    PermissionNotGranted,
    /// The change would remove the user `root` or its role while authentication is enabled, or a permission
    /// is invalid.
    InvalidManagement,
    /// The user does not exist, or the password is wrong.
    WrongPassword,
    /// The user has no password to log in with, or a supplied password hash cannot be decoded.
    NoPassword,
    /// This member can verify JWTs, but has no key to sign them.
    NoSigningKey,
    /// A login was attempted while authentication is disabled.
    NotEnabled,
    /// The token is invalid or has expired.
    UnknownToken,
    /// Users or roles have changed since the caller was authenticated.
    OldRevision,
    /// The caller may not do this.
    NotPermitted,
    /// Users and roles would exceed their size limit.
    TooLarge,
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The password hash; `None` for a user without a password, who authenticates with a certificate.
    pub hash: Option<PasswordHash>,
    /// Sorted role names. All of these roles exist, except possibly `root`.
    pub roles: Vec<String>,
}

impl User {
    /// A fingerprint of the password hash; zero for a user without a password.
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
    /// Sorted by key.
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
    /// Starts loading a stored state. Add its users and roles, then call [`Self::complete`].
    pub(in crate::store) fn kept(enabled: bool, revision: u64) -> Self {
        Self { enabled, revision, ..Self::default() }
    }

    /// Validates a stored state after all its users and roles have been added.
    ///
    /// # Errors
    /// If no sequence of changes could have produced this state.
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

    /// Whether v3 authentication is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Whether nothing was ever changed.
    pub(in crate::store) fn is_new(&self) -> bool {
        self.revision == 1 && !self.enabled
    }

    /// The auth revision, which starts at 1.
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

    /// Sets a role's permissions, which must be sorted by key. `None` removes the role.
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

    /// Updates the total size and the digest when the record `new` replaces `old`, and clears the cache.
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
