//! Schedules and runs the work that takes more than one slice.
//!
//! A *slice* is one call of `Store::work`, which visits a limited number of keys. A write is *blocked* while
//! it needs more slices. A *sweep* frees the versions that a compaction has made obsolete.

use alloc::vec::Vec;

use super::assembly::Assembly;
use super::content::Content;
use super::evaluation::{self, Carried, Task};
use super::{Answer, Error, Finished, Queued, RangeAnswer, Store};
use crate::plant::Bug;
use crate::store::WorkId;

impl Store {
    /// Returns the response if it is complete, and otherwise queues the tasks that compute its missing parts
    /// (holes).
    pub(super) fn assemble(&mut self, work: WorkId, carried: Carried) -> Option<Answer> {
        if carried.tasks.is_empty() {
            return Some(carried.answer);
        }
        let assembly = Assembly::new(carried.answer, carried.tasks.len());
        let before = self.assemblies.insert(work, assembly);
        assert!(before.is_none(), "work ids are not reused");
        let mut estimator = self.estimator();
        let keys = carried.tasks.iter().map(|(_, task)| match task {
            Task::Read(reading) => reading.keys(&mut estimator),
            _ => 0,
        });
        let slices = keys.sum::<usize>() / self.slice_keys;
        for (hole, task) in carried.tasks {
            let task = match task {
                Task::Read(reading) => {
                    self.lending.begin(work, slices, &hole, reading).map(Task::Read)
                }
                task => Some(task),
            };
            self.tasks.extend(task.map(|task| Queued { work, hole, task, client: 0 }));
        }
        None
    }

    /// Records which client waits for an unfinished request. Clients get equal shares of the slices.
    pub(crate) fn assign(&mut self, work: WorkId, client: u64) {
        self.lending.assign(work, client);
        self.tasks.iter_mut().filter(|it| it.work == work).for_each(|it| it.client = client);
    }

    /// Runs one slice, and returns the requests that have finished.
    ///
    /// A blocked write, a compaction and the tasks each get a share of the slice, of at least one key.
    pub fn work(&mut self) -> Vec<(WorkId, Finished)> {
        self.lending.reclaim();
        self.content.arena.reclaim();
        self.content.watches.tidy(self.slice_keys);
        self.tasks.extend(core::iter::from_fn(|| self.lending.next()));
        let mut keys = self.slice_keys;
        let mut finished = Vec::new();
        if let Some(blocked) = self.blocked.take() {
            let (work, is_cancelled) = (blocked.work, blocked.is_cancelled);
            let reserved = if self.tasks.is_empty() && !self.can_sweep() { 0 } else { keys / 2 };
            keys -= reserved;
            let outcome = self.evaluate(blocked, &mut keys);
            keys = (keys + reserved).max(1);
            finished.extend(outcome.map(|outcome| (work, outcome)));
            if is_cancelled {
                finished.clear();
                self.assemblies.remove(&work);
                self.lending.cancel(work);
            }
            if Bug::StarvedReads.is_planted() {
                return finished;
            }
        }
        if self.can_sweep() {
            // Leave at least half of the remaining budget for the work below.
            let mut share = keys.div_ceil(2);
            keys -= share;
            self.content.sweep(&mut share);
            keys = (keys + share).max(1);
            let compacted = self.content.compaction.finished();
            finished.extend(compacted.map(|(work, answer)| (work, Ok(answer))));
        }
        if self.content.can_relocate() {
            let mut share = keys.div_ceil(2);
            keys -= share;
            self.content.relocate(&mut share);
            keys = (keys + share).max(1);
        } else if self.content.can_defragment() {
            let mut share = keys.div_ceil(2);
            keys -= share;
            self.content.defragment(&mut share);
            keys = (keys + share).max(1);
        }
        if let Some(work) = self.lending.overdrawn() {
            self.cancel(work);
            finished.push((work, Err(Error::AnswerTooLarge)));
        }
        self.awaits_snapshot = false;
        while keys > 0
            && let Some(queued) = self.rotation.take(&mut self.tasks)
        {
            let work = queued.work;
            let outcome = self.continue_task(queued, &mut keys);
            finished.extend(outcome.map(|outcome| (work, outcome)));
        }
        finished
    }

