//! A fast map for locally assigned sequential IDs, which each request looks up many times.
//!
//! The invariant: the iteration order depends on the operations performed, never on hash values.

use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::ops::{Deref, DerefMut};

use indexmap::IndexMap;

/// Values by ID. Not for IDs that clients choose, because they could provoke hash collisions.
#[derive(Debug)]
pub struct IdMap<K, V> {
    values: Values<K, V>,
    /// Where the last id was found: a request looks its connection up some thirty times in a row. Only a
    /// guess, since values move.
    recent: usize,
}

type Values<K, V> = IndexMap<K, V, BuildHasherDefault<IdHasher>>;

impl<K: Hash + Eq, V> IdMap<K, V> {
    /// The value of an id.
    #[inline]
    pub fn get_mut(&mut self, id: &K) -> Option<&mut V> {
        if self.values.get_index(self.recent).is_none_or(|(recent, _)| recent != id) {
            self.recent = self.values.get_index_of(id)?;
        }
        self.values.get_index_mut(self.recent).map(|(_, value)| value)
    }
}

impl<K, V> Default for IdMap<K, V> {
    fn default() -> Self {
        Self { values: Values::default(), recent: 0 }
    }
}

impl<K, V> Deref for IdMap<K, V> {
    type Target = Values<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.values
    }
}

impl<K, V> DerefMut for IdMap<K, V> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.values
    }
}

/// Hashes sequential IDs with one multiplication.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_has_moved_is_not_taken_for_the_one_before_it() {
        let mut map = IdMap::default();
        map.extend([(1_u64, 'a'), (2, 'b'), (3, 'c')]);
        assert_eq!(map.get_mut(&2), Some(&mut 'b'));
        map.swap_remove(&2);
        assert_eq!(map.get_mut(&2), None);
        assert_eq!(map.get_mut(&3), Some(&mut 'c'));
    }
}
