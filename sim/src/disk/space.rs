//! The size of a disk. Writes use its free space, and deletions return it.

use quorra_core::disk::{DiskOp, File};

use super::Disk;
use super::file::Image;

/// The free space that the manual requires in addition to the size of the data.
const DOCUMENTED_RESERVE_BYTES: u64 = 16 << 20;

/// What limits the files of a disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    pub(crate) size: u64,
    /// The free space that the member must keep.
    ///
    /// The server's own reserve is sized for production's WAL segments. With the simulator's small segments,
    /// so much spare room would hide any error in the member's space accounting. The disk therefore scales
    /// the reserve down to this amount.
    pub(crate) reserve: u64,
    /// Applies while [`Condition::full`](super::Condition::full) is set.
    pub(crate) shortage: Shortage,
    /// An overwrite of `member/history` has failed for lack of space.
    pub(crate) has_refused_overwrite: bool,
}

impl Default for Space {
    fn default() -> Self {
        Self {
            size: 8 << 30,
            reserve: DOCUMENTED_RESERVE_BYTES,
            shortage: Shortage::Total,
            has_refused_overwrite: false,
        }
    }
}

/// How another process has filled the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// No space is free, and the other process takes whatever the member frees.
    Total,
    /// Like `Total`, on a copy-on-write file system, where even an overwrite fails.
    CopyOnWrite,
    /// The other process leaves this many bytes for all files of the member.
    Leaves(u64),
}

impl Disk {
    /// The size of all files, including temporary and set-aside ones.
    pub(crate) fn used_bytes(&self) -> u64 {
        let own = self.files.values().flat_map(|slot| [&slot.published, &slot.temporary]);
        let images = own.flatten().chain(self.set_aside.images()).map(Image::length);
        images.chain(self.record_files.values().map(|it| it.len() as u64)).sum()
    }

    pub(crate) fn free_bytes(&self) -> u64 {
        let size = match self.space.shortage {
            _ if !self.condition.full => self.space.size,
            Shortage::Leaves(bytes) => bytes.min(self.space.size),
            Shortage::Total | Shortage::CopyOnWrite => 0,
        };
        size.saturating_sub(self.used_bytes())
    }

    /// Chooses how full a disk is that has just been filled.
    pub(crate) fn draw_shortage(&mut self) {
        let free_max = self.chance.pick(&[0, 2_000, 20_000, 200_000]);
        let partial = Shortage::Leaves(self.used_bytes() + self.chance.between(0, free_max));
        let kinds = [Shortage::Total, Shortage::Total, Shortage::CopyOnWrite, partial, partial];
        self.space.shortage = self.chance.pick(&kinds);
    }

    pub(super) fn fails_overwrites(&self) -> bool {
        self.condition.full && self.space.shortage == Shortage::CopyOnWrite
    }

    /// The free space without which an operation fails.
    fn needed_bytes(&self, op: &DiskOp) -> u64 {
        let (file, offset, length) = match op {
            DiskOp::Write { file, offset, bytes } => (file, *offset, bytes.len() as u64),
            DiskOp::Zero { file, offset, length } => (file, *offset, *length),
            DiskOp::Room(bytes) => {
                return bytes.saturating_sub(DOCUMENTED_RESERVE_BYTES - self.space.reserve);
            }
            DiskOp::Create(_) => return 1,
            DiskOp::Publish(_) | DiskOp::Remove(_) | DiskOp::SetAside(_) => return 0,
        };
        if self.fails_overwrites() {
            return length;
        }
        let slot = self.files.get(file);
        let image = slot.and_then(|it| it.published.as_ref().or(it.temporary.as_ref()));
        (offset + length).saturating_sub(image.map_or(0, Image::length)).min(length)
    }

    /// Whether all these operations fit, not counting the space that some of them would free.
    pub(crate) fn has_room_for(&self, ops: &[DiskOp]) -> bool {
        let needed: u64 = ops.iter().map(|op| self.needed_bytes(op)).sum();
        needed == 0 || needed <= self.free_bytes()
    }

    pub(super) fn can_perform(&self, op: &DiskOp) -> bool {
        self.is_possible(op) && self.has_room_for(std::slice::from_ref(op))
    }

    /// An operation fails with `ENOSPC`. A write first uses up the space that is left.
    pub(super) fn run_out_of_space(&mut self, mut op: DiskOp) {
        self.has_failed = true;
        if let DiskOp::Write { file: file @ File::Checkpoint(_), .. } = op {
            self.miswritten.insert(file);
        }
        let free = self.free_bytes();
        if free == 0 || !self.is_possible(&op) {
            return;
        }
        let excess = self.needed_bytes(&op) - free;
        match &mut op {
            DiskOp::Write { bytes, .. } => {
                bytes.truncate(bytes.len() - usize::try_from(excess).expect("it fits in memory"));
            }
            DiskOp::Zero { length, .. } => *length -= excess,
            _ => return,
        }
        self.perform(op);
    }
}
