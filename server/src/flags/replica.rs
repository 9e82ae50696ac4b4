//! The options of the replica, from the flags.

use quorra_core::identity::Incarnation;
use quorra_core::replica::{self, Bootstrap};
use quorra_core::{limits, raft};

use super::Config;
use crate::jobs::tokens::AuthToken;
use crate::system::memory;

pub(crate) fn replica_options(
    config: &Config,
    first: Option<&Bootstrap>,
    incarnation: Incarnation,
    seed: u64,
) -> replica::Options {
    replica::Options {
        raft: raft::Options {
            // If the WAL has a member ID, recovery uses that one.
            id: first.map(|first| first.member).unwrap_or_default(),
            election_timeout: config.election_timeout,
            heartbeat_interval: config.heartbeat_interval,
            pre_vote: config.pre_vote,
            check_quorum: true,
            inflight_messages_max: limits::INFLIGHT_MESSAGES_MAX,
            inflight_bytes_max: memory::inflight_bytes(config.memory_bytes_max),
            append_bytes_target: limits::APPEND_BYTES_TARGET,
            tail_bytes_max: memory::log_tail_bytes(config.memory_bytes_max),
            uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX,
        },
        incarnation,
        seed,
        segment_bytes: limits::SEGMENT_BYTES,
        checkpoint_log_bytes: limits::CHECKPOINT_LOG_BYTES_MIN,
        entries_kept: config.snapshot_count,
        checkpoint_chunk_bytes: limits::CHECKPOINT_CHUNK_BYTES,
        snapshot_part_bytes: memory::snapshot_part_bytes(config.memory_bytes_max),
        v2_history_events: limits::V2_HISTORY_EVENTS,
        slice_keys: limits::SLICE_KEYS,
        request_bytes_max: config.request_bytes_max,
        quota_bytes: config.quota_bytes,
        auto_compaction: config.auto_compaction,
        learners: config.learners,
        lease_checkpoint_interval: config.lease_checkpoint_interval,
        strict_reconfig_check: config.strict_reconfig_check,
        token_ttl: match config.auth_token {
            AuthToken::Simple => config.issues_tokens.then_some(config.auth_token_ttl),
            AuthToken::Signed(_) => None,
        },
        version: quorra_net::api::VERSION.to_string(),
    }
}
