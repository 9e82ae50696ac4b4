//! A sorted list of keys in shared buffers.
//!
//! It holds the keys that one delete operation (*removal*) deleted at the compacted revision, for watches
//! that start there. A *placeholder* is a record with such a key and no value.

use alloc::rc::Rc;
use alloc::vec;
use alloc::vec::Vec;
use core::cell::OnceCell;
use core::panic::RefUnwindSafe;

use crate::store::v3::Record;

const BLOCK_KEYS: usize = if cfg!(test) { 2 } else { 256 };

/// The keys that one removal of the compacted revision has deleted. Each takes its length plus eight bytes.
///
/// # Invariants
/// - Keys ascend.
/// - Every block but the last has `BLOCK_KEYS` keys.
#[derive(Debug)]
pub(in crate::store::v3) struct PackedKeys {
    revision: i64,
    blocks: Rc<Vec<Block>>,
    key_bytes: usize,
    /// A watch event refers to a record, so reading a block creates a placeholder for each of its keys.
    cache: OnceCell<Vec<OnceCell<Vec<Record>>>>,
}

// A panic cannot leave harmful state, because the cache is derived entirely from the other fields.
impl RefUnwindSafe for PackedKeys {}

/// A clone shares the keys. It has its own cache, so that a reader's memory is freed with the reader.
impl Clone for PackedKeys {
    fn clone(&self) -> Self {
        Self { blocks: self.blocks.clone(), cache: OnceCell::new(), ..*self }
    }
}

#[derive(Clone, Debug, Default)]
struct Block {
    bytes: Vec<u8>,
    /// The offset after each key.
    ends: Vec<usize>,
}

impl Block {
    fn key(&self, at: usize) -> &[u8] {
        &self.bytes[at.checked_sub(1).map_or(0, |previous| self.ends[previous])..self.ends[at]]
    }
}

impl PackedKeys {
    /// An empty list for a removal of this revision.
    pub(in crate::store::v3) fn new(revision: i64) -> Self {
        Self { revision, blocks: Rc::default(), key_bytes: 0, cache: OnceCell::new() }
    }

    /// Whether a key is greater than all in the list.
    pub(super) fn accepts(&self, key: &[u8]) -> bool {
        self.len().checked_sub(1).is_none_or(|last| self.key(last) < key)
    }

    pub(super) fn push(&mut self, key: &[u8]) {
        assert!(self.accepts(key), "keys are packed in order");
        let number = self.len() / BLOCK_KEYS;
        let blocks = Rc::make_mut(&mut self.blocks);
        blocks.resize_with(number + 1, Block::default);
        let block = &mut blocks[number];
        block.bytes.extend_from_slice(key);
        block.ends.push(block.bytes.len());
        if block.ends.len() == BLOCK_KEYS {
            self.shrink_last_block();
        }
        self.key_bytes += key.len();
    }

    pub(super) fn shrink_last_block(&mut self) {
        if let Some(block) = Rc::make_mut(&mut self.blocks).last_mut() {
            block.bytes.shrink_to_fit();
        }
    }

    pub(super) fn len(&self) -> usize {
        self.blocks.split_last().map_or(0, |(last, full)| full.len() * BLOCK_KEYS + last.ends.len())
    }

    /// The total length of the keys that were pushed.
    pub(super) fn key_bytes(&self) -> usize {
        self.key_bytes
    }

    pub(super) fn key(&self, at: usize) -> &[u8] {
        self.blocks[at / BLOCK_KEYS].key(at % BLOCK_KEYS)
    }

    /// A placeholder for the deleted version of a key. It stays in memory until [`Self::clear_cache`].
    pub(super) fn placeholder(&self, at: usize) -> &Record {
        let (number, at) = (at / BLOCK_KEYS, at % BLOCK_KEYS);
        let (block, cache) = (
            &self.blocks[number],
            self.cache.get_or_init(|| vec![OnceCell::new(); self.blocks.len()]),
        );
        let create = |at| Record::placeholder(self.revision - 1, block.key(at));
        &cache[number].get_or_init(|| (0..block.ends.len()).map(create).collect())[at]
    }

    pub(super) fn clear_cache(&mut self) {
        self.cache.take();
    }

    /// The number of keys at the front that satisfy `is_before`.
    pub(super) fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            (low, high) =
                if is_before(self.key(middle)) { (middle + 1, high) } else { (low, middle) };
        }
        low
    }

    /// Frees one placeholder or one block. Returns false if only shared blocks are left.
    pub(super) fn dismantle(&mut self) -> bool {
        let cached = self.cache.get_mut().is_some_and(|cache| {
            cache.last_mut().and_then(|it| it.get_mut()?.pop()).is_some() || cache.pop().is_some()
        });
        cached || Rc::get_mut(&mut self.blocks).and_then(Vec::pop).is_some()
    }
}
