//! What the two APIs count of their requests.

use quorra_core::store::v2::Tally;

use super::families::Families;
use crate::api::{View, health, v3};
use crate::grpc::Code;
use crate::statistics::{KeysMethod, REFUSALS};

/// An apply that takes more seconds than this is slow, as in etcd.
const SLOW_APPLY: f64 = 0.1;
/// The method that makes a voter of a learner.
const PROMOTE: &str = "MemberPromote";

pub(super) fn put(families: &mut Families, view: View<'_>) {
    operations(families, view);
    probes(families, view);
    store(families, view);
    keys(families, view);
    calls(families, view);
}

/// The apply latencies, request latencies and request counts.
fn operations(families: &mut Families, view: View<'_>) {
    let carried_out = &view.statistics.operations;
    let truth = |is_true| if is_true { "true" } else { "false" };
    let labels: Vec<_> = carried_out
        .keys()
        .map(|(name, succeeded)| [("version", "v3"), ("op", *name), ("success", truth(*succeeded))])
        .collect();
    families.histograms(
        "etcd_server_apply_duration_seconds",
        "The latency distributions of v3 apply called by backend. An apply that completes within \
         one event-loop iteration is recorded as 0.",
        labels.iter().map(|labels| &labels[..]).zip(carried_out.values()),
    );
    let slow = carried_out.values().map(|took| took.above(SLOW_APPLY)).sum();
    let help = "The total number of slow apply requests (likely overloaded from slow disk).";
    families.counter("etcd_server_slow_apply_total", help, slow);
    let requests = &view.statistics.requests;
    families.histograms(
        "etcd_server_range_duration_seconds",
        "The latency distributions of range requests.",
        [false, true].iter().zip(&requests.ranges).map(|(succeeded, took)| {
            (
                if *succeeded { &[("success", "true")][..] } else { &[("success", "false")][..] },
                took,
            )
        }),
    );
    let asked: Vec<_> = v3::methods()
        .zip(&requests.calls)
        .filter_map(|((service, name, _), calls)| Some((timed_as(service, name)?, calls)))
        .flat_map(|(name, calls)| {
            let labels = |succeeded| [("type", name), ("success", truth(succeeded))];
            [(labels(false), &calls.outcomes[0]), (labels(true), &calls.outcomes[1])]
        })
        .collect();
    families.histograms(
        "etcd_server_request_duration_seconds",
        "The latency distributions of v3 requests, from arrival to response.",
        asked.iter().map(|(labels, took)| (&labels[..], *took)),
    );
    let versions = requests.versions.all();
    let clients: Vec<_> = versions
        .iter()
        .flat_map(|(version, [calls, streams])| {
            let labels = |kind| [("type", kind), ("client_api_version", version.as_str())];
            [(labels("unary"), *calls), (labels("stream"), *streams)]
        })
        .collect();
    families.counters(
        "etcd_server_client_requests_total",
        "The total number of client requests per client version.",
        clients.iter().map(|(labels, count)| (&labels[..], *count)),
    );
    let promotions = v3::methods().zip(&requests.calls).find(|((_, name, _), _)| *name == PROMOTE);
    let promoted = promotions.map_or(0, |(_, calls)| calls.handled[Code::Ok as usize].get());
    let help = "The total number of successful learner promotions while this member is leader.";
    families.counter("etcd_server_learner_promote_successes", help, promoted);
}

/// The results of health probes. Checks that never ran are omitted.
fn probes(families: &mut Families, view: View<'_>) {
    let probes = &view.statistics.requests.probes;
    let seen: Vec<_> = health::checks()
        .map(|(probe, check, place)| (probe, check, &probes[place]))
        .filter(|(_, _, probe)| probe.found.iter().any(|count| count.get() > 0))
        .collect();
    let labels: Vec<_> =
        seen.iter().map(|(probe, check, _)| [("type", *probe), ("name", *check)]).collect();
    families.gauges(
        "etcd_server_healthcheck",
        "The result of each kind of healthcheck.",
        labels
            .iter()
            .zip(&seen)
            .map(|(labels, (_, _, probe))| (&labels[..], f64::from(u8::from(probe.is_well.get())))),
    );
    let counts: Vec<_> = seen
        .iter()
        .flat_map(|(kind, name, probe)| {
            let labels = |status| [("type", *kind), ("name", *name), ("status", status)];
            [(labels("error"), probe.found[0].get()), (labels("success"), probe.found[1].get())]
        })
        .collect();
    families.counters(
        "etcd_server_healthchecks_total",
        "The total number of each kind of healthcheck.",
        counts.iter().map(|(labels, count)| (&labels[..], *count)),
    );
}