    /// Continues a task, and queues it again if the budget runs out.
    fn continue_task(&mut self, mut queued: Queued, keys: &mut usize) -> Option<Finished> {
        let part = match &mut queued.task {
            Task::Decide(_) => return self.decide(queued, keys),
            Task::Read(reading) => {
                let is_wanted = self.assemblies.contains_key(&queued.work);
                reading.advance(&self.content, is_wanted, keys)
            }
            Task::Remove(place) => {
                let mut removal = self.content.removals.take(*place);
                let is_complete = self.content.remove(*place, &mut removal, keys);
                self.content.removals.insert(*place, removal);
                is_complete
            }
            // A pending removal has not written its tombstones to the history yet.
            Task::Hash(_) if !self.content.removals.is_empty() => false,
            Task::Hash(hashing) => hashing.advance(&self.content, keys),
        };
        if !part {
            self.tasks.push_back(queued);
            return None;
        }
        let answer = match queued.task {
            Task::Decide(_) => panic!("a decision went on above"),
            Task::Read(reading) => {
                self.lending.ended(queued.work);
                Answer::Range(reading.finish())
            }
            Task::Hash(hashing) if hashing.is_remembered => {
                self.content.remembered.add(hashing.finish());
                return None;
            }
            Task::Hash(hashing) => {
                let revision = self.content.history.revision();
                Answer::Hash { revision, hashed: hashing.finish() }
            }
            Task::Remove(place) => {
                let removal = self.content.removals.take(place);
                evaluation::complete(place, removal, &mut self.content)
            }
        };
        if let Answer::Range(RangeAnswer { records, .. })
        | Answer::DeleteRange { previous: records, .. } = &answer
        {
            self.lending.lend(records);
        }
        let assembly = self.assemblies.get_mut(&queued.work)?;
        let whole = assembly.fill(&queued.hole, answer)?;
        self.assemblies.remove(&queued.work);
        Some(Ok(whole))
    }

    /// Whether a sweep is running, or can start because nothing still reads the versions that it would free.
    pub(super) fn can_sweep(&self) -> bool {
        let Content { compaction, compact_revision, history, .. } = &self.content;
        if compaction.is_under_way() {
            return true;
        }
        let is_kept = self.is_written_down || self.awaits_snapshot || self.is_pinned();
        if !compaction.is_due(*compact_revision) || is_kept {
            return false;
        }
        // Watchers must be notified of a revision before it is freed.
        if self.watchers() > 0 && self.shown_revision() < *compact_revision {
            return false;
        }
        // A read in the middle of the transaction at the compacted revision may need versions that later
        // operations of that transaction have replaced.
        let end = history.last_of(*compact_revision);
        let reads = |queued: &Queued| match &queued.task {
            Task::Read(reading) => reading.at() < end,
            Task::Decide(decision) => {
                decision.at() < end || decision.oldest_read() < *compact_revision
            }
            Task::Remove(place) => place.main <= *compact_revision,
            Task::Hash(hashing) => hashing.needs_what_goes_at(*compact_revision),
        };
        !self.tasks.iter().any(reads) && !self.lending.reads_before(end)
    }

    /// Whether [`Self::work`] has something to do.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.blocked.is_some()
            || !self.tasks.is_empty()
            || self.lending.has_work()
            || self.content.watches.is_untidy()
            || self.can_sweep()
            || self.content.can_relocate()
            || self.content.can_defragment()
    }

    /// Cancels a request. A read is dropped, whereas a write only loses its response. The records collected
    /// so far are freed in slices.
    pub fn cancel(&mut self, work: WorkId) {
        self.assemblies.remove(&work);
        self.lending.cancel(work);
        self.content.compaction.cancel(work);
        let Self { tasks, content, lending, .. } = self;
        tasks.retain(|queued| match queued.task {
            _ if queued.work != work => true,
            Task::Remove(place) => {
                let answered = content.removals.cancel_answer(place);
                answered.iter().for_each(|records| lending.lend(records));
                true
            }
            Task::Read(_) => true,
            Task::Decide(_) => false,
            Task::Hash(ref hashing) => hashing.is_remembered,
        });
        if let Some(blocked) = &mut self.blocked
            && blocked.work == work
        {
            blocked.is_cancelled = true;
        }
    }
}
