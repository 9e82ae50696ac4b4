//! File operations in the data directory, with a cache of open handles.
//!
//! A file is created as `NAME.tmp`, and *published* by syncing it and renaming it to `NAME`. A *lane* is a
//! thread that writes to disk. A *checkpoint* is a Raft snapshot. `File::Outvoted` is the copy of its state
//! that a member saves when it has diverged from the quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind};
use std::num::NonZeroU64;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf, absolute};

use bytes::Bytes;
use quorra_core::disk::{DiskFailure, DiskRead, File};
use rustix::buffer::spare_capacity;
use rustix::io::Errno;

use super::deleter::Deleter;
use super::lock_check::LockCheck;
use super::paths::{ETCD_GUARD, Paths};
use super::slow_sync::SlowSyncs;
use crate::system::os;

/// Zeros are written in pieces of this size.
pub(super) const ZEROS: &[u8] = &[0; 256 << 10];
/// With this much free space, a space check need not wait for background deletions.
const AMPLE_BYTES: u64 = 1 << 30;

/// Classifies an I/O error for the core. Only a write that was refused for lack of space is harmless. After
/// the same error from an fsync, the file's content is unknown.
pub(crate) fn failure_of(error: &io::Error) -> DiskFailure {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => DiskFailure::Full,
        _ => DiskFailure::Io,
    }
}

/// Reads a part of a published file.
///
/// # Errors
/// If the file cannot be opened or read.
pub fn read(root: &Path, wanted: DiskRead) -> io::Result<Bytes> {
    read_at(&Paths::new(root, None), wanted)
}

/// Like `read`, but with explicit paths, as for `--wal-dir`.
pub(crate) fn read_at(paths: &Paths, wanted: DiskRead) -> io::Result<Bytes> {
    read_into(paths, wanted, Vec::new())
}

/// Like `read_at`, but into the given empty buffer, which is not zeroed first.
pub(super) fn read_into(paths: &Paths, wanted: DiskRead, mut bytes: Vec<u8>) -> io::Result<Bytes> {
    let file = fs::File::open(paths.of(wanted.file))?;
    let left = file.metadata()?.len().saturating_sub(wanted.offset);
    let length = usize::try_from(wanted.length.min(left)).map_err(io::Error::other)?;
    os::advise_sequential(&file);
    bytes.reserve_exact(length);
    while bytes.len() < length {
        let offset = wanted.offset + bytes.len() as u64;
        match rustix::io::pread(&file, spare_capacity(&mut bytes), offset) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    bytes.truncate(length);
    Ok(bytes.into())
}

/// Drops a synced checkpoint from the page cache, except for the end, where the next write continues.
/// To drop gigabytes at once would block the lane for seconds.
fn drop_cached(checkpoint: &fs::File) {
    const KEPT_BYTES: u64 = 64 << 10;
    let bytes = checkpoint.metadata().map_or(0, |it| it.len().saturating_sub(KEPT_BYTES));
    if let Some(bytes) = NonZeroU64::new(bytes) {
        let _only_advice = os::drop_cached(checkpoint, 0, Some(bytes));
    }
}

/// One lane's view of the data directory.
///
/// # Invariants
/// - Every file in `dirty` is in `open`: what was written is synced through the same handle.
#[derive(Debug)]
pub(super) struct Files {
    paths: Paths,
    open: BTreeMap<File, fs::File>,
    dirty: BTreeSet<File>,
    /// How many files stay open when they are clean. A removed file's space is free only once
    /// it is closed.
    open_max: usize,
    syncs: Syncing,
    slow_syncs: SlowSyncs,
    /// Without one, files are deleted at once.
    deleter: Option<Deleter>,
    pub(super) lock: LockCheck,
}

/// Whether writes are synced before they are reported as durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syncing {
    /// Every write is synced first.
    Always,
    /// `--unsafe-no-fsync`: writes are reported as durable without an fsync.
    Never,
}

impl Files {
    /// Sets whether writes are synced.
    pub(super) fn syncing(self, syncs: Syncing) -> Self {
        Self { syncs, ..self }
    }

    /// Makes `deleter` delete large files in the background.
    pub(super) fn with_deleter(self, deleter: Deleter) -> Self {
        Self { deleter: Some(deleter), ..self }
    }

