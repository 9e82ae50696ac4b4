//! The complete replicated state: both stores and the cluster metadata.
//!
//! Long operations run in *slices* of a bounded number of keys, so that they do not stall the event loop. A
//! *stamp* is the timestamp that the leader puts in a command. A *checkpoint* is a Raft snapshot on disk.

mod application;
mod descent;
pub(super) mod difference;
mod judgement;
mod metadata;
mod outcome;
mod renewal;

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::v2::auth::{Access, Claim};
use super::{v2, v3};
use crate::format::{CHECKPOINT_VERSION, Level};
use crate::identity::{ClusterId, MemberId};
use crate::raft::Index;
use crate::time::WallTime;
pub(super) use metadata::ClusterMetadata;
pub use outcome::{Applied, Maintenance, Outcome, Session, WorkId};

/// The replicated state of a member.
///
/// # Invariants
/// - The state depends only on the applied entries. Reads, checkpoints and the way that work is sliced do not
///   affect it.
#[derive(Debug)]
pub struct State {
    v2: v2::Store,
    v3: v3::Store,
    metadata: ClusterMetadata,
    /// While expired v2 nodes are being removed: the cutoff time.
    expiring: Option<WallTime>,
    next_work: u64,
    slice_keys: usize,
    is_placeholder: bool,
    witnessed: Witnessed,
}

/// The stamps of some commands that were applied to a state. They are not stored, so a state that was
/// loaded from a checkpoint lacks the earlier ones.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Witnessed {
    pub(crate) cluster_key: Option<WallTime>,
    /// The stamp of the newest client write.
    pub(crate) client_write: Option<WallTime>,
}

impl State {
    /// Creates an empty state. Each slice of a long operation visits `slice_keys` keys.
    #[must_use]
    pub fn new(slice_keys: usize) -> Self {
        let stores = (v2::Store::new(), v3::Store::new(slice_keys));
        Self::restored(stores, ClusterMetadata::default(), slice_keys)
    }

    /// Assembles a state from its parts, such as those loaded from a checkpoint.
    pub(super) fn restored(
        (v2, v3): (v2::Store, v3::Store),
        metadata: ClusterMetadata,
        slice_keys: usize,
    ) -> Self {
        let level = metadata.level;
        let mut state = Self {
            v2,
            v3,
            metadata,
            expiring: None,
            next_work: 0,
            slice_keys,
            is_placeholder: false,
            witnessed: Witnessed::default(),
        };
        state.raise_level(level);
        state
    }

    /// A stand-in to use while this state is loaded from a snapshot: the same members, users and revisions,
    /// without keys and leases.
    ///
    /// `is_blocked` is always true for it, so it is never hashed or written to a checkpoint.
    pub(super) fn placeholder(&self, slice_keys: usize) -> Self {
        let revision = self.revision();
        let (v3, _) = v3::Loader::new(revision, revision, CHECKPOINT_VERSION)
            .and_then(|loader| loader.finish(slice_keys))
            .expect("a fully compacted store may be empty");
        let stores = (self.v2.without_nodes(), v3);
        Self {
            is_placeholder: true,
            witnessed: Witnessed::default(),
            ..Self::restored(stores, self.metadata.clone(), slice_keys)
        }
    }

    pub(crate) fn is_placeholder(&self) -> bool {
        self.is_placeholder
    }

    pub(crate) fn witnessed(&self) -> Witnessed {
        self.witnessed
    }

    fn raise_level(&mut self, level: Level) {
        self.metadata.level = self.level().max(level);
        if self.level() >= Level::Two {
            self.v3.drop_deleted_values();
        }
    }

    /// Turns the v2 API off by default in a state imported from etcd, if v3 auth is enabled and there is no
    /// v2 data. The v2 API would otherwise be unprotected. See [`Self::is_v2_closed`].
    pub fn close_unused_v2(&mut self) {
        if self.v3_auth().is_enabled() && self.v2.is_empty() {
            self.metadata.is_v2_closed = true;
            self.raise_level(Level::Two);
        }
    }

    pub(super) fn metadata(&self) -> &ClusterMetadata {
        &self.metadata
    }

    /// Mutable access to the metadata. Use it only to build a state that is not replicated yet (from etcd's
    /// files or from damaged ones), or to apply the commands of a live import from etcd.
    pub(super) fn metadata_mut(&mut self) -> &mut ClusterMetadata {
        &mut self.metadata
    }

    /// Sets the cluster ID of a state that starts without a checkpoint.
    pub fn found_cluster(&mut self, cluster: ClusterId) {
        let known = self.metadata.membership.cluster;
        assert!(
            known == ClusterId::default() || known == cluster,
            "a state belongs to one cluster"
        );
        self.metadata.membership.cluster = cluster;
    }

    fn new_work(&mut self) -> WorkId {
        let work = WorkId(self.next_work);
        self.next_work += 1;
        work
    }

    /// Removes one slice of expired v2 nodes.
    fn expire(&mut self) {
        if let Some(cutoff) = self.expiring
            && self.v2.expire(cutoff, self.slice_keys)
        {
            self.expiring = None;
        }
    }

    /// Runs one slice of pending work, and returns the outcomes of the operations that completed.
    pub fn work(&mut self) -> Vec<(WorkId, Outcome)> {
        self.expire();
        self.v2.work(self.slice_keys);
        let finished = self.v3.work().into_iter();
        finished.map(|(work, outcome)| (work, Outcome::V3(outcome))).collect()
    }

    /// Runs all pending work to completion, and discards the outcomes.
    pub fn finish_work(&mut self) {
        while self.has_work() {
            self.work();
        }
    }

