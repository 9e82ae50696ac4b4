//! What a stopped member would start with, for `quorractl doctor --data-dir`.
//!
//! Inspection runs the same recovery code as a real start, so it verifies every checksum. It writes nothing,
//! and works on a read-only copy.

use std::path::Path;

use quorra_core::identity::Incarnation;
use quorra_core::replica::{Recovery, RecoveryError, RecoveryStep, Replica};
use quorra_core::wal;

use crate::flags::{self, Asked};
use crate::storage::data_dir::{Contents, DataDir, DataDirError, SetAside, recorded_wal_dir};
use crate::system::clock::Clock;

/// The outcome that starting the member would have.
pub enum Inspected {
    /// The member would start. Holds its replica, and any unsynced end of the WAL that it would drop.
    Whole(Box<Replica>, Option<wal::Tail>),
    /// It would refuse to start.
    Damaged(RecoveryError),
}

/// A stopped member and its directory, which stays locked for reading.
pub struct Inspection {
    /// The outcome that starting the member would have.
    pub member: Inspected,
    /// Where it was read from.
    pub directory: DataDir,
}

/// Reads all of a data directory, which takes as much memory as its member would.
///
/// # Errors
/// If the member is running, or the directory holds no member or is unreadable.
pub fn inspect(root: &Path) -> Result<Inspected, String> {
    inspect_with_wal_dir(root, None).map(|inspection| inspection.member)
}

/// Like `inspect`, with `wal_dir` overriding the WAL directory that the member last used.
///
/// # Errors
/// See [`inspect`].
pub fn inspect_with_wal_dir(root: &Path, wal_dir: Option<&Path>) -> Result<Inspection, String> {
    let name = root.display();
    let directory = DataDir::lock_shared(root, wal_dir).map_err(|error| match error {
        DataDirError::Locked(_) => {
            format!("the member in {name} is running. Stop it, or use --endpoints instead")
        }
        other => other.to_string(),
    })?;
    match directory.contents() {
        Contents::Member | Contents::Flat => {
            Ok(Inspection { member: read(&directory)?, directory })
        }
        Contents::Etcd => Err(DataDirError::Etcd(root.to_path_buf()).into()),
        Contents::Empty => Err(match set_aside_at(root, wal_dir) {
            Some(state) => format!(
                "{name} holds a state that a repair has set aside. To export it, run: {}",
                state.export_command()
            ),
            None => format!(
                "{name} is not a Quorra data directory. Specify the directory that contains member/"
            ),
        }),
        Contents::Unfinished => Err(format!(
            "the conversion of {name} was interrupted. Start quorra on it once to complete it"
        )),
    }
}

/// The set-aside state (old files that a repair has kept) in `directory`; `None` for a data directory.
///
/// Version 0.2.0 kept such files in `member/` itself and in the WAL directory, so `member/` is accepted too.
pub(crate) fn set_aside_at(directory: &Path, wal_dir: Option<&Path>) -> Option<SetAside> {
    let root = directory.parent().filter(|_| directory.ends_with("member"));
    let recorded = root.and_then(|root| recorded_wal_dir(root).ok().flatten());
    let state = SetAside::at(directory, wal_dir.or(recorded.as_deref()));
    state.filter(|_| !directory.join("member").exists())
}

/// Recovers the member without writing anything.
pub(crate) fn read(directory: &DataDir) -> Result<Inspected, String> {
    let found = directory.paths().list()?;
    let Ok(Asked::Member(defaults, _)) = flags::read(Vec::new(), []) else {
        unreachable!("a member needs no flags");
    };
    let options = flags::replica_options(&defaults, None, Incarnation(u64::MAX), 0);
    let mut recovery = Recovery::start(options, found, None, Clock::start().now());
    let mut bytes = None;
    loop {
        match recovery.next(bytes.take()) {
            RecoveryStep::Read(read) => bytes = directory.read(read).ok(),
            // Recovery rewrites existing data to make it durable, which only a running member needs.
            RecoveryStep::Write(_) => {}
            RecoveryStep::Ready(replica) => {
                return Ok(Inspected::Whole(replica, recovery.dropped()));
            }
            RecoveryStep::Failed(error) => return Ok(Inspected::Damaged(error)),
        }
    }
}