/// The v2 store's counters.
fn store(families: &mut Families, view: View<'_>) {
    let store = view.replica.state().v2().statistics();
    let reads = [("get", store.gets)];
    let writes = [
        ("set", store.sets),
        ("create", store.creates),
        ("update", store.updates),
        ("delete", store.deletes),
        ("compareAndSwap", store.compare_and_swaps),
        ("compareAndDelete", store.compare_and_deletes),
    ];
    let kinds: [(&str, &[(&str, Tally)]); 2] = [("read", &reads), ("write", &writes)];
    for (kind, tallies) in kinds {
        let labels: Vec<_> =
            tallies.iter().map(|(action, tally)| ([("action", *action)], *tally)).collect();
        families.counters(
            &format!("etcd_debugging_store_{kind}s_total"),
            &format!("Total number of {kind}s action by actions."),
            labels.iter().map(|(labels, tally)| (&labels[..], tally.success + tally.fail)),
        );
        families.counters(
            &format!("etcd_debugging_store_{kind}s_failed_total"),
            &format!("Failed {kind} actions by actions."),
            labels.iter().map(|(labels, tally)| (&labels[..], tally.fail)),
        );
    }
    let help = "Total number of expired keys.";
    families.counter("etcd_debugging_store_expires_total", help, store.expirations);
    let help = "Count of currently active watchers.";
    families.gauge("etcd_debugging_store_watchers", help, store.watchers as f64);
    let help = "Total number of incoming watch requests (new or reestablished).";
    let watches = view.statistics.requests.watches.get();
    families.counter("etcd_debugging_store_watch_requests_total", help, watches);
}

/// Requests for v2 keys.
fn keys(families: &mut Families, view: View<'_>) {
    let keys = &view.statistics.requests.keys;
    let methods: Vec<_> = KeysMethod::NAMES.iter().map(|name| [("method", *name)]).collect();
    let series = || methods.iter().map(|labels| &labels[..]).zip(keys);
    families.counters(
        "etcd_http_received_total",
        "Counter of requests received into the system (successfully parsed and authd).",
        series().map(|(labels, keys)| (labels, keys.received.get())),
    );
    families.histograms(
        "etcd_http_successful_duration_seconds",
        "Bucketed histogram of processing time (s) of successfully handled requests \
         (non-watches), by method (GET/PUT etc.).",
        series().map(|(labels, keys)| (labels, &keys.successful)),
    );
    let codes = REFUSALS.map(|status| status.to_string());
    let refused: Vec<_> = KeysMethod::NAMES
        .iter()
        .zip(keys)
        .flat_map(|(method, keys)| {
            codes.iter().zip(&keys.refused).map(move |(code, counter)| {
                ([("method", *method), ("code", code.as_str())], counter.get())
            })
        })
        .collect();
    families.counters(
        "etcd_http_failed_total",
        "Counter of handle failures of requests (non-watches), by method (GET/PUT etc.) and code \
         (400, 500 etc.).",
        refused.iter().map(|(labels, count)| (&labels[..], *count)),
    );
}

/// Calls of v3.
fn calls(families: &mut Families, view: View<'_>) {
    let calls = &view.statistics.requests.calls;
    let methods: Vec<_> = v3::methods()
        .map(|(service, method, kind)| {
            [("grpc_type", kind), ("grpc_service", service), ("grpc_method", method)]
        })
        .collect();
    let series = || methods.iter().map(|labels| &labels[..]).zip(calls);
    families.counters(
        "grpc_server_started_total",
        "Total number of RPCs started on the server.",
        series().map(|(labels, calls)| (labels, calls.started.get())),
    );
    families.counters(
        "grpc_server_msg_received_total",
        "Total number of RPC stream messages received on the server.",
        series().map(|(labels, calls)| (labels, calls.received.get())),
    );
    families.counters(
        "grpc_server_msg_sent_total",
        "Total number of gRPC stream messages sent by the server.",
        series().map(|(labels, calls)| (labels, calls.sent.get())),
    );
    let handled: Vec<_> = methods
        .iter()
        .zip(calls)
        .flat_map(|([kind, service, method], calls)| {
            Code::NAMES.iter().zip(&calls.handled).map(move |(code, counter)| {
                ([*kind, *service, *method, ("grpc_code", *code)], counter.get())
            })
        })
        .collect();
    families.counters(
        "grpc_server_handled_total",
        "Total number of RPCs completed on the server, regardless of success or failure.",
        handled.iter().map(|(labels, count)| (&labels[..], *count)),
    );
    if view.options.extensive_metrics {
        families.histograms(
            "grpc_server_handling_seconds",
            "Histogram of response latency (seconds) of gRPC that had been application-level \
             handled by the server.",
            series().map(|(labels, calls)| (labels, &calls.took)),
        );
    }
}

/// Under which name etcd times the requests of a method; none if it does not.
fn timed_as(service: &str, method: &'static str) -> Option<&'static str> {
    match (service, method) {
        ("etcdserverpb.KV", "Compact") => Some("Compaction"),
        ("etcdserverpb.KV", "RangeStream") => None,
        ("etcdserverpb.KV", _) | ("etcdserverpb.Lease", "LeaseGrant" | "LeaseRevoke") => {
            Some(method)
        }
        _ => None,
    }
}
