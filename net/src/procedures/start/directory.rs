//! The interfaces through which a member's startup uses its data directory and its process. The server and
//! the simulator each implement them.

use std::fmt;

use bytes::Bytes;
use quorra_core::disk::DiskRead;
use quorra_core::identity::{Incarnation, MemberId};
use quorra_core::replica::{Bootstrap, Options, Recovery, Replica};
use quorra_core::time::{Now, WallTime};
use quorra_core::wal::Found;

use super::Step;
use crate::procedures::{CopyCheck, Environment, ForcedCopy, Level, Newcomer, Running};

/// A small file in `member/` that affects how the member starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RecordFile {
    /// The stored decisions about split brains: see [`Record`](crate::arbitration::Record).
    History,
    /// It exists if the cluster has removed this member.
    Removed,
    /// The version of the directory's layout, and whether the directory began with data.
    Layout,
    /// The number of the last start.
    Incarnation,
    /// The ID that ties the WAL to this `member/`. It alone is in the WAL directory.
    WalOwner,
    /// The cluster from which the directory was forced as a copy: see [`ForcedCopies`](super::ForcedCopies).
    ForcedCopy,
}

impl RecordFile {
    /// Its file name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::History => "history",
            Self::Removed => "removed",
            Self::Layout => "layout",
            Self::Incarnation => "incarnation",
            Self::WalOwner => "owner",
            Self::ForcedCopy => "forced-copy",
        }
    }
}

/// The small files of one member. A change is durable when it succeeds. If it fails, it may have been made.
pub trait RecordFiles {
    /// A failure of the disk.
    type Error: fmt::Display;

    /// None if the file does not exist.
    fn read(&mut self, file: RecordFile) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Creates or replaces a file atomically, which needs free space.
    fn replace(&mut self, file: RecordFile, text: &str) -> Result<(), Self::Error>;

    /// Writes over the beginning of an existing file. That needs no space unless the file system copies on
    /// write, but only one sector is atomic.
    fn overwrite(&mut self, file: RecordFile, text: &str) -> Result<(), Self::Error>;

    /// Shortens an existing file to a whole number of blocks. That needs no new data block.
    fn truncate(&mut self, file: RecordFile, length: usize) -> Result<(), Self::Error>;

    /// Deletes a file, if it exists.
    fn remove(&mut self, file: RecordFile) -> Result<(), Self::Error>;

    /// Its path, as one word of a shell command.
    fn path(&self, file: RecordFile) -> String;
}

/// A locked data directory in the present layout.
pub trait Directory {
    /// A failure of the disk.
    type Error: fmt::Display;

    /// Its small files. A running member writes them too.
    fn records(&self) -> impl RecordFiles<Error = Self::Error>;

    /// Syncs and lists the WAL segments, the checkpoints (Raft snapshots), and the files `origin` (the IDs
    /// and initial members) and `mark` (the durable end of the WAL).
    fn list(&mut self) -> Result<Vec<Found>, Self::Error>;

    /// Reads part of a listed file. None if it cannot be read.
    fn read(&self, wanted: DiskRead) -> Option<Bytes>;

    /// Atomically moves the member's files to a new data directory, and leaves this one empty. Returns the
    /// new path, as one word of a shell command.
    fn move_aside(&mut self) -> Result<String, Self::Error>;
}

/// Checks a running cluster's member list against `--initial-cluster`, and finds this member in it.
pub type Identify = Box<dyn Fn(&Running) -> Result<MemberId, String>>;

/// The source of the initial cluster for a member without data.
#[non_exhaustive]
pub enum Initial<E> {
    /// A discovery service has named the members.
    Discovered(Bootstrap),
    /// The flags list them, and they are reached through this environment. Without [`Identify`], their URLs
    /// are compared as text.
    Listed(E, Box<Newcomer>, Option<Identify>),
}

/// What a member answers on its ports during startup, before the real server runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Probes {
    /// Why it is not ready.
    pub reason: &'static str,
    /// Whether it serves the peer ports, besides those for metrics.
    pub serves_peers: bool,
    /// The complete HTTP response to `GET /members` on the peer ports.
    pub members: Option<String>,
}

/// The process that starts on the directory `D`.
#[expect(async_fn_in_trait, reason = "a start stays on one thread, so no future must be Send")]
pub trait Process<D: Directory> {
    /// The network access to the other members.
    type Environment: Environment;
    /// A fatal error of the process.
    type Error: From<D::Error>;

    /// The monotonic time and the wall-clock time.
    fn now(&self) -> Now;

    /// The time from which the number of this start is derived.
    fn start_time(&self) -> WallTime {
        self.now().wall
    }

    /// A random number.
    fn random(&mut self) -> Result<u64, Self::Error>;

    /// Writes a line to the member's log.
    fn log(&self, level: Level, text: &str);

    /// The replica's flags.
    fn options(&self, first: Option<&Bootstrap>, incarnation: Incarnation, seed: u64) -> Options;

    /// Checks and interprets the initial flags. With `--join-history` they need not list any member.
    fn initial(&mut self) -> Result<Initial<Self::Environment>, Self::Error>;

    /// An environment that only has to reach peer ports.
    fn peers(&self) -> Self::Environment;

    /// Runs `work`, and answers these probes meanwhile. Every wait of a start goes through here.
    async fn wait<T>(
        &mut self,
        probes: Option<Probes>,
        work: impl Future<Output = T>,
    ) -> Result<T, Self::Error>;

    /// Contacts the etcd cluster whose data this member has taken over as a copy. Only the server can do that,
    /// because it needs requests of etcd's peer protocol.
    fn check_copy_of_etcd(&mut self, copy: &ForcedCopy) -> Result<CopyCheck, Self::Error>;

    /// Opens the ports, and does whatever else can fail before the member's files are written.
    fn prepare(&mut self, first: Option<&Bootstrap>, found: &[Found]) -> Result<(), Self::Error>;

    /// Loads the replica from disk, for the kind of start that `step` names. Afterwards the directory has a
    /// [`RecordFile::Layout`].
    async fn recover(
        &mut self,
        directory: &mut D,
        step: Step,
        recovery: Recovery,
    ) -> Result<Box<Replica>, Self::Error>;
}
