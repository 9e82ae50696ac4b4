//! The secret keys with which members authenticate each other.
//!
//! A *proof* is an HMAC-SHA256 (RFC 2104) of a message. It shows that the sender knows a key without
//! revealing it. Each member's key is derived from the shared one, so a joining member can be given
//! only its own.

use core::fmt;

use sha2::{Digest as _, Sha256};

use crate::identity::MemberId;

/// The length of a key, and of a proof.
pub const KEY_BYTES: usize = 32;
/// The block size of SHA-256.
const BLOCK_BYTES: usize = 64;

/// An HMAC tag, which shows that its sender knows a key.
pub type Proof = [u8; KEY_BYTES];

/// A key. It is never printed.
///
/// ```
/// use quorra_core::identity::MemberId;
/// use quorra_core::peer_key::PeerKey;
///
/// let key = PeerKey::of_text(b"what the operators agreed on").of_member(MemberId(1));
/// let proof = key.prove(&[b"hello"]);
/// assert!(key.accepts(&[b"hello"], &proof) && !key.accepts(&[b"hullo"], &proof));
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct PeerKey([u8; KEY_BYTES]);

impl fmt::Debug for PeerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerKey(..)")
    }
}

impl PeerKey {
    /// Uses `bytes` as a key. `None` unless their length is `KEY_BYTES`.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// Derives a key from a secret of any length.
    #[must_use]
    pub fn of_text(text: &[u8]) -> Self {
        Self(Sha256::digest(text).into())
    }

    /// Derives a member's own key from the shared key.
    #[must_use]
    pub fn of_member(&self, member: MemberId) -> Self {
        Self(self.prove(&[b"member", &member.0.to_le_bytes()]))
    }

    /// The raw secret, for storing it or sending it to a member.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// The HMAC of `parts`. Each part is length-prefixed, so that their boundaries are authenticated
    /// too.
    #[must_use]
    pub fn prove(&self, parts: &[&[u8]]) -> Proof {
        let pad = |filler: u8| {
            let mut block = [filler; BLOCK_BYTES];
            block.iter_mut().zip(&self.0).for_each(|(byte, key)| *byte ^= key);
            Sha256::new_with_prefix(block)
        };
        let mut inner = pad(0x36);
        for part in parts {
            inner.update((part.len() as u64).to_le_bytes());
            inner.update(part);
        }
        pad(0x5c).chain_update(inner.finalize()).finalize().into()
    }

    /// Whether `proof` is the HMAC of `parts`. The comparison takes constant time, so that an attacker
    /// cannot guess a proof byte by byte.
    #[must_use]
    pub fn accepts(&self, parts: &[&[u8]], proof: &Proof) -> bool {
        let expected = self.prove(parts);
        let differences = expected.iter().zip(proof).fold(0, |all, (a, b)| all | (a ^ b));
        core::hint::black_box(differences) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computed with Python's `hmac`: `new(bytes(range(32)), struct.pack("<Q", 2) + b"hi", "sha256")`.
    #[test]
    fn a_proof_is_an_hmac() {
        let key = PeerKey::new(&core::array::from_fn::<u8, 32, _>(|position| position as u8));
        let proof = key.expect("it has the length of a key").prove(&[b"hi"]);
        let hex: alloc::string::String =
            proof.iter().map(|byte| alloc::format!("{byte:02x}")).collect();
        assert_eq!(hex, "49b37bbcafcfa32aeaef0f3b5496af888914d55503ab48d276665312b865f8ca");
    }

    #[test]
    fn keys_of_members_and_parts_do_not_mix() {
        let shared = PeerKey::of_text(b"secret");
        let [one, other] = [1, 2].map(|id| shared.of_member(MemberId(id)));
        let proof = one.prove(&[b"ab", b"c"]);
        assert!(one.accepts(&[b"ab", b"c"], &proof));
        assert!(!one.accepts(&[b"a", b"bc"], &proof) && !other.accepts(&[b"ab", b"c"], &proof));
        assert_eq!(PeerKey::new(&[0; 31]), None);
    }
}
