//! The caller of a v2 request, and the request options that affect its permission check.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::Write;

const IS_USER: u8 = 1;
const HAS_SLASH: u8 = 2;
const IS_RECURSIVE: u8 = 4;
/// Always set, so that the flags of a claim are never zero.
const IS_CLAIM: u8 = 8;

/// All combinations of flags are below this value. A first byte at or above it starts a v3 caller.
const FLAGS_END: u8 = 16;

/// The identity under which a v2 request runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// An unauthenticated client, which has the role `guest`.
    Guest,
    /// The authenticated user of this name.
    User(Bytes),
}

/// The inputs of a permission check that the request's [`Path`](crate::store::v2::Path) does not contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The identity under which the request runs.
    pub caller: Caller,
    /// Whether the key had a trailing slash. Patterns are matched against the key including that slash.
    pub slash: bool,
    /// Whether the request is recursive. If so, only patterns that end in `*` match, except for guests.
    pub recursive: bool,
}

impl Claim {
    /// Encodes a claim for a command. `None` is encoded as no bytes.
    ///
    /// ```text
    /// offset  0       1
    ///         | flags | the user's name |
    /// ```
    #[must_use]
    pub fn encode(claim: Option<&Self>) -> Bytes {
        let Some(claim) = claim else { return Bytes::new() };
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        let name: &[u8] = match &claim.caller {
            Caller::Guest => &[],
            Caller::User(name) => name,
        };
        let is_user = matches!(claim.caller, Caller::User(_));
        let mut out = Vec::with_capacity(1 + name.len());
        out.put_byte(
            IS_CLAIM
                | flag(is_user, IS_USER)
                | flag(claim.slash, HAS_SLASH)
                | flag(claim.recursive, IS_RECURSIVE),
        );
        out.put_bytes(name);
        out.into()
    }

    /// The counterpart of [`Self::encode`]. Returns `None` only for empty input or a v3 caller. The name is
    /// not validated, because an unknown user has no permissions.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        let flags = *bytes.first().filter(|flags| **flags < FLAGS_END)?;
        let is = |flag: u8| flags & flag != 0;
        let caller = if is(IS_USER) { Caller::User(bytes.slice(1..)) } else { Caller::Guest };
        Some(Self { caller, slash: is(HAS_SLASH), recursive: is(IS_RECURSIVE) })
    }
}
