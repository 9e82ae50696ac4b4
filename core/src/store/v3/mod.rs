//! The v3 store: a multi-version map of keys to values.
//!
//! Every write makes a new *version* of a key, and nothing is overwritten. One counter, the main *revision*,
//! numbers the transactions that change something. Each version records its revision, so the store can be
//! read at any revision since the last compaction.
//!
//! ```text
//! revision   2: put a=1   3: put a=2   4: delete a   5: put a=3
//!
//! history    chunk of [2: put a=1] [3: put a=2] [4: removal of a] [5: put a=3]
//! key index  a -> 2 3 4 | 5
//! ```
//!
//! The *place* of a change is its `Revision`: the main revision and the operation within it. A *removal* is
//! one operation that deletes keys. Its tombstones *end* their versions.
//!
//! A request passes through the modules in this order: `txn` (static validation), `evaluation` (checks and
//! execution) with `decision` (which branch of a transaction is taken), `content` (the history and the key
//! index, and with them the keys of each `lease`), and `assembly` if parts of the response come later.
//! `compaction` frees old revisions, and `snapshot` serializes and loads the store. Large versions are stored
//! in the shared blocks of the `arena`.
//!
//! **No call takes long.** A call visits at most one slice of keys. A parameter `keys: &mut usize` is what
//! remains of that budget. Longer work continues in [`Store::work`], and mostly does not block later
//! requests:
//!
//! - A read is pinned to a place in the history, so later writes do not affect it.
//! - A removal takes effect atomically at its place, and its tombstones are written later (module `removal`).
//! - Conditions over many keys, and the search for the first key that a removal deletes, do have to finish
//!   before the next write is applied ([`Store::is_blocked`]).
//!
//! **Invariant**: responses, revisions and hashes are a function of the sequence of writes. Slice boundaries
//! are never observable.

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
mod loader;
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
pub use loader::Loader;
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
pub use snapshot::Snapshot;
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

/// The v3 store.
///
/// # Invariants
/// - While a write is blocked, no other is applied.
/// - Every task computes part of a response that is still awaited. The exceptions are removals and compaction
///   hashes, which finish even if nobody waits, and cancelled reads, which only release their records.
#[derive(Debug)]
pub struct Store {
    content: Content,
    slice_keys: usize,
    blocked: Option<Blocked>,
    tasks: VecDeque<Queued>,
    rotation: rotation::Rotation,
    assemblies: BTreeMap<WorkId, Assembly>,
    /// The memory that large responses hold, and the long reads that wait to start.
    lending: Lending,
    /// A snapshot is being written, so no *sweep* (the freeing of compacted versions) may start.
    is_written_down: bool,
    /// A snapshot could not start, and gets another chance before the next sweep. Otherwise repeated
    /// compactions could starve it.
    awaits_snapshot: bool,
    pins: Pins,
    /// A token by which a [`KeptRevision`] recognizes the store that it was taken from.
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
    /// The client that the task works for, for fair scheduling. Zero until [`Store::assign`] sets it.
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

    /// A running count of the keys that requests have visited in their first slice. Callers use its growth to
    /// limit the work of an event-loop iteration.
    #[must_use]
    pub fn visited(&self) -> u64 {
        self.visited
    }

    /// Adds work to `visited`, measured in keys.
    pub fn visit(&mut self, keys: usize) {
        self.visited += keys as u64;
    }

    /// From now on, each compaction first records a hash of the history, for members to compare. As in etcd,
    /// this is off while the log is replayed at startup.
    pub fn remember_hashes(&mut self) {
        self.content.remembered.is_on = true;
    }

    /// From now on a compaction also frees the values that were deleted at its revision. That changes the
    /// store's size, on which members must agree, so it requires level 2 of the cluster-wide data format.
    pub(super) fn drop_deleted_values(&mut self) {
        self.content.compaction.drop_deleted_values(&self.content.history);
    }

    /// Whether compacted versions remain to be freed.
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        !self.content.compaction.is_done(self.compact_revision())
    }

    /// Returns whether a snapshot has to wait, because `is_blocked` is set or a sweep is running. If so, the
    /// next sweep lets the snapshot go first.
    pub(super) fn awaits_snapshot(&mut self, is_blocked: bool) -> bool {
        self.awaits_snapshot = is_blocked || self.content.compaction.is_under_way();
        self.awaits_snapshot
    }

    /// Sets whether a snapshot is being written. While one is, compaction frees nothing.
    pub(super) fn keep_for_snapshot(&mut self, is_written: bool) {
        self.is_written_down = is_written;
    }

    /// Whether [`Self::work`] may find memory to free, even if it has no other work.
    #[must_use]
    pub fn has_lent(&self) -> bool {
        self.lending.has_lent() || self.content.arena.waits_for_readers()
    }

    /// Whether long reads are waiting only because clients have not read earlier responses.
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

    /// Adds a watcher. From now on, [`Self::take_hits`] reports changes in its interval.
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

    /// The watchers after `last`, or all of them for `None`, each with its interval.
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

    /// Takes the notifications for watchers with new changes, grouped by stream, and advances
    /// [`Self::shown_revision`].
    pub fn take_hits(&mut self) -> Vec<Hit> {
        let newest = self.revision();
        // A revision is incomplete while its removal is pending.
        let pending = self.content.removals.first();
        let complete = pending.map_or(newest, |place| place.main - 1);
        self.content.watches.take_hits(complete, newest)
    }

    /// Notifies all watchers, because they may have missed notifications.
    pub fn hit_all(&mut self) {
        let newest = self.revision();
        self.content.watches.hit_all(newest);
    }

    /// Takes over the watchers of the store that this one replaces. They continue from their positions.
    pub(super) fn succeed(&mut self, before: &mut Self) {
        self.content.watches = core::mem::take(&mut before.content.watches);
        self.hit_all();
    }

    /// Frees one slice of a discarded store. Returns whether the rest is cheap to drop.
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

    /// The compacted revision, below which reads fail. It is -1 before the first compaction.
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

    /// Records the remaining TTLs of leases. This creates no revision.
    pub(super) fn checkpoint_leases(&mut self, checkpoints: &[LeaseCheckpoint]) {
        checkpoints.iter().for_each(|checkpoint| self.content.leases.checkpoint(*checkpoint));
        self.visit(checkpoints.len());
    }

    /// How many leases there are.
    #[must_use]
    pub fn leases_len(&self) -> usize {
        self.content.leases.len()
    }

    /// The lease with this ID, if it exists.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<&Lease> {
        self.content.leases.get(id)
    }

    /// The leases after `last`, or all of them for `None`, in order of ID.
    pub fn leases(&self, last: Option<LeaseId>) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.lease_table().behind(last)
    }

    /// A point-in-time list of all lease IDs, in ascending order.
    pub(crate) fn list_leases(&self) -> LeaseList {
        self.content.leases.list()
    }

    /// The table of all leases, which is cheap to clone for a point-in-time view.
    pub(super) fn lease_table(&self) -> &LeaseTable {
        self.content.leases.table()
    }

    /// The first key at or after `key` that is attached to a lease. While [`Self::has_removals`] is true, it
    /// may be a deleted key.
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

    /// How many keys are in the index. A key that the compacted revision has deleted may be left out.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.content.index.len()
    }

    /// This member's operation counters.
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
