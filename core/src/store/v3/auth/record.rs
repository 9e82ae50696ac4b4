//! Users and roles as bytes: in checkpoints, and in the digest that members compare.

use alloc::string::String;
use alloc::vec::Vec;

use super::{Access, Auth, Permission, User};
use crate::codec::{DecodeError, Reader, Write};
use crate::store::v2::auth::PasswordHash;

const USER: u8 = 1;
const ROLE: u8 = 2;

const ACCESSES: [Access; 3] = [Access::Read, Access::Write, Access::ReadWrite];

/// A user's record.
pub(super) fn of_user(name: &str, user: &User) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_byte(USER);
    out.put_block(name.as_bytes());
    out.put_flag(user.hash.is_some());
    if let Some(hash) = &user.hash {
        out.put_block(hash.0.as_bytes());
    }
    out.put_count(user.roles.len());
    user.roles.iter().for_each(|role| out.put_block(role.as_bytes()));
    out
}

/// A role's record.
pub(super) fn of_role(name: &str, permissions: &[Permission]) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_byte(ROLE);
    out.put_block(name.as_bytes());
    out.put_count(permissions.len());
    permissions.iter().for_each(|permission| put_permission(&mut out, permission));
    out
}

/// Writes a permission. Commands use the same encoding.
pub(in crate::store) fn put_permission(out: &mut impl Write, permission: &Permission) {
    let place = ACCESSES.iter().position(|access| *access == permission.access);
    out.put_byte(u8::try_from(place.unwrap_or_default()).unwrap_or_default());
    out.put_block(permission.key());
    out.put_block(permission.end());
}

/// The counterpart of [`put_permission`].
pub(in crate::store) fn read_permission(reader: &mut Reader) -> Result<Permission, DecodeError> {
    let access = ACCESSES.get(usize::from(reader.u8()?)).copied();
    let (key, end) = (reader.block()?, reader.block()?);
    let permission = access.and_then(|access| Permission::new(access, key, end));
    permission.ok_or_else(|| reader.error("a permission is invalid"))
}

/// Writes the enabled flag, the auth revision and all records.
pub(in crate::store) fn put_all(out: &mut impl Write, auth: &Auth) {
    out.put_flag(auth.enabled);
    out.put_u64(auth.revision);
    out.put_count(auth.users.len() + auth.roles.len());
    auth.roles().for_each(|(name, permissions)| out.put_bytes(&of_role(name, permissions)));
    auth.users().for_each(|(name, user)| out.put_bytes(&of_user(name, user)));
}

/// The counterpart of [`put_all`].
///
/// # Errors
/// If the data is malformed or breaks an invariant of `Auth`.
pub(in crate::store) fn read_all(reader: &mut Reader) -> Result<Auth, DecodeError> {
    let (enabled, revision) = (reader.flag()?, reader.u64()?);
    let mut auth = Auth::kept(enabled, revision);
    for _ in 0..reader.count()? {
        let kind = reader.u8()?;
        let name = reader.text()?;
        match kind {
            USER if !auth.users.contains_key(&name) => {
                let user = read_user(reader)?;
                auth.put_user(name, Some(user));
            }
            ROLE if !auth.roles.contains_key(&name) => {
                let count = reader.count()?;
                let permissions: Result<Vec<_>, _> =
                    (0..count).map(|_| read_permission(reader)).collect();
                let permissions = permissions?;
                if !permissions.is_sorted_by_key(Permission::key) {
                    return Err(reader.error("a role's permissions are out of order"));
                }
                auth.put_role(name, Some(permissions));
            }
            _ => return Err(reader.error("an auth record has an unexpected type")),
        }
    }
    auth.complete().map_err(|rule| reader.error(rule))
}

fn read_user(reader: &mut Reader) -> Result<User, DecodeError> {
    let hash = if reader.flag()? { Some(PasswordHash(reader.text()?)) } else { None };
    let count = reader.count()?;
    let roles: Result<Vec<String>, _> = (0..count).map(|_| reader.text()).collect();
    let roles = roles?;
    if !roles.is_sorted_by(|one, next| one < next) {
        return Err(reader.error("a user's roles are out of order"));
    }
    Ok(User { hash, roles })
}
