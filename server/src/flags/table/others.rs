//! The flags of etcd's that do not work here, with the reason.
//!
//! Each default is that of the latest etcd release that has the flag.

use super::Kind;
use super::Kind::{Bool, Duration, Ignored, Number, OneOf, Text};

const COMPARISON: &str = "members compare their state hashes continuously";
const V3_DISCOVERY: &str = "discovery does not keep an idle connection open";
const V2_ON_V3: &str = "the v2 API has its own store, so v2 clients would not find the keys that \
    etcd kept for them in the v3 store. Remove this setting, use --enable-v2, and copy those keys";

/// Name, kind, default, reason: only the default is accepted, for that reason.
#[rustfmt::skip]
pub(super) const REFUSED: &[(&str, Kind, &str, &str)] = &[
    ("experimental-enable-v2v3", Text, "", V2_ON_V3),
];

const BBOLT: &str = "the data is not stored in a bbolt file";
const CHECKSUMS: &str = "the checksums of all data on disk are verified at every start";
const FILES: &str = "old WAL and snapshot files are deleted as soon as they are no longer needed";
const LOG_FLAG: &str = "there is one log level for all packages, set by --log-level";
const OLD: &str = "it is a flag of etcd 0.4 or of etcd's tests, which etcd ignores too";
const SCHEDULING: &str = "compaction runs in short steps between requests";
const PEER_SILENCE: &str = "a peer connection always times out after 5 seconds without traffic";
const DOWNGRADE: &str = "the leader checks the cluster version continuously";
const MLOCK: &str = "memory is not locked, so it can be swapped out";
const CATCH_UP: &str = "--snapshot-count sets how many entries are kept for slow followers";

/// Name, kind, default, reason: any value is accepted, with a warning that it has no effect.
#[rustfmt::skip]
pub(super) const MOOT: &[(&str, Kind, &str, &str)] = &[
    ("backend-batch-interval", Duration, "0", BBOLT),
    ("backend-batch-limit", Number, "0", BBOLT),
    ("backend-bbolt-freelist-type", Text, "map", BBOLT),
    ("bootstrap-defrag-threshold-megabytes", Number, "0", BBOLT),
    ("compact-hash-check-time", Duration, "1m", COMPARISON),
    ("compaction-batch-limit", Number, "1000", SCHEDULING),
    ("compaction-sleep-interval", Duration, "0", SCHEDULING),
    ("corrupt-check-time", Duration, "0s", COMPARISON),
    ("discovery-keepalive-time", Duration, "2s", V3_DISCOVERY),
    ("discovery-keepalive-timeout", Duration, "6s", V3_DISCOVERY),
    ("downgrade-check-time", Duration, "5s", DOWNGRADE),
    ("enable-pprof", Bool, "false", "there is no Go runtime to profile. Use perf instead"),
    ("experimental-backend-bbolt-freelist-type", Text, "array", BBOLT),
    ("experimental-bootstrap-defrag-threshold-megabytes", Number, "0", BBOLT),
    ("experimental-compact-hash-check-enabled", Bool, "false", COMPARISON),
    ("experimental-compact-hash-check-time", Duration, "1m", COMPARISON),
    ("experimental-compaction-batch-limit", Number, "1000", SCHEDULING),
    ("experimental-compaction-sleep-interval", Duration, "0", SCHEDULING),
    ("experimental-corrupt-check-time", Duration, "0s", COMPARISON),
    ("experimental-downgrade-check-time", Duration, "5s", DOWNGRADE),
    ("experimental-initial-corrupt-check", Bool, "false", CHECKSUMS),
    ("experimental-memory-mlock", Bool, "false", MLOCK),
    ("experimental-snapshot-catchup-entries", Number, "5000", CATCH_UP),
    ("experimental-stop-grpc-service-on-defrag", Bool, "false", "defragmentation does not block requests"),
    ("experimental-txn-mode-write-with-shared-buffer", Bool, "true", BBOLT),
    ("log-package-levels", Text, "", LOG_FLAG),
    ("logger", OneOf(&["capnslog", "zap"]), "zap", "log lines always have the format of zap"),
    ("max-snapshots", Number, "5", FILES),
    ("max-wals", Number, "5", FILES),
    ("memory-mlock", Bool, "false", MLOCK),
    ("raft-read-timeout", Duration, "5s", PEER_SILENCE),
    ("raft-write-timeout", Duration, "5s", PEER_SILENCE),
    ("snapshot-catchup-entries", Number, "5000", CATCH_UP),
    ("socket-reuse-address", Bool, "false", "SO_REUSEADDR is always set"),
    ("v2-deprecation", Text, "write-only",
        "v2 data is always kept. To stop serving the v2 API, set --enable-v2=false"),
    ("cluster-active-size", Ignored, "", OLD),
    ("cluster-remove-delay", Ignored, "", OLD),
    ("cluster-sync-interval", Ignored, "", OLD),
    ("config", Ignored, "", OLD),
    ("force", Ignored, "false", OLD),
    ("max-result-buffer", Ignored, "", OLD),
    ("max-retry-attempts", Ignored, "", OLD),
    ("peer-election-timeout", Ignored, "", OLD),
    ("peer-heartbeat-interval", Ignored, "", OLD),
    ("retry-interval", Ignored, "", OLD),
    ("snapshot", Ignored, "false", OLD),
    ("v", Ignored, "false", OLD),
    ("vv", Ignored, "false", OLD),
    ("test.coverprofile", Ignored, "", OLD),
    ("test.outputdir", Ignored, "", OLD),
];
