//! Reads etcd's snapshots and data directories.
//!
//! The imported data atomically becomes the initial checkpoint of a member ([`found`]). The contents of
//! etcd's files are never modified.

mod entry;
mod export;
#[doc(hidden)]
pub mod fuzzing;
mod hash;
mod installation;
mod leftover;
mod log;
mod member;
mod members;
mod replay;
mod restore;
mod salvage;
mod snap;
mod takeover;
#[cfg(test)]
mod tests;
mod v2;
mod v2_snapshot;

pub use export::{Exported, export};
pub use hash::hash_history;
pub use installation::found;
pub(crate) use installation::install_restored;
pub(crate) use leftover::check_unchanged;
pub(crate) use restore::load;
pub use restore::{Restore, Restored, restore, restore_with_wal_dir};
pub use salvage::salvage;
pub use takeover::take_over;
pub(crate) use takeover::{Takeover, clear_stray_db};

#[doc(hidden)]
pub use crate::storage::bolt_file::{FileError, Snapshot};
