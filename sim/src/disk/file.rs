//! A simulated file: its durable bytes (the "platter") and, in order, the unsynced writes on top of them.
//!
//! Linux buffers writes in the page cache, and fsync writes the dirty pages. A failed fsync is reported only
//! once. The pages stay readable but are marked clean, so a later fsync succeeds without writing them, unless
//! they were modified again. An image therefore has three layers: the platter, dirty writes that a sync would
//! persist, and "forsaken" writes that are readable but that no sync would persist.
//!
//! # Invariants
//! - No page holds both a write that a sync would bring to the platter and one that it would not.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use crate::chance::Chance;
use crate::faults::Fault;

/// The unit that a disk writes atomically.
const SECTOR_BYTES: u64 = 512;
const SECTOR: usize = 512;
/// The unit in which the page cache tracks dirty data.
const PAGE_BYTES: u64 = 4_096;

/// What is written.
#[derive(Clone, Debug)]
pub(super) enum Data {
    Bytes(Bytes),
    Zeros(u64),
}

impl Data {
    fn length(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Zeros(length) => *length,
        }
    }

    fn slice(&self, from: u64, to: u64) -> Self {
        match self {
            Self::Bytes(bytes) => Self::Bytes(bytes.slice(position(from)..position(to))),
            Self::Zeros(_) => Self::Zeros(to - from),
        }
    }
}

#[derive(Clone, Debug)]
struct Patch {
    offset: u64,
    data: Data,
    /// A sync of this write has failed: it is still readable, but later syncs skip it.
    forsaken: bool,
}

impl Patch {
    fn end(&self) -> u64 {
        self.offset + self.data.length()
    }

    /// The part of the write between two file offsets.
    fn between(&self, from: u64, to: u64) -> Option<Self> {
        let (from, to) = (self.offset.max(from), self.end().min(to));
        let data = || self.data.slice(from - self.offset, to - self.offset);
        (from < to).then(|| Self { offset: from, data: data(), forsaken: self.forsaken })
    }

    /// The numbers of the blocks of `size` bytes that this write touches.
    fn blocks(&self, size: u64) -> Range<u64> {
        if self.offset < self.end() { self.offset / size..self.end().div_ceil(size) } else { 0..0 }
    }

    fn apply(&self, content: &mut Vec<u8>) {
        let (from, to) = (position(self.offset), position(self.end()));
        if content.len() < to {
            content.resize(to, 0);
        }
        match &self.data {
            Data::Bytes(bytes) => content[from..to].copy_from_slice(bytes),
            Data::Zeros(_) => content[from..to].fill(0),
        }
    }
}

fn position(offset: u64) -> usize {
    usize::try_from(offset).expect("simulated files fit memory")
}

/// A file's content.
#[derive(Clone, Debug, Default)]
pub(super) struct Image {
    synced: Vec<u8>,
    unsynced: Vec<Patch>,
    is_rotten: bool,
}

impl Image {
    pub(super) fn write(&mut self, offset: u64, data: Data) {
        let patch = Patch { offset, data, forsaken: false };
        self.make_dirty(&patch);
        self.unsynced.push(patch);
    }

    /// Marks forsaken data in the pages of a new write as dirty again, so that the next sync persists it.
    fn make_dirty(&mut self, new: &Patch) {
        if !self.unsynced.iter().any(|patch| patch.forsaken) {
            return;
        }
        let pages = new.blocks(PAGE_BYTES);
        let (from, to) = (pages.start * PAGE_BYTES, pages.end * PAGE_BYTES);
        for patch in std::mem::take(&mut self.unsynced) {
            if !patch.forsaken {
                self.unsynced.push(patch);
                continue;
            }
            let within = patch.between(from, to).map(|part| Patch { forsaken: false, ..part });
            let parts = [patch.between(0, from), within, patch.between(to, u64::MAX)];
            self.unsynced.extend(parts.into_iter().flatten());
        }
    }

    /// Persists the dirty writes.
    pub(super) fn sync(&mut self) {
        for patch in std::mem::take(&mut self.unsynced) {
            match patch.forsaken {
                true => self.unsynced.push(patch),
                false => patch.apply(&mut self.synced),
            }
        }
    }

