//! A large version: its encoding, usually as a slice of a shared block, and its checksums.

use alloc::rc::Rc;
use core::cell::Cell;
use core::num::NonZeroU32;
use core::panic::{RefUnwindSafe, UnwindSafe};

use bytes::Bytes;
use crc32c::crc32c;

use super::{AUTHORSHIP_BYTES, Fields};
use crate::store::hash;

/// How a block is used, in bytes.
#[derive(Debug, Default)]
pub(in crate::store::v3) struct Usage {
    /// Everything that was written to it.
    pub(in crate::store::v3) filled: Cell<usize>,
    /// The records that are still in the history.
    pub(in crate::store::v3) live: Cell<usize>,
}

#[derive(Debug)]
pub(in crate::store::v3) struct Large {
    encoded: Bytes,
    /// Computed when the version is written or loaded. `moved_to` does not recompute it, so bytes that were
    /// damaged before a move are still detected.
    hash: u64,
    /// The value's CRC-32C, once it was needed.
    crc: Cell<Option<NonZeroU32>>,
    block: Option<Rc<Usage>>,
    is_released: Cell<bool>,
}

// A panic cannot leave harmful state: the cells are bookkeeping, and do not affect the record's content.
impl RefUnwindSafe for Large {}
impl UnwindSafe for Large {}

impl Large {
    /// `encoded` must be valid.
    pub(in crate::store::v3) fn new(encoded: Bytes) -> Self {
        let hash = hash::of_block(&encoded[AUTHORSHIP_BYTES..]);
        Self { encoded, hash, crc: Cell::new(None), block: None, is_released: Cell::new(false) }
    }

    /// The same version in a copy of its bytes.
    pub(in crate::store::v3) fn moved_to(&self, encoded: Bytes) -> Self {
        let (hash, crc) = (self.hash, self.crc.clone());
        Self { encoded, hash, crc, block: None, is_released: Cell::new(false) }
    }

    /// Counts this version's bytes as live in the block that holds them.
    pub(in crate::store::v3) fn within(self, block: &Rc<Usage>) -> Self {
        block.live.update(|live| live + self.encoded.len());
        Self { block: Some(Rc::clone(block)), ..self }
    }

    /// Stops counting this version's bytes as live in their block. Readers may still hold the version.
    pub(in crate::store::v3) fn release(&self) {
        if let Some(block) = &self.block
            && !self.is_released.replace(true)
        {
            block.live.update(|live| live - self.encoded.len());
        }
    }

    pub(in crate::store::v3) fn is_released(&self) -> bool {
        self.is_released.get()
    }

    pub(in crate::store::v3) fn block(&self) -> Option<&Rc<Usage>> {
        self.block.as_ref()
    }

    #[inline(always)]
    pub(in crate::store::v3) fn fields(&self) -> Fields<'_> {
        Fields::of(&self.encoded)
    }

    pub(super) fn encoded_bytes(&self) -> usize {
        self.encoded.len()
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    pub(super) fn is_intact(&self) -> bool {
        hash::of_block(&self.encoded[AUTHORSHIP_BYTES..]) == self.hash
    }

    /// The value's CRC-32C, and how many bytes had to be read for it.
    pub(in crate::store::v3) fn value_crc(&self) -> (u32, usize) {
        if let Some(crc) = self.crc.get() {
            return (crc.get(), 0);
        }
        let value = self.fields().value;
        let crc = crc32c(value);
        self.crc.set(NonZeroU32::new(crc));
        (crc, value.len())
    }
}
