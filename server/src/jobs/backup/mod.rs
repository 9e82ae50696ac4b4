//! Backup targets, and the threads that write to them.
//!
//! What is stored, and when, is decided in [`quorra_core::backup`]. This module only moves bytes.

mod bucket;
mod directory;
mod encryption;
pub(crate) mod explanation;
mod location;
mod storage;
pub(crate) mod target;
mod worker;

use std::path::PathBuf;
use std::time::Duration;

use quorra_core::backup::{Policy, Retention, Safeguards};

pub use self::explanation::{describe_hole, short_time, start_time, timestamp};
pub use self::location::Location;
pub use self::storage::Access;
pub use self::target::Target;
pub(crate) use self::worker::Worker;

/// The file name prefix of the checkpoints (Raft snapshots) that a live import keeps before it replaces its
/// data.
pub(crate) const IMPORT_COPY_PREFIX: &str = "import-copy-";

/// The name of an empty file in `member/`, which records that the member was restored from a cluster with a
/// continuous backup.
///
/// The replicated state lacks that fact after a restore from a snapshot file, and while the cluster's format
/// level (its data format version) is below 3.
pub(crate) const PARENT_BACKED_UP: &str = "parent-backed-up";

/// The `--backup-*` flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `--backup-to`
    pub location: Location,
    /// How credentials may be obtained.
    pub access: Access,
    /// `--backup-key-file`
    pub key_file: Option<PathBuf>,
    /// The schedule.
    pub policy: Policy,
    /// `--backup-keep`
    pub retention: Retention,
    /// `--backup-verify-every`
    pub verify_interval: Duration,
    /// `--backup-allow-plaintext`
    pub allows_plaintext: bool,
}

impl Settings {
    pub(crate) fn safeguards(&self) -> Safeguards {
        let mut safeguards = Safeguards::default();
        safeguards.retention = self.retention;
        safeguards.verify_interval = self.verify_interval;
        safeguards.allows_plaintext = self.allows_plaintext;
        safeguards
    }

    /// Checks the provider's variables and the key file, without touching the target or credentials.
    pub(crate) fn check(&self) -> Result<(), String> {
        storage::connect(&self.location, &self.access)?;
        if let Some(path) = &self.key_file {
            encryption::Keys::read(path)?.log();
        }
        Ok(())
    }
}
