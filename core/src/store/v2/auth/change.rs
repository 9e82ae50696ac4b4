//! Changes to v2 users and roles.
//!
//! Each change is one command that reads the current state when it is applied, so concurrent administrators
//! cannot silently overwrite each other's changes.
//!
//! The order of the checks, the cases that count as no change, and the number of v2 indices consumed all
//! match etcd's `v2auth`.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Access, Auth, GUEST, PasswordHash, Permissions, ROOT, User, record};
use crate::limits;

/// The v2 indices that etcd consumes to create `/2`, `/2/users`, `/2/roles` and `/2/enabled`: one each.
const PREPARATION_TOUCHES: usize = 4;

/// A change to v2 users or roles, or to whether authentication is enabled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Creates a user who has roles from the start.
    CreateUser {
        /// The name.
        name: String,
        /// The password hash; `None` if the password is empty.
        hash: Option<PasswordHash>,
        /// The roles, at least one.
        roles: Vec<String>,
    },
    /// Creates a user, or gives an existing one another password.
    PutUser {
        /// The name.
        name: String,
        /// The password hash; `None` if the password is empty.
        hash: Option<PasswordHash>,
        /// Whether the request had an empty role list, as opposed to no list.
        has_list: bool,
    },
    /// Grants and revokes a user's roles, and sets the password if one is given.
    UpdateUser {
        /// The name.
        name: String,
        /// The new password hash; `None` keeps the old one.
        hash: Option<PasswordHash>,
        /// Roles to add.
        grant: Vec<String>,
        /// Roles to remove, after `grant` is applied.
        revoke: Vec<String>,
    },
    /// Removes a user.
    DeleteUser(String),
    /// Creates a role.
    CreateRole(String, Permissions),
    /// Grants and revokes a role's permissions.
    UpdateRole {
        /// The name.
        name: String,
        /// Permissions to add.
        grant: Option<Permissions>,
        /// Permissions to remove, after `grant` is applied.
        revoke: Option<Permissions>,
    },
    /// Removes a role. Its name stays in the role lists of users.
    DeleteRole(String),
    /// Enables authentication.
    Enable,
    /// Disables authentication.
    Disable,
}

/// The result of a successful change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changed {
    /// The user as it is now.
    User {
        /// Its roles.
        roles: Option<Vec<String>>,
        /// Whether the user is new. As in etcd, this is false for a user that was created with roles.
        created: bool,
    },
    /// The role as it is now.
    Role(Permissions),
    /// The change has no result to return.
    Done,
}

/// Why a change was not made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeError {
    /// The caller does not have the role `root`.
    NotPermitted,
    /// The user already exists.
    UserExists,
    /// There is no such user.
    NoSuchUser,
    /// A user needs a password.
    EmptyPassword,
    /// The update would not change the user.
    UserUnchanged,
    /// The user already has this role.
    DuplicateRole(String),
    /// The user does not have this role.
    UngrantedRole(String),
    /// The user `root` cannot be deleted while authentication is enabled.
    RootUserNeeded,
    /// The role already exists.
    RoleExists,
    /// There is no such role.
    NoSuchRole,
    /// The update would not change the role.
    RoleUnchanged,
    /// The role `root` is built in.
    RootRole,
    /// The role already has this pattern.
    DuplicatePermission(Access, String),
    /// Authentication is already enabled.
    AlreadyEnabled,
    /// Authentication is already disabled.
    AlreadyDisabled,
    /// Authentication cannot be enabled without a user `root`.
    NoRootUser,
    /// Users and roles would exceed their size limit.
    TooLarge,
}

