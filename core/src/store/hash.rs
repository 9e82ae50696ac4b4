//! A fast, non-cryptographic 64-bit hash for comparing the states of members.
//!
//! It folds two words at a time with one 64-by-64-bit multiplication, as in Wang Yi's wyhash. The state hash
//! is a sum of such hashes modulo 2^64. A sum does not depend on order, so it can be updated incrementally.

const KEYS: [u64; 3] = [0xa076_1d64_78bd_642f, 0xe703_7ed1_a0b4_28db, 0x8ebc_6af0_9c88_c6e3];

/// The hash of a block.
#[must_use]
pub(crate) fn of_block(block: &[u8]) -> u64 {
    finish(KEYS[2] ^ block.len() as u64, block)
}

/// The hash of the concatenation of `front` and `back`.
#[inline(always)]
pub(crate) fn of_joined(front: &[u8], back: &[u8]) -> u64 {
    let (pairs, rest) = front.as_chunks();
    let state = pairs.iter().fold(KEYS[2] ^ (front.len() + back.len()) as u64, absorb);
    let mut seam = [0; 16];
    seam[..rest.len()].copy_from_slice(rest);
    let Some((first, back)) = back.split_at_checked(seam.len() - rest.len()) else {
        seam[rest.len()..][..back.len()].copy_from_slice(back);
        return finish(state, &seam[..rest.len() + back.len()]);
    };
    seam[rest.len()..].copy_from_slice(first);
    finish(absorb(state, &seam), back)
}

fn absorb(state: u64, pair: &[u8; 16]) -> u64 {
    let (low, high) = pair.split_at(8);
    fold(word(low) ^ KEYS[0], word(high) ^ KEYS[1] ^ state)
}

fn finish(mut state: u64, block: &[u8]) -> u64 {
    let (pairs, rest) = block.as_chunks();
    for pair in pairs {
        state = absorb(state, pair);
    }
    let mut last = [0; 16];
    last[..rest.len()].copy_from_slice(rest);
    let (low, high) = last.split_at(8);
    fold(word(low) ^ KEYS[1], word(high) ^ KEYS[0] ^ state)
}

/// The hash of two numbers, in their order.
#[must_use]
pub(crate) fn of_pair(first: u64, second: u64) -> u64 {
    fold(fold(first ^ KEYS[0], KEYS[1]) ^ second, KEYS[2])
}

fn word(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(bytes.try_into().expect("a word has eight bytes"))
}

fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    let folded = (product & u128::from(u64::MAX)) ^ (product >> 64);
    u64::try_from(folded).expect("half of a 128-bit product")
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use alloc::vec::Vec;

    #[test]
    fn every_byte_and_the_length_count() {
        let blocks = (0..70).flat_map(|length| {
            let flat: Vec<u8> = alloc::vec![7; length];
            let flipped = (0..length).map(move |at| {
                let mut block: Vec<u8> = alloc::vec![7; length];
                block[at] ^= 1;
                block
            });
            core::iter::once(flat).chain(flipped)
        });
        let hashes: Vec<u64> = blocks.map(|block| of_block(&block)).collect();
        assert_eq!(hashes.iter().collect::<BTreeSet<_>>().len(), hashes.len());
        assert_ne!(of_pair(1, 2), of_pair(2, 1));
    }

    #[test]
    fn a_block_has_the_same_hash_wherever_it_is_split() {
        for block in (0..70).map(|length| Vec::from_iter(1..=length)) {
            for (front, back) in (0..=block.len()).map(|at| block.split_at(at)) {
                assert_eq!(of_joined(front, back), of_block(&block));
            }
        }
    }

    /// The hash is compared between members, which may run different builds.
    #[test]
    fn the_hash_stays_what_it_is() {
        assert_eq!(of_block(b""), 0x55ba_897d_2af3_577c);
        assert_eq!(of_block(b"0123456789abcdef0"), 0x6199_97e1_8b86_556e);
        assert_eq!(of_pair(1, 2), 0xaeda_fa7e_cca2_7e5e);
    }
}
