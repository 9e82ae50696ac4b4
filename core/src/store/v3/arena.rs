//! Packs large records into shared blocks, and chooses the blocks to empty after a compaction.
//!
//! An allocator rounds sizes up by as much as a quarter. In a block, records lie end to end. What was
//! written to a block never changes, and the block is freed with the last handle to one of its records.
//! Module `relocation` moves the survivors out of sparse blocks.
//!
//! A block's bytes are *live* if their record is still in the store's history, and otherwise *dead*. When a
//! checkpoint is loaded, the buffers that it was read into can be *adopted* as blocks, which saves a copy.
//!
//! Where a record lies differs between members, and affects no response, size or hash.

use alloc::rc::{Rc, Weak};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::panic::{RefUnwindSafe, UnwindSafe};

use bytes::{Bytes, BytesMut};

use super::Record;
use super::read_buffers::Located;
use super::record::{Fields, INLINE_BYTES_MAX, Large, Usage};
use crate::limits::{HELD_BLOCKS_BYTES_MAX, SLICE_KEYS};

/// Blocks are emptied until there are this many live bytes for each dead one. A higher ratio saves
/// memory, and copies more.
const LIVE_PER_DEAD: usize = 10;
/// Read buffers are adopted while there are this many live bytes for each dead one.
const LIVE_PER_DEAD_ADOPTED: usize = 32;

/// Sizes in bytes.
#[derive(Clone, Copy, Debug)]
struct Sizes {
    block: usize,
    /// Records up to this size stay out of blocks, because a record in a block needs a separate header.
    inline_max: usize,
    /// Records above this size could leave too much of a block unused.
    packed_max: usize,
}

impl Sizes {
    const FULL: Self = Self { block: 2 << 20, inline_max: INLINE_BYTES_MAX, packed_max: 128 << 10 };

    /// The sizes for a store that visits `slice_keys` keys per step of background work. The simulator sets
    /// that low, and gets small blocks, so that it fills many with little data.
    fn of(slice_keys: usize) -> Self {
        if slice_keys >= SLICE_KEYS {
            return Self::FULL;
        }
        Self { block: 256 * slice_keys, inline_max: 0, packed_max: 192 * slice_keys }
    }
}

/// The bookkeeping of a block. It does not own the block's memory, which is freed with the last record.
#[derive(Debug, Default)]
struct Block {
    usage: Rc<Usage>,
    records: Vec<Weak<Large>>,
    /// Records were moved out of it.
    has_copies: bool,
}

impl Block {
    fn add(&mut self, large: Large) -> Record {
        let large = Rc::new(large.within(&self.usage));
        self.records.push(Rc::downgrade(&large));
        Record::of_large(large)
    }

    fn live(&self) -> usize {
        self.usage.live.get()
    }

    fn dead(&self) -> usize {
        self.usage.filled.get() - self.live()
    }

    /// Moves this block to `full` unless it is empty, and replaces it with a new one.
    fn close(&mut self, full: &mut Vec<Self>) {
        let mut block = core::mem::take(self);
        block.records.shrink_to_fit();
        full.extend((!block.records.is_empty()).then_some(block));
    }
}

/// A block that is being filled.
#[derive(Debug, Default)]
struct Open {
    block: Block,
    room: BytesMut,
}

impl Open {
    fn write(&mut self, fields: &Fields<'_>, block_bytes: usize, full: &mut Vec<Block>) -> Bytes {
        if self.room.capacity() < fields.encoded_bytes() {
            self.block.close(full);
            self.room = BytesMut::with_capacity(block_bytes);
        }
        fields.encode(|part| self.room.extend_from_slice(part));
        self.block.usage.filled.update(|filled| filled + self.room.len());
        self.room.split().freeze()
    }
}

/// The adoption of a checkpoint's read buffers.
#[derive(Debug, Default)]
struct Adopted {
    /// The newest buffer, and its offset in the file.
    block: Block,
    offset: Option<u64>,
    /// The bytes of all large records so far.
    live: usize,
    /// The bytes of earlier buffers that no record uses.
    dead: usize,
}

/// The blocks of one store.
#[derive(Debug)]
pub(super) struct Arena {
    sizes: Sizes,
    fresh: Open,
    /// The block for records that are moved out of sparse blocks. They are likely to survive the next
    /// compaction too, so they are kept apart from new records.
    survivors: Open,
    adopted: Adopted,
    full: Vec<Block>,
    /// The blocks to empty, the sparsest last.
    sparse: Vec<Block>,
    /// Emptied blocks that readers still keep alive, and their total size at the last `reclaim`.
    held: Vec<Rc<Usage>>,
    held_bytes: usize,
    /// How many records were moved so far.
    pub(super) moves: u64,
}

// A panic cannot leave harmful state: the shared cells hold only counts, which no response depends on.
impl RefUnwindSafe for Arena {}
impl UnwindSafe for Arena {}

impl Arena {
    pub(super) fn new(slice_keys: usize) -> Self {
        Self {
            sizes: Sizes::of(slice_keys),
            fresh: Open::default(),
            survivors: Open::default(),
            adopted: Adopted::default(),
            full: Vec::new(),
            sparse: Vec::new(),
            held: Vec::new(),
            held_bytes: 0,
            moves: 0,
        }
    }

