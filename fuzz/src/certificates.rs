//! The verifier of certificate chains.

use std::sync::LazyLock;

use quorra::transport::tls::fuzzing::accepts_chain;
use rcgen::{KeyPair, SigningKey};

use crate::pieces;

/// The start of 2030.
const NOW: i64 = 1_893_456_000;
const CHAIN_MAX: usize = 8;
const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";

/// The key of every certificate in the seeds: Ed25519 with 32 zero bytes.
static KEY: LazyLock<KeyPair> = LazyLock::new(|| {
    let pkcs8 = [b"\x30\x2e\x02\x01\x00", ED25519, b"\x04\x22\x04\x20", &[0; 32]].concat();
    KeyPair::try_from(pkcs8).expect("a valid key")
});

/// Splits the input into length-prefixed blocks, and verifies them as a chain whose last certificate is
/// trusted.
///
/// This is done twice: first each block is a whole certificate, then only the to-be-signed part, which gets a
/// valid signature.
pub fn run(bytes: &[u8]) {
    let blocks = pieces::blocks(bytes).into_iter().take(CHAIN_MAX).map(Vec::from);
    let _accepted = accepts_chain(&Vec::from_iter(blocks), NOW);
    let mut chain = signed_chain(bytes);
    if accepts_chain(&chain, NOW) {
        assert!(!accepts_chain(&chain, i64::MAX), "every certificate expires");
        *chain[0].last_mut().expect("it has a signature") ^= 1;
        assert!(!accepts_chain(&chain, NOW), "a wrong signature is refused");
    }
}

/// Whether the chain of an input is accepted once it is signed.
#[must_use]
pub fn is_valid(bytes: &[u8]) -> bool {
    accepts_chain(&signed_chain(bytes), NOW)
}

fn signed_chain(bytes: &[u8]) -> Vec<Vec<u8>> {
    pieces::blocks(bytes).iter().take(CHAIN_MAX).map(|content| signed(content)).collect()
}

fn signed(content: &[u8]) -> Vec<u8> {
    let signature = KEY.sign(content).expect("the key signs");
    let body = [content, ED25519, b"\x03\x41\x00", &signature].concat();
    match u16::try_from(body.len()).unwrap_or(u16::MAX).to_be_bytes() {
        [0, low] => [&[0x30, 0x81, low], &body[..]].concat(),
        [high, low] => [&[0x30, 0x82, high, low], &body[..]].concat(),
    }
}
