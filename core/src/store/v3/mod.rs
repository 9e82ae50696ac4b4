//! The v3 store: a multi-version map of keys to values.
//!
//! Every write makes a new *version* of a key; nothing is overwritten. One counter, the main
//! *revision*, numbers the transactions that change something, and each version knows the revision
//! that made it, so that the store can be read as it was at any revision since the last compaction.
//!
//! ```text
//! revision   2: put a=1   3: put a=2   4: delete a   5: put a=3
//!
//! history    chunk of [2: put a=1] [3: put a=2] [4: removal of a] [5: put a=3]
//! key index  a -> 2 3 4 | 5
//! ```
//!
//! A request meets the parts in this order: `txn` (is it nonsense?), `evaluation` (what does it do,
//! and does it fail?) with `decision` (which list of a transaction is taken), `content` (history
//! and key index, changed together, and with them the keys of each `lease`), and `assembly` where
//! parts of its answer come later. `compaction` lets go of the past; `snapshot` writes the store down
//! and reads it back. Large versions lie in the shared blocks of the `arena`.
//!
//! **Nothing here takes long.** A call visits at most as many keys as one slice allows. What needs
//! more is worked off by [`Store::work`], and does not hold up what comes later:
//! - a read is pinned to a place in the history, and later writes do not move it;
//! - a removal takes effect as a whole at its place, and is carried out key by key later (module
//!   `removal`);
//! - only conditions over many keys, and the search for the first key that a removal can end,
//!   have to be finished before the next write is applied ([`Store::is_blocked`]).
//!
//! **The invariant**: answers, revisions and hashes are a function of the sequence of writes. Where
//! work was cut into slices can never be seen.

mod adoption;
mod arena;
mod assembly;
pub mod auth;
mod author;
mod blocks;
mod browsing;
mod census;
mod changes;
mod cleanup_cost;
mod compaction;
mod condition;
mod content;
mod counting_filter;
mod crc;
mod decision;
mod defragmentation;
mod difference;
mod estimate;
mod evaluation;
pub(super) mod fragment;
mod hashed;
mod hashing;
mod history;
mod hits;
mod import;
mod journal;
mod kept_revision;
mod key_index;
mod lease;
mod lease_list;
mod lending;
mod pins;
mod read_buffers;
mod read_queue;
mod reading;
mod reads;
mod record;
mod records;
mod relocation;
mod removal;
mod request;
mod revision;
mod rotation;
mod scan;
mod snapshot;
mod statistics;
pub mod txn;
mod walk;
mod watch_index;
mod watched_ranges;
mod work;
mod writes;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::rc::Rc;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use adoption::Pair;
pub use author::{Author, Authors, Authorship};
pub use blocks::Blocks;
pub use browsing::{Page, Row, Since, Version};
pub(super) use census::Census;
pub use changes::{Change, Filter, Reached};
pub use estimate::Estimator;
pub use hashed::Hashed;
pub(super) use hashing::put_revision;
pub use hits::Hit;
pub use import::Import;
pub use journal::{Entry, Journal};
pub use kept_revision::KeptRevision;
pub(super) use lease::LeaseTable;
pub use lease::{Lease, LeaseCheckpoint};
pub use lease_list::LeaseList;
pub use pins::Pin;
pub(super) use read_buffers::ReadBuffers;
pub use record::Record;
pub use records::{Detail, Records};
pub use relocation::Footprint;
pub use request::{
    Answer, Compare, CompareResult, CompareTarget, DeleteRange, Error, Interval, LeaseId, Op, Put,
    Range, RangeAnswer, SortOrder, SortTarget, Txn, Write,
};
pub use revision::Revision;
pub use scan::Scan;
pub use snapshot::{Loader, Snapshot};
pub use statistics::Statistics;
pub use watch_index::Watcher;

use super::WorkId;
use assembly::{Assembly, Hole};
use content::Content;
use evaluation::{Evaluation, Task};
use lending::Lending;
use pins::Pins;

/// The outcome of a request that is finished.
pub type Finished = Result<Answer, Error>;

