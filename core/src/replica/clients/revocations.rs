//! The leases that committed entries revoke, while the leader has not applied those entries yet.

use alloc::collections::BTreeMap;

use crate::raft::{Index, Raft};
use crate::store::command;
use crate::store::v3::LeaseId;

/// The leases that are about to be revoked, and so must not be renewed. Each log entry is scanned only once,
/// however many renewals arrive while apply is slow.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    scanned: Index,
    /// The last entry that revokes each lease.
    entries: BTreeMap<LeaseId, Index>,
}

impl Revocations {
    /// Updates the set to the committed entries after `applied`.
    pub(super) fn scan(&mut self, raft: &Raft, applied: Index) {
        self.entries.retain(|_, index| *index > applied);
        self.scanned = self.scanned.max(applied);
        while self.scanned < raft.commit_index() {
            self.scanned = self.scanned.next();
            let entry = raft.entry(self.scanned).expect("what is not applied stays in memory");
            if let Some(lease) = command::revoked_lease(&entry.payload) {
                self.entries.insert(lease, self.scanned);
            }
        }
    }

    pub(super) fn contains(&self, lease: LeaseId) -> bool {
        self.entries.contains_key(&lease)
    }
}
