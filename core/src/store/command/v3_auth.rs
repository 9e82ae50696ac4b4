//! The layout of changes of v3 users and roles.

use alloc::string::String;

use crate::codec::{DecodeError, Reader, Write};
use crate::store::v2::auth::PasswordHash;
use crate::store::v3::auth::Change;
use crate::store::v3::auth::record::{put_permission, read_permission};

mod kind {
    pub(super) const ENABLE: u8 = 0;
    pub(super) const DISABLE: u8 = 1;
    pub(super) const ADD_USER: u8 = 2;
    pub(super) const DELETE_USER: u8 = 3;
    pub(super) const CHANGE_PASSWORD: u8 = 4;
    pub(super) const GRANT_ROLE: u8 = 5;
    pub(super) const REVOKE_ROLE: u8 = 6;
    pub(super) const ADD_ROLE: u8 = 7;
    pub(super) const DELETE_ROLE: u8 = 8;
    pub(super) const GRANT: u8 = 9;
    pub(super) const REVOKE: u8 = 10;
}

pub(super) fn put_change(out: &mut impl Write, change: &Change) {
    match change {
        Change::Enable => out.put_byte(kind::ENABLE),
        Change::Disable => out.put_byte(kind::DISABLE),
        Change::AddUser { name, hash } => put_user(out, kind::ADD_USER, name, hash.as_ref()),
        Change::DeleteUser(name) => put_texts(out, kind::DELETE_USER, &[name]),
        Change::ChangePassword { name, hash } => {
            put_user(out, kind::CHANGE_PASSWORD, name, hash.as_ref());
        }
        Change::GrantRole { user, role } => put_texts(out, kind::GRANT_ROLE, &[user, role]),
        Change::RevokeRole { user, role } => put_texts(out, kind::REVOKE_ROLE, &[user, role]),
        Change::AddRole(name) => put_texts(out, kind::ADD_ROLE, &[name]),
        Change::DeleteRole(name) => put_texts(out, kind::DELETE_ROLE, &[name]),
        Change::Grant { role, permission } => {
            put_texts(out, kind::GRANT, &[role]);
            put_permission(out, permission);
        }
        Change::Revoke { role, key, end } => {
            put_texts(out, kind::REVOKE, &[role]);
            out.put_block(key);
            out.put_block(end);
        }
    }
}

pub(super) fn read_change(reader: &mut Reader) -> Result<Change, DecodeError> {
    Ok(match reader.u8()? {
        kind::ENABLE => Change::Enable,
        kind::DISABLE => Change::Disable,
        kind::ADD_USER => {
            let (name, hash) = read_user(reader)?;
            Change::AddUser { name, hash }
        }
        kind::DELETE_USER => Change::DeleteUser(reader.text()?),
        kind::CHANGE_PASSWORD => {
            let (name, hash) = read_user(reader)?;
            Change::ChangePassword { name, hash }
        }
        kind::GRANT_ROLE => Change::GrantRole { user: reader.text()?, role: reader.text()? },
        kind::REVOKE_ROLE => Change::RevokeRole { user: reader.text()?, role: reader.text()? },
        kind::ADD_ROLE => Change::AddRole(reader.text()?),
        kind::DELETE_ROLE => Change::DeleteRole(reader.text()?),
        kind::GRANT => Change::Grant { role: reader.text()?, permission: read_permission(reader)? },
        kind::REVOKE => {
            let role = reader.text()?;
            Change::Revoke { role, key: reader.block()?, end: reader.block()? }
        }
        _ => return Err(reader.error("a v3 auth change of an unknown kind")),
    })
}

fn put_texts(out: &mut impl Write, kind: u8, texts: &[&String]) {
    out.put_byte(kind);
    texts.iter().for_each(|text| out.put_block(text.as_bytes()));
}

fn put_user(out: &mut impl Write, kind: u8, name: &String, hash: Option<&PasswordHash>) {
    put_texts(out, kind, &[name]);
    out.put_flag(hash.is_some());
    if let Some(PasswordHash(text)) = hash {
        out.put_block(text.as_bytes());
    }
}

fn read_user(reader: &mut Reader) -> Result<(String, Option<PasswordHash>), DecodeError> {
    let name = reader.text()?;
    let hash = if reader.flag()? { Some(PasswordHash(reader.text()?)) } else { None };
    Ok((name, hash))
}
