//! The v2 auth state: users, roles, and whether authentication is enabled.
//!
//! A user has a password hash and role names. A role has patterns of keys that may be read and written. etcd
//! stores them as JSON in a hidden directory of the v2 store (`/2`). Here they are kept outside the tree, but
//! each [`Change`] consumes as many v2 indices as it does in etcd.
//!
//! | part | purpose |
//! | --- | --- |
//! | [`Change`] | an administrator's change, validated when it is applied |
//! | [`Permissions`] | matching, granting and revoking key patterns |
//! | [`Claim`] | the caller of a read or write |
//! | `record` | the encoding of users and roles, for checkpoints and hashes |
//!
//! **Permissions are checked when a write is applied.** The log entry carries the claim, so every member
//! refuses a write whose permission was revoked after it was proposed. The member that received the request
//! verifies the password beforehand; this module never sees a plaintext password.
//!
//! # Invariants
//! - No role is called `root`: that one is built in, may do everything, and cannot be changed.
//! - Authentication is enabled only while there is a user `root`.
//! - Users and roles together have at most [`limits::V2_AUTH_BYTES_MAX`] bytes.
//!
//! [`limits::V2_AUTH_BYTES_MAX`]: crate::limits::V2_AUTH_BYTES_MAX

mod change;
mod claim;
mod permissions;
pub(in crate::store) mod record;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

pub use change::{Change, ChangeError, Changed};
pub use claim::{Caller, Claim};
pub use permissions::{Access, Permissions};

use crate::store::hash;
use crate::store::v2::Path;
use permissions::RawKey;

/// The user that must exist, and the role that may do everything.
pub const ROOT: &str = "root";
/// The role of unauthenticated clients.
pub const GUEST: &str = "guest";

/// A bcrypt password hash in text form. Its `Debug` output is redacted.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash(pub String);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash(..)")
    }
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The password hash.
    pub hash: PasswordHash,
    /// Names of roles, which need not exist. As in etcd's JSON, an absent list differs from an empty one.
    pub roles: Option<Vec<String>>,
}

/// All users and roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Auth {
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Permissions>,
    enabled: bool,
    /// Whether the v2 indices that etcd uses to create its auth directories have been consumed.
    prepared: bool,
    bytes: usize,
    records_hash: u64,
}

