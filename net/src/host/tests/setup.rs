//! What the members of these tests start with.

use super::*;

pub(super) fn options() -> Options {
    Options {
        name: "alone".to_owned(),
        client_urls: vec!["http://127.0.0.1:2379".to_owned()],
        v2: true,
        discovery_service: false,
        request_bytes_max: limits::REQUEST_BYTES_DEFAULT,
        cors: Vec::new(),
        host_whitelist: Vec::new(),
        incarnation: Incarnation(1),
        connections_max: 3,
        command_line: Vec::new(),
        file_descriptor_limit: 1_024,
        v3: V3Options::default(),
        ui: Ui::Read,
        extensive_metrics: false,
        sets_local_address: false,
        exposed_at: None,
        quota_bytes: None,
    }
}

/// The replica of the member with the index `place`, in a new cluster with these peer URLs.
pub(super) fn replica(
    urls: &[String],
    place: usize,
    flags: impl FnOnce(&mut replica::Options),
) -> Replica {
    let member = |url: &String| membership::Member {
        id: MemberId::of_bootstrap(std::slice::from_ref(url), "token"),
        name: String::new(),
        peer_urls: vec![url.clone()],
        client_urls: Vec::new(),
        is_learner: false,
    };
    let mut members: Vec<_> = urls.iter().map(member).collect();
    let id = members[place].id;
    members.sort_by_key(|member| member.id);
    let ids: Vec<_> = members.iter().map(|member| member.id).collect();
    let mut options = replica::Options {
        raft: raft::Options {
            id,
            election_timeout: Duration::from_secs(1),
            heartbeat_interval: Duration::from_millis(100),
            pre_vote: true,
            check_quorum: true,
            inflight_messages_max: limits::INFLIGHT_MESSAGES_MAX,
            inflight_bytes_max: limits::INFLIGHT_BYTES_MAX,
            append_bytes_target: limits::APPEND_BYTES_TARGET,
            tail_bytes_max: limits::LOG_TAIL_BYTES_MAX,
            uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX,
        },
        incarnation: Incarnation(1),
        seed: 1 + place as u64,
        segment_bytes: 16 << 20,
        checkpoint_log_bytes: limits::CHECKPOINT_LOG_BYTES_MIN,
        entries_kept: 1_000,
        checkpoint_chunk_bytes: limits::CHECKPOINT_CHUNK_BYTES,
        snapshot_part_bytes: limits::SNAPSHOT_PART_BYTES,
        v2_history_events: limits::V2_HISTORY_EVENTS,
        slice_keys: limits::SLICE_KEYS,
        request_bytes_max: limits::REQUEST_BYTES_DEFAULT,
        quota_bytes: None,
        auto_compaction: AutoCompaction::Off,
        learners: Default::default(),
        lease_checkpoint_interval: None,
        strict_reconfig_check: true,
        token_ttl: Some(Duration::from_secs(300)),
        version: crate::api::VERSION.to_owned(),
    };
    flags(&mut options);
    let bootstrap = Bootstrap { cluster: ClusterId::of(&ids), member: id, members };
    let mut recovery = Recovery::start(options, Vec::new(), Some(bootstrap), Now::default());
    assert!(matches!(recovery.next(None), RecoveryStep::Write(_)), "its origin is recorded");
    match recovery.next(None) {
        RecoveryStep::Ready(replica) => *replica,
        _ => panic!("an empty directory is enough"),
    }
}
