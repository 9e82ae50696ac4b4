//! An import's random ID, and what the leader has seen of the source. Both are replicated only from format
//! level 3 on (the cluster-wide version of the data formats).
//!
//! A live import copies a running etcd cluster, the *source*. To finish, the leader *fences* the source with
//! a CORRUPT alarm, which makes it reject writes. The *switch* then makes this cluster writable. The *watch*
//! is not an etcd watch: it is the leader's repeated check of the source after the import has ended.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Phase, Progress, Witness};
use crate::store::v3::{Import, LeaseId};
use crate::store::{State, hash};

/// An import's random ID, and the leader's observations of the source. An import begun by version 0.2.0 has
/// none until its cluster is at level 3.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SourceWatch {
    /// The import's random ID.
    pub id: u64,
    /// A linearizable read during an import waits until the copy has caught up with the source. The requests
    /// to catch up are numbered, and this is the newest number.
    pub reads_wanted: u64,
    /// The number of the last such request that was carried out.
    pub reads_served: u64,
    /// The revision of both stores at the switch.
    pub switch_revision: i64,
    /// Some keys at that revision, by which the source is recognized.
    pub sample: Vec<Witness>,
    /// The result of the last check of the source.
    pub observed: Observation,
    /// Whether the source answers.
    pub contact: Contact,
    /// The operator has ended the watch.
    pub is_ended: bool,
    /// A snapshot of the source is not completely loaded, so this cluster has only some of the keys.
    pub is_partial: bool,
    /// The revision that the last complete copy had when it was discarded to load a new snapshot. Zero if
    /// that has never happened.
    pub replaced_revision: i64,
}

/// What the leader has found at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Observation {
    /// Why the fence could not be verified. Empty if it was found in the expected state.
    pub unverified: String,
    /// The source's Raft index at some time before the switch. Zero until the first snapshot.
    pub raft_index: u64,
    /// The source's revision, read after that index.
    pub revision: i64,
    /// The source's users could not be read, so nobody is known to have permission to read the copy.
    pub are_users_unknown: bool,
    /// A cluster with the source's ID but different data has responded, so the source was wiped or restored.
    pub is_replaced: bool,
    /// The source has a CORRUPT alarm that is not this import's.
    pub has_other_fence: bool,
    /// How many revisions the source has made since the switch.
    pub slipped_revisions: i64,
    /// The first few keys that were changed at the source after the switch.
    pub slipped_keys: Vec<Bytes>,
    /// Leases that clients have renewed at the source, and that have not expired there. A long list is cut
    /// off.
    pub renewed_leases: Vec<LeaseId>,
    /// The number of watchers at the source, if its metrics can be read.
    pub watchers: Option<u64>,
}

impl Observation {
    /// The value of [`Self::unverified`] for a source that has stopped. It is stored, so it must not change.
    pub const SOURCE_STOPPED: &str = "every member of the source refuses connections";

    /// Whether nothing listens at any member's address. A source that is only unreachable may be running.
    #[must_use]
    pub fn is_source_stopped(&self) -> bool {
        self.unverified == Self::SOURCE_STOPPED
    }

    /// Whether a cluster that reports `revision`, and then `raft_index`, cannot be the source.
    ///
    /// Every revision takes a log entry, so the source's Raft index grows at least as fast as its revision. A
    /// restored cluster breaks that rule: it keeps or raises the revision, but begins a new log.
    #[must_use]
    pub fn rules_out(&self, revision: i64, raft_index: u64) -> bool {
        let revisions = revision.saturating_sub(self.revision).max(0).unsigned_abs();
        self.raft_index > 0 && raft_index < self.raft_index.saturating_add(revisions)
    }
}

/// Whether the leader hears from the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Contact {
    /// It has answered within the last seconds.
    #[default]
    Answering,
    /// The source does not respond. Clients may still be renewing leases there, so imported leases do not
    /// expire.
    Silent,
    /// The source has not responded for the whole grace period, so imported leases expire again.
    Lost,
}

/// The member IDs of the CORRUPT alarms that an import has used as fences, one for each attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fences {
    /// The import's random ID or, if it has none, the ID of the importing cluster.
    seed: u64,
    first: u64,
    last: u64,
}

impl Fences {
    /// The fences of the attempts so far.
    #[must_use]
    pub fn new(progress: &Progress, watch: Option<&SourceWatch>, own_cluster: u64) -> Self {
        let last = progress.attempts;
        match watch {
            Some(watch) => Self { seed: watch.id, first: 1, last },
            // Another cluster started with the same flags would derive the same fence IDs. So only the last
            // attempt's fence is treated as this import's.
            None => Self { seed: own_cluster, first: last.max(1), last },
        }
    }

    /// The fence of the last attempt.
    #[must_use]
    pub fn current(self) -> u64 {
        hash::of_pair(self.seed, self.last)
    }

    /// Whether the alarm with this member ID is one of this import's fences.
    #[must_use]
    pub fn contains(self, member_id: u64) -> bool {
        (self.first..=self.last).any(|attempt| hash::of_pair(self.seed, attempt) == member_id)
    }
}

impl SourceWatch {
    pub(in crate::store) fn hash(&self) -> u64 {
        let mut bytes = Vec::new();
        self.write(&mut bytes);
        hash::of_block(&bytes)
    }
}

impl State {
    /// See [`SourceWatch`].
    #[must_use]
    pub fn source_watch(&self) -> Option<&SourceWatch> {
        self.metadata().source_watch.as_deref()
    }

    /// Whether an import has loaded only some of the keys. Without a `SourceWatch`, the phase decides.
    #[must_use]
    pub fn has_partial_import(&self) -> bool {
        match self.source_watch() {
            Some(watch) => watch.is_partial,
            None => self.live_import().is_some_and(|import| import.phase == Phase::Loading),
        }
    }

    /// Whether the import is over, and the leader still checks the source: that it stays fenced after
    /// `finish`, or that no delayed fence arrives after `abort`.
    #[must_use]
    pub fn watches_source(&self) -> bool {
        let (Some(import), Some(watch)) = (self.live_import(), self.source_watch()) else {
            return false;
        };
        let is_over = matches!(import.phase, Phase::Finished | Phase::Aborted);
        is_over && import.attempts > 0 && !watch.is_ended
    }

    /// Whether an imported lease may expire only after the source has confirmed that it has expired there.
    #[must_use]
    pub fn shares_leases_with_source(&self) -> bool {
        self.watches_source()
            && !self.is_importing()
            && self.source_watch().is_some_and(|watch| watch.contact != Contact::Lost)
    }

    /// The longest TTL of the imported leases that have keys, in seconds, or zero if there is none. None if
    /// the cluster has more than `limit` leases.
    #[must_use]
    pub fn longest_imported_ttl(&self, limit: usize) -> Option<u64> {
        let v3 = Some(self.v3()).filter(|v3| v3.leases_len() <= limit)?;
        let used = v3.leases(None).filter(|(id, _)| v3.attached_from(*id, &[]).is_some());
        Some(used.filter_map(|(id, _)| self.imported_lease_ttl(id)).max().unwrap_or(0))
    }

    /// The TTL of a lease, if it was imported from the source rather than granted in this cluster.
    pub(crate) fn imported_lease_ttl(&self, id: LeaseId) -> Option<u64> {
        let lease = self.v3().lease(id)?;
        (lease.granted_at == Import::GRANTED_AT).then_some(lease.ttl)
    }
}
