//! The writes of the store, which take effect atomically and in log order.
//!
//! A large write runs in *slices*, each with a budget of keys to visit. While it is unfinished (*blocked*),
//! no other write may be applied.

use super::assembly::Hole;
use super::evaluation::{self, Evaluation, Task};
use super::hashing::Hashing;
use super::statistics::Operations;
use super::{
    Answer, Authorship, Blocked, Error, Finished, Lease, LeaseId, Put, Queued, Store, Write,
};
use crate::plant::Bug;
use crate::raft::Index;
use crate::store::WorkId;
use crate::time::WallTime;

impl Store {
    /// Sets the time and author of the following writes.
    pub fn set_authorship(&mut self, authorship: Authorship) {
        // Records and checkpoints keep whole milliseconds since 1970, so deletions must too.
        let time = WallTime(authorship.time.0.max(0) / 1_000_000 * 1_000_000);
        self.content.authorship = Authorship { time, ..authorship };
    }

    /// Applies a write. If it returns `None`, [`Self::work`] returns the result later under the ID `work`.
    pub fn apply(&mut self, write: Write, work: WorkId) -> Option<Finished> {
        assert!(!self.is_blocked(), "writes are applied one after another");
        let evaluation = match write {
            Write::Put(put) => return Some(self.apply_put(&put)),
            Write::DeleteRange(delete) => Evaluation::of_delete_range(delete),
            Write::Txn(txn) => Evaluation::of_txn(txn, &self.content),
            Write::Compact { revision, physical } => return self.compact(revision, physical, work),
        };
        self.begin_write(Blocked { work, evaluation, is_cancelled: false })
    }

    /// Runs the first slice of a write.
    fn begin_write(&mut self, blocked: Blocked) -> Option<Finished> {
        let mut keys = self.slice_keys;
        let finished = self.evaluate(blocked, &mut keys);
        self.visit(self.slice_keys - keys);
        finished
    }

    /// Grants a lease. This creates no revision.
    ///
    /// # Errors
    /// When a lease with this ID exists.
    pub fn grant(&mut self, id: LeaseId, lease: Lease) -> Result<(), Error> {
        let is_new = self.content.leases.grant(id, lease);
        self.content.statistics.leases_granted += u64::from(is_new);
        if is_new { Ok(()) } else { Err(Error::LeaseExists) }
    }

    /// Revokes a lease, and deletes its keys in one revision, in key order. Returns like [`Self::apply`].
    ///
    /// If `granted_at` is given, a lease with the same ID that a log entry at another index has granted
    /// counts as not found.
    pub fn revoke(
        &mut self,
        id: LeaseId,
        granted_at: Option<Index>,
        work: WorkId,
    ) -> Option<Finished> {
        assert!(!self.is_blocked(), "writes are applied one after another");
        let lease = self.content.leases.get(id);
        let granted_at = granted_at.filter(|_| !Bug::ExpiredSuccessor.is_planted());
        let is_meant = |lease: &Lease| granted_at.is_none_or(|at| lease.granted_at == at);
        if !lease.is_some_and(is_meant) {
            return Some(Err(Error::LeaseNotFound));
        }
        let attached = self.content.leases.end(id).expect("it was there");
        self.content.statistics.leases_revoked += 1;
        let evaluation = Evaluation::of_revocation(attached);
        self.begin_write(Blocked { work, evaluation, is_cancelled: false })
    }

    /// Implements [`crate::plant::Bug::FallenRevision`], a deliberate bug that the simulator must detect.
    pub(crate) fn forget_compacted_revision(&mut self) {
        if self.compact_revision() == self.revision() {
            self.content.history.forget_revision();
        }
    }

    fn apply_put(&mut self, put: &Put) -> Finished {
        let mut operations = Operations::default();
        let checked = evaluation::check_put(put, &self.content, &mut operations);
        if checked.is_ok() {
            operations = Operations::of_put(put);
        }
        self.content.statistics.count(operations);
        checked?;
        self.content.history.begin();
        Ok(evaluation::carry_out_put(put, &mut self.content))
    }

    fn compact(&mut self, revision: i64, physical: bool, work: WorkId) -> Option<Finished> {
        let present = self.revision();
        if revision <= self.content.compact_revision {
            return Some(Err(Error::Compacted));
        }
        if revision > present {
            return Some(Err(Error::FutureRevision));
        }
        self.content.statistics.compacted = self.content.authorship.time;
        let before = core::mem::replace(&mut self.content.compact_revision, revision);
        // Skip the hash while an earlier compaction has not freed its old versions yet. That sweep waits for
        // pending hashes, so a series of compactions could otherwise delay it indefinitely.
        if self.content.remembered.is_on && self.content.compaction.is_done(before) {
            let task = Task::Hash(Hashing::new(revision, before, true));
            self.tasks.push_back(Queued { work, hole: Hole::new(), task, client: 0 });
        }
        let answer = Answer::Compact { revision: present };
        if physical && !Bug::EarlyPhysical.is_planted() {
            self.content.compaction.wait(revision, work, answer);
            return None;
        }
        Some(Ok(answer))
    }

    /// Continues a write. It stays blocked if the budget runs out.
    pub(super) fn evaluate(&mut self, mut blocked: Blocked, keys: &mut usize) -> Option<Finished> {
        match blocked.evaluation.advance(&mut self.content, keys) {
            Some(Ok(carried)) => {
                let answer = self.assemble(blocked.work, carried)?;
                Some(Ok(answer))
            }
            Some(Err(error)) => Some(Err(error)),
            None => {
                self.blocked = Some(blocked);
                None
            }
        }
    }
}
