//! The v3 store and the disk below it, under the names that etcd has for bbolt's file.

use quorra_core::store::v3;

use super::families::Families;
use crate::api::View;
use crate::api::v3::methods;
use crate::statistics::Histogram;

pub(super) fn put(families: &mut Families, view: View<'_>) {
    sizes(families, view);
    operations(families, view.replica.state().v3().statistics());
    disk(families, view);
    compaction(families, view);
    watches(families, view);
    leases(families, view);
}

fn sizes(families: &mut Families, view: View<'_>) {
    let (status, v3) = (view.replica.status(), view.replica.state().v3());
    let gauges = [
        // Alerts compare this with the quota and with the size in use. It equals the latter,
        // because nothing else counts against the quota and there is no fragmentation.
        (
            "etcd_mvcc_db_total_size_in_bytes",
            "Total size of the v3 data in bytes, including history. The quota applies to this \
             size.",
            status.counted_bytes as f64,
        ),
        (
            "quorra_disk_size_in_bytes",
            "Total size of the WAL and the snapshot files on disk in bytes.",
            status.disk_bytes as f64,
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Total size of the v3 data in bytes. It equals etcd_mvcc_db_total_size_in_bytes, \
             because there is no fragmentation.",
            status.counted_bytes as f64,
        ),
        (
            "etcd_mvcc_db_open_read_transactions",
            "The number of currently open read transactions",
            view.replica.works() as f64,
        ),
        ("etcd_debugging_mvcc_keys_total", "Total number of keys.", v3.live_keys() as f64),
        (
            "etcd_debugging_auth_revision",
            "The current revision of auth store.",
            view.replica.state().v3_auth().revision() as f64,
        ),
        (
            "etcd_debugging_mvcc_current_revision",
            "The current revision of store.",
            v3.revision() as f64,
        ),
        (
            "etcd_debugging_mvcc_total_put_size_in_bytes",
            "The total size of put kv pairs seen by this member.",
            v3.statistics().put_bytes as f64,
        ),
    ];
    gauges.into_iter().for_each(|(name, help, value)| families.gauge(name, help, value));
}

/// The operation counters of the v3 store, each under both of its names in etcd 3.4.
fn operations(families: &mut Families, counted: v3::Statistics) {
    let counters = [
        ("put", counted.puts),
        ("delete", counted.deletes),
        ("range", counted.ranges),
        ("txn", counted.transactions),
    ];
    for (name, count) in counters {
        let help = format!("Total number of {name}s seen by this member.");
        families.counter(&format!("etcd_mvcc_{name}_total"), &help, count);
        families.counter(&format!("etcd_debugging_mvcc_{name}_total"), &help, count);
    }
}

