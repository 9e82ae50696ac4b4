//! A role as etcd stores it, and the permissions that it amounts to.
//!
//! etcd's list can hold one key range several times, and ranges that contain no key. Quorra's list
//! holds neither: revoking a range removes a single entry.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Message;
use super::auth::text;
use crate::store::v3::auth::{Access, Permission};

/// An `authpb.Permission`, valid or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredPermission {
    /// `None` for an unknown permission type, which permits nothing.
    pub access: Option<Access>,
    /// The first key.
    pub key: Bytes,
    /// The range end.
    pub end: Bytes,
}

impl StoredPermission {
    /// Decodes the protobuf message.
    ///
    /// # Errors
    /// If it is malformed.
    pub fn read(bytes: Bytes) -> Result<Self, &'static str> {
        let permission = Message::read(bytes)?;
        let access = match permission.number(1) {
            0 => Some(Access::Read),
            1 => Some(Access::Write),
            2 => Some(Access::ReadWrite),
            _ => None,
        };
        Ok(Self { access, key: permission.text(2), end: permission.text(3) })
    }

    /// Whether every etcd release accepts its key range in a grant.
    pub(super) fn has_valid_range(&self) -> bool {
        Permission::new(Access::Read, self.key.clone(), self.end.clone()).is_some()
    }

    /// `None` if it permits nothing.
    fn effective(&self) -> Option<Permission> {
        // Older releases accept a range that starts at the empty key. The smallest real key is "\0".
        let starts_at_empty_key = self.key.is_empty() && !self.end.is_empty();
        let key = if starts_at_empty_key { Bytes::from_static(&[0]) } else { self.key.clone() };
        Permission::new(self.access?, key, self.end.clone())
    }
}

/// What the permissions of an etcd role amount to.
pub(in crate::store) fn effective_permissions(
    mut stored: Vec<StoredPermission>,
) -> Vec<Permission> {
    stored.sort_by(|one, other| one.key.cmp(&other.key));
    StoredRole(stored).permissions()
}

/// The permissions of an `authpb.Role`, sorted by key.
#[derive(Clone, Debug, Default)]
pub(super) struct StoredRole(Vec<StoredPermission>);

impl StoredRole {
    /// Decodes the protobuf message, and returns the role's name with it.
    pub(super) fn read(bytes: Bytes) -> Result<(String, Self), &'static str> {
        let name = text(Message::read(bytes.clone())?.text(1))?;
        let stored = Message::repeated(bytes, 2)?.into_iter().map(StoredPermission::read);
        let mut stored = stored.collect::<Result<Vec<_>, _>>()?;
        stored.sort_by(|one, other| one.key.cmp(&other.key));
        Ok((name, Self(stored)))
    }

    /// Grants as etcd does. It only looks at the first entry with the same key, which is how a range
    /// gets stored twice.
    pub(super) fn grant(&mut self, new: StoredPermission) {
        match self.0.iter_mut().find(|old| old.key == new.key) {
            Some(first) if first.end == new.end => *first = new,
            _ => self.0.insert(self.0.partition_point(|old| old.key <= new.key), new),
        }
    }

    /// Removes every entry for the range. Returns whether there was one.
    pub(super) fn revoke(&mut self, key: &Bytes, end: &Bytes) -> bool {
        let before = self.0.len();
        self.0.retain(|old| (&old.key, &old.end) != (key, end));
        self.0.len() < before
    }

    /// Each range once, with the union of the access that its entries give.
    pub(super) fn permissions(&self) -> Vec<Permission> {
        let (mut merged, mut positions) = (Vec::<Permission>::new(), BTreeMap::new());
        for permission in self.0.iter().filter_map(StoredPermission::effective) {
            let range = (permission.key().clone(), permission.end().clone());
            let position = *positions.entry(range).or_insert(merged.len());
            match merged.get_mut(position) {
                Some(first) if first.access != permission.access => {
                    first.access = Access::ReadWrite;
                }
                Some(_) => {}
                None => merged.push(permission),
            }
        }
        merged
    }
}
