//! A member's simulated disk: what has been written, what has been synced, and what survives a crash.
//!
//! Each file consists of its durable content (the "platter") and the writes that are only in the page
//! cache. A sync makes those writes durable. Killing the process loses neither. A power cut keeps, for each
//! 512-byte sector independently, some prefix of the writes that touched it since the last sync. That
//! covers any subset of lost writes, torn writes, and tails of zeros.
//!
//! A failed sync behaves as on Linux: see `file`.
//!
//! Directory entries that were added or removed since the directory's last sync may or may not survive a
//! power cut. The driver syncs a directory after every rename and removal, and before listing it, so only
//! one entry at a time is in doubt.
//!
//! A checkpoint is a Raft snapshot on disk. In a self-repair, a member sets its damaged files aside (moves
//! them to a separate directory) and fetches the data from its peers.
//!
//! Each batch of operations is identified by a ticket, and waits in one of two queues ("lanes"). They work
//! like the real ones: the log (WAL) lane groups all batches that arrived during its last sync, and the bulk
//! lane takes one batch at a time. A batch takes effect when it finishes. An earlier crash leaves a prefix of
//! its operations, the last of which may be incomplete.
//!
//! # Invariants
//! - `Durable` is reported only when every operation that it covers is on the platter.
//! - A file is listed only under its published name. A rename is durable when its completion is reported.

pub(crate) mod directory;
mod file;
mod harm;
pub(crate) mod records;
mod set_aside;
pub(crate) mod space;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorra_core::disk::{DiskFailure, DiskOp, DiskRead, File, Lane, Ticket};
use quorra_core::wal::Found;
use quorra_net::procedures::start::RecordFile;

use crate::chance::Chance;
use crate::faults::Fault;
use directory::WriteFault;
use file::{Data, Image};
pub use harm::Damage;

/// How a disk behaves at present.
#[derive(Clone, Debug)]
pub struct Condition {
    /// The shortest and the longest time that a batch takes.
    pub latency: (Duration, Duration),
    /// Another process has taken the free space.
    pub full: bool,
    /// The next batch fails, and what reached the platter is unknown.
    pub failing: bool,
    /// Nothing can be read.
    pub unreadable: bool,
    /// The next write to a checkpoint is silently lost or misdirected.
    pub forgetful: bool,
    /// The next start crashes partway through the writes of its recovery.
    pub interrupts: bool,
}

impl Condition {
    /// A healthy disk.
    #[must_use]
    pub fn good(latency: (Duration, Duration)) -> Self {
        Self {
            latency,
            full: false,
            failing: false,
            unreadable: false,
            forgetful: false,
            interrupts: false,
        }
    }
}

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Crash {
    /// The process was killed; the page cache lives on.
    Process,
    /// The machine lost its power.
    Power,
}

/// The result of the work that a lane has just finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Completion {
    /// The newest ticket that is durable, or the one that failed.
    pub ticket: u64,
    /// Why the work failed, or `None` if it is durable.
    pub failure: Option<Failure>,
}

/// [`DiskFailure`], hashable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Failure {
    /// The disk has no free space.
    Full,
    /// A write or a sync failed with an I/O error.
    Io,
}

impl From<Failure> for DiskFailure {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Full => Self::Full,
            Failure::Io => Self::Io,
        }
    }
}

type Batch = (Ticket, Vec<DiskOp>);

#[derive(Clone, Debug, Default)]
struct Queue {
    waiting: VecDeque<Batch>,
    running: Vec<Batch>,
    /// An I/O error has ended the lane's thread, so it performs nothing more until the next start.
    has_ended: bool,
}

#[derive(Clone, Debug, Default)]
struct Slot {
    published: Option<Image>,
    temporary: Option<Image>,
    /// What the published name referred to at the last directory sync, if that has changed since. A power
    /// cut may revert to it.
    named_before: Option<Option<Image>>,
}

impl Slot {
    fn current(&mut self) -> Option<&mut Image> {
        self.published.as_mut().or(self.temporary.as_mut())
    }

    /// Points the published name at another file, or removes it, without syncing the directory.
    fn rename(&mut self, published: Option<Image>) {
        let before = std::mem::replace(&mut self.published, published);
        self.named_before.get_or_insert(before);
    }
}

