//! Works on data that no member is running on: restores a backup or a snapshot, takes over a directory
//! of [`etcd`], and inspects or exports a stopped member.

pub mod etcd;
mod from_backup;
pub mod inspection;
mod revisions;
mod snapshot_file;

pub use from_backup::{Member, Point, Wanted};
pub use revisions::Revisions;
