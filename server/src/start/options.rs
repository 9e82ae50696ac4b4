//! The options of the replica and of the host, from the flags.

use quorra_core::identity::Incarnation;
use quorra_core::replica::{self, Bootstrap};
use quorra_core::{limits, raft};
use quorra_net::host;

use crate::descriptors;
use crate::flags::Config;
use crate::tokens::AuthToken;
use crate::urls::Scheme;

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
            inflight_bytes_max: crate::memory::inflight_bytes(config.memory_bytes_max),
            append_bytes_target: limits::APPEND_BYTES_TARGET,
            tail_bytes_max: crate::memory::log_tail_bytes(config.memory_bytes_max),
            uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX,
        },
        incarnation,
        seed,
        segment_bytes: limits::SEGMENT_BYTES,
        checkpoint_log_bytes: limits::CHECKPOINT_LOG_BYTES_MIN,
        entries_kept: config.snapshot_count,
        checkpoint_chunk_bytes: limits::CHECKPOINT_CHUNK_BYTES,
        snapshot_part_bytes: crate::memory::snapshot_part_bytes(config.memory_bytes_max),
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

/// The connection limit, after reserving file descriptors for client and peer TLS handshakes.
pub(super) fn connections_max(config: &Config, descriptor_limit: u64) -> usize {
    let urls = config.listen_client_urls.iter().chain(&config.listen_http_urls);
    let mut urls = urls.chain(&config.listen_peer_urls);
    let handshakes = match urls.any(|url| url.scheme.is_secure()) {
        true => 2 * descriptors::handshakes_max(descriptor_limit),
        false => 0,
    };
    descriptors::connections_max(descriptor_limit).saturating_sub(handshakes)
}

fn exposed_at(config: &Config) -> Option<String> {
    let urls = config.listen_client_urls.iter().chain(&config.listen_http_urls);
    let is_guarded = config.security.clients.demands_certificate();
    let urls =
        urls.filter(|url| url.scheme == Scheme::Http || url.scheme == Scheme::Https && !is_guarded);
    let mut addresses = urls.filter_map(|url| url.bind_address().ok());
    addresses.find(|address| !address.ip().is_loopback()).map(|address| address.to_string())
}

pub(super) fn host_options(
    config: &Config,
    incarnation: Incarnation,
    descriptor_limit: u64,
    command_line: Vec<String>,
) -> host::Options {
    host::Options {
        name: config.name.clone(),
        client_urls: crate::urls::strings(&config.advertise_client_urls),
        exposed_at: exposed_at(config),
        v2: config.v2,
        discovery_service: config.discovery_service,
        request_bytes_max: config.request_bytes_max,
        cors: config.cors.clone(),
        host_whitelist: config.host_whitelist.clone(),
        incarnation,
        connections_max: connections_max(config, descriptor_limit),
        command_line,
        file_descriptor_limit: descriptor_limit,
        v3: config.v3,
        sets_local_address: config.local_address.is_some(),
        extensive_metrics: config.extensive_metrics,
        ui: config.ui,
        quota_bytes: config.quota_bytes,
    }
}