/// A simulated disk.
#[derive(Clone, Debug)]
pub struct Disk {
    /// How it behaves at present.
    pub condition: Condition,
    /// Whether a member has started on this disk. Models the driver's start counter, which is durable at
    /// once.
    pub has_run: bool,
    /// Whether the member runs with a continuous backup, so that its starts read the whole WAL.
    pub(crate) is_backed_up: bool,
    pub(crate) space: space::Space,
    files: BTreeMap<File, Slot>,
    /// The small files that control startup. Only simulations of whole servers use them.
    pub(crate) record_files: BTreeMap<RecordFile, Bytes>,
    /// The old data directory, if a start with `--join-history` has just replaced it with an empty one.
    pub(crate) moved_aside: Option<Box<Self>>,
    /// A fault, and the number of further writes after which it strikes.
    pub(crate) planned_fault: Option<(usize, WriteFault)>,
    /// Whether `planned_fault` has cut the power. Nothing more is written until the simulator has processed
    /// that crash.
    pub(crate) has_lost_power: bool,
    log: Queue,
    bulk: Queue,
    /// See [`Self::lose_log`].
    lacks_log: bool,
    /// See [`Self::suffer`].
    has_suffered: bool,
    /// The checkpoints of which a write was lost, misdirected or refused.
    miswritten: BTreeSet<File>,
    /// The last write to the `mark` file failed for lack of space.
    pub(crate) has_refused_mark: bool,
    /// See [`Self::has_failed`].
    has_failed: bool,
    /// See [`Self::may_have_lost`].
    may_have_lost: bool,
    /// Files were set aside, and the member has not fetched its data yet.
    pub(crate) is_repairing: bool,
    /// See [`Self::end_repair`].
    awaits_origin_removal: bool,
    set_aside: set_aside::SetAside,
    /// How many more starts crash partway through the writes of a self-repair.
    pub(crate) repair_crashes: u64,
    /// See [`Self::take_struck`].
    struck: Vec<Fault>,
    /// See [`Self::most_found`].
    most_found: u64,
    chance: Chance,
}

impl Disk {
    /// An empty disk.
    #[must_use]
    pub fn new(condition: Condition, chance: Chance) -> Self {
        let (log, bulk) = (Queue::default(), Queue::default());
        let (files, lacks_log, has_suffered) = (BTreeMap::new(), false, false);
        Self {
            condition,
            has_run: false,
            is_backed_up: false,
            space: space::Space::default(),
            files,
            record_files: BTreeMap::new(),
            moved_aside: None,
            planned_fault: None,
            has_lost_power: false,
            log,
            bulk,
            lacks_log,
            has_suffered,
            miswritten: BTreeSet::new(),
            has_refused_mark: false,
            has_failed: false,
            may_have_lost: false,
            is_repairing: false,
            awaits_origin_removal: false,
            set_aside: set_aside::SetAside::default(),
            repair_crashes: 0,
            struck: Vec::new(),
            most_found: 0,
            chance,
        }
    }

    fn queue(&mut self, lane: Lane) -> &mut Queue {
        match lane {
            Lane::Log => &mut self.log,
            Lane::Bulk => &mut self.bulk,
        }
    }

    /// Hands a batch to a lane.
    pub fn submit(&mut self, lane: Lane, ticket: Ticket, ops: Vec<DiskOp>) {
        self.queue(lane).waiting.push_back((ticket, ops));
    }

    /// Starts queued work if the lane is idle. The caller must call `finish` after the returned time.
    pub fn begin(&mut self, lane: Lane) -> Option<Duration> {
        let queue = self.queue(lane);
        if queue.has_ended || !queue.running.is_empty() || queue.waiting.is_empty() {
            return None;
        }
        match lane {
            Lane::Log => queue.running.extend(queue.waiting.drain(..)),
            Lane::Bulk => queue.running.extend(queue.waiting.pop_front()),
        }
        let (low, high) = self.condition.latency;
        Some(self.chance.time(low, high))
    }