/// The store.
///
/// # Invariants
/// - While a write is blocked, no other is applied.
/// - Every task either fills a hole of an assembly, or is a removal, which goes on for its own
///   sake, or a read that was cancelled and lets go of what it has gathered.
#[derive(Debug)]
pub struct Store {
    content: Content,
    slice_keys: usize,
    blocked: Option<Blocked>,
    tasks: VecDeque<Queued>,
    rotation: rotation::Rotation,
    assemblies: BTreeMap<WorkId, Assembly>,
    /// What long answers hold, and the long reads that wait for some of it.
    lending: Lending,
    /// A snapshot is being written: nothing that it may come to goes meanwhile.
    is_written_down: bool,
    /// One was to be begun when that could not be: no sweep begins before it had another chance. Who
    /// compacts again and again could keep it off for ever.
    awaits_snapshot: bool,
    pins: Pins,
    /// Shared with each [`KeptRevision`] of this history.
    identity: Rc<()>,
    /// See [`Self::visited`].
    visited: u64,
}

#[derive(Debug)]
struct Blocked {
    work: WorkId,
    evaluation: Evaluation,
    is_cancelled: bool,
}

#[derive(Debug)]
struct Queued {
    work: WorkId,
    hole: Hole,
    task: Task,
    /// Zero until [`Store::assign`] names one.
    client: u64,
}

impl Store {
    /// A fresh store, at revision 1. A slice of long work visits `slice_keys` keys.
    #[must_use]
    pub fn new(slice_keys: usize) -> Self {
        Self::with_content(Content::new(slice_keys), slice_keys)
    }

    fn with_content(content: Content, slice_keys: usize) -> Self {
        assert!(slice_keys > 0, "a slice makes progress");
        Self {
            content,
            slice_keys,
            blocked: None,
            tasks: VecDeque::new(),
            rotation: rotation::Rotation::default(),
            assemblies: BTreeMap::new(),
            lending: Lending::default(),
            is_written_down: false,
            pins: Pins::default(),
            identity: Rc::default(),
            awaits_snapshot: false,
            visited: 0,
        }
    }

    /// How many keys were looked at, or changed, by what had just been asked. Whoever serves that makes a
    /// pause when it was many.
    #[must_use]
    pub fn visited(&self) -> u64 {
        self.visited
    }

    /// Something was done that is as much work as so many keys.
    pub fn visit(&mut self, keys: usize) {
        self.visited += keys as u64;
    }

    /// From now on the hash of what a compaction takes is remembered as it was before: members compare
    /// these. (Not while the log is replayed at a start, as in etcd.)
    pub fn remember_hashes(&mut self) {
        self.content.remembered.is_on = true;
    }

    /// From now on a compaction also frees the values that were deleted at its revision. That changes
    /// the store's size, so it takes format level 2.
    pub(super) fn drop_deleted_values(&mut self) {
        self.content.compaction.drop_deleted_values(&self.content.history);
    }