    pub(super) fn block_bytes(&self) -> usize {
        self.sizes.block
    }

    /// Copies a version of a key into a new record. The caller must add that to the history, or release it.
    pub(super) fn store(&mut self, fields: &Fields<'_>) -> Record {
        let bytes = fields.encoded_bytes();
        if bytes <= self.sizes.inline_max || bytes > self.sizes.packed_max {
            return Record::of(fields);
        }
        let encoded = self.fresh.write(fields, self.sizes.block, &mut self.full);
        self.fresh.block.add(Large::new(encoded))
    }

    /// Takes a valid record of a checkpoint, without a copy if `locate` finds it in a read buffer.
    ///
    /// One record keeps its whole buffer, including the small records that were copied out of it. So
    /// adoption pauses while too much is wasted, and a start needs little more memory than the data.
    pub(super) fn load(
        &mut self,
        encoded: &[u8],
        locate: impl FnOnce() -> Option<Located>,
    ) -> Record {
        if encoded.len() > self.sizes.inline_max {
            self.adopted.live += encoded.len();
            if let Some(record) = locate().and_then(|located| self.adopt(located)) {
                return record;
            }
        }
        self.store(&Fields::of(encoded))
    }

    fn adopt(&mut self, Located { bytes, buffer_offset, buffer_bytes }: Located) -> Option<Record> {
        let Adopted { block, offset, live, dead } = &mut self.adopted;
        if *offset != Some(buffer_offset) {
            *offset = Some(buffer_offset);
            *dead += block.dead();
            block.close(&mut self.full);
            if *dead <= *live / LIVE_PER_DEAD_ADOPTED {
                block.usage.filled.set(buffer_bytes);
            }
        }
        (block.usage.filled.get() > 0).then(|| block.add(Large::new(bytes)))
    }

    /// Chooses the blocks to empty: the sparsest ones, until the others have few dead bytes.
    pub(super) fn plan(&mut self) {
        self.adopted.block.close(&mut self.full);
        self.full.append(&mut self.sparse);
        let dead_share = |it: &Block| ((it.dead() as u64) << 16) / it.usage.filled.get() as u64;
        self.full.sort_by_cached_key(|block| Reverse(dead_share(block)));
        let dead_max = self.full.iter().map(Block::live).sum::<usize>() / LIVE_PER_DEAD;
        let mut dead: usize = self.full.iter().map(Block::dead).sum();
        let chosen = self.full.iter().take_while(|block| {
            // A block that is mostly dead is always chosen, because emptying it frees more than it copies.
            let is_chosen = dead > dead_max || block.dead() > block.live();
            dead -= block.dead();
            is_chosen
        });
        let count = chosen.count();
        self.sparse = self.full.drain(..count).rev().collect();
    }

    pub(super) fn can_evict(&self) -> bool {
        // A few small responses can hold enough blocks to pause relocation. Mostly dead blocks are emptied
        // even then.
        self.sparse.last().is_some_and(|it| it.dead() > it.live() || !self.waits_for_readers())
    }

    /// Whether readers keep so many emptied blocks alive that relocation should pause. Until they drop those
    /// blocks, moving records takes memory instead of freeing it.
    pub(super) fn waits_for_readers(&self) -> bool {
        self.held_bytes >= HELD_BLOCKS_BYTES_MAX
    }

    /// Forgets the emptied blocks that readers have let go.
    pub(super) fn reclaim(&mut self) {
        self.held.retain(|usage| Rc::strong_count(usage) > 1);
        self.held_bytes = self.held.iter().map(|usage| usage.filled.get()).sum();
    }

    /// Takes the next record of a sparse block. If it is live, returns it with the copy that must
    /// replace it.
    pub(super) fn evict(&mut self) -> Option<(Record, Record)> {
        let block = self.sparse.last_mut()?;
        let Some(next) = block.records.pop() else {
            self.held.extend(self.sparse.pop().filter(|it| it.has_copies).map(|it| it.usage));
            self.reclaim();
            return None;
        };
        let old = next.upgrade().filter(|old| !old.is_released())?;
        block.has_copies = true;
        self.moves += 1;
        let fields = old.fields();
        let new = if fields.encoded_bytes() > self.sizes.packed_max {
            Record::of_large(Rc::new(old.moved_to(fields.encoded())))
        } else {
            let encoded = self.survivors.write(&fields, self.sizes.block, &mut self.full);
            self.survivors.block.add(old.moved_to(encoded))
        };
        old.release();
        Some((Record::of_large(old), new))
    }

    /// Drops the bookkeeping of one block. Returns true if there was none left.
    pub(super) fn dismantle(&mut self) -> bool {
        self.full.pop().or_else(|| self.sparse.pop()).is_none()
    }

    /// The usage of every block.
    pub(super) fn usages(&self) -> impl Iterator<Item = &Rc<Usage>> {
        let open = [&self.fresh.block, &self.survivors.block];
        self.full.iter().chain(&self.sparse).chain(open).map(|block| &block.usage)
    }
}
