//! The simulated disk as the production startup code (the "procedure") sees it. That includes the "record
//! files": small files, such as `layout`, that control startup.

use std::cell::RefCell;
use std::mem;
use std::rc::Rc;

use bytes::Bytes;
use quorra_core::disk::DiskRead;
use quorra_core::wal::Found;
use quorra_net::procedures::start::records::LAYOUT_VERSION;
use quorra_net::procedures::start::{Directory, RecordFile, RecordFiles};

use super::{Condition, Disk};
use crate::chance::Chance;
use crate::member::StartError;

const SECTOR_BYTES: usize = 512;

/// A fault that is injected at a chosen write, either of a starting member or to a record file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteFault {
    /// The machine loses power during that write.
    PowerCut,
    /// The disk is full from that write on.
    FullDisk,
}

impl Disk {
    /// Counts these writes towards the planned fault. Returns how many of them precede it, if it strikes.
    pub(super) fn count_writes(&mut self, writes: usize) -> Option<usize> {
        let (left, fault) = self.planned_fault.take()?;
        if left >= writes {
            self.planned_fault = Some((left - writes, fault));
            return None;
        }
        match fault {
            WriteFault::PowerCut => self.has_lost_power = true,
            WriteFault::FullDisk => (self.condition.full, self.has_failed) = (true, true),
        }
        Some(left)
    }

    /// Makes a change that consists of `parts` atomic steps. If it fails, any subset may have been made.
    fn change(
        &mut self,
        needs_space: bool,
        parts: usize,
        mut make: impl FnMut(&mut Self, usize),
    ) -> Result<(), StartError> {
        if self.has_lost_power {
            return Err(StartError::Disk);
        }
        self.count_writes(1);
        if needs_space && self.free_bytes() < SECTOR_BYTES as u64 {
            return Err(StartError::Disk);
        }
        self.has_failed |= self.condition.failing;
        let fails = mem::take(&mut self.condition.failing) || self.has_lost_power;
        for part in 0..parts {
            if !fails || self.chance.per_mille(500) {
                make(self, part);
            }
        }
        if fails { Err(StartError::Disk) } else { Ok(()) }
    }

    /// Creates the `layout` file, unless it exists.
    pub(crate) fn establish(&mut self, began_with_data: bool) {
        let fields =
            serde_json::json!({ "version": LAYOUT_VERSION, "began_with_data": began_with_data });
        self.record_files.entry(RecordFile::Layout).or_insert_with(|| format!("{fields}\n").into());
    }
}

/// A handle through which a procedure accesses a machine's disk. The machine owns the disk, and lends it
/// while the procedure runs.
#[derive(Clone)]
pub(crate) struct LentDisk(Rc<RefCell<Disk>>);

impl LentDisk {
    pub(crate) fn new() -> Self {
        Self(Rc::new(RefCell::new(Disk::new(Condition::good(Default::default()), Chance::new(0)))))
    }

    pub(crate) fn lend<T>(&self, disk: &mut Disk, work: impl FnOnce(&mut Self) -> T) -> T {
        mem::swap(disk, &mut self.0.borrow_mut());
        let result = work(&mut self.clone());
        mem::swap(disk, &mut self.0.borrow_mut());
        result
    }
}

impl RecordFiles for LentDisk {
    type Error = StartError;

    fn read(&mut self, file: RecordFile) -> Result<Option<Vec<u8>>, StartError> {
        let disk = self.0.borrow();
        match disk.record_files.get(&file) {
            Some(_) if disk.condition.unreadable => Err(StartError::Disk),
            content => Ok(content.map(|it| it.to_vec())),
        }
    }

    fn replace(&mut self, file: RecordFile, text: &str) -> Result<(), StartError> {
        self.0
            .borrow_mut()
            .change(true, 1, |disk, _| _ = disk.record_files.insert(file, text.to_owned().into()))
    }

    fn overwrite(&mut self, file: RecordFile, text: &str) -> Result<(), StartError> {
        let mut disk = self.0.borrow_mut();
        let mut content = disk.record_files.get(&file).ok_or(StartError::Disk)?.to_vec();
        let sectors = Vec::from_iter(text.as_bytes().chunks(SECTOR_BYTES));
        let grows = sectors.len() > content.len().div_ceil(SECTOR_BYTES);
        let is_refused = disk.fails_overwrites();
        disk.space.has_refused_overwrite |= is_refused && file == RecordFile::History;
        let needs_space = grows || is_refused;
        let result = disk.change(needs_space, sectors.len(), |_, sector| {
            let (start, bytes) = (sector * SECTOR_BYTES, sectors[sector]);
            content.resize(content.len().max(start + bytes.len()), 0);
            content[start..][..bytes.len()].copy_from_slice(bytes);
        });
        disk.record_files.insert(file, content.into());
        result
    }

    fn truncate(&mut self, file: RecordFile, length: usize) -> Result<(), StartError> {
        self.0.borrow_mut().change(false, 1, |disk, _| {
            disk.record_files.entry(file).and_modify(|content| content.truncate(length));
        })
    }

    fn remove(&mut self, file: RecordFile) -> Result<(), StartError> {
        self.0.borrow_mut().change(false, 1, |disk, _| _ = disk.record_files.remove(&file))
    }

    fn path(&self, file: RecordFile) -> String {
        format!("member/{}", file.name())
    }
}

impl Directory for LentDisk {
    type Error = StartError;

    fn records(&self) -> impl RecordFiles<Error = StartError> {
        self.clone()
    }

    fn list(&mut self) -> Result<Vec<Found>, StartError> {
        Ok(self.0.borrow_mut().open())
    }

    fn read(&self, wanted: DiskRead) -> Option<Bytes> {
        self.0.borrow().read(wanted).ok()
    }

    fn move_aside(&mut self) -> Result<String, StartError> {
        let moved = self.0.borrow_mut().change(true, 1, |disk, _| {
            let Disk { planned_fault, has_lost_power, has_failed, .. } = *disk;
            let empty = Disk::new(disk.condition.clone(), disk.chance.fork());
            let moved_aside = Some(Box::new(disk.platter()));
            *disk = Disk { planned_fault, has_lost_power, has_failed, moved_aside, ..empty };
        });
        moved.map(|()| "yielded".into())
    }
}