    /// Whether [`Self::work`] has something to do.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.expiring.is_some() || self.v2.has_work() || self.v3.has_work()
    }

    /// Whether responses or readers hold memory that [`Self::work`] frees once they are done with it. This
    /// can be true even if no work is pending.
    #[must_use]
    pub fn has_lent(&self) -> bool {
        self.v3.has_lent()
    }

    /// Whether a write must be finished by [`Self::work`] before the next entry is applied.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.expiring.is_some() || self.v3.is_blocked() || self.is_placeholder
    }

    /// Cancels work whose result is no longer wanted. A read is dropped. A write still takes effect, and only
    /// loses its response.
    pub fn cancel(&mut self, work: WorkId) {
        self.v3.cancel(work);
    }

    /// Reads a range at the revision it names, or else the current one. A long read returns `Later`.
    pub fn range(&mut self, range: &v3::Range) -> Outcome {
        let work = self.new_work();
        self.v3.range(range, work).map_or(Outcome::Later(work), Outcome::V3)
    }

    /// Runs a read-only transaction.
    pub fn read_txn(&mut self, txn: &v3::Txn) -> Outcome {
        let work = self.new_work();
        self.v3.read_txn(txn, work).map_or(Outcome::Later(work), Outcome::V3)
    }

    /// Hashes the v3 store's history: see [`v3::Hashed`].
    pub fn hash_history(&mut self, revision: i64) -> Outcome {
        let work = self.new_work();
        self.v3.hash_history(revision, work).map_or(Outcome::Later(work), Outcome::V3)
    }

    /// Reads the keys that a v3 lease has; see [`v3::Store::lease_keys`].
    pub fn lease_keys(&mut self, lease: v3::LeaseId) -> Outcome {
        let work = self.new_work();
        self.v3.lease_keys(lease, work).map_or(Outcome::Later(work), Outcome::V3)
    }

    /// Reads a v2 node. A large response is streamed by a listing with the given ID, which the caller must
    /// end with [`v2::Store::end_listing`].
    pub fn v2_get(&mut self, id: v2::ListingId, get: &v2::Get, claim: Option<&Claim>) -> Outcome {
        let permitted = self.v2.authorize(claim, &get.path, Access::Read);
        match permitted.and_then(|()| self.v2.get(id, get, self.slice_keys)) {
            Ok(v2::Read::Whole(event)) => Outcome::V2(Ok(event)),
            Ok(v2::Read::Large(listing)) => Outcome::V2Listing(Box::new(listing)),
            Err(error) => Outcome::V2(Err(error)),
        }
    }

    /// The v2 store, for statistics.
    #[must_use]
    pub fn v2(&self) -> &v2::Store {
        &self.v2
    }

    /// The v2 store, for changing its unreplicated parts: watches and statistics.
    pub fn v2_mut(&mut self) -> &mut v2::Store {
        &mut self.v2
    }

    /// The v3 store, for checkpoints and the simulator's checkers.
    #[must_use]
    pub fn v3(&self) -> &v3::Store {
        &self.v3
    }

    /// The v3 store, for changing its unreplicated parts, such as watches.
    pub fn v3_mut(&mut self) -> &mut v3::Store {
        &mut self.v3
    }

    /// Takes over the v3 watchers of the state that this one replaces. They continue from their positions.
    pub fn succeed(&mut self, before: &mut Self) {
        self.v3.succeed(&mut before.v3);
    }

    /// The v3 store's revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.v3.revision()
    }

    /// Deliberately corrupts this member's state in a way that changes its hash, but is invisible to clients.
    pub(crate) fn spoil(&mut self) {
        self.metadata.membership.removed.insert(MemberId(u64::MAX));
    }

    /// The logical size, in bytes: what a checkpoint would hold. (The quota counts v3's part, as in etcd.)
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.v2.bytes() + self.v3.bytes()
    }

    /// An upper estimate of the additional memory that it takes to delete and compact all data, to
    /// verify a checkpoint, or to load one. A member keeps this much free.
    #[must_use]
    pub fn cleanup_bytes(&self) -> u64 {
        self.v2.cleanup_bytes() + self.v3.cleanup_bytes()
    }

    /// The hash of the replicated state, equal on every member at the same index. None while the state is
    /// blocked or a deletion is in progress.
    #[must_use]
    pub fn hash(&self) -> Option<u64> {
        if self.is_blocked() {
            return None;
        }
        Some(self.v3.hash()?.wrapping_add(self.hash_beside_v3()))
    }

    pub(super) fn hash_beside_v3(&self) -> u64 {
        self.v2.hash().wrapping_add(self.metadata.hash())
    }

    /// Lets the v3 store stop retaining history for a checkpoint.
    pub(super) fn end_v3_snapshot(&mut self) {
        self.v3.keep_for_snapshot(false);
    }

    /// Frees one slice of a discarded state, because dropping millions of keys at once would stall the event
    /// loop. Returns true when nothing large is left. No other method may be called after this one.
    pub fn dismantle(&mut self) -> bool {
        self.v2.dismantle(self.slice_keys) && self.v3.dismantle()
    }

    /// Keys that a slice of long work visits.
    pub(super) fn slice_keys(&self) -> usize {
        self.slice_keys
    }

    /// Panics if an invariant is broken; for the simulator and the fuzzer.
    pub fn check(&self) {
        if !self.is_placeholder {
            self.v2.check();
        }
        self.v3.check();
        self.metadata.membership.check();
        self.metadata.auth.check();
    }
}

fn refused(refusal: v3::auth::Refusal) -> Outcome {
    Outcome::V3(Err(v3::Error::Auth(refusal)))
}

/// Formats a simple token as etcd does: random letters, a dot and the log index.
fn token(letters: &str, at: Index) -> String {
    format!("{letters}.{}", at.0)
}

#[cfg(test)]
mod tests;
