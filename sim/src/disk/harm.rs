//! Disk faults other than crashes: corruption, lost writes and deleted files.
//!
//! The "platter" is the disk's durable content. A checkpoint is a Raft snapshot on disk. The `mark` file
//! records how far the WAL is durable, so that recovery can detect a lost end.

use std::mem;
use std::time::Duration;

use quorra_core::disk::{DiskOp, File};
use quorra_core::raft::Index;

use super::file::Image;
use super::records::{self, FIRST_OFFSET};
use super::{Condition, Disk};
use crate::chance::{Chance, SHORT};
use crate::faults::Fault;

impl Condition {
    /// Applies a temporary disk fault.
    pub fn harm(&mut self, fault: Fault, chance: &mut Chance) {
        let latency = (SHORT, chance.spell());
        match fault {
            Fault::SlowDisk => self.latency = latency,
            Fault::FullDisk => self.full = true,
            Fault::FailedReads => self.unreadable = true,
            _ => self.failing = true,
        }
    }

    /// Ends the temporary faults. A pending sync failure remains.
    pub fn heal(&mut self, latency: (Duration, Duration)) {
        *self = Self { failing: self.failing, ..Self::good(latency) };
    }
}

/// A kind of damage to a disk's files.
#[derive(Clone, Copy, Debug)]
pub struct Damage {
    /// Whether the damage happens while the machine is powered off, so that the next start encounters it.
    pub is_found_late: bool,
    loses_log: bool,
    truncates_log: bool,
}

impl Damage {
    /// Draws a random kind of damage.
    #[must_use]
    pub fn draw(chance: &mut Chance) -> Self {
        let is_found_late = chance.per_mille(700);
        let kind = if is_found_late { chance.between(0, 9) } else { 9 };
        Self { is_found_late, loses_log: kind < 3, truncates_log: (3..5).contains(&kind) }
    }
}

impl Disk {
    /// Damages the disk's files, if it has any.
    pub fn suffer(&mut self, damage: Damage) {
        self.has_suffered = true;
        if !(damage.loses_log && self.lose_log() || damage.truncates_log && self.truncate_log()) {
            self.may_have_lost = true;
            self.rot();
        }
    }

    /// Whether the next start may lack synced records without any way to notice that.
    pub(crate) fn may_have_lost(&self) -> bool {
        self.may_have_lost
    }

    /// Tells the checkers that the next start may lack data that was synced under this member ID.
    pub(crate) fn excuse_losses(&mut self) {
        self.may_have_lost = true;
    }

    /// Records that another data directory has had this member ID. Peers may remember its entries, so this
    /// member may rightly report that it has lost entries.
    pub(crate) fn reuse_id(&mut self) {
        self.has_suffered = true;
    }

    /// Applies a temporary fault to the disk's condition.
    pub(crate) fn harm(&mut self, fault: Fault, chance: &mut Chance) {
        self.condition.harm(fault, chance);
        self.has_failed |= matches!(fault, Fault::FullDisk | Fault::FailedReads);
    }

    /// Whether the disk has ever been full or unreadable, or has failed a sync.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Records a successful start. From now on, synced records may only be missing if the disk is still
    /// damaged.
    pub(crate) fn started(&mut self) {
        self.may_have_lost &= self.is_damaged();
    }

    /// Whether the `mark` file exists.
    pub(crate) fn is_noted(&self) -> bool {
        self.files.get(&File::Mark).is_some_and(|slot| slot.published.is_some())
    }

    /// The WAL records on the platter, oldest first.
    fn records(&self) -> Vec<(File, records::Record)> {
        let segments = self.files.iter().filter(|(file, _)| matches!(file, File::Segment(_)));
        let images = segments.filter_map(|(file, slot)| Some((*file, slot.published.as_ref()?)));
        let first = usize::try_from(FIRST_OFFSET).expect("it is small");
        let records = |(file, image): (File, &Image)| {
            Vec::from_iter(records::read(image.synced(), first).map(|record| (file, record)))
        };
        images.flat_map(records).collect()
    }

    /// The end of the log in the WAL, if a snapshot beyond it is damaged.
    pub(crate) fn end_before_damaged_snapshot(&self) -> Option<Index> {
        let last = self.records().last()?.1.last_index();
        let mut damaged =
            self.files.iter().filter(|(_, it)| it.published.as_ref().is_some_and(Image::is_rotten));
        let is_beyond = |file: &File| matches!(file, File::Checkpoint(index) if *index > last.0);
        damaged.any(|(file, _)| is_beyond(file)).then_some(last)
    }

    /// Truncates the newest WAL records of a stopped member. Does nothing and returns false if there are too
    /// few records, or no `mark` file yet to show that a WAL exists.
    pub(crate) fn truncate_log(&mut self) -> bool {
        let mut records = self.records();
        records.truncate(records.len().saturating_sub(self.chance.index(3)));
        let Some((file, record)) = records.pop().filter(|_| self.is_noted()) else { return false };
        if let Some(image) = self.files.get_mut(&file).and_then(|slot| slot.published.as_mut()) {
            image.truncate(record.place.start + self.chance.pick(&[0, 0, 50]));
        }
        self.struck.push(Fault::TruncatedLog);
        true
    }