    /// Whether something is left that a compaction has made superfluous.
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        !self.content.compaction.is_done(self.compact_revision())
    }

    /// A snapshot is to be begun. Whether it has to wait: while `is_blocked`, or until the sweep is over
    /// that is under way. The next one waits for it then.
    pub(super) fn awaits_snapshot(&mut self, is_blocked: bool) -> bool {
        self.awaits_snapshot = is_blocked || self.content.compaction.is_under_way();
        self.awaits_snapshot
    }

    /// A snapshot of the store is being written, or is no more: while it is, nothing goes.
    pub(super) fn keep_for_snapshot(&mut self, is_written: bool) {
        self.is_written_down = is_written;
    }

    /// Whether [`Self::work`] may find memory to give back, though it has nothing to do.
    #[must_use]
    pub fn has_lent(&self) -> bool {
        self.lending.has_lent() || self.content.arena.waits_for_readers()
    }

    /// Whether long reads wait, and will for as long as others keep their answers.
    #[must_use]
    pub fn is_starved(&self) -> bool {
        self.lending.is_starved()
    }

    /// How many long reads wait for their turn: a transaction may have many.
    #[must_use]
    pub fn reads_waiting(&self) -> usize {
        self.lending.waiting()
    }

    /// Whether a write must be finished by [`Self::work`] before the next one is applied.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Adds a watcher: from now on [`Self::take_hits`] tells when something changes for him.
    pub fn watch(&mut self, watcher: Watcher, interval: impl Into<Arc<Interval>>) {
        let newest = self.revision();
        self.content.watches.add(watcher, interval.into(), newest);
    }

    /// Forgets a watcher.
    pub fn unwatch(&mut self, watcher: Watcher) {
        self.content.watches.remove(watcher);
    }

    /// Forgets all watchers of a stream.
    pub fn unwatch_all(&mut self, stream: u64) {
        self.content.watches.leave(stream);
    }

    /// The watchers behind one, with what they watch; all of them if there is none.
    pub fn watchers_behind(
        &self,
        last: Option<Watcher>,
    ) -> impl Iterator<Item = (Watcher, &Interval)> {
        self.content.watches.behind(last)
    }

    /// How many watchers there are.
    #[must_use]
    pub fn watchers(&self) -> usize {
        self.content.watches.len()
    }

    /// Who has something to read since he was told last, each stream's together. It moves
    /// [`Self::shown_revision`].
    pub fn take_hits(&mut self) -> Vec<Hit> {
        let newest = self.revision();
        // Removals of many keys are carried out bit by bit.
        let pending = self.content.removals.first();
        let complete = pending.map_or(newest, |place| place.main - 1);
        self.content.watches.take_hits(complete, newest)
    }

    /// Tells all watchers to look again: they may have been shown nothing for a while.
    pub fn hit_all(&mut self) {
        let newest = self.revision();
        self.content.watches.hit_all(newest);
    }

    /// Takes another store's place: its watchers go on here from where they were.
    pub(super) fn succeed(&mut self, before: &mut Self) {
        self.content.watches = core::mem::take(&mut before.content.watches);
        self.hit_all();
    }

    /// Drops a slice of a store that nobody needs any more. Whether nothing large is left.
    pub(super) fn dismantle(&mut self) -> bool {
        let Content { index, history, leases, arena, .. } = &mut self.content;
        index.dismantle(self.slice_keys)
            && leases.dismantle(self.slice_keys)
            && history.dismantle(self.slice_keys)
            && arena.dismantle()
    }

    /// The main revision of the newest change.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.content.history.revision()
    }

    /// Reads below it fail; -1 before the first compaction.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.content.compact_revision
    }

    /// An estimate of the memory that versions, tombstones and leases take, equal on every member that
    /// has no removals pending.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.content.history.bytes() + self.content.leases.bytes()
    }

    /// Notes what leases have left. Takes no revision.
    pub(super) fn checkpoint_leases(&mut self, checkpoints: &[LeaseCheckpoint]) {
        checkpoints.iter().for_each(|checkpoint| self.content.leases.checkpoint(*checkpoint));
        self.visit(checkpoints.len());
    }

    /// How many leases there are.
    #[must_use]
    pub fn leases_len(&self) -> usize {
        self.content.leases.len()
    }

    /// A lease, if there is one of that name.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<&Lease> {
        self.content.leases.get(id)
    }

    /// The leases behind a name, by their names; all of them if there is none.
    pub fn leases(&self, last: Option<LeaseId>) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.lease_table().behind(last)
    }

    /// The names of all leases as they are now, in their order.
    pub(crate) fn list_leases(&self) -> LeaseList {
        self.content.leases.list()
    }

    /// All leases, for whoever wants to keep them as they are now.
    pub(super) fn lease_table(&self) -> &LeaseTable {
        self.content.leases.table()
    }

    /// The first key from `key` on that a lease has, if there is one. While [`Self::has_removals`] it
    /// may be one that it had.
    pub(super) fn attached_from(&self, lease: LeaseId, key: &[u8]) -> Option<&[u8]> {
        self.content.leases.attached_from(lease, key)
    }

    /// Whether removals of many keys are being carried out.
    pub(super) fn has_removals(&self) -> bool {
        !self.content.removals.is_empty()
    }

    /// How many keys there are now.
    #[must_use]
    pub fn live_keys(&self) -> usize {
        self.content.index.alive()
    }

    /// How many keys have a version or a tombstone.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.content.index.len()
    }

    /// What this member was asked for.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        self.content.statistics
    }

    /// The hash of what is alive, equal on every member at the same log index; none while a
    /// removal is being carried out.
    #[must_use]
    pub fn hash(&self) -> Option<u64> {
        self.content.hash()
    }

    /// Panics if an invariant is broken; for the simulator and the fuzzer.
    pub fn check(&self) {
        let is_removal = |queued: &&Queued| matches!(queued.task, Task::Remove(_));
        let removals = self.tasks.iter().filter(is_removal).count();
        assert!(removals == self.content.removals.len(), "every pending removal is worked off");
        self.content.check();
        if self.blocked.is_none() {
            self.content.check_leases();
        }
    }
}

#[cfg(test)]
mod tests;
