//! The options with which a replica starts.

use alloc::string::String;

use crate::identity::Incarnation;
use crate::raft;
use crate::replica::{AutoCompaction, LearnerPolicy};
use crate::time::Duration;

/// What a member's flags decide, as far as the replica is concerned.
#[derive(Clone, Debug)]
pub struct Options {
    /// Consensus; `id` is taken from the data directory or from the [`Bootstrap`].
    ///
    /// [`Bootstrap`]: crate::replica::Bootstrap
    pub raft: raft::Options,
    /// The number of this start. The driver persists it.
    pub incarnation: Incarnation,
    /// Seeds every random choice of this start.
    pub seed: u64,
    /// The size of a log segment, see `limits`.
    pub segment_bytes: u64,
    /// A routine checkpoint (Raft snapshot on disk) is taken only if it makes at least this many bytes
    /// obsolete: see `storage::restart_cost`.
    pub checkpoint_log_bytes: u64,
    /// A chunk of a checkpoint is closed when it holds this much, see `limits`.
    pub checkpoint_chunk_bytes: usize,
    /// `--snapshot-count`: how many entries before a checkpoint are retained for lagging followers.
    pub entries_kept: u64,
    /// The size of each part of a snapshot transfer, see `limits`.
    pub snapshot_part_bytes: usize,
    /// How many past events are retained for v2 watches, see `limits`. The same for every member.
    pub v2_history_events: usize,
    /// How many keys a long operation visits before it yields to the event loop.
    pub slice_keys: usize,
    /// `--max-request-bytes`
    pub request_bytes_max: usize,
    /// `--quota-backend-bytes`; none is no quota.
    pub quota_bytes: Option<u64>,
    /// `--auto-compaction-mode` and `-retention`
    pub auto_compaction: AutoCompaction,
    /// `--max-learners` and `--auto-promote`
    pub learners: LearnerPolicy,
    /// How often the leader replicates the remaining TTLs of leases (feature gate `LeaseCheckpoint`). None is
    /// never.
    pub lease_checkpoint_interval: Option<Duration>,
    /// `--strict-reconfig-check`
    pub strict_reconfig_check: bool,
    /// `--auth-token-ttl`: how long a simple token stays valid after its last use. None for JWTs, which carry
    /// their own expiry.
    pub token_ttl: Option<Duration>,
    /// The etcd version that this binary announces, such as `3.7.4`.
    pub version: String,
}