    /// The member has completed its self-repair. A checkpoint that is being published hides the entry that proves
    /// it, so until the `origin` file is removed, a start would resume the repair.
    pub(crate) fn end_repair(&mut self) {
        let mut pending = self.bulk.running.iter().chain(&self.bulk.waiting).flat_map(|it| &it.1);
        self.awaits_origin_removal =
            pending.any(|it| matches!(it, DiskOp::Publish(File::Checkpoint(_))));
        self.is_repairing &= self.awaits_origin_removal;
    }

    /// The operations that a lane is working on.
    pub(crate) fn running(&self, lane: Lane) -> impl Iterator<Item = &DiskOp> {
        let queue = if lane == Lane::Log { &self.log } else { &self.bulk };
        queue.running.iter().flat_map(|(_, operations)| operations)
    }

    /// Performs and syncs the lane's running batches, and returns the result.
    pub fn finish(&mut self, lane: Lane) -> Completion {
        let batches = std::mem::take(&mut self.queue(lane).running);
        let (first, newest) = match (batches.first(), batches.last()) {
            (Some(first), Some(last)) => (first.0.0, last.0.0),
            _ => unreachable!("only a running lane finishes"),
        };
        if std::mem::take(&mut self.condition.failing) {
            self.fail(&batches);
            self.queue(lane).has_ended = true;
            return Completion { ticket: first, failure: Some(Failure::Io) };
        }
        let mut touched = Vec::new();
        for (ticket, ops) in batches {
            for op in ops {
                let fails = !self.can_perform(&op);
                if matches!(op, DiskOp::Write { file: File::Mark, .. }) {
                    self.has_refused_mark = fails;
                }
                if fails {
                    self.run_out_of_space(op);
                    return Completion { ticket: ticket.0, failure: Some(Failure::Full) };
                }
                touched.extend(self.perform(op));
            }
        }
        touched.into_iter().for_each(|file| self.sync(file));
        Completion { ticket: newest, failure: None }
    }

    /// Whether the operation's file exists; it does not if there was no space to create it.
    fn is_possible(&self, op: &DiskOp) -> bool {
        let slot = |file: &File| self.files.get(file);
        match op {
            DiskOp::Create(_) | DiskOp::Remove(_) | DiskOp::Room(_) | DiskOp::SetAside(_) => true,
            DiskOp::Write { file, .. } | DiskOp::Zero { file, .. } => {
                slot(file).is_some_and(|slot| slot.published.is_some() || slot.temporary.is_some())
            }
            DiskOp::Publish(file) => slot(file).is_some_and(|slot| slot.temporary.is_some()),
        }
    }

    /// Performs one operation. Returns the file that still needs a sync, if any.
    fn perform(&mut self, op: DiskOp) -> Option<File> {
        match self.forget(op) {
            DiskOp::Create(file) => {
                let slot = self.files.entry(file).or_default();
                slot.temporary = Some(Image::default());
                if slot.published.is_none() && slot.named_before.iter().all(Option::is_none) {
                    self.miswritten.remove(&file);
                }
                None
            }
            DiskOp::Write { file, offset, bytes } => self.patch(file, offset, Data::Bytes(bytes)),
            DiskOp::Zero { file, offset, length } => self.patch(file, offset, Data::Zeros(length)),
            op @ (DiskOp::Publish(file) | DiskOp::Remove(file) | DiskOp::SetAside(file)) => {
                self.change_name(&op);
                self.sync_directory(file);
                self.close_set_aside();
                None
            }
            DiskOp::Room(_) => None,
        }
    }

    /// Performs a rename or a removal, without syncing the directory.
    fn change_name(&mut self, op: &DiskOp) {
        match op {
            DiskOp::Publish(file) => {
                self.is_repairing |= *file == File::Repair;
                self.has_suffered |= *file == File::Repair;
                let slot = self.files.entry(*file).or_default();
                let mut image = slot.temporary.take().expect("it is possible");
                image.sync();
                slot.rename(Some(image));
            }
            DiskOp::Remove(file) | DiskOp::SetAside(file) => {
                if *file == File::Origin && std::mem::take(&mut self.awaits_origin_removal) {
                    self.is_repairing = false;
                }
                self.set_aside.remove(*file);
                let slot = self.files.entry(*file).or_default();
                if matches!(op, DiskOp::SetAside(_)) {
                    self.set_aside.partial.extend(slot.published.clone().map(|it| (*file, it)));
                }
                slot.temporary = None;
                slot.rename(None);
            }
            _ => {}
        }
    }

