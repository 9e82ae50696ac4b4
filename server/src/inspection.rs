//! What a stopped member would start with, for `quorractl doctor --data-dir`.
//!
//! It is the recovery of a real start, so every checksum is checked by the same code; but nothing is
//! written, and a read-only copy does as well.

use std::fs::{self, TryLockError};
use std::path::Path;

use quorra_core::identity::Incarnation;
use quorra_core::replica::{Recovery, RecoveryError, RecoveryStep, Replica};
use quorra_core::wal;

use crate::clock::Clock;
use crate::flags::{self, Asked};
use crate::{data_dir, disk, start};

/// What a start would come to.
pub enum Inspected {
    /// The member, and the unsynced end of its log that it would drop.
    Whole(Box<Replica>, Option<wal::Tail>),
    /// It would refuse to start.
    Damaged(RecoveryError),
}

/// Reads all of a data directory, which takes as much memory as its member would.
///
/// # Errors
/// In the operator's words: the member runs, the directory holds none, or it may not be read.
pub fn inspect(root: &Path) -> Result<Inspected, String> {
    let name = root.display();
    fs::read_dir(root).map_err(|error| format!("{name}: {error}"))?;
    let lock = fs::File::open(root.join("lock"));
    if let Ok(Err(TryLockError::WouldBlock)) = lock.as_ref().map(fs::File::try_lock_shared) {
        return Err(format!("the member of {name} runs: quorractl doctor --endpoints URL"));
    }
    let found = data_dir::list(root).map_err(|error| error.to_string())?;
    if found.is_empty() {
        return Err(format!("{name} holds no member of Quorra: give the directory that has wal/"));
    }
    let Ok(Asked::Member(defaults, _)) = flags::read(Vec::new(), []) else {
        unreachable!("a member needs no flags");
    };
    let options = start::replica_options(&defaults, None, Incarnation(u64::MAX), 0);
    let mut recovery = Recovery::start(options, found, None, Clock::start().now());
    let mut bytes = None;
    loop {
        match recovery.next(bytes.take()) {
            RecoveryStep::Read(read) => bytes = disk::read(root, read).ok(),
            // They write again what is there, for a member that is going to rely on it.
            RecoveryStep::Write(_) => {}
            RecoveryStep::Ready(replica) => {
                return Ok(Inspected::Whole(replica, recovery.dropped()));
            }
            RecoveryStep::Failed(error) => return Ok(Inspected::Damaged(error)),
        }
    }
}
