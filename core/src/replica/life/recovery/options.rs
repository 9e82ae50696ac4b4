//! What a start is told.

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
    /// Which start of the data directory this is; kept beside it by the driver.
    pub incarnation: Incarnation,
    /// Fixes every random choice of this start.
    pub seed: u64,
    /// The size of a log segment, see `limits`.
    pub segment_bytes: u64,
    /// A checkpoint starts when the log since the last one exceeds this, or the state's size.
    pub checkpoint_log_bytes: u64,
    /// A chunk of a checkpoint is closed when it holds this much, see `limits`.
    pub checkpoint_chunk_bytes: usize,
    /// `--snapshot-count`: entries kept behind a checkpoint for lagging followers.
    pub entries_kept: u64,
    /// The parts in which a snapshot travels, see `limits`.
    pub snapshot_part_bytes: usize,
    /// Past events that v2 watches may begin in, see `limits`. The same for every member.
    pub v2_history_events: usize,
    /// Keys that one slice of long work visits.
    pub slice_keys: usize,
    /// `--max-request-bytes`
    pub request_bytes_max: usize,
    /// `--quota-backend-bytes`; none is no quota.
    pub quota_bytes: Option<u64>,
    /// `--auto-compaction-mode` and `-retention`
    pub auto_compaction: AutoCompaction,
    /// `--max-learners` and `--auto-promote`
    pub learners: LearnerPolicy,
    /// How often a leader logs what leases have left (the gate `LeaseCheckpoint`); none is never.
    pub lease_checkpoint_interval: Option<Duration>,
    /// `--strict-reconfig-check`
    pub strict_reconfig_check: bool,
    /// `--auth-token-ttl`: how long a token counts after it was used last. None if tokens are signed, and
    /// say it themselves.
    pub token_ttl: Option<Duration>,
    /// What this build announces as its version, `3.7.4`.
    pub version: String,
}
