//! Changes to v3 users and roles. Each is one command that is validated when it is applied, with the checks
//! in the same order as in etcd.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Auth, Permission, ROOT, Refusal, User};
use crate::limits;
use crate::store::v2::auth::PasswordHash;

/// A change to v3 users or roles, or to whether authentication is enabled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Enables authentication.
    Enable,
    /// Disables authentication, which logs out all users.
    Disable,
    /// Creates a user.
    AddUser {
        /// The name.
        name: String,
        /// The password hash; `None` for a user without a password.
        hash: Option<PasswordHash>,
    },
    /// Removes a user.
    DeleteUser(String),
    /// Changes a user's password. A user that was created without a password does not get one.
    ChangePassword {
        /// The name.
        name: String,
        /// The new password hash.
        hash: Option<PasswordHash>,
    },
    /// Grants a role to a user. The role must exist, unless it is `root`.
    GrantRole {
        /// The user's name.
        user: String,
        /// The role's name.
        role: String,
    },
    /// Revokes a role from a user.
    RevokeRole {
        /// The user's name.
        user: String,
        /// The role's name.
        role: String,
    },
    /// Creates a role.
    AddRole(String),
    /// Removes a role, and revokes it from all users.
    DeleteRole(String),
    /// Grants a permission to a role, replacing any that the role has for the same key range.
    Grant {
        /// The role's name.
        role: String,
        /// The permission to grant.
        permission: Permission,
    },
    /// Revokes a role's permission for exactly this key range.
    Revoke {
        /// The role's name.
        role: String,
        /// As in [`Permission::key`].
        key: Bytes,
        /// As in [`Permission::end`].
        end: Bytes,
    },
}

impl Change {
    /// The user whose password this change can set.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::AddUser { name, .. } | Self::ChangePassword { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Sets the password hash. Does nothing if this kind of change has no password.
    pub fn set_hash(&mut self, new: PasswordHash) {
        if let Self::AddUser { hash, .. } | Self::ChangePassword { hash, .. } = self {
            *hash = Some(new);
        }
    }

    /// Whether the change only deletes, revokes or disables, and so needs no additional space.
    #[must_use]
    pub fn shrinks(&self) -> bool {
        match self {
            Self::Disable | Self::DeleteUser(_) | Self::DeleteRole(_) => true,
            Self::RevokeRole { .. } | Self::Revoke { .. } => true,
            Self::Enable | Self::AddUser { .. } | Self::ChangePassword { .. } => false,
            Self::GrantRole { .. } | Self::AddRole(_) | Self::Grant { .. } => false,
        }
    }
}

impl Auth {
    /// Applies a change. This does not check permissions: the request must already be authorized.
    ///
    /// # Errors
    /// If the change is invalid or would exceed the size limit. The state is then unchanged.
    pub fn apply(&mut self, change: &Change) -> Result<(), Refusal> {
        if self.growth(change) > limits::V3_AUTH_BYTES_MAX.saturating_sub(self.bytes) {
            return Err(Refusal::TooLarge);
        }
        let changes = match change {
            Change::Enable => {
                self.has_root()?;
                self.enabled = true;
                false
            }
            Change::Disable => core::mem::take(&mut self.enabled),
            Change::AddUser { name, hash } => self.add_user(name, hash.as_ref())?,
            Change::DeleteUser(name) => self.delete_user(name)?,
            Change::ChangePassword { name, hash } => self.change_password(name, hash.as_ref())?,
            Change::GrantRole { user, role } => self.grant_role(user, role)?,
            Change::RevokeRole { user, role } => self.revoke_role(user, role)?,
            Change::AddRole(name) => self.add_role(name)?,
            Change::DeleteRole(name) => self.delete_role(name)?,
            Change::Grant { role, permission } => self.grant(role, permission)?,
            Change::Revoke { role, key, end } => self.revoke(role, (key, end))?,
        };
        self.revision += u64::from(changes);
        Ok(())
    }

    /// Checks that a login is still valid. `mark` is the fingerprint of the hash against which the password
    /// was verified.
    ///
    /// # Errors
    /// If authentication is disabled, or the user is unknown, has no password or now has a different one.
    pub fn log_in(&self, user: &str, mark: u64) -> Result<(), Refusal> {
        if !self.enabled {
            return Err(Refusal::NotEnabled);
        }
        let user = self.users.get(user).filter(|user| user.hash.is_some() && user.mark() == mark);
        user.map(|_| ()).ok_or(Refusal::WrongPassword)
    }

    /// An upper bound on the bytes that a change adds to the records.
    fn growth(&self, change: &Change) -> usize {
        const RECORD_BYTES: usize = 64;
        let given = match change {
            _ if change.shrinks() => return 0,
            Change::AddUser { name, hash } | Change::ChangePassword { name, hash } => {
                name.len() + hash.as_ref().map_or(0, |hash| hash.0.len())
            }
            Change::GrantRole { role, .. } => role.len(),
            Change::AddRole(name) => name.len(),
            Change::Grant { permission, .. } => permission.key().len() + permission.end().len(),
            _ => return 0,
        };
        given.saturating_add(RECORD_BYTES)
    }