    /// Makes every entry of the file's directory durable.
    fn sync_directory(&mut self, file: File) {
        // Each kind of file has a directory of its own.
        let directory = std::mem::discriminant::<File>;
        for (other, slot) in &mut self.files {
            if directory(other) == directory(&file) {
                slot.named_before = None;
            }
        }
        self.files.retain(|_, slot| {
            slot.published.is_some() || slot.temporary.is_some() || slot.named_before.is_some()
        });
    }

    fn patch(&mut self, file: File, offset: u64, data: Data) -> Option<File> {
        let slot = self.files.entry(file).or_default();
        let image = slot.current().expect("it is possible");
        image.write(offset, data);
        Some(file)
    }

    fn sync(&mut self, file: File) {
        if let Some(image) = self.files.get_mut(&file).and_then(Slot::current) {
            image.sync();
        }
    }

    /// Simulates an I/O error: only a prefix of the operations is performed, and the sync fails.
    fn fail(&mut self, batches: &[Batch]) {
        self.has_failed = true;
        self.leave_behind(batches);
        for image in self.files.values_mut().filter_map(Slot::current) {
            image.fail_sync(&mut self.chance);
        }
    }

    /// Performs a random prefix of the operations, without the final sync.
    fn leave_behind(&mut self, batches: &[Batch]) {
        let ops: Vec<&DiskOp> = batches.iter().flat_map(|(_, ops)| ops).collect();
        let done = self.chance.index(ops.len() + 1);
        for (position, op) in ops[..done].iter().enumerate() {
            if !self.can_perform(op) {
                // Later operations may depend on this one, so they are skipped too.
                return;
            }
            let renames =
                matches!(op, DiskOp::Publish(_) | DiskOp::Remove(_) | DiskOp::SetAside(_));
            if position + 1 == done && renames {
                self.change_name(op);
            } else {
                self.perform((*op).clone());
            }
        }
    }

    /// Simulates a crash: queued batches are lost, and running ones are partly performed.
    pub fn crash(&mut self, how: Crash) {
        let how = if std::mem::take(&mut self.has_lost_power) { Crash::Power } else { how };
        for lane in [Lane::Log, Lane::Bulk] {
            let running = std::mem::take(self.queue(lane)).running;
            self.leave_behind(&running);
        }
        let keep = self.chance.pick(&[0, 100, 500, 900, 1_000]);
        let evicts = self.chance.per_mille(200);
        for slot in self.files.values_mut() {
            slot.temporary = None;
            if how == Crash::Power
                && let Some(before) = slot.named_before.take()
                && self.chance.per_mille(500)
            {
                slot.published = before;
            }
            match (how, &mut slot.published) {
                (Crash::Power, Some(image)) => {
                    let is_torn = image.lose_power(keep, &mut self.chance);
                    self.struck.extend(is_torn.then_some(Fault::TornWrite));
                }
                (Crash::Process, Some(image)) if evicts => image.evict(),
                _ => {}
            }
        }
    }

    /// Zeroes this range even if it was durable, as a disk that lies about syncs would.
    pub fn take_back(&mut self, read: DiskRead) {
        let image = self.files.get_mut(&read.file).and_then(Slot::current);
        if let Some(image) = image {
            image.write(read.offset, Data::Zeros(read.length));
            image.sync();
        }
    }

    /// The size of each WAL segment, including preallocated space.
    fn segments(&self) -> impl Iterator<Item = u64> {
        let segments = self.files.iter().filter(|(file, _)| matches!(file, File::Segment(_)));
        segments.filter_map(|(_, slot)| slot.published.as_ref()).map(Image::length)
    }