impl Change {
    /// The user whose password this change can set.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::CreateUser { name, .. }
            | Self::PutUser { name, .. }
            | Self::UpdateUser { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Sets the password hash. Does nothing if this kind of change has no password.
    pub fn set_hash(&mut self, new: PasswordHash) {
        match self {
            Self::CreateUser { hash, .. }
            | Self::PutUser { hash, .. }
            | Self::UpdateUser { hash, .. } => *hash = Some(new),
            _ => {}
        }
    }
}

impl Auth {
    /// Applies a change, and returns the number of v2 indices consumed and the result. A refused change can
    /// also consume indices.
    pub(in crate::store::v2) fn apply(
        &mut self,
        change: &Change,
    ) -> (usize, Result<Changed, ChangeError>) {
        let mut touches = 0;
        let outcome = self.carry_out(change, &mut touches);
        (touches, outcome)
    }

    fn carry_out(&mut self, change: &Change, touches: &mut usize) -> Result<Changed, ChangeError> {
        match change {
            Change::CreateUser { name, hash, roles } => {
                let roles = Some(roles.clone());
                self.create_user(name, hash.as_ref(), roles, false, touches)
            }
            Change::PutUser { name, hash, .. } if self.users.contains_key(name) => {
                self.update_user(name, hash.as_ref(), (&[], &[]), touches)
            }
            Change::PutUser { name, hash, has_list } => {
                let roles = has_list.then(Vec::new);
                self.create_user(name, hash.as_ref(), roles, true, touches)
            }
            Change::UpdateUser { name, hash, grant, revoke } => {
                self.update_user(name, hash.as_ref(), (grant, revoke), touches)
            }
            Change::DeleteUser(name) => self.delete_user(name, touches),
            Change::CreateRole(name, permissions) => self.create_role(name, permissions, touches),
            Change::UpdateRole { name, grant, revoke } => {
                self.update_role(name, grant.as_ref(), revoke.as_ref(), touches)
            }
            Change::DeleteRole(name) => self.delete_role(name, touches),
            Change::Enable => self.enable(touches),
            Change::Disable => self.disable(touches),
        }
    }

    /// Consumes, once, the indices that etcd uses to create its auth directories before the first write.
    fn prepare(&mut self, touches: &mut usize) {
        if !self.prepared {
            self.prepared = true;
            *touches += PREPARATION_TOUCHES;
        }
    }

    /// Checks that replacing a record of `old` bytes with one of `new` bytes stays within the size limit.
    fn fits(&self, old: usize, new: usize) -> Result<(), ChangeError> {
        let fits = self.bytes - old + new <= limits::V2_AUTH_BYTES_MAX;
        if fits { Ok(()) } else { Err(ChangeError::TooLarge) }
    }

    fn set_user(&mut self, name: &str, user: User, touches: &mut usize) -> Result<(), ChangeError> {
        let old = self.users.get(name).map_or(0, |old| record::of_user(name, old).len());
        self.fits(old, record::of_user(name, &user).len())?;
        self.put_user(name.into(), Some(user));
        *touches += 1;
        Ok(())
    }

    fn set_role(
        &mut self,
        name: &str,
        permissions: Permissions,
        touches: &mut usize,
    ) -> Result<(), ChangeError> {
        let old = self.roles.get(name).map_or(0, |old| record::of_role(name, old).len());
        self.fits(old, record::of_role(name, &permissions).len())?;
        self.put_role(name.into(), Some(permissions));
        *touches += 1;
        Ok(())
    }

    fn create_user(
        &mut self,
        name: &str,
        hash: Option<&PasswordHash>,
        roles: Option<Vec<String>>,
        created: bool,
        touches: &mut usize,
    ) -> Result<Changed, ChangeError> {
        let roles = if name == ROOT { with_root(roles) } else { roles };
        let hash = hash.ok_or(ChangeError::EmptyPassword)?;
        self.prepare(touches);
        if self.users.contains_key(name) {
            return Err(ChangeError::UserExists);
        }
        self.set_user(name, User { hash: hash.clone(), roles: roles.clone() }, touches)?;
        Ok(Changed::User { roles, created })
    }

