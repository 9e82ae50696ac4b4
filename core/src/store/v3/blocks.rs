//! A list in fixed-size blocks, which grows without copying all its entries.
//!
//! A vector that doubles copies everything at once, which for a million entries is a stall of many
//! milliseconds. Here a push copies at most one block.
//!
//! Dropping a million entries takes just as long, so blocks are reference-counted. The store can keep a
//! handle to each block and free them gradually (see [`super::Store::work`]). Dropping the list itself is
//! then cheap, wherever that happens.

use alloc::rc::Rc;
use alloc::vec::{self, Vec};
use core::iter::{Chain, FlatMap};
use core::ops::{Index, IndexMut};

/// Entries in a full block.
const BLOCK_ENTRIES: usize = if cfg!(test) { 4 } else { 4_096 };

/// A list in blocks.
///
/// # Invariants
/// - Every block in `full` has `BLOCK_ENTRIES` entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocks<T> {
    full: Vec<Rc<Vec<T>>>,
    /// The entries after the full blocks. A short list has only these.
    open: Vec<T>,
}

impl<T> Default for Blocks<T> {
    fn default() -> Self {
        Self { full: Vec::new(), open: Vec::new() }
    }
}

impl<T> Blocks<T> {
    /// Adds an entry behind the others.
    pub(super) fn push(&mut self, entry: T) {
        if self.open.len() == BLOCK_ENTRIES {
            self.full.push(Rc::new(core::mem::take(&mut self.open)));
        } else if self.open.capacity() == 0 {
            // Allocate room for one entry only, because most lists hold the single key of a deletion or a
            // read.
            self.open.reserve_exact(1);
        }
        self.open.push(entry);
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.full.len() * BLOCK_ENTRIES + self.open.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// The first one.
    #[must_use]
    pub fn first(&self) -> Option<&T> {
        self.full.first().map_or(&self.open, Rc::as_ref).first()
    }

    /// All of them, in order.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.full.iter().flat_map(|block| block.iter()).chain(&self.open)
    }

    /// How many entries at the front satisfy `is_before`, in a list that is sorted by it.
    pub(super) fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let full = self.full.partition_point(|block| block.last().is_some_and(&is_before));
        let block = self.full.get(full).map_or(&self.open, Rc::as_ref);
        full * BLOCK_ENTRIES + block.partition_point(is_before)
    }

    /// The last one, to be changed.
    pub(super) fn last_mut(&mut self) -> Option<&mut T> {
        self.open.last_mut()
    }

    /// Replaces an entry. A shared block is copied first.
    pub(super) fn set(&mut self, at: usize, entry: T)
    where
        T: Clone,
    {
        *self.make_mut(at).expect("the entry exists") = entry;
    }

    /// An entry to change, or none beyond the end. A shared block is copied first.
    pub(super) fn make_mut(&mut self, at: usize) -> Option<&mut T>
    where
        T: Clone,
    {
        (at < self.len()).then(|| {
            let full = self.full.get_mut(at / BLOCK_ENTRIES);
            &mut full.map_or(&mut self.open, Rc::make_mut)[at % BLOCK_ENTRIES]
        })
    }

    /// Drops the last entry, and returns whether there was one. Shared blocks that are then at the end of the
    /// list are removed whole, which only drops a handle.
    pub(super) fn pop(&mut self) -> bool {
        let was_there = self.open.pop().is_some();
        while self.open.is_empty()
            && let Some(full) = self.full.pop()
        {
            self.open = Rc::try_unwrap(full).unwrap_or_default();
        }
        was_there
    }

    /// The full blocks.
    pub(super) fn full(&self) -> &[Rc<Vec<T>>] {
        &self.full
    }

    /// Frees unused capacity.
    pub(super) fn shrink_to_fit(&mut self) {
        self.open.shrink_to_fit();
    }
}

impl<T> Index<usize> for Blocks<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        let (block, at) = (at / BLOCK_ENTRIES, at % BLOCK_ENTRIES);
        &self.full.get(block).map_or(&self.open, Rc::as_ref)[at]
    }
}

impl<T> IndexMut<usize> for Blocks<T> {
    fn index_mut(&mut self, at: usize) -> &mut T {
        let (block, at) = (at / BLOCK_ENTRIES, at % BLOCK_ENTRIES);
        let full = self.full.get_mut(block);
        let shared = "what is changed is not shared";
        &mut full.map_or(&mut self.open, |full| Rc::get_mut(full).expect(shared))[at]
    }
}

/// The entries of full blocks; a shared block is copied when its turn comes.
type Full<T> = FlatMap<vec::IntoIter<Rc<Vec<T>>>, Vec<T>, fn(Rc<Vec<T>>) -> Vec<T>>;

impl<T: Clone> IntoIterator for Blocks<T> {
    type Item = T;
    type IntoIter = Chain<Full<T>, vec::IntoIter<T>>;

    fn into_iter(self) -> Self::IntoIter {
        let take: fn(Rc<Vec<T>>) -> Vec<T> = Rc::unwrap_or_clone;
        self.full.into_iter().flat_map(take).chain(self.open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The list behaves like a `Vec`, also at block boundaries.
    #[test]
    fn it_is_a_list() {
        for length in [0, 1, 2, BLOCK_ENTRIES, BLOCK_ENTRIES + 1, 3 * BLOCK_ENTRIES - 1] {
            let mut blocks = Blocks::default();
            (0..length).for_each(|entry| blocks.push(entry));
            assert_eq!((blocks.len(), blocks.is_empty()), (length, length == 0));
            assert_eq!(blocks.first(), (length > 0).then_some(&0));
            assert!(blocks.iter().copied().eq(0..length));
            assert!((0..length).all(|at| blocks[at] == at));
            assert!((0..=length).all(|at| blocks.partition_point(|entry| *entry < at) == at));
            if let Some(last) = length.checked_sub(1) {
                blocks[last] += 7;
                assert_eq!(blocks.iter().last(), Some(&(last + 7)));
            }
            assert_eq!(blocks.clone().into_iter().count(), length);
            for left in (0..length).rev() {
                assert!(blocks.pop());
                assert_eq!((blocks.len(), blocks.is_empty()), (left, left == 0));
            }
            assert!(!blocks.pop() && blocks.last_mut().is_none());
        }
    }
}
