//! The request metrics of the APIs.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use quorra_core::time::Duration;

use super::histogram::{Histogram, doubling};
use super::watch_backlog::WatchBacklog;
use crate::grpc::Code;
use crate::trace::Tracer;

/// A monotonic counter that can be updated through a shared reference.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counter(Cell<u64>);

// A panic cannot leave a single number inconsistent.
impl std::panic::RefUnwindSafe for Counter {}

impl Counter {
    /// Adds one.
    pub fn count(&self) {
        self.add(1);
    }

    /// Adds `count`.
    pub fn add(&self, count: u64) {
        self.0.set(self.0.get() + count);
    }

    /// The current value.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.get()
    }
}

/// An upper bound on the number of v3 methods.
pub const METHODS_MAX: usize = 80;

/// All request metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requests {
    /// `/health` was asked and the member was healthy.
    pub healthy: Counter,
    /// `/health` was asked and the member was not healthy.
    pub unhealthy: Counter,
    /// Watches of v2 keys.
    pub watches: Counter,
    /// Requests for v2 keys by [`KeysMethod`].
    pub keys: [KeysCount; 6],
    /// The v3 calls, indexed like the list of methods.
    pub calls: Vec<Calls>,
    /// The v3 calls by client API version.
    pub versions: Versions,
    /// The results of the `/livez` and `/readyz` checks, indexed by check.
    pub probes: [Probe; 8],
    /// The scanning work of the diagnostics and HTTP APIs, measured in visited keys.
    pub looked: Counter,
    /// Limits the open streams of the `quorra.Insight` service: each holds a clone, so the reference count
    /// tracks their number.
    pub insight_streams: Rc<()>,
    /// The latency of v2 and v3 writes since the last sample.
    pub changes: Histogram,
    /// The latency of failed and of successful range requests, in that order.
    pub ranges: [Histogram; 2],
    /// How long `Hash` and `HashKV` took.
    pub hashes: [Histogram; 2],
    /// How long snapshots took.
    pub snapshots: Histogram,
    /// The TTLs of granted leases.
    pub lease_times: Histogram,
    /// Events sent to v3 watches.
    pub events: Counter,
    /// The watches with unsent events.
    pub watch_backlog: WatchBacklog,
    /// The size of all v3 request messages.
    pub received_bytes: Counter,
    /// The size of all v3 response messages. It is in an `Rc`, so that a body that is encoded while it is
    /// sent can add its own bytes.
    pub sent_bytes: Rc<Counter>,
    /// None unless calls are traced.
    pub tracer: Option<Tracer>,
}

impl Default for Requests {
    fn default() -> Self {
        Self {
            healthy: Counter::default(),
            unhealthy: Counter::default(),
            watches: Counter::default(),
            keys: std::array::from_fn(|_| KeysCount::default()),
            insight_streams: Rc::default(),
            calls: vec![Calls::default(); METHODS_MAX],
            versions: Versions::default(),
            probes: std::array::from_fn(|_| Probe::default()),
            looked: Counter::default(),
            changes: Histogram::of_operations(),
            ranges: std::array::from_fn(|_| Histogram::of_operations()),
            hashes: std::array::from_fn(|_| Histogram::of_hashing()),
            snapshots: Histogram::of_snapshots(),
            lease_times: Histogram::of_leases(),
            events: Counter::default(),
            watch_backlog: WatchBacklog::default(),
            received_bytes: Counter::default(),
            sent_bytes: Rc::default(),
            tracer: None,
        }
    }
}

/// The results of one health check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probe {
    /// The number of failures and of successes, in that order.
    pub found: [Counter; 2],
    /// Whether the last run succeeded.
    pub is_well: Cell<bool>,
}

impl Probe {
    /// Records the result of one run.
    pub fn count(&self, is_well: bool) {
        self.found[usize::from(is_well)].count();
        self.is_well.set(is_well);
    }
}

/// The limit on distinct version labels. Further versions are counted as `other`.
const VERSIONS_MAX: usize = 16;
/// The length limit of a version label.
const VERSION_BYTES_MAX: usize = 16;

/// Calls of v3 by the version that their clients speak (`client-api-version`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions(RefCell<Vec<(Box<str>, [Counter; 2])>>);