    /// The total size of the WAL.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.segments().sum()
    }

    /// The size of the largest WAL segment.
    #[must_use]
    pub fn largest_segment(&self) -> u64 {
        self.segments().max().unwrap_or(0)
    }

    /// The memory that the simulator has allocated for the content of its files.
    pub(crate) fn heap_bytes(&self) -> usize {
        let images = self.files.values().flat_map(|slot| [&slot.published, &slot.temporary]);
        images.flatten().map(Image::heap_bytes).sum()
    }

    /// How many checkpoints there are.
    #[must_use]
    pub fn checkpoints(&self) -> usize {
        let named = self.files.iter().filter(|(_, slot)| slot.published.is_some());
        named.filter(|(file, _)| matches!(file, File::Checkpoint(_))).count()
    }

    /// The index of the newest checkpoint, or zero.
    pub(crate) fn newest_checkpoint(&self) -> u64 {
        let indexes = self.files.iter().filter_map(|(file, slot)| match file {
            File::Checkpoint(index) if slot.published.is_some() => Some(*index),
            _ => None,
        });
        indexes.max().unwrap_or(0)
    }

    /// The longest payload of any checkpoint chunk. Each payload follows its length and a checksum.
    #[must_use]
    pub fn longest_chunk(&self) -> u64 {
        let mut longest = 0;
        for (file, slot) in self.files.iter().filter(|(file, _)| !self.miswritten.contains(file)) {
            let (File::Checkpoint(_), Some(image)) = (file, &slot.published) else { continue };
            let mut at = 0;
            while let Some(length) = image.read(at, 4).first_chunk() {
                let length = u64::from(u32::from_le_bytes(*length));
                longest = longest.max(length);
                at += 8 + length;
            }
        }
        longest
    }

    /// Lists the files for a starting process. All files and directories are synced first, so only data
    /// whose earlier sync failed can still be lost.
    pub fn open(&mut self) -> Vec<Found> {
        self.collect_outvoted();
        let mut found = Vec::new();
        for (file, slot) in &mut self.files {
            slot.named_before = None;
            if let Some(image) = &mut slot.published {
                image.sync();
                found.push(Found { file: *file, length: image.length() });
            }
        }
        self.most_found = self.most_found.max(found.iter().map(|found| found.length).sum());
        found
    }

    /// The largest total size of the files that any start has found on this disk.
    #[must_use]
    pub fn most_found(&self) -> u64 {
        self.most_found
    }

    /// Performs and syncs the writes of a starting process. Returns false if that fails or is interrupted.
    pub fn write_at_start(&mut self, mut ops: Vec<DiskOp>) -> bool {
        if let Some(before) = self.count_writes(ops.len()) {
            let rest = ops.split_off(before);
            if self.has_lost_power || !self.has_room_for(&rest) {
                ops.into_iter().for_each(|op| _ = self.perform(op));
                self.leave_behind(&[(Ticket(0), rest[..1].to_vec())]);
                return false;
            }
            ops.extend(rest);
        }
        if std::mem::take(&mut self.condition.failing) {
            self.fail(&[(Ticket(0), ops)]);
            return false;
        }
        if std::mem::take(&mut self.condition.interrupts) {
            self.leave_behind(&[(Ticket(0), ops)]);
            self.struck.push(Fault::RecoveryCrash);
            return false;
        }
        if self.repair_crashes > 0 && ops.contains(&DiskOp::Remove(File::Repair)) {
            self.repair_crashes -= 1;
            self.leave_behind(&[(Ticket(0), ops)]);
            self.struck.push(Fault::RepairCrash);
            return false;
        }
        let written: Vec<File> = ops.into_iter().filter_map(|op| self.perform(op)).collect();
        written.into_iter().for_each(|file| self.sync(file));
        true
    }

    /// A disk that holds what is on this one's platter and nothing else.
    #[must_use]
    pub fn platter(&self) -> Self {
        let condition = Condition::good(self.condition.latency);
        let mut copy = Self { has_run: self.has_run, ..Self::new(condition, Chance::new(0)) };
        copy.record_files.clone_from(&self.record_files);
        for (file, slot) in &self.files {
            if let Some(image) = &slot.published {
                let published = Some(image.platter());
                copy.files.insert(*file, Slot { published, ..Slot::default() });
            }
        }
        copy
    }

    /// Reads a published file.
    ///
    /// # Errors
    /// When there is no such file, or nothing can be read.
    pub fn read(&self, read: DiskRead) -> Result<Bytes, DiskFailure> {
        let image = self.files.get(&read.file).and_then(|slot| slot.published.as_ref());
        let image = image.filter(|_| !self.condition.unreadable);
        image.map(|image| image.read(read.offset, read.length)).ok_or(DiskFailure::Io)
    }
}