impl Auth {
    /// Builds the state from the users and roles of an etcd store whose auth directories exist.
    ///
    /// # Errors
    /// If they break an invariant.
    pub fn imported(
        enabled: bool,
        users: Vec<(String, User)>,
        roles: Vec<(String, Permissions)>,
    ) -> Result<Self, &'static str> {
        let mut auth = Self { enabled, prepared: true, ..Self::default() };
        users.into_iter().for_each(|(name, user)| auth.put_user(name, Some(user)));
        roles.into_iter().for_each(|(name, role)| auth.put_role(name, Some(role)));
        if auth.roles.contains_key(ROOT) {
            Err("the built-in v2 role root is stored as a role")
        } else if enabled && !auth.users.contains_key(ROOT) {
            Err("v2 authentication is enabled without a user root")
        } else if auth.bytes > crate::limits::V2_AUTH_BYTES_MAX {
            Err("v2 users and roles exceed Quorra's size limit; delete some of them in etcd")
        } else {
            Ok(auth)
        }
    }

    /// Whether v2 authentication is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Whether etcd's auth directories and `/2/enabled` would exist. The first change creates them.
    #[must_use]
    pub fn is_prepared(&self) -> bool {
        self.prepared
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

    /// The effective roles of a user: the user `root` always has the role `root`.
    #[must_use]
    pub fn roles_of(&self, name: &str) -> Option<Vec<&str>> {
        let user = self.users.get(name)?;
        let mut roles: Vec<&str> = user.roles.iter().flatten().map(String::as_str).collect();
        if name == ROOT && !roles.contains(&ROOT) {
            roles.push(ROOT);
        }
        Some(roles)
    }

    /// The sorted names of all roles, including the built-in `root`.
    #[must_use]
    pub fn role_names(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.roles.keys().map(String::as_str).collect();
        let place = names.partition_point(|name| *name < ROOT);
        names.insert(place, ROOT);
        names
    }

    /// What a role permits.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<Permissions> {
        if name == ROOT { Some(Permissions::everything()) } else { self.roles.get(name).cloned() }
    }

    /// Whether the caller has this access to the key. A request without a claim is treated as a guest's.
    #[must_use]
    pub fn permits(&self, claim: Option<&Claim>, path: &Path, access: Access) -> bool {
        self.permits_key(claim, path.as_bytes(), access)
    }

    /// Like `permits`, for a path given as bytes.
    pub(super) fn permits_key(&self, claim: Option<&Claim>, path: &[u8], access: Access) -> bool {
        if !self.enabled {
            return true;
        }
        let key = RawKey::new(path, claim.is_some_and(|claim| claim.slash));
        let role = |name: &str| self.roles.get(name);
        match claim.map_or(&Caller::Guest, |claim| &claim.caller) {
            Caller::Guest => role(GUEST).is_some_and(|guest| guest.permit(access, key, false)),
            Caller::User(name) => {
                let recursive = claim.is_some_and(|claim| claim.recursive);
                let Some(roles) = self.roles_of_bytes(name) else { return false };
                roles.iter().any(|name| {
                    *name == ROOT || role(name).is_some_and(|it| it.permit(access, key, recursive))
                })
            }
        }
    }

    /// Whether the caller may read and change users and roles, and change the membership.
    #[must_use]
    pub fn permits_administration(&self, caller: &Caller) -> bool {
        !self.enabled
            || match caller {
                Caller::Guest => false,
                Caller::User(name) => {
                    self.roles_of_bytes(name).is_some_and(|roles| roles.contains(&ROOT))
                }
            }
    }

    /// A fingerprint of the caller's password hash; zero for a guest or an unknown user.
    pub(super) fn password_mark(&self, caller: &Caller) -> u64 {
        let Caller::User(name) = caller else { return 0 };
        let user = core::str::from_utf8(name).ok().and_then(|name| self.users.get(name));
        user.map_or(0, |user| hash::of_block(user.hash.0.as_bytes()))
    }

    fn roles_of_bytes(&self, name: &[u8]) -> Option<Vec<&str>> {
        core::str::from_utf8(name).ok().and_then(|name| self.roles_of(name))
    }

    /// The size of all records.
    #[must_use]
    pub(in crate::store) fn bytes(&self) -> usize {
        self.bytes
    }

    /// A digest, equal on members that applied the same changes; zero before the first one.
    #[must_use]
    pub fn hash(&self) -> u64 {
        let switches = u64::from(self.prepared) + 2 * u64::from(self.enabled);
        let of_switches = if switches == 0 { 0 } else { hash::of_pair(switches, 2) };
        self.records_hash.wrapping_add(of_switches)
    }

    fn put_user(&mut self, name: String, user: Option<User>) {
        let old = self.users.get(&name).map(|old| record::of_user(&name, old));
        let new = user.as_ref().map(|user| record::of_user(&name, user));
        self.count(old, new);
        match user {
            Some(user) => self.users.insert(name, user),
            None => self.users.remove(&name),
        };
    }

    fn put_role(&mut self, name: String, permissions: Option<Permissions>) {
        let old = self.roles.get(&name).map(|old| record::of_role(&name, old));
        let new = permissions.as_ref().map(|new| record::of_role(&name, new));
        self.count(old, new);
        match permissions {
            Some(permissions) => self.roles.insert(name, permissions),
            None => self.roles.remove(&name),
        };
    }

    /// Updates the total size and the digest when the record `new` replaces `old`.
    fn count(&mut self, old: Option<Vec<u8>>, new: Option<Vec<u8>>) {
        if let Some(old) = old {
            self.bytes -= old.len();
            self.records_hash = self.records_hash.wrapping_sub(hash::of_block(&old));
        }
        if let Some(new) = new {
            self.bytes += new.len();
            self.records_hash = self.records_hash.wrapping_add(hash::of_block(&new));
        }
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        assert!(!self.roles.contains_key(ROOT), "the role root is built in");
        assert!(!self.enabled || self.users.contains_key(ROOT), "only root can enable");
        assert!(!self.enabled || self.prepared, "the switch is a record as well");
        let users = self.users.iter().map(|(name, user)| record::of_user(name, user));
        let roles = self.roles.iter().map(|(name, role)| record::of_role(name, role));
        let records: Vec<Vec<u8>> = users.chain(roles).collect();
        let bytes: usize = records.iter().map(Vec::len).sum();
        let sum = records.iter().map(|record| hash::of_block(record));
        assert_eq!(bytes, self.bytes, "every record is counted");
        assert_eq!(sum.fold(0, u64::wrapping_add), self.records_hash, "every record is hashed");
    }
}

#[cfg(test)]
pub(in crate::store) mod tests;
