//! Data of etcd's: its snapshots, and the data directories of its members.
//!
//! Whatever comes from there becomes the checkpoint that a member of a new cluster begins with
//! ([`found`]): complete, or not at all. The files themselves are only read.

mod file;
mod founding;
mod hash;
mod log;
mod member;
mod members;
mod restore;
mod takeover;
mod v2;

pub use file::{FileError, Snapshot};
pub use founding::found;
pub use hash::hash_history;
pub use restore::{Restore, Restored, restore};
pub use takeover::take_over;
