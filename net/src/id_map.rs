//! A map by ids that are counted here, for what a request looks up again and again.
//!
//! The invariant: its order follows from what was inserted and removed, never from a hash.

use std::hash::{BuildHasherDefault, Hasher};

use indexmap::IndexMap;

/// Values by their ids. Not for ids that strangers choose, who could make them collide.
pub type IdMap<K, V> = IndexMap<K, V, BuildHasherDefault<IdHasher>>;

/// Spreads counted ids by one multiplication.
#[derive(Debug, Default)]
pub struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, id: u64) {
        // The table takes bits from both ends; the product's high half is the well-mixed one.
        self.0 = (self.0 ^ id).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
