//! Backup targets, the threads that write to them, and restores.
//!
//! What is stored, and when, is decided in [`quorra_core::backup`]. This module only moves bytes.

mod directory;
mod encryption;
mod explanation;
mod restore;
mod s3;
mod s3_settings;
mod target;
mod worker;

use std::path::PathBuf;

use quorra_core::backup::{Policy, Retention};

pub use self::explanation::{describe_hole, start_time, timestamp};
pub use self::restore::{Member, Point, Wanted};
pub use self::target::{Location, Target};
pub(crate) use self::worker::Worker;

/// The `--backup-*` flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `--backup-to`
    pub location: Location,
    /// `--backup-key-file`
    pub key_file: Option<PathBuf>,
    /// The schedule.
    pub policy: Policy,
    /// `--backup-keep`
    pub retention: Retention,
}
