//! Users and roles as etcd prints them: one line of JSON each, and never a password.

use bytes::{Bytes, BytesMut};
use quorra_core::store::v2::auth::{Auth, Permissions};

use crate::api::v2::json;

/// The size limit of a user listing, which repeats the permissions of each role for every user that has it.
const LISTING_BYTES_MAX: usize = 16 << 20;

/// An HTTP status code and an error message.
pub(super) type Refused = (u16, String);

pub(super) fn switch(auth: &Auth) -> Bytes {
    let mut out = BytesMut::new();
    json::put_raw(&mut out, "{\"enabled\":");
    json::put_raw(&mut out, if auth.is_enabled() { "true}" } else { "false}" });
    end(out)
}

/// All users, with those of their roles that exist.
///
/// # Errors
/// If the response would exceed `LISTING_BYTES_MAX`.
pub(super) fn users(auth: &Auth) -> Result<Bytes, Refused> {
    let mut out = BytesMut::new();
    json::put_raw(&mut out, "{\"users\":");
    let mut shown = auth.users().map(|(name, _)| name).filter(is_shown).peekable();
    let is_empty = shown.peek().is_none();
    for (place, name) in shown.enumerate() {
        json::put_raw(&mut out, if place > 0 { "," } else { "[" });
        let roles = auth.roles_of(name).unwrap_or_default();
        let known = roles.iter().filter_map(|role| Some((*role, auth.role(role)?)));
        put_user(&mut out, name, known.map(Ok))?;
    }
    json::put_raw(&mut out, if is_empty { "null}" } else { "]}" });
    Ok(end(out))
}

/// Whether listings include this name. etcd lists a v2 directory, which hides names that start with `_`.
fn is_shown(name: &&str) -> bool {
    !name.starts_with('_')
}

/// A user with its roles.
///
/// # Errors
/// If the user or one of its roles does not exist, or the response would exceed `LISTING_BYTES_MAX`.
pub(super) fn user(auth: &Auth, name: &str) -> Result<Bytes, Refused> {
    let missing = || (404, format!("auth: User {name} does not exist."));
    let roles = auth.roles_of(name).ok_or_else(missing)?;
    let known = roles.iter().map(|role| Ok((*role, find(auth, role)?)));
    let mut out = BytesMut::new();
    put_user(&mut out, name, known)?;
    Ok(end(out))
}

/// All roles.
///
/// # Errors
/// Never: every listed role exists.
pub(super) fn roles(auth: &Auth) -> Result<Bytes, Refused> {
    let mut out = BytesMut::new();
    json::put_raw(&mut out, "{\"roles\":[");
    for (place, name) in auth.role_names().into_iter().filter(is_shown).enumerate() {
        json::put_raw(&mut out, if place > 0 { "," } else { "" });
        put_role(&mut out, name, &find(auth, name)?);
    }
    json::put_raw(&mut out, "]}");
    Ok(end(out))
}

/// A role.
///
/// # Errors
/// If the role does not exist.
pub(super) fn role(auth: &Auth, name: &str) -> Result<Bytes, Refused> {
    Ok(changed_role(name, &find(auth, name)?))
}

fn find(auth: &Auth, name: &str) -> Result<Permissions, Refused> {
    auth.role(name).ok_or_else(|| (404, format!("auth: Role {name} does not exist.")))
}

/// A user as it is after a change: only the names of its roles.
pub(super) fn changed_user(name: &str, roles: Option<&Vec<String>>) -> Bytes {
    let mut out = BytesMut::new();
    json::put_raw(&mut out, "{\"user\":");
    json::put_string(&mut out, name.as_bytes());
    json::put_raw(&mut out, ",\"roles\":");
    put_list(&mut out, roles);
    json::put_raw(&mut out, "}");
    end(out)
}

/// A role as it is after a change.
pub(super) fn changed_role(name: &str, permissions: &Permissions) -> Bytes {
    let mut out = BytesMut::new();
    put_role(&mut out, name, permissions);
    end(out)
}

fn put_user<'a>(
    out: &mut BytesMut,
    name: &str,
    roles: impl Iterator<Item = Result<(&'a str, Permissions), Refused>>,
) -> Result<(), Refused> {
    json::put_raw(out, "{\"user\":");
    json::put_string(out, name.as_bytes());
    let mut is_empty = true;
    for known in roles {
        if out.len() > LISTING_BYTES_MAX {
            return Err((500, "auth: The list of users is too long".to_owned()));
        }
        let (role, permissions) = known?;
        json::put_raw(out, if is_empty { ",\"roles\":[" } else { "," });
        put_role(out, role, &permissions);
        is_empty = false;
    }
    json::put_raw(out, if is_empty { "}" } else { "]}" });
    Ok(())
}

fn put_role(out: &mut BytesMut, name: &str, permissions: &Permissions) {
    json::put_raw(out, "{\"role\":");
    json::put_string(out, name.as_bytes());
    json::put_raw(out, ",\"permissions\":{\"kv\":{\"read\":");
    put_list(out, permissions.read.as_ref());
    json::put_raw(out, ",\"write\":");
    put_list(out, permissions.write.as_ref());
    json::put_raw(out, "}}}");
}

fn put_list(out: &mut BytesMut, list: Option<&Vec<String>>) {
    let Some(list) = list else { return json::put_raw(out, "null") };
    json::put_raw(out, "[");
    for (place, text) in list.iter().enumerate() {
        json::put_raw(out, if place > 0 { "," } else { "" });
        json::put_string(out, text.as_bytes());
    }
    json::put_raw(out, "]");
}

/// Ends the line.
fn end(mut out: BytesMut) -> Bytes {
    json::put_raw(&mut out, "\n");
    out.freeze()
}
