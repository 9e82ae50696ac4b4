//! Generates `docs/reference/metrics.md` from a scrape and from the list of etcd's metrics.

use std::collections::{BTreeMap, BTreeSet};

use super::generated_page;
use super::scrape::{Family, families};

const ETCD_METRICS: &str = include_str!("etcd_metrics.txt");

const INTRODUCTION: &str = "\
[Monitoring](../monitoring.md) explains how to scrape `/metrics`, which needs no login. Labels are in braces.
A metric with labels can be missing until its first event. For example, `etcd_debugging_server_alarms` exists only
while an alarm is active. `grpc_server_handling_seconds` needs `--metrics=extensive`, as in etcd.
";

const OWN: &str = "\
The label `step` is the type of work in the event loop: `members` (peer traffic and completed disk work),
`tick` (timers and new connections), `client` (one client connection), `flush` (applying entries and serving reads) or `actions` (output and requests to
the disk threads).

";

const SHARED: &str = "\
These have the same names as in etcd 3.7.4. Some [move differently](../compatibility.md#metrics).

";

const CONSTANT: &str = "These exist so that dashboards find them, but they never change.\n\n";

const EARLIER: &str = "\
etcd 3.7.4 no longer has these. They count v2 requests, or are older names of the metrics above. Only a v2 proxy
(`--proxy`) exports `etcd_proxy_*`, and it exports nothing else.

";

/// Why a metric of etcd is absent, by the start of its name.
const ABSENT: [(&[&str], &str); 9] = [
    (
        &["go_", "etcd_server_go_version", "promhttp_"],
        "Quorra is not written in Go. Only the `go_memstats_*` gauges above exist.",
    ),
    (&["etcd_grpc_proxy_"], "Quorra has no gRPC proxy."),
    (&["etcd_debugging_disk_backend_commit_"], "The data is not stored in a bbolt file."),
    (
        &["etcd_debugging_mvcc_db_compaction_", "etcd_debugging_mvcc_index_compaction_"],
        "Compaction runs in short steps between requests, and is not timed separately.",
    ),
    (
        &["etcd_debugging_server_watch_send_loop_", "etcd_debugging_snap_save_marshalling_"],
        "These time internal functions of etcd.",
    ),
    (
        &["etcd_network_snapshot_"],
        "Snapshot transfers are not counted. `etcd_server_snapshot_apply_in_progress_total` shows \
         a member that is applying one.",
    ),
    (
        &[
            "etcd_network_peer_received_failures_",
            "etcd_network_server_stream_failures_",
            "etcd_server_learner_promote_failures",
        ],
        "These failures are not counted separately. `etcd_network_disconnected_peers_total` \
         counts lost peers, and `grpc_server_handled_total` counts failed requests.",
    ),
    (&["process_network_"], "Use the `etcd_network_*_bytes_total` metrics."),
    (&["process_virtual_memory_max_"], "The limit that matters is `quorra_memory_limit_bytes`."),
];

/// The families whose name and help match, as a table.
fn table(matches: impl Fn(&str, &Family) -> bool) -> String {
    let mut table = String::from("Metric | Type | Description\n---|---|---\n");
    for (name, family) in families().iter().filter(|(name, family)| matches(name, family)) {
        let labels = Vec::from_iter(family.labels.iter().map(String::as_str)).join(",");
        let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
        table += &format!("`{name}{labels}` | {} | {}\n", family.kind, description(&family.help));
    }
    table
}

/// The help text without an opening that only repeats the type.
fn description(help: &str) -> String {
    const OPENINGS: [(&str, &str); 10] = [
        ("The total number of ", ""),
        ("Total number of ", ""),
        ("The current number of ", ""),
        ("The number of ", ""),
        ("Counter of ", ""),
        ("Bucketed histogram of ", ""),
        ("The latency distributions ", "latency "),
        ("The latency distribution ", "latency "),
        ("Whether or not ", "whether "),
        ("The ", ""),
    ];
    let short =
        OPENINGS.iter().find_map(|(long, short)| Some([short, help.strip_prefix(long)?].concat()));
    let (first, rest) = short.as_deref().unwrap_or(help).split_at(1);
    first.to_uppercase() + rest
}

fn code_list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let names: Vec<_> = names.into_iter().map(|name| format!("`{}`", name.as_ref())).collect();
    names.join(", ")
}

fn absent(of_etcd: &BTreeSet<&str>) -> String {
    let mut rows: BTreeMap<usize, BTreeSet<&str>> = BTreeMap::new();
    for &name in of_etcd.iter().filter(|name| !families().contains_key(**name)) {
        let row =
            ABSENT.iter().position(|(starts, _)| starts.iter().any(|it| name.starts_with(it)));
        let row =
            row.unwrap_or_else(|| panic!("{name} is absent, and ABSENT has no reason for it"));
        rows.entry(row).or_default().insert(if name.starts_with("go_") { "go_*" } else { name });
    }
    let rows =
        rows.iter().map(|(row, names)| format!("{} | {}\n", code_list(names), ABSENT[*row].1));
    format!("Metrics | Reason\n---|---\n{}", rows.collect::<String>())
}

#[test]
fn the_reference_page_is_current() {
    let of_etcd: BTreeSet<_> = ETCD_METRICS.lines().filter(|it| !it.starts_with('#')).collect();
    let is_own = |name: &str| name.starts_with("quorra_");
    let is_constant =
        |it: &Family| it.help.contains("Always 0") || it.help.contains("Always empty");
    let body = format!(
        "{INTRODUCTION}\n\
         ## Quorra's own metrics\n\n\
         {OWN}{}\n\
         ## etcd's metrics\n\n\
         {SHARED}{}\n\
         ## etcd's metrics that are constant\n\n\
         {CONSTANT}{}\n\
         ## etcd's metrics that are absent\n\n\
         {}\n\
         ## Metrics of earlier etcd versions\n\n\
         {EARLIER}{}",
        table(|name, _| is_own(name)),
        table(|name, family| of_etcd.contains(name) && !is_constant(family)),
        table(|name, family| of_etcd.contains(name) && is_constant(family)),
        absent(&of_etcd),
        table(|name, _| !of_etcd.contains(name) && !is_own(name)),
    );
    let source = "a member's /metrics by server/tests/end_to_end/reference/metrics.rs";
    generated_page::assert_current("metrics.md", "Metrics reference", source, &body);
}
