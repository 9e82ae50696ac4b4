//! `/metrics`: what this member counts, under etcd's names.
//!
//! There is no registry or global state: a scrape reads the statistics and the replica. No value is
//! a guess, and most series exist from the start. Of etcd's Go runtime metrics, only a few memory
//! gauges exist. Operations that Quorra never performs, such as defragmentation, have a count of
//! zero.

mod api;
mod clients;
mod families;
mod operations;
mod store;

use bytes::Bytes;
use quorra_core::identity::MemberId;
use quorra_core::raft::RoleName;
use quorra_core::store::alarm::Kind;

use self::families::Families;
use super::{Begun, Errand, Exchange, Outcome, View};
use crate::api::{VERSION, respond};
use crate::http::Response;
use crate::statistics::Step;

/// Begins a scrape, which first has the process's resource usage measured.
pub(super) fn begin() -> Begun {
    (Outcome::Run(Errand::Measure), Some(Box::new(Scrape)))
}

#[derive(Debug)]
struct Scrape;

impl Exchange for Scrape {
    fn on_reply(&mut self, _reply: quorra_core::replica::Reply, _view: View<'_>) -> Outcome {
        unreachable!("a scrape asks nothing of the replica")
    }

    fn on_errand(&mut self, view: View<'_>) -> Outcome {
        let page = view.statistics.page.get_or_init(|| page(view)).clone();
        let response = Response::new(200, page)
            .with("Content-Type", &b"text/plain; version=0.0.4; charset=utf-8"[..]);
        let (outcome, _) = respond(response);
        outcome
    }
}

fn page(view: View<'_>) -> Bytes {
    let mut families = Families::default();
    server(&mut families, view);
    store::put(&mut families, view);
    network(&mut families, view);
    process(&mut families, view);
    own(&mut families, view);
    operations::put(&mut families, view);
    clients::put(&mut families, view);
    api::put(&mut families, view);
    Bytes::from(families.into_text())
}

fn flag(set: bool) -> f64 {
    f64::from(u8::from(set))
}

fn server(families: &mut Families, view: View<'_>) {
    let status = view.replica.status();
    let counted = view.statistics;
    let member = status.member.to_string();
    families.gauges(
        "etcd_server_version",
        "Which version is running. 1 for 'server_version' label with current version.",
        [(&[("server_version", VERSION)][..], 1.0)],
    );
    families.gauges(
        "etcd_server_id",
        "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
        [(&[("server_id", member.as_str())][..], 1.0)],
    );
    let version = view.replica.cluster_version().and_then(|version| version.rsplit_once('.'));
    families.gauges(
        "etcd_cluster_version",
        "Which version is running. 1 for 'cluster_version' label with current cluster version",
        version.map(|(minor, _)| [("cluster_version", minor)]).iter().map(|l| (&l[..], 1.0)),
    );
    let alarms = view.replica.alarms();
    let alarms: Vec<_> = alarms.iter().map(|it| (it.member.to_string(), it.kind)).collect();
    let labels: Vec<_> = alarms
        .iter()
        .map(|(member, kind)| {
            let kind = if *kind == Kind::Corrupt { "CORRUPT" } else { "NOSPACE" };
            [("server_id", member.as_str()), ("alarm_type", kind)]
        })
        .collect();
    families.gauges(
        "etcd_debugging_server_alarms",
        "Alarms for every member in cluster. 1 for 'server_id' label with current ID. 2 for 'alarm_type' label with type of this alarm",
        labels.iter().map(|labels| (&labels[..], 1.0)),
    );
    let has_leader = flag(status.leader.is_some());
    families.gauge(
        "etcd_server_has_leader",
        "Whether or not a leader exists. 1 is existence, 0 is not.",
        has_leader,
    );
    let leads = flag(status.role == RoleName::Leader);
    let help = "Whether or not this member is a leader. 1 if is, 0 otherwise.";
    families.gauge("etcd_server_is_leader", help, leads);
    let help = "Whether or not this member is a learner. 1 if is, 0 otherwise.";
    families.gauge("etcd_server_is_learner", help, flag(status.is_learner));
    let help = "The number of leader changes seen.";
    families.counter("etcd_server_leader_changes_seen_total", help, counted.leader_changes);
    let help = "The total number of consensus proposals committed.";
    let committed = status.commit_index.0 as f64;
    families.gauge("etcd_server_proposals_committed_total", help, committed);
    let help = "The total number of consensus proposals applied.";
    let applied = status.applied_index.0 as f64;
    families.gauge("etcd_server_proposals_applied_total", help, applied);
    let help = "The current number of pending proposals to commit.";
    let pending = view.replica.writes_waiting() as f64;
    families.gauge("etcd_server_proposals_pending", help, pending);
    let help = "The total number of failed proposals seen.";
    families.counter("etcd_server_proposals_failed_total", help, counted.proposals_failed);
    let help = "Current backend storage quota size in bytes.";
    let quota = view.options.quota_bytes.map_or(-1.0, |bytes| bytes as f64);
    families.gauge("etcd_server_quota_backend_bytes", help, quota);
    let help =
        "The total number of heartbeats that were dropped because the peer was not connected.";
    families.counter("etcd_server_heartbeat_send_failures_total", help, counted.heartbeats_failed);
    let help = "The total number of linearizable reads that the leader did not confirm in time.";
    families.counter("etcd_server_read_indexes_failed_total", help, counted.reads_failed);
    let help = "The total number of linearizable reads that the leader was slow to confirm.";
    families.counter("etcd_server_slow_read_indexes_total", help, counted.reads_slow);
    let applying = view.replica.is_installing();
    let help = "1 if the server is applying the incoming snapshot. 0 if none.";
    families.gauge("etcd_server_snapshot_apply_in_progress_total", help, flag(applying));
    features(families, view);
    let help = "The total number of successful health checks";
    families.counter("etcd_server_health_success", help, counted.requests.healthy.get());
    let help = "The total number of failed health checks";
    families.counter("etcd_server_health_failures", help, counted.requests.unhealthy.get());
}

