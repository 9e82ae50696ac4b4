//! The permissions of a v2 role, which are key patterns.
//!
//! A pattern that ends in `*` matches by prefix, and any other pattern matches exactly one key. The key is
//! compared including any trailing slash that the client sent: `/a/*` matches `/a/`, but not `/a`.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use super::ChangeError;

/// What is done to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// GET and HEAD; watching, too.
    Read,
    /// Everything else.
    Write,
}

/// Patterns of the keys that may be read and written. As in etcd's JSON, an absent list differs from an empty
/// one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Permissions {
    /// Patterns of readable keys.
    pub read: Option<Vec<String>>,
    /// Patterns of writable keys.
    pub write: Option<Vec<String>>,
}

/// A key as the client gave it.
#[derive(Clone, Copy)]
pub(super) struct RawKey<'a> {
    /// The key without a trailing slash; empty for the root directory.
    stem: &'a [u8],
    slash: bool,
}

impl<'a> RawKey<'a> {
    /// `path` must be the bytes of a [`Path`](crate::store::v2::Path).
    pub(super) fn new(path: &'a [u8], slash: bool) -> Self {
        let stem = if path == b"/" { &[] } else { path };
        Self { stem, slash }
    }

    fn begins_with(self, prefix: &[u8]) -> bool {
        match prefix.strip_prefix(self.stem) {
            Some(rest) => rest.is_empty() || (self.slash && rest == b"/"),
            None => self.stem.starts_with(prefix),
        }
    }

    fn is(self, whole: &[u8]) -> bool {
        let rest: &[u8] = if self.slash { b"/" } else { b"" };
        whole.strip_prefix(self.stem) == Some(rest)
    }
}

impl Permissions {
    /// Read and write access to all keys: the permissions of `root`, and the initial ones of `guest`.
    #[must_use]
    pub fn everything() -> Self {
        let all = || Some(Vec::from([String::from("/*")]));
        Self { read: all(), write: all() }
    }

    /// Whether neither list has a pattern.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.read.iter().chain(&self.write).all(Vec::is_empty)
    }

    /// Whether a pattern matches the key. Only prefix patterns can match a `recursive` request.
    pub(super) fn permit(&self, access: Access, key: RawKey<'_>, recursive: bool) -> bool {
        let list = match access {
            Access::Read => &self.read,
            Access::Write => &self.write,
        };
        list.iter().flatten().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => key.begins_with(prefix.as_bytes()),
            None => !recursive && !pattern.is_empty() && key.is(pattern.as_bytes()),
        })
    }

    /// These permissions with others added.
    ///
    /// # Errors
    /// If a pattern in `more` is already granted.
    pub(super) fn granted(&self, more: &Self) -> Result<Self, ChangeError> {
        let add = |list: &Option<Vec<String>>, more: &Option<Vec<String>>, access| {
            let mut set: BTreeSet<String> = list.iter().flatten().cloned().collect();
            for pattern in more.iter().flatten() {
                if !set.insert(pattern.clone()) {
                    return Err(ChangeError::DuplicatePermission(access, pattern.clone()));
                }
            }
            Ok(Some(set.into_iter().collect()))
        };
        let read = add(&self.read, &more.read, Access::Read)?;
        Ok(Self { read, write: add(&self.write, &more.write, Access::Write)? })
    }

    /// These permissions without `others`. Patterns that were not granted are ignored.
    pub(super) fn revoked(&self, others: &Self) -> Self {
        let remove = |list: &Option<Vec<String>>, others: &Option<Vec<String>>| {
            let mut set: BTreeSet<&String> = list.iter().flatten().collect();
            others.iter().flatten().for_each(|pattern| {
                set.remove(pattern);
            });
            Some(set.into_iter().cloned().collect())
        };
        Self { read: remove(&self.read, &others.read), write: remove(&self.write, &others.write) }
    }
}