fn disk(families: &mut Families, view: View<'_>) {
    let (measured, requests) = (&view.statistics.measured, &view.statistics.requests);
    let help = "Total number of bytes written in WAL.";
    families.gauge("etcd_disk_wal_write_bytes_total", help, measured.log_bytes as f64);
    let never = [Histogram::of_defragmentation(), Histogram::of_disk()];
    let histograms = [
        (
            "etcd_disk_wal_write_duration_seconds",
            "The latency distributions of writing a batch to the WAL.",
            &measured.log_writes,
        ),
        (
            "etcd_disk_wal_fsync_duration_seconds",
            "The latency distributions of writing a batch to the WAL and calling fsync.",
            &measured.log_syncs,
        ),
        (
            "etcd_disk_backend_commit_duration_seconds",
            "The latency distributions of fsync of snapshot files. Writes do not wait for it.",
            &measured.bulk_syncs,
        ),
        (
            "etcd_snap_fsync_duration_seconds",
            "The latency distributions of fsync of snapshot files.",
            &measured.bulk_syncs,
        ),
        (
            "etcd_debugging_snap_save_total_duration_seconds",
            "The latency distributions of fsync of snapshot files. It equals \
             etcd_snap_fsync_duration_seconds.",
            &measured.bulk_syncs,
        ),
        (
            "etcd_snap_db_fsync_duration_seconds",
            "The latency distributions of fsync of a received bbolt file. Always empty, because \
             members do not exchange bbolt files.",
            &never[1],
        ),
        (
            "etcd_snap_db_save_total_duration_seconds",
            "The latency distributions of saving a received bbolt file. Always empty, because \
             members do not exchange bbolt files.",
            &never[1],
        ),
        (
            "etcd_disk_backend_defrag_duration_seconds",
            "The latency distribution of backend defragmentation. Always empty, because \
             defragmentation is never needed.",
            &never[0],
        ),
        (
            "etcd_disk_backend_snapshot_duration_seconds",
            "The latency distribution of backend snapshots.",
            &requests.snapshots,
        ),
        (
            "etcd_mvcc_hash_duration_seconds",
            "The latency distribution of storage hash operation.",
            &requests.hashes[0],
        ),
        (
            "etcd_mvcc_hash_rev_duration_seconds",
            "The latency distribution of storage hash by revision operation.",
            &requests.hashes[1],
        ),
    ];
    histograms.into_iter().for_each(|(name, help, took)| families.histogram(name, help, took));
    let help = "Whether or not defrag is active on the member. Always 0, because defragmentation \
                is never needed.";
    families.gauge("etcd_disk_defrag_inflight", help, 0.0);
}

fn compaction(families: &mut Families, view: View<'_>) {
    let store = view.replica.state().v3();
    families.gauge(
        "etcd_debugging_mvcc_compact_revision",
        "The revision of the last compaction in store.",
        store.compact_revision() as f64,
    );
    families.counter(
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "Total number of db keys compacted.",
        store.statistics().versions_compacted,
    );
    families.gauge(
        "etcd_debugging_mvcc_db_compaction_last",
        "The unix time of the last db compaction. Resets to 0 on start.",
        (store.statistics().compacted.0 / 1_000_000_000) as f64,
    );
}

fn watches(families: &mut Families, view: View<'_>) {
    let (store, requests) = (view.replica.state().v3(), &view.statistics.requests);
    let watch =
        methods().zip(&requests.calls).find(|((service, ..), _)| service.ends_with("Watch"));
    let streams = watch.map_or(0, |(_, calls)| {
        calls.started.get() - calls.handled.iter().map(|count| count.get()).sum::<u64>()
    });
    let gauges = [
        ("watch_stream", "Total number of watch streams.", streams as f64),
        ("watcher", "Total number of watchers.", store.watchers() as f64),
        (
            "slow_watcher",
            "Total number of unsynced slow watchers: those with unsent events on a stream that has \
             been behind for 100 ms or more.",
            requests.watch_backlog.slow(view.now.monotonic) as f64,
        ),
        (
            "pending_events",
            "Total number of pending events to be sent. Only the next event of each watcher \
             counts, because the others stay in the history and are not queued.",
            requests.watch_backlog.waiting() as f64,
        ),
    ];
    for (name, help, value) in gauges {
        families.gauge(&format!("etcd_debugging_mvcc_{name}_total"), help, value);
    }
    let help = "Total number of events sent by this member.";
    families.counter("etcd_debugging_mvcc_events_total", help, requests.events.get());
}

fn leases(families: &mut Families, view: View<'_>) {
    let (counted, kept) = (view.replica.state().v3().statistics(), view.replica.leases_kept());
    let counters = [
        ("lease_granted", "The total number of granted leases.", counted.leases_granted),
        ("lease_revoked", "The total number of revoked leases.", counted.leases_revoked),
        ("lease_renewed", "The number of renewed leases seen by the leader.", kept.renewed),
        ("server_lease_expired", "The total number of expired leases.", kept.expired),
    ];
    for (name, help, count) in counters {
        families.counter(&format!("etcd_debugging_{name}_total"), help, count);
    }
    families.histogram(
        "etcd_debugging_lease_ttl_total",
        "Bucketed histogram of lease TTLs.",
        &view.statistics.requests.lease_times,
    );
}