/// etcd's feature gates, each enabled if Quorra behaves as the gate describes.
fn features(families: &mut Families, view: View<'_>) {
    let features = [
        ("StopGRPCServiceOnDefrag", "ALPHA", false),
        ("InitialCorruptCheck", "ALPHA", true),
        ("CompactHashCheck", "ALPHA", true),
        ("LeaseCheckpoint", "ALPHA", view.replica.checkpoints_leases()),
        ("LeaseCheckpointPersist", "ALPHA", view.replica.checkpoints_leases()),
        ("SetMemberLocalAddr", "ALPHA", view.options.sets_local_address),
        ("TxnModeWriteWithSharedBuffer", "BETA", false),
        ("FastLeaseKeepAlive", "BETA", true),
        ("PriorityRequest", "ALPHA", false),
    ];
    let series = features.map(|(name, stage, is_so)| ([("name", name), ("stage", stage)], is_so));
    families.gauges(
        "etcd_server_feature_enabled",
        "Whether or not a feature is enabled. 1 is enabled, 0 is not.",
        series.iter().map(|(labels, is_so)| (&labels[..], flag(*is_so))),
    );
}

fn network(families: &mut Families, view: View<'_>) {
    let counted = view.statistics;
    let local = view.replica.status().member.to_string();
    families.counter(
        "etcd_network_client_grpc_received_bytes_total",
        "The total number of bytes received in v3 request messages. Gateway messages count as JSON.",
        counted.requests.received_bytes.get(),
    );
    families.counter(
        "etcd_network_client_grpc_sent_bytes_total",
        "The total number of bytes sent in v3 response messages. Gateway messages count as JSON.",
        counted.requests.sent_bytes.get(),
    );
    let peers: Vec<_> = counted.peers.iter().map(|(id, peer)| (id.to_string(), peer)).collect();
    let to: Vec<_> = peers.iter().map(|(id, peer)| ([("To", id.as_str())], *peer)).collect();
    let from: Vec<_> = peers.iter().map(|(id, peer)| ([("From", id.as_str())], *peer)).collect();
    let both: Vec<_> = peers
        .iter()
        .map(|(id, peer)| ([("Local", local.as_str()), ("Remote", id.as_str())], *peer))
        .collect();
    families.counters(
        "etcd_network_peer_sent_bytes_total",
        "The total number of bytes sent to peers.",
        to.iter().map(|(labels, peer)| (&labels[..], peer.sent_bytes)),
    );
    families.counters(
        "etcd_network_peer_received_bytes_total",
        "The total number of bytes received from peers.",
        from.iter().map(|(labels, peer)| (&labels[..], peer.received_bytes)),
    );
    families.counters(
        "etcd_network_peer_sent_failures_total",
        "The total number of messages that were dropped because a peer was not connected.",
        to.iter().map(|(labels, peer)| (&labels[..], peer.send_failures)),
    );
    families.histograms(
        "etcd_network_peer_round_trip_time_seconds",
        "Round-Trip-Time histogram between peers, from an append request to its acknowledgement.",
        to.iter().map(|(labels, peer)| (&labels[..], &peer.round_trips)),
    );
    families.gauges(
        "etcd_network_active_peers",
        "The current number of active peer connections.",
        both.iter().map(|(labels, peer)| (&labels[..], flag(peer.is_up))),
    );
    let members: Vec<_> =
        view.replica.membership().members.keys().map(MemberId::to_string).collect();
    let known: Vec<_> =
        members.iter().map(|id| [("Local", local.as_str()), ("Remote", id.as_str())]).collect();
    families.gauges(
        "etcd_network_known_peers",
        "The current number of known peers.",
        known.iter().map(|labels| (&labels[..], 1.0)),
    );
    families.counters(
        "etcd_network_disconnected_peers_total",
        "The total number of disconnected peers.",
        both.iter().map(|(labels, peer)| (&labels[..], peer.disconnections)),
    );
}

