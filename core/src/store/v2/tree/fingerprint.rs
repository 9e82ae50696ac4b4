//! A 64-bit digest of a node, for the sum by which members compare their states.
//!
//! It is not cryptographic. It only has to detect a member whose state has diverged despite applying the same
//! commands. It takes one multiplication per eight bytes.

use super::{Content, Node};

/// Odd, with its bits well spread; any such number would do.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
const SEED: u64 = 0x51_7c_c1_b7_27_22_0a_95;

/// Digests a number on its own.
pub(in crate::store::v2) fn of_index(index: u64) -> u64 {
    fold(fold(SEED, index), MULTIPLIER)
}

/// Hashes a series of paths that each extend the previous one, without hashing the common prefix again.
#[derive(Debug)]
pub(super) struct Way {
    /// The hash of the complete 8-byte words so far.
    state: u64,
    bytes: usize,
}

impl Way {
    /// Starts with an empty prefix.
    pub(super) fn new() -> Self {
        Self { state: SEED, bytes: 0 }
    }

    /// Hashes a path. The path of the previous call must be a prefix of it.
    pub(super) fn go_on(&mut self, path: &[u8]) -> u64 {
        let (words, rest) = path[self.bytes..].as_chunks::<8>();
        self.state = feed_words(self.state, words);
        self.bytes += words.as_flattened().len();
        feed_end(self.state, rest, path.len())
    }
}

/// Hashes a node, given the hash of its path.
pub(super) fn of_node(path: u64, node: &Node) -> u64 {
    let mut state = match &node.content {
        Content::File(value) => feed(fold(path, 1), value),
        Content::Directory(_) => fold(path, 2),
    };
    state = match node.expiration {
        Some(time) => fold(fold(state, 3), u64::from_le_bytes(time.0.to_le_bytes())),
        None => fold(state, 4),
    };
    fold(fold(state, node.modified_index), node.created_index)
}

fn feed(state: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    feed_end(feed_words(state, words), rest, bytes.len())
}

fn feed_words(state: u64, words: &[[u8; 8]]) -> u64 {
    words.iter().fold(state, |state, word| fold(state, u64::from_le_bytes(*word)))
}

fn feed_end(state: u64, rest: &[u8], length: usize) -> u64 {
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    fold(fold(state, u64::from_le_bytes(last)), length as u64)
}

/// Mixes a word into the hash, by XORing the two halves of a 128-bit product. The rotated state is mixed in
/// too, so that a zero product does not erase the earlier input.
fn fold(state: u64, word: u64) -> u64 {
    let product = u128::from(state ^ word) * u128::from(MULTIPLIER);
    (product as u64) ^ ((product >> 64) as u64) ^ state.rotate_left(23)
}
