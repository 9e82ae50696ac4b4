//! The flags of etcd's that do not work here, with the reason.
//!
//! The release that a default was taken from is the latest one that has the flag.

use super::Kind;
use super::Kind::{Bool, Duration, Number, OneOf, Text};

const COMPARISON: &str = "members compare their states by themselves all the time";
const V3_DISCOVERY: &str = "discovery asks anew each time: no connection has to be kept alive";
const V2_ON_V3: &str = "v2 has a store of its own; --enable-v2 is all it takes";

/// Name, kind, default, reason: only the default is accepted, for that reason.
#[rustfmt::skip]
pub(super) const REFUSED: &[(&str, Kind, &str, &str)] = &[
    ("experimental-enable-v2v3", Text, "", V2_ON_V3),
    ("socket-reuse-port", Bool, "false", "two members must not share an address"),
];

const BBOLT: &str = "the data is not in a bbolt file";
const CHECKSUMS: &str = "all that is on disk is checked by its checksums at each start";
const FILES: &str = "files go as soon as nobody needs them";
const LOG_FLAG: &str = "--log-level and --log-outputs are what there is";
const OLD: &str = "etcd itself has ignored it since 0.4";
const SCHEDULING: &str = "long work is done in slices between requests";
const SLOW: &str = "how long requests take is told by /metrics, not by the log";
const PEER_SILENCE: &str = "members find out about a silent connection within 5 s";
const DOWNGRADE: &str = "the leader sees to the version of the cluster at all times";

/// How far etcd has gone with giving up v2.
const V2_STAGES: &[&str] =
    &["", "not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"];

/// Name, kind, default, reason: any value is accepted, with a warning that it has no effect.
#[rustfmt::skip]
pub(super) const MOOT: &[(&str, Kind, &str, &str)] = &[
    ("backend-batch-interval", Duration, "0", BBOLT),
    ("backend-batch-limit", Number, "0", BBOLT),
    ("backend-bbolt-freelist-type", OneOf(&["", "array", "map"]), "map", BBOLT),
    ("bootstrap-defrag-threshold-megabytes", Number, "0", BBOLT),
    ("compact-hash-check-time", Duration, "1m", COMPARISON),
    ("compaction-batch-limit", Number, "1000", SCHEDULING),
    ("compaction-sleep-interval", Duration, "0", SCHEDULING),
    ("corrupt-check-time", Duration, "0s", COMPARISON),
    ("discovery-keepalive-time", Duration, "2s", V3_DISCOVERY),
    ("discovery-keepalive-timeout", Duration, "6s", V3_DISCOVERY),
    ("downgrade-check-time", Duration, "5s", DOWNGRADE),
    ("enable-pprof", Bool, "false", "there is no Go runtime to profile; use perf"),
    ("experimental-backend-bbolt-freelist-type", OneOf(&["", "array", "map"]), "array", BBOLT),
    ("experimental-bootstrap-defrag-threshold-megabytes", Number, "0", BBOLT),
    ("experimental-compact-hash-check-enabled", Bool, "false", COMPARISON),
    ("experimental-compact-hash-check-time", Duration, "1m", COMPARISON),
    ("experimental-compaction-batch-limit", Number, "1000", SCHEDULING),
    ("experimental-compaction-sleep-interval", Duration, "0", SCHEDULING),
    ("experimental-corrupt-check-time", Duration, "0s", COMPARISON),
    ("experimental-downgrade-check-time", Duration, "5s", DOWNGRADE),
    ("experimental-initial-corrupt-check", Bool, "false", CHECKSUMS),
    ("experimental-memory-mlock", Bool, "false", "the memory of a member may be swapped"),
    ("experimental-snapshot-catchup-entries", Number, "5000", "--snapshot-count is what is kept"),
    ("experimental-stop-grpc-service-on-defrag", Bool, "false", "nothing has to be defragmented"),
    ("experimental-txn-mode-write-with-shared-buffer", Bool, "true", BBOLT),
    ("experimental-warning-apply-duration", Duration, "100ms", SLOW),
    ("experimental-warning-unary-request-duration", Duration, "300ms", SLOW),
    ("initial-election-tick-advance", Bool, "true",
        "a member that starts waits for a whole election timeout"),
    ("log-package-levels", Text, "", LOG_FLAG),
    ("logger", OneOf(&["capnslog", "zap"]), "zap", "lines are always those of zap"),
    ("max-snapshots", Number, "5", FILES),
    ("max-wals", Number, "5", FILES),
    ("memory-mlock", Bool, "false", "the memory of a member may be swapped"),
    ("raft-read-timeout", Duration, "5s", PEER_SILENCE),
    ("raft-write-timeout", Duration, "5s", PEER_SILENCE),
    ("snapshot-catchup-entries", Number, "5000", "--snapshot-count is what is kept"),
    ("socket-reuse-address", Bool, "false", "addresses are always reused"),
    ("v2-deprecation", OneOf(V2_STAGES), "write-only",
        "v2 stays; --enable-v2=false stops serving it"),
    ("warning-apply-duration", Duration, "100ms", SLOW),
    ("warning-unary-request-duration", Duration, "300ms", SLOW),
    ("cluster-active-size", Text, "", OLD),
    ("cluster-remove-delay", Text, "", OLD),
    ("cluster-sync-interval", Text, "", OLD),
    ("config", Text, "", OLD),
    ("force", Bool, "false", OLD),
    ("max-result-buffer", Text, "", OLD),
    ("max-retry-attempts", Text, "", OLD),
    ("peer-election-timeout", Text, "", OLD),
    ("peer-heartbeat-interval", Text, "", OLD),
    ("retry-interval", Text, "", OLD),
    ("snapshot", Bool, "false", OLD),
    ("v", Bool, "false", OLD),
    ("vv", Bool, "false", OLD),
    ("test.coverprofile", Text, "", OLD),
    ("test.outputdir", Text, "", OLD),
];