fn process(families: &mut Families, view: View<'_>) {
    let measured = &view.statistics.measured;
    let (open, limit) = (measured.descriptors as f64, view.options.file_descriptor_limit as f64);
    let help = "Total user and system CPU time spent in seconds.";
    let processor = measured.processor_time.as_secs_f64();
    families.seconds("process_cpu_seconds_total", help, processor);
    let help = "Resident memory size in bytes.";
    families.gauge("process_resident_memory_bytes", help, measured.resident_bytes as f64);
    // Metricbeat and many dashboards for etcd take their memory panels from these.
    let help = "The same as process_resident_memory_bytes, because there is no Go heap.";
    for name in [
        "go_memstats_alloc_bytes",
        "go_memstats_heap_alloc_bytes",
        "go_memstats_heap_inuse_bytes",
        "go_memstats_sys_bytes",
    ] {
        families.gauge(name, help, measured.resident_bytes as f64);
    }
    let help = "Virtual memory size in bytes.";
    families.gauge("process_virtual_memory_bytes", help, measured.virtual_bytes as f64);
    families.gauge("process_open_fds", "Number of open file descriptors.", open);
    families.gauge("process_max_fds", "Maximum number of open file descriptors.", limit);
    let help = "Start time of the process since unix epoch in seconds.";
    let started = measured.started.0 as f64 / 1e9;
    families.gauge("process_start_time_seconds", help, started);
    families.gauge("os_fd_used", "The number of used file descriptors.", open);
    families.gauge("os_fd_limit", "The file descriptor limit.", limit);
}

/// The `quorra_*` metrics, which etcd does not have.
fn own(families: &mut Families, view: View<'_>) {
    let supported = view.replica.levels().supported().to_string();
    let build = [
        ("version", crate::version::PACKAGE),
        ("commit", view.statistics.commit),
        ("format_level", supported.as_str()),
    ];
    let help = "Always 1. The labels are the version and commit of this binary, and the highest \
                format level that it supports.";
    families.gauges("quorra_build_info", help, [(&build[..], 1.0)]);
    let level = view.replica.state().level().number().into();
    families.gauge("quorra_format_level", "The format level that the cluster uses.", level);
    let measured = &view.statistics.measured;
    let help = "1 while this member fetches its data after a self-repair, else 0.";
    families.gauge("quorra_repairing", help, f64::from(view.replica.is_repairing()));
    let help = "1 while this member serves no clients because it has met another history, else 0.";
    families.gauge("quorra_history_yielded", help, f64::from(view.statistics.split.is_withdrawn));
    let help = "Files that repairs have set aside, and that still exist.";
    let files: u64 = view.statistics.set_aside.iter().map(|state| state.files).sum();
    families.gauge("quorra_damaged_files", help, files.max(measured.damaged_files) as f64);
    let names = Step::ALL.map(|(_, name)| [("step", name)]);
    let series = || {
        let seen = Step::ALL.map(|(step, _)| measured.steps.seen(step));
        names.iter().map(|labels| &labels[..]).zip(seen)
    };
    families.gauges(
        "quorra_step_longest_seconds",
        "The duration of the longest event-loop step since the member started, by type of work. \
         No other request is served during a step.",
        series().map(|(labels, seen)| (labels, seen.longest.as_secs_f64())),
    );
    families.counters(
        "quorra_steps_slow_total",
        "The total number of event-loop stalls, which are steps that took more than 5 ms, by type \
         of work.",
        series().map(|(labels, seen)| (labels, seen.slow)),
    );
    let lowered = view.statistics.vitals.memory.map(|memory| memory.limit_bytes);
    let limit = lowered.or(measured.memory_bytes_max).map_or(f64::INFINITY, |bytes| bytes as f64);
    let help = "The resident memory above which writes that add data are rejected \
                (--memory-limit, less the cleanup reserve), in bytes. +Inf means no limit.";
    families.gauge("quorra_memory_limit_bytes", help, limit);
}