    pub(super) fn open(paths: &Paths, open_max: usize) -> io::Result<Self> {
        let paths = Paths { member: paths.member.canonicalize()?, wal: absolute(&paths.wal)? };
        Ok(Self {
            paths,
            open: BTreeMap::new(),
            dirty: BTreeSet::new(),
            open_max,
            syncs: Syncing::Always,
            slow_syncs: SlowSyncs::default(),
            deleter: None,
            lock: LockCheck::default(),
        })
    }

    fn published(&self, file: File) -> PathBuf {
        self.paths.of(file)
    }

    fn temporary(&self, file: File) -> PathBuf {
        self.published(file).with_added_extension("tmp")
    }

    /// Returns a handle to the published file, or to its temporary file if it is not published yet.
    fn handle(&mut self, file: File) -> io::Result<&fs::File> {
        if !self.open.contains_key(&file) {
            let published = OpenOptions::new().write(true).open(self.published(file));
            let opened = match published {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    OpenOptions::new().write(true).open(self.temporary(file))?
                }
                opened => opened?,
            };
            self.keep(file, opened);
        }
        self.open.get(&file).ok_or_else(|| io::Error::other("a file that was opened is open"))
    }

    fn keep(&mut self, file: File, opened: fs::File) {
        while self.open.len() >= self.open_max {
            let clean = self.open.keys().find(|kept| !self.dirty.contains(kept)).copied();
            let Some(clean) = clean else { break };
            self.open.remove(&clean);
        }
        self.open.insert(file, opened);
    }

    pub(super) fn create(&mut self, file: File) -> io::Result<()> {
        if matches!(file, File::Outvoted(_)) {
            let directory = self.directory(file);
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
            for parent in directory.ancestors().skip(1).take(2) {
                os::sync_all(&fs::File::open(parent)?)?;
            }
        }
        // A leftover is replaced, not truncated: another process may have it open.
        let _absent = fs::remove_file(self.temporary(file));
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(0o600);
        let opened = options.open(self.temporary(file))?;
        self.keep(file, opened);
        self.dirty.insert(file);
        Ok(())
    }

    pub(super) fn write(&mut self, file: File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.handle(file)?.write_all_at(bytes, offset)?;
        self.dirty.insert(file);
        Ok(())
    }

    /// Extends a file by space that reads as zeros, without writing it. False if the zeros must be
    /// written: the file has bytes there, or the file system cannot allocate them.
    pub(super) fn allocate(&mut self, file: File, offset: u64, length: u64) -> io::Result<bool> {
        let handle = self.handle(file)?;
        let is_done =
            handle.metadata()?.len() <= offset && os::allocate(handle, offset, length).is_ok();
        self.dirty.insert(file);
        Ok(is_done)
    }

    /// Syncs everything that was written since the last time.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        while let Some(file) = self.dirty.pop_first() {
            if self.syncs == Syncing::Always {
                let handle = self.sync_with(file, os::sync_data)?;
                if matches!(file, File::Checkpoint(_)) {
                    drop_cached(handle);
                }
            }
        }
        Ok(())
    }

    fn sync_with(
        &mut self,
        file: File,
        sync: fn(&fs::File) -> io::Result<()>,
    ) -> io::Result<&fs::File> {
        self.handle(file)?;
        let handle = &self.open[&file];
        self.slow_syncs.time(file, || sync(handle)).map(|()| handle)
    }

    pub(super) fn publish(&mut self, file: File) -> io::Result<()> {
        let handle = self.sync_with(file, os::sync_all)?;
        if matches!(file, File::Checkpoint(_) | File::Outvoted(_)) {
            // Evict the file from the page cache (best effort), so that its verification reads the disk. A
            // segment stays cached, because the WAL is about to write to it and would have to read its pages
            // again.
            let _ignored = os::drop_cached(handle, 0, None);
        }
        self.dirty.remove(&file);
        let named = fs::rename(self.temporary(file), self.published(file))
            .and_then(|()| self.sync_directory(file));
        if matches!(file, File::Outvoted(_)) {
            // The operator deletes this file, which frees no space while it is open.
            self.open.remove(&file);
            // The operator may have deleted it already. Its verification then fails, and the member copies it
            // again.
            if named.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
                return Ok(());
            }
        }
        named?;
        if matches!(file, File::Segment(_)) {
            // From now on the segment keeps etcd from starting here. A leftover guard file is harmless.
            let _absent = fs::remove_file(self.paths.wal.join(ETCD_GUARD));
        }
        Ok(())
    }

    /// Fails unless `bytes` are free in both the WAL directory and the checkpoint directory, which may be on
    /// different file systems.
    pub(super) fn require(&self, bytes: u64) -> io::Result<()> {
        for file in [File::Segment(0), File::Checkpoint(0)] {
            let fits =
                |bytes| rustix::fs::statvfs(self.directory(file)).map(|it| has_room(&it, bytes));
            let pending = self.deleter.as_ref().map_or(0, Deleter::pending_bytes);
            if !fits(bytes.saturating_sub(pending).max(bytes.min(AMPLE_BYTES)))? {
                self.deleter.iter().for_each(Deleter::wait);
                if !fits(bytes)? {
                    return Err(ErrorKind::StorageFull.into());
                }
            }
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, file: File) -> io::Result<()> {
        self.open.remove(&file);
        self.dirty.remove(&file);
        for path in [self.published(file), self.temporary(file)] {
            let removed = match &self.deleter {
                Some(deleter) => deleter.remove(&path),
                None => fs::remove_file(path),
            };
            match removed {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        if matches!(file, File::Outvoted(_)) {
            // This fails while a large file in the directory awaits deletion. A leftover empty directory is
            // harmless.
            let _kept = fs::remove_dir(self.directory(file));
        }
        match self.sync_directory(file) {
            // The directory of an outvoted state was just removed, or was never created because the disk was
            // full.
            Err(error)
                if error.kind() == ErrorKind::NotFound && matches!(file, File::Outvoted(_)) =>
            {
                Ok(())
            }
            synced => synced,
        }
    }

    fn directory(&self, file: File) -> PathBuf {
        let path = self.published(file);
        path.parent().unwrap_or(&self.paths.member).to_path_buf()
    }

    fn sync_directory(&mut self, file: File) -> io::Result<()> {
        let directory = fs::File::open(self.directory(file))?;
        self.slow_syncs.time(file, || os::sync_all(&directory))
    }
}

/// Opens a large file that is about to be removed, unless its space may be needed at once. The file
/// system frees the space when the handle is closed, which takes up to a second for each gigabyte.
pub(crate) fn defer_freeing(path: &Path) -> Option<fs::File> {
    let is_large = path.symlink_metadata().ok()?.len() >= quorra_core::limits::SEGMENT_BYTES / 2;
    let can_wait = has_room(&rustix::fs::statvfs(path).ok()?, AMPLE_BYTES);
    (is_large && can_wait).then(|| fs::File::open(path).ok())?
}

/// A file system that reports no blocks at all (ramfs, tmpfs with `size=0`, some FUSE file systems)
/// has no size limit. It is not full.
fn has_room(system: &rustix::fs::StatVfs, bytes: u64) -> bool {
    system.f_blocks == 0 || system.f_bavail.saturating_mul(system.f_frsize) >= bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_aside_state_can_be_deleted_at_any_time() {
        let scratch = crate::util::scratch::Scratch::new("files-set-aside");
        let (paths, file) = (Paths::new(&scratch.0, None), File::Outvoted(1));
        fs::create_dir_all(&paths.wal).expect("a directory for the test");
        let mut files = Files::open(&paths, 4).expect("the directory is there");
        files.create(file).and_then(|()| files.write(file, 0, b"state")).expect("it is written");
        files.publish(file).expect("it is published");
        assert_eq!(fs::read(paths.of(file)).expect("it has its name"), b"state");
        assert!(files.open.is_empty());

        let deleted = File::Outvoted(2);
        files.create(deleted).expect("it is created");
        fs::remove_dir_all(files.directory(deleted)).expect("the operator deletes it");
        files.publish(deleted).expect("that is no disk failure");
        files.remove(deleted).expect("nor is giving it up");
    }

    #[test]
    fn a_file_system_without_a_size_is_not_full() {
        let mut system = rustix::fs::statvfs("/").expect("the root has a file system");
        system.f_frsize = 4096;
        for (blocks, available, expected) in
            [(0, 0, true), (9, 0, false), (9, 1, false), (9, 2, true)]
        {
            (system.f_blocks, system.f_bavail) = (blocks, available);
            assert_eq!(has_room(&system, 8192), expected, "{available} of {blocks} blocks");
        }
    }
}