    /// Simulates a failed sync: each dirty page may or may not be persisted, and all are marked clean.
    pub(super) fn fail_sync(&mut self, chance: &mut Chance) {
        let reaches = chance.pick(&[0, 0, 500]);
        let mut pages: BTreeMap<u64, bool> = BTreeMap::new();
        for patch in std::mem::take(&mut self.unsynced) {
            if patch.forsaken {
                self.unsynced.push(patch);
                continue;
            }
            for page in patch.blocks(PAGE_BYTES) {
                let reached = pages.entry(page).or_insert_with(|| chance.per_mille(reaches));
                let part = patch.between(page * PAGE_BYTES, (page + 1) * PAGE_BYTES);
                match part {
                    Some(part) if *reached => part.apply(&mut self.synced),
                    part => self.unsynced.extend(part.map(|part| Patch { forsaken: true, ..part })),
                }
            }
        }
    }

    /// Corrupts the durable bytes at a random offset. Returns the kind of fault, or `None` if the file is
    /// empty or all zeros.
    pub(super) fn rot(&mut self, chance: &mut Chance) -> Option<Fault> {
        let last = self.synced.iter().rposition(|byte| *byte != 0)?;
        let at = chance.index(last + 1);
        let sector = |at: usize| at - at % SECTOR..(at - at % SECTOR + SECTOR).min(last + 1);
        self.is_rotten = true;
        Some(match chance.between(0, 3) {
            0 => {
                self.synced[sector(at)].fill(0);
                Fault::LostWrite
            }
            1 => {
                let content = self.synced[sector(at)].to_vec();
                let other = sector(chance.index(last + 1));
                let length = content.len().min(other.len());
                self.synced[other][..length].copy_from_slice(&content[..length]);
                Fault::MisdirectedWrite
            }
            _ => {
                self.synced[at] ^= 1 << chance.index(8);
                Fault::FlippedBit
            }
        })
    }

    /// Flips one bit of this byte on the platter.
    pub(super) fn flip(&mut self, at: usize, chance: &mut Chance) {
        self.synced[at] ^= 1 << chance.index(8);
        self.is_rotten = true;
    }

    /// Cuts the file to this length.
    pub(super) fn truncate(&mut self, length: usize) {
        self.synced.truncate(length);
        self.is_rotten = true;
    }

    /// The durable bytes.
    pub(super) fn synced(&self) -> &[u8] {
        &self.synced
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.synced.capacity()
    }

    /// Whether the durable bytes may be corrupted.
    pub(super) fn is_rotten(&self) -> bool {
        self.is_rotten
    }

    /// Simulates page-cache eviction: forsaken writes disappear, and reads return the durable bytes again.
    pub(super) fn evict(&mut self) {
        self.unsynced.retain(|patch| !patch.forsaken);
    }

    pub(super) fn length(&self) -> u64 {
        let written = self.unsynced.iter().map(Patch::end).max().unwrap_or(0);
        written.max(self.synced.len() as u64)
    }

    pub(super) fn read(&self, offset: u64, length: u64) -> Bytes {
        let end = self.length().min(offset.saturating_add(length));
        if offset >= end {
            return Bytes::new();
        }
        let mut content = Vec::new();
        let synced = self.synced.get(position(offset)..).unwrap_or(&[]);
        content.extend_from_slice(&synced[..synced.len().min(position(end - offset))]);
        content.resize(position(end - offset), 0);
        for patch in &self.unsynced {
            let (from, to) = (patch.offset.max(offset), patch.end().min(end));
            if from < to {
                let data = patch.data.slice(from - patch.offset, to - patch.offset);
                let forsaken = patch.forsaken;
                Patch { offset: from - offset, data, forsaken }.apply(&mut content);
            }
        }
        content.into()
    }

    /// The synced part alone.
    pub(super) fn platter(&self) -> Self {
        let is_rotten = self.is_rotten;
        Self { synced: self.synced.clone(), unsynced: Vec::new(), is_rotten }
    }