    fn add_user(&mut self, name: &str, hash: Option<&PasswordHash>) -> Result<bool, Refusal> {
        if name.is_empty() {
            return Err(Refusal::Nameless);
        }
        if self.users.contains_key(name) {
            return Err(Refusal::UserExists);
        }
        self.put_user(name.into(), Some(User { hash: hash.cloned(), roles: Vec::new() }));
        Ok(true)
    }

    fn delete_user(&mut self, name: &str) -> Result<bool, Refusal> {
        self.guard_root(name == ROOT)?;
        self.found(name)?;
        self.put_user(name.into(), None);
        Ok(true)
    }

    fn change_password(
        &mut self,
        name: &str,
        hash: Option<&PasswordHash>,
    ) -> Result<bool, Refusal> {
        let mut user = self.found(name)?.clone();
        if user.hash.is_some() && hash.is_some() {
            user.hash = hash.cloned();
            self.put_user(name.into(), Some(user));
        }
        Ok(true)
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Result<bool, Refusal> {
        let mut user = self.found(name)?.clone();
        if role != ROOT && !self.roles.contains_key(role) {
            return Err(Refusal::NoSuchRole);
        }
        let Err(place) = user.roles.binary_search_by(|has| has.as_str().cmp(role)) else {
            return Ok(false);
        };
        user.roles.insert(place, role.into());
        self.put_user(name.into(), Some(user));
        Ok(true)
    }

    fn revoke_role(&mut self, name: &str, role: &str) -> Result<bool, Refusal> {
        self.guard_root(name == ROOT && role == ROOT)?;
        let mut user = self.found(name)?.clone();
        let place = user.roles.binary_search_by(|has| has.as_str().cmp(role));
        user.roles.remove(place.map_err(|_| Refusal::RoleNotGranted)?);
        self.put_user(name.into(), Some(user));
        Ok(true)
    }

    fn add_role(&mut self, name: &str) -> Result<bool, Refusal> {
        if name.is_empty() {
            return Err(Refusal::NamelessRole);
        }
        if self.roles.contains_key(name) {
            return Err(Refusal::RoleExists);
        }
        self.put_role(name.into(), Some(Vec::new()));
        Ok(true)
    }

    fn delete_role(&mut self, name: &str) -> Result<bool, Refusal> {
        self.guard_root(name == ROOT)?;
        self.permissions(name)?;
        self.put_role(name.into(), None);
        let has_it = |(_, user): &(&String, &User)| user.roles.iter().any(|role| role == name);
        let losers: Vec<String> =
            self.users.iter().filter(has_it).map(|(user, _)| user.clone()).collect();
        for loser in losers {
            let mut user = self.users[&loser].clone();
            user.roles.retain(|role| role != name);
            self.put_user(loser, Some(user));
        }
        Ok(true)
    }

    fn grant(&mut self, role: &str, permission: &Permission) -> Result<bool, Refusal> {
        let mut permissions = self.permissions(role)?.to_vec();
        match place_of(&permissions, (permission.key(), permission.end())) {
            Some(place) => permissions[place] = permission.clone(),
            None => {
                let place = permissions.partition_point(|other| other.key() <= permission.key());
                permissions.insert(place, permission.clone());
            }
        }
        self.put_role(role.into(), Some(permissions));
        Ok(true)
    }

    fn revoke(&mut self, role: &str, interval: (&Bytes, &Bytes)) -> Result<bool, Refusal> {
        let mut permissions = self.permissions(role)?.to_vec();
        let place = place_of(&permissions, interval).ok_or(Refusal::PermissionNotGranted)?;
        permissions.remove(place);
        self.put_role(role.into(), Some(permissions));
        Ok(true)
    }

    fn found(&self, name: &str) -> Result<&User, Refusal> {
        self.users.get(name).ok_or(Refusal::NoSuchUser)
    }

    fn permissions(&self, role: &str) -> Result<&[Permission], Refusal> {
        let role = self.roles.get(role).ok_or(Refusal::NoSuchRole)?;
        Ok(&role.permissions)
    }

    /// Refuses a change that removes the user `root` or its role (`is_root`) while authentication is enabled.
    fn guard_root(&self, is_root: bool) -> Result<(), Refusal> {
        if self.enabled && is_root { Err(Refusal::InvalidManagement) } else { Ok(()) }
    }
}

fn place_of(permissions: &[Permission], (key, end): (&Bytes, &Bytes)) -> Option<usize> {
    permissions.iter().position(|other| other.key() == key && other.end() == end)
}
