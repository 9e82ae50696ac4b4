//! Computed hashes of the history.

use alloc::collections::VecDeque;

/// How many hashes of compacted revisions are remembered (etcd).
const REMEMBERED_MAX: usize = 10;

/// The hash of a history up to a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hashed {
    /// The CRC-32C that `HashKV` returns.
    pub hash: u32,
    /// The last revision that the hash covers.
    pub revision: i64,
    /// The compacted revision at the time. Two hashes are comparable only if it is the same.
    pub compact_revision: i64,
}

/// The hashes taken at recent compactions, before any version was freed, so that members can compare them
/// later.
#[derive(Debug, Default)]
pub(super) struct Remembered {
    hashes: VecDeque<Hashed>,
    /// False while the log is replayed at startup, when no hashes are taken.
    pub(super) is_on: bool,
}

impl Remembered {
    pub(super) fn of(&self, revision: i64) -> Option<Hashed> {
        self.hashes.iter().find(|hashed| hashed.revision == revision).copied()
    }

    pub(super) fn add(&mut self, hashed: Hashed) {
        if self.hashes.len() >= REMEMBERED_MAX {
            self.hashes.pop_front();
        }
        self.hashes.push_back(hashed);
    }
}
