//! Reads users and roles from an etcd database.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use super::role::StoredRole;
use super::{Message, each};
use crate::store::bolt::{Bolt, Damage, File, Items};
use crate::store::v2::auth::PasswordHash;
use crate::store::v3::auth::{Auth, ROOT, User};

/// The users and roles of a snapshot.
pub(in crate::store) fn snapshot_auth<F: File>(bolt: &Bolt<'_, F>) -> Result<Auth, F::Error> {
    read_auth(&mut bolt.buckets()?.into_iter().collect())
}

/// Removes the three auth buckets from `buckets` and decodes them.
pub(super) fn read_auth<F: File>(
    buckets: &mut BTreeMap<Bytes, Items<'_, F>>,
) -> Result<Auth, F::Error> {
    let (mut enabled, mut revision) = (false, 1);
    if let Some(items) = buckets.remove(&b"auth"[..]) {
        each(items, |key, value| {
            match &key[..] {
                b"authEnabled" => enabled = value == [1][..],
                b"authRevision" => {
                    let number = value.first_chunk().copied().ok_or("a truncated auth revision")?;
                    revision = u64::from_be_bytes(number);
                }
                _ => {}
            }
            Ok(true)
        })?;
    }
    let mut auth = Auth::kept(enabled, revision);
    if let Some(items) = buckets.remove(&b"authRoles"[..]) {
        each(items, |_, value| {
            let (name, role) = StoredRole::read(value)?;
            auth.put_role(name, Some(role.permissions()));
            Ok(true)
        })?;
    }
    if let Some(items) = buckets.remove(&b"authUsers"[..]) {
        each(items, |_, value| {
            let user = Message::read(value.clone())?;
            let roles = Message::repeated(value, 3)?.into_iter().map(text);
            let mut roles = roles.collect::<Result<Vec<_>, _>>()?;
            // A role that no longer exists grants nothing.
            roles.retain(|role| role == ROOT || auth.has_role(role));
            roles.sort_unstable();
            roles.dedup();
            // Only the `no_password` option marks a user without a password. The hash cannot: an empty one
            // just locks the user out until the password is changed, and etcd 3.4 stores a hash even with the
            // option.
            let no_password = Message::read(user.text(4))?.number(1) != 0;
            let hash = String::from_utf8_lossy(&user.text(2)).into_owned();
            let hash = (!no_password).then_some(PasswordHash(hash));
            auth.put_user(text(user.text(1))?, Some(User { hash, roles }));
            Ok(true)
        })?;
    }
    Ok(auth.complete().map_err(|rule| Damage { rule, offset: 0 })?)
}

pub(super) fn text(bytes: Bytes) -> Result<String, &'static str> {
    let text = str::from_utf8(&bytes).map_err(|_| "a user or role name that is not UTF-8")?;
    Ok(text.to_string())
}
