//! The bbolt format of etcd's database and snapshot files: one B+ tree of sorted keys for each *bucket*.
//!
//! Existing etcd backups have this format, so this module writes and reads it, without doing I/O itself.
//! [`Tree`] turns sorted key-value pairs into a sequence of pages, and [`Bolt`] reads the pairs from any
//! bbolt file.
//!
//! ```text
//! page 0, 1    meta: which page is the root, how many pages there are
//! page 2 ...   leaves, and behind the leaves that it leads to each branch
//! last page    the root: the buckets' names, each with the page of its tree
//! ```
//!
//! **Invariant**: pages are written in file order and never revisited. The meta pages at the start need the
//! page count, so the caller generates the file twice, and only counts pages the first time
//! ([`Pages::counted`]).

mod page;
mod reader;
#[cfg(test)]
mod tests;
mod tree;

pub use page::{PAGE_BYTES, Pages, meta};
pub use reader::{Bolt, Damage, File, Items};
pub use tree::{Tree, put_root};