impl Versions {
    /// Counts a unary call or a stream from a client of this version.
    pub fn count(&self, version: &str, is_stream: bool) {
        let mut known = self.0.borrow_mut();
        let place = known.iter().position(|(name, _)| **name == *version).unwrap_or_else(|| {
            let is_odd = known.len() >= VERSIONS_MAX || version.len() > VERSION_BYTES_MAX;
            let name = if is_odd { "other" } else { version };
            known.iter().position(|(known, _)| **known == *name).unwrap_or_else(|| {
                known.push((name.into(), Default::default()));
                known.len() - 1
            })
        });
        known[place].1[usize::from(is_stream)].count();
    }

    /// Each client version, with its numbers of unary calls and of streams.
    #[must_use]
    pub fn all(&self) -> Vec<(String, [u64; 2])> {
        let known = self.0.borrow();
        let told = |(name, counts): &(Box<str>, [Counter; 2])| {
            (name.to_string(), [counts[0].get(), counts[1].get()])
        };
        known.iter().map(told).collect()
    }
}

/// The method labels of etcd's metrics for v2 keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are HTTP's")]
pub enum KeysMethod {
    Get,
    /// GET with `quorum=true`.
    QuorumGet,
    Head,
    Put,
    Post,
    Delete,
}

impl KeysMethod {
    /// The labels, in the order of the variants.
    pub const NAMES: [&'static str; 6] = ["GET", "QGET", "HEAD", "PUT", "POST", "DELETE"];
}

/// The HTTP statuses that count as failed requests for keys.
pub const REFUSALS: [u16; 6] = [400, 401, 403, 404, 412, 500];

/// 500 us to 2 s (etcd).
static KEYS: [u64; 13] = doubling(500_000);

/// The requests for v2 keys with one method. As in etcd, malformed requests are not counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeysCount {
    /// The number of requests received.
    pub received: Counter,
    /// The number of failed requests for each status, indexed like [`REFUSALS`].
    pub refused: [Counter; 6],
    /// The latency of successful requests, except watches.
    pub successful: Histogram,
}

impl Default for KeysCount {
    fn default() -> Self {
        Self {
            received: Counter::default(),
            refused: std::array::from_fn(|_| Counter::default()),
            successful: Histogram::new(&KEYS),
        }
    }
}

impl KeysCount {
    /// Records a response's status and latency.
    pub fn answered(&self, status: u16, took: Duration) {
        match REFUSALS.iter().position(|refusal| *refusal == status) {
            Some(place) => self.refused[place].count(),
            None => self.successful.count(took),
        }
    }
}

/// 5 ms to 10 s, the default buckets of Prometheus.
static CALLS: [u64; 11] = [
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
];

/// Calls of one method of v3, over gRPC and the gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Calls {
    /// Started calls.
    pub started: Counter,
    /// Received messages.
    pub received: Counter,
    /// Sent messages.
    pub sent: Counter,
    /// Completed calls, by gRPC status code.
    pub handled: [Counter; 17],
    /// The duration of completed calls.
    pub took: Histogram,
    /// The duration of failed and of successful calls, in that order.
    pub outcomes: [Histogram; 2],
}

impl Default for Calls {
    fn default() -> Self {
        Self {
            started: Counter::default(),
            received: Counter::default(),
            sent: Counter::default(),
            handled: std::array::from_fn(|_| Counter::default()),
            took: Histogram::new(&CALLS),
            outcomes: std::array::from_fn(|_| Histogram::of_disk()),
        }
    }
}

impl Calls {
    /// Counts a new call and its first message.
    pub fn begun(&self) {
        self.started.count();
        self.received.count();
    }

    /// Records the completion of a unary call, and counts its response if it succeeded.
    pub fn ended(&self, code: Code, took: Duration) {
        if code == Code::Ok {
            self.sent.count();
        }
        self.closed(code, took);
    }

    /// Records the completion of a call whose messages are counted separately.
    pub(crate) fn closed(&self, code: Code, took: Duration) {
        self.handled[code as usize].count();
        self.took.count(took);
        self.outcomes[usize::from(code == Code::Ok)].count(took);
    }
}
