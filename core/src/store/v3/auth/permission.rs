//! What a role may do, as it was granted.

use bytes::Bytes;

/// How keys may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// They may be read and watched.
    Read,
    /// They may be put and removed.
    Write,
    /// Both.
    ReadWrite,
}

impl Access {
    /// Whether this access includes `wanted`.
    pub(super) fn has(self, wanted: Self) -> bool {
        self == Self::ReadWrite || self == wanted
    }
}

/// An interval of keys, and what may be done there.
///
/// # Invariants
/// - `end` is empty for one key, a zero byte for all keys from `key` on, and otherwise greater than `key`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Permission {
    /// The access that is granted.
    pub access: Access,
    key: Bytes,
    end: Bytes,
}

impl Permission {
    /// Returns `None` if `key` is empty or the range is invalid.
    #[must_use]
    pub fn new(access: Access, key: Bytes, end: Bytes) -> Option<Self> {
        let is_interval = end.is_empty() || end[..] == [0] || end > key;
        (!key.is_empty() && is_interval).then_some(Self { access, key, end })
    }

    /// The first key.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// The end of the range, encoded like etcd's `range_end`.
    #[must_use]
    pub fn end(&self) -> &Bytes {
        &self.end
    }
}
