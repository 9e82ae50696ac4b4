//! The disk operations that the core requests from its driver, and their failures.
//!
//! There are two queues, called lanes, each with its own tickets: *log* (WAL records) and *bulk*
//! (checkpoints, received snapshots, WAL preallocation). A driver performs each lane's operations in
//! order. It responds with [`Durable`](crate::replica::Input::Durable) and the newest ticket whose
//! operations are all on stable storage, which covers the lane's earlier tickets too. There is no
//! ordering between the lanes, so the core waits for a completion where order matters.
//!
//! The core decides the content and the boundaries of these files, so that the simulator and the fuzzer
//! exercise the real format.
//!
//! The *driver* is the server or the simulator. A *ticket* numbers a batch of operations. A *checkpoint* is a
//! Raft snapshot on disk.

use core::fmt;

use bytes::Bytes;

/// One of the two queues of disk work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// WAL appends. Raft's votes and acknowledgements wait for these.
    Log,
    /// Paced checkpoint writes, and WAL preallocation.
    Bulk,
}

/// The ID of a batch of disk operations. It increases within each lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

impl Ticket {
    /// The ticket after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A file in the data directory: `wal/%016x.wal` for segments, `snap/%016x.snap` for checkpoints,
/// `origin`, `mark` or `repair`. Each has the suffix `.tmp` until it is published.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum File {
    /// The log segment with this sequence number.
    Segment(u64),
    /// The checkpoint that covers the log up to and including this index.
    Checkpoint(u64),
    /// Records whether the member bootstrapped or joined its cluster. It is removed once the log
    /// contains a command of this member.
    Origin,
    /// The WAL's durable high-water mark, with which recovery detects a lost end of the log.
    Mark,
    /// Exists only while damaged files are being moved to `set-aside/`, so that the next start can complete a
    /// move that a crash has interrupted.
    Repair,
    /// The state of a member that diverged from the quorum, in checkpoint format, in the set-aside
    /// directory with this number. It is not listed at startup.
    Outvoted(u64),
}

impl fmt::Display for File {
    /// The published file's path within the data directory.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Segment(sequence) => write!(f, "wal/{sequence:016x}.wal"),
            Self::Checkpoint(index) => write!(f, "snap/{index:016x}.snap"),
            Self::Origin => f.write_str("origin"),
            Self::Mark => f.write_str("mark"),
            Self::Repair => f.write_str("repair"),
            Self::Outvoted(number) => write!(f, "set-aside/{number}/outvoted.damaged"),
        }
    }
}

/// One operation of a lane's batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Creates the file, empty, under its temporary name; replaces an abandoned one.
    Create(File),
    /// Writes all of `bytes` at `offset`, extending the file where needed. The file is the
    /// published one if it exists, else the temporary one.
    Write {
        /// The file to write to.
        file: File,
        /// In bytes from the start of the file.
        offset: u64,
        /// The data to write.
        bytes: Bytes,
    },
    /// Writes `length` zero bytes at `offset`, so that later writes change no metadata.
    Zero {
        /// The file to write to.
        file: File,
        /// In bytes from the start of the file.
        offset: u64,
        /// The number of zero bytes.
        length: u64,
    },
    /// Syncs the temporary file, renames it to its name, and syncs the directory.
    Publish(File),
    /// Removes the file, published or temporary, and syncs the directory. Absent is fine.
    Remove(File),
    /// Changes nothing, and fails with [`DiskFailure::Full`] if less than this is free, in bytes.
    Room(u64),
    /// Moves the published file into a directory under `set-aside/`, and syncs the directories.
    ///
    /// [`File::Mark`] is moved last, and completes that directory. Nothing is overwritten. Only recovery asks
    /// for this.
    SetAside(File),
}

/// A read of a published file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskRead {
    /// The file to read.
    pub file: File,
    /// In bytes from the start of the file.
    pub offset: u64,
    /// The most bytes wanted; fewer come back only at the end of the file.
    pub length: u64,
}

/// Why an operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFailure {
    /// The disk is full, but no durable data is lost. Also returned for queued operations on a file
    /// whose creation failed for this reason.
    Full,
    /// Anything else. What reached the disk is unknown: the member must stop.
    Io,
}
