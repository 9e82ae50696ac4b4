//! The caller of a v3 request, and its encoding in commands.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::{Reader, Write};

/// The first byte of an encoded caller. A v2 caller (a *claim*) is stored in the same field of a command, and
/// starts with a smaller byte.
const MEMBER: u8 = 16;
const NOBODY: u8 = 32;
const USER: u8 = 48;

/// The identity under which a v3 request runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A member, on its own behalf: it may do everything.
    Member,
    /// An unauthenticated client.
    Nobody,
    /// An authenticated user.
    User {
        /// The name.
        name: Bytes,
        /// The auth revision at which the user was authenticated.
        revision: u64,
    },
}

impl Caller {
    /// Encodes the caller for a command.
    ///
    /// ```text
    /// offset  0      1
    ///         | kind | revision (varint) | the user's name |
    /// ```
    #[must_use]
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Member => Bytes::from_static(&[MEMBER]),
            Self::Nobody => Bytes::from_static(&[NOBODY]),
            Self::User { name, revision } => {
                let mut out = Vec::with_capacity(11 + name.len());
                out.put_byte(USER);
                out.put_varint(*revision);
                out.put_bytes(name);
                out.into()
            }
        }
    }

    /// The counterpart of [`Self::encode`]. Empty or malformed input and v2 claims decode to `Nobody`.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Self {
        let mut reader = Reader::new(bytes.clone());
        match reader.u8() {
            Ok(MEMBER) => Self::Member,
            Ok(USER) => match reader.varint() {
                Ok(revision) => {
                    Self::User { name: bytes.slice(bytes.len() - reader.remaining()..), revision }
                }
                Err(_) => Self::Nobody,
            },
            _ => Self::Nobody,
        }
    }

    /// Whether the bytes encode a v3 caller, as opposed to a v2 claim or nothing.
    #[must_use]
    pub fn is_in(bytes: &Bytes) -> bool {
        bytes.first().is_some_and(|kind| *kind >= MEMBER)
    }

    /// The user name, if the caller is a user and the name is valid UTF-8.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::User { name, .. } => core::str::from_utf8(name).ok(),
            Self::Member | Self::Nobody => None,
        }
    }
}