    fn update_user(
        &mut self,
        name: &str,
        hash: Option<&PasswordHash>,
        (grant, revoke): (&[String], &[String]),
        touches: &mut usize,
    ) -> Result<Changed, ChangeError> {
        let Some(mut old) = self.users.get(name).cloned() else {
            return Err(ChangeError::NoSuchUser);
        };
        if name == ROOT {
            old.roles = with_root(old.roles);
        }
        let mut roles: BTreeSet<String> = old.roles.iter().flatten().cloned().collect();
        for role in grant {
            if !roles.insert(role.clone()) {
                return Err(ChangeError::DuplicateRole(role.clone()));
            }
        }
        for role in revoke {
            if !roles.remove(role) {
                return Err(ChangeError::UngrantedRole(role.clone()));
            }
        }
        let roles = Some(roles.into_iter().collect());
        let new = User { hash: hash.unwrap_or(&old.hash).clone(), roles };
        if new == old {
            return Err(ChangeError::UserUnchanged);
        }
        self.prepare(touches);
        let roles = new.roles.clone();
        self.set_user(name, new, touches)?;
        Ok(Changed::User { roles, created: false })
    }

    fn delete_user(&mut self, name: &str, touches: &mut usize) -> Result<Changed, ChangeError> {
        if self.enabled && name == ROOT {
            return Err(ChangeError::RootUserNeeded);
        }
        self.prepare(touches);
        if !self.users.contains_key(name) {
            return Err(ChangeError::NoSuchUser);
        }
        self.put_user(name.into(), None);
        *touches += 1;
        Ok(Changed::Done)
    }

    fn create_role(
        &mut self,
        name: &str,
        permissions: &Permissions,
        touches: &mut usize,
    ) -> Result<Changed, ChangeError> {
        if name == ROOT {
            return Err(ChangeError::RootRole);
        }
        self.prepare(touches);
        if self.roles.contains_key(name) {
            return Err(ChangeError::RoleExists);
        }
        self.set_role(name, permissions.clone(), touches)?;
        Ok(Changed::Role(permissions.clone()))
    }

    fn update_role(
        &mut self,
        name: &str,
        grant: Option<&Permissions>,
        revoke: Option<&Permissions>,
        touches: &mut usize,
    ) -> Result<Changed, ChangeError> {
        if name == ROOT {
            return Err(ChangeError::RootRole);
        }
        let old = self.roles.get(name).ok_or(ChangeError::NoSuchRole)?;
        let granted = grant.map_or_else(|| Ok(old.clone()), |grant| old.granted(grant))?;
        let new = revoke.map_or_else(|| granted.clone(), |revoke| granted.revoked(revoke));
        if new == *old {
            return Err(ChangeError::RoleUnchanged);
        }
        self.prepare(touches);
        self.set_role(name, new.clone(), touches)?;
        Ok(Changed::Role(new))
    }

    fn delete_role(&mut self, name: &str, touches: &mut usize) -> Result<Changed, ChangeError> {
        if name == ROOT {
            return Err(ChangeError::RootRole);
        }
        self.prepare(touches);
        if !self.roles.contains_key(name) {
            return Err(ChangeError::NoSuchRole);
        }
        self.put_role(name.into(), None);
        *touches += 1;
        Ok(Changed::Done)
    }

    fn enable(&mut self, touches: &mut usize) -> Result<Changed, ChangeError> {
        if self.enabled {
            return Err(ChangeError::AlreadyEnabled);
        }
        if !self.users.contains_key(ROOT) {
            return Err(ChangeError::NoRootUser);
        }
        if !self.roles.contains_key(GUEST) {
            self.set_role(GUEST, Permissions::everything(), touches)?;
        }
        self.enabled = true;
        *touches += 1;
        Ok(Changed::Done)
    }

    fn disable(&mut self, touches: &mut usize) -> Result<Changed, ChangeError> {
        if !self.enabled {
            return Err(ChangeError::AlreadyDisabled);
        }
        self.enabled = false;
        *touches += 1;
        Ok(Changed::Done)
    }
}

fn with_root(roles: Option<Vec<String>>) -> Option<Vec<String>> {
    let mut roles = roles.unwrap_or_default();
    if !roles.iter().any(|role| role == ROOT) {
        roles.push(ROOT.into());
    }
    Some(roles)
}
