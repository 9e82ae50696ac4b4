//! Read-only requests. Each sees the store as it was when the read began.

use alloc::vec::Vec;

use super::assembly::Hole;
use super::decision::Decision;
use super::evaluation::{self, Carried, Task};
use super::hashing::Hashing;
use super::reading::Reading;
use super::statistics::Operations;
use super::{Answer, Error, Finished, LeaseId, Queued, Range, Store, Txn};
use crate::store::WorkId;

impl Store {
    /// The length of a key's present value; zero if it has none.
    #[must_use]
    pub fn value_bytes(&self, key: &[u8]) -> usize {
        let present = self.content.find(key, evaluation::now(&self.content));
        present.map_or(0, |record| record.value().len())
    }

    /// Reads at the current revision, or at the range's own. Returns `None` for a long read, whose result
    /// [`Self::work`] returns later under the ID `work`.
    pub fn range(&mut self, range: &Range, work: WorkId) -> Option<Finished> {
        self.content.statistics.count(Operations::reads(1));
        let content = &self.content;
        if range.revision > 0
            && let Err(error) = evaluation::check_revision(range.revision, self.revision(), content)
        {
            return Some(Err(error));
        }
        let mut keys = self.slice_keys;
        let present = content.history.newest();
        let (answer, task) = evaluation::read(range.clone(), present, content, &mut keys);
        let tasks = task.map(|task| (Hole::new(), task)).into_iter().collect();
        self.visit(self.slice_keys - keys);
        self.assemble(work, Carried { answer, tasks }).map(Ok)
    }

    /// Hashes the history up to a revision, or the current one for zero: see [`super::Hashed`]. If it returns
    /// `None`, [`Self::work`] returns the result later under the ID `work`.
    pub fn hash_history(&mut self, revision: i64, work: WorkId) -> Option<Finished> {
        let (present, content) = (self.revision(), &self.content);
        // As in etcd, a hash that was saved at a compaction is returned only if the request names its
        // revision.
        if let Some(hashed) = content.remembered.of(revision) {
            return Some(Ok(Answer::Hash { revision: present, hashed }));
        }
        let revision = if revision == 0 { present } else { revision };
        // As in etcd, a negative revision hashes an empty history, and is never reported as compacted.
        let checked = match revision {
            ..0 => Ok(()),
            _ => evaluation::check_revision(revision, present, content),
        };
        if let Err(error) = checked {
            return Some(Err(error));
        }
        let hashing = Hashing::new(revision, content.compact_revision, false);
        let answer = Answer::Compact { revision: present };
        self.assemble(
            work,
            Carried { answer, tasks: Vec::from([(Hole::new(), Task::Hash(hashing))]) },
        )
        .map(Ok)
    }

    /// Reads the keys that a lease has now, in their order and without values; like
    /// [`Self::range`].
    pub fn lease_keys(&mut self, lease: LeaseId, work: WorkId) -> Option<Finished> {
        if self.content.leases.get(lease).is_none() {
            return Some(Err(Error::LeaseNotFound));
        }
        let present = self.content.history.newest();
        let reading = Reading::of_lease(lease, present, present.main, &self.content);
        let mut keys = self.slice_keys;
        let (answer, task) = evaluation::advance_reading(reading, &self.content, &mut keys);
        let tasks = task.map(|task| (Hole::new(), task)).into_iter().collect();
        self.visit(self.slice_keys - keys);
        self.assemble(work, Carried { answer, tasks }).map(Ok)
    }

    /// Executes a read-only transaction. If it returns `None`, [`Self::work`] returns the result later under
    /// the ID `work`.
    pub fn read_txn(&mut self, txn: &Txn, work: WorkId) -> Option<Finished> {
        let decision =
            Decision::of_reads(txn, evaluation::now(&self.content), self.compact_revision());
        let mut keys = self.slice_keys;
        let queued = Queued { work, hole: Hole::new(), task: Task::Decide(decision), client: 0 };
        let outcome = self.decide(queued, &mut keys);
        self.visit(self.slice_keys - keys);
        outcome
    }

    /// Goes on with the conditions of a transaction that only reads.
    pub(super) fn decide(&mut self, mut queued: Queued, keys: &mut usize) -> Option<Finished> {
        let Task::Decide(decision) = &mut queued.task else {
            panic!("only a read-only transaction is decided");
        };
        if !decision.advance(&self.content, keys) {
            self.tasks.push_back(queued);
            return None;
        }
        let Task::Decide(decision) = queued.task else {
            panic!("the task was a decision a moment ago");
        };
        let (at, oldest) = (decision.at(), decision.oldest_read().min(self.compact_revision()));
        let operations = Operations::reads(decision.compared());
        let steps = decision.finish();
        if let Err(error) = evaluation::check_ranges(&steps, at.main, oldest) {
            self.content.statistics.count(operations);
            return Some(Err(error));
        }
        self.content.statistics.count(operations.with(&steps));
        let carried = evaluation::carry_out_reads(steps, at, &self.content, keys);
        let answer = self.assemble(queued.work, carried);
        if answer.is_none() && queued.client != 0 {
            self.assign(queued.work, queued.client);
        }
        answer.map(Ok)
    }
}
