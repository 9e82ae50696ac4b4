//! A member's files: the data directory, and the threads that read and write it.

pub mod bolt_file;
pub mod data_dir;
pub mod disk;
pub(crate) mod set_aside_watch;