    /// Simulates a power cut. Each sector keeps a prefix of its dirty writes, each further write with a
    /// probability of `keep` per mille. Returns whether some were kept and some lost.
    pub(super) fn lose_power(&mut self, keep: u64, chance: &mut Chance) -> bool {
        let mut patches = std::mem::take(&mut self.unsynced);
        let end = patches.iter().map(Patch::end).max().unwrap_or(0);
        patches.retain(|patch| !patch.forsaken);
        let sectors: BTreeSet<u64> =
            patches.iter().flat_map(|patch| patch.blocks(SECTOR_BYTES)).collect();
        let (mut written, mut kept) = (0, 0);
        for sector in sectors {
            let (from, to) = (sector * SECTOR_BYTES, (sector + 1) * SECTOR_BYTES);
            let parts = patches.iter().filter_map(|patch| patch.between(from, to));
            written += parts.clone().count();
            parts.take_while(|_| chance.per_mille(keep)).for_each(|part| {
                kept += 1;
                part.apply(&mut self.synced);
            });
        }
        if chance.per_mille(250) && self.synced.len() < position(end) {
            self.synced.resize(position(end), 0);
        }
        0 < kept && kept < written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_sees_writes_in_order_and_holes_as_zeros() {
        let mut image = Image::default();
        image.write(2, Data::Bytes(Bytes::from_static(b"abc")));
        image.sync();
        image.write(3, Data::Bytes(Bytes::from_static(b"XY")));
        image.write(4, Data::Zeros(1));
        assert_eq!(image.read(0, 9), &b"\0\0aX\0"[..]);
        assert_eq!(image.read(3, 1), "X");
        assert_eq!(image.read(7, 1), "");
        assert_eq!(image.length(), 5);
    }

    #[test]
    fn a_sector_never_holds_a_later_write_without_an_earlier_one() {
        for seed in 0..300 {
            let mut image = Image::default();
            image.write(0, Data::Bytes(Bytes::from_static(b"1")));
            image.write(1, Data::Bytes(Bytes::from_static(b"2")));
            image.write(511, Data::Bytes(Bytes::from_static(b"34")));
            image.lose_power(500, &mut Chance::new(seed));
            let content = image.read(0, 1_024);
            let at = |offset: usize| content.get(offset).copied().unwrap_or(0) != 0;
            assert!(at(0) || !at(1), "the second write needs the first");
            assert!(at(1) || !at(511), "the third write's first half needs both");
        }
    }

    /// A sync after a failed sync succeeds without writing the lost data. Linux has behaved so since 4.13,
    /// which is why PostgreSQL stops at the first failed sync.
    #[test]
    fn a_failed_sync_leaves_pages_that_are_read_and_never_written() {
        let lost = (0..100).filter(|seed| {
            let mut image = Image::default();
            image.write(0, Data::Bytes(Bytes::from_static(b"old")));
            image.write(5_000, Data::Bytes(Bytes::from_static(b"far")));
            image.fail_sync(&mut Chance::new(*seed));
            image.sync();
            assert_eq!(image.read(0, 3), "old");
            let mut written = image.clone();
            written.write(100, Data::Bytes(Bytes::from_static(b"new")));
            written.sync();
            written.lose_power(1_000, &mut Chance::new(*seed));
            assert_eq!(written.read(0, 3), "old", "its page was written again");
            image.lose_power(1_000, &mut Chance::new(*seed));
            image.read(0, 3) != "old"
        });
        assert!((50..100).contains(&lost.count()));
    }

    #[test]
    fn a_write_over_two_sectors_can_be_torn_both_ways() {
        let mut seen = BTreeSet::new();
        for seed in 0..300 {
            let mut image = Image::default();
            image.write(510, Data::Bytes(Bytes::from_static(b"abcd")));
            image.lose_power(500, &mut Chance::new(seed));
            let content = image.read(510, 4);
            seen.insert((content.starts_with(b"ab"), content.ends_with(b"cd")));
        }
        assert_eq!(seen.len(), 4);
    }
}