    /// Flips a bit that the stopped member can repair: in a checkpoint, in a segment header, or in a WAL
    /// record that the newest record proves to have been synced.
    pub(crate) fn flip_old_bit(&mut self) {
        let records = self.records();
        let vouched = records.last().map_or(0, |(_, newest)| newest.durable_before);
        let old = records.iter().filter(|(_, record)| record.sequence <= vouched);
        let old: Vec<_> = old.map(|(file, record)| (*file, record.place.clone())).collect();
        let mut places = Vec::from_iter(old.get(self.chance.index(old.len().max(1))).cloned());
        places.extend(old.last().map(|(file, _)| (*file, 0..64)));
        for (file, slot) in &self.files {
            if let (File::Checkpoint(_), Some(image)) = (file, &slot.published) {
                places.push((*file, 0..image.synced().len()));
            }
        }
        let Some((file, place)) = places.get(self.chance.index(places.len().max(1))) else {
            return;
        };
        if let Some(image) = self.files.get_mut(file).and_then(|slot| slot.published.as_mut()) {
            image.flip(place.start + self.chance.index(place.len()), &mut self.chance);
        }
        self.has_suffered = true;
        self.struck.push(Fault::FlippedBit);
    }

    /// Whether data is missing or corrupted, so that the member may refuse to start. This lasts until the
    /// damaged file is gone and any self-repair is complete.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.is_repairing || self.is_rotten()
    }

    /// Whether one of the disk's current files is damaged, or the WAL is missing.
    pub(crate) fn is_rotten(&self) -> bool {
        let mut images = self.files.values().filter_map(|slot| slot.published.as_ref());
        self.lacks_log || images.any(Image::is_rotten)
    }

    /// Whether it holds a checkpoint of which a write was lost, misdirected or refused.
    pub(crate) fn has_miswritten_checkpoint(&self) -> bool {
        self.miswritten.iter().any(|file| self.has(*file))
    }

    /// Whether the disk was ever damaged or rolled back, so that its member may have lost acknowledged
    /// entries.
    #[must_use]
    pub fn has_suffered(&self) -> bool {
        self.has_suffered
    }

    /// The faults that have taken effect since the last call.
    pub fn take_struck(&mut self) -> Vec<Fault> {
        mem::take(&mut self.struck)
    }

    /// Replaces the files of a stopped member with those of `copy`.
    pub fn put_back(&mut self, copy: Self) {
        // The copy's set-aside states replace those with the same numbers.
        copy.files.keys().for_each(|file| self.set_aside.remove(*file));
        (self.files, self.has_run, self.has_suffered) = (copy.files, copy.has_run, true);
        self.record_files = copy.record_files;
        self.may_have_lost = true;
    }

    /// Corrupts a random published file, unless that file is empty.
    pub(super) fn rot(&mut self) {
        let files = self.files.values_mut().filter_map(|slot| slot.published.as_mut());
        let mut images: Vec<&mut Image> = files.collect();
        if images.is_empty() {
            return;
        }
        let image = self.chance.index(images.len());
        self.struck.extend(images[image].rot(&mut self.chance));
    }

    /// Turns the next checkpoint write into a lost or misdirected write, if the disk is `forgetful`.
    pub(super) fn forget(&mut self, op: DiskOp) -> DiskOp {
        match op {
            DiskOp::Write { file: file @ File::Checkpoint(_), offset, bytes }
                if mem::take(&mut self.condition.forgetful) =>
            {
                self.miswritten.insert(file);
                if offset > 0 && self.chance.per_mille(500) {
                    self.struck.push(Fault::MisdirectedWrite);
                    return DiskOp::Write {
                        file,
                        offset: self.chance.between(0, offset - 1),
                        bytes,
                    };
                }
                self.struck.push(Fault::LostWrite);
                DiskOp::Zero { file, offset, length: bytes.len() as u64 }
            }
            _ => op,
        }
    }

    /// Deletes a stopped member's WAL, sometimes with the checkpoints, and sometimes also with the origin,
    /// mark and repair files.
    ///
    /// Does nothing and returns false if there is no `mark` file yet to show that a WAL exists.
    fn lose_log(&mut self) -> bool {
        let is_noted = self.is_noted();
        if is_noted {
            let keeps_checkpoints = self.chance.per_mille(500);
            let keeps_notes = keeps_checkpoints || self.chance.per_mille(500);
            self.files.retain(|file, _| match file {
                File::Segment(_) => false,
                File::Checkpoint(_) => keeps_checkpoints,
                File::Origin | File::Mark | File::Repair => keeps_notes,
                File::Outvoted(_) => true,
            });
            self.lacks_log = true;
            self.struck.push(Fault::DeletedLog);
        }
        is_noted
    }

    /// Whether the WAL was deleted. A member must refuse to start from this disk.
    #[must_use]
    pub fn lacks_log(&self) -> bool {
        self.lacks_log
    }
}
