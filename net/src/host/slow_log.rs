//! Log lines for slow requests, with etcd's messages and field names.

use quorra_core::time::{Duration, Instant};

use super::accesses::Operation;
use super::identity::Client;
use super::{Level, LogEvent};

/// How much of a key is logged. It is copied, because a reference would keep the whole request alive.
const KEY_BYTES_MAX: usize = 95;
/// The least duration that a request is assumed to take. The clock is read once in each event-loop iteration,
/// so a fast request would otherwise take zero time.
const TIME_MIN: Duration = Duration::from_micros(1);

/// The durations at which a request is logged as slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowThresholds {
    /// `--warning-unary-request-duration`: from the request to its response.
    pub request: Duration,
    /// `--warning-apply-duration`: the part of it that was spent in the store.
    pub apply: Duration,
}

/// What every call keeps in case it turns out to be slow. It takes no allocation.
#[derive(Debug)]
pub(super) struct Timing {
    /// When the request began. Set to the far future while a rate limit delays it, because that time does not
    /// count.
    pub(super) since: Instant,
    /// When the store began the request, if it needs several event-loop iterations for it.
    pub(super) sliced_since: Option<Instant>,
    /// The operation to log, with `key` and `end`. Of several operations, it is the first that covers a range
    /// of keys, or the very first if none does.
    operation: &'static str,
    key: Excerpt,
    end: Excerpt,
    /// It reads or writes a v2 key.
    pub(super) is_v2: bool,
}

#[derive(Debug)]
struct Excerpt([u8; KEY_BYTES_MAX], u8);

impl Excerpt {
    const EMPTY: Self = Self([0; KEY_BYTES_MAX], 0);

    fn set(&mut self, key: &[u8]) {
        let length = key.len().min(KEY_BYTES_MAX);
        self.0[..length].copy_from_slice(&key[..length]);
        self.1 = length as u8;
    }

    fn get(&self) -> &[u8] {
        &self.0[..self.1.into()]
    }
}

impl Timing {
    pub(super) fn new(since: Instant) -> Self {
        Self {
            since,
            sliced_since: None,
            operation: "",
            key: Excerpt::EMPTY,
            end: Excerpt::EMPTY,
            is_v2: false,
        }
    }

    pub(super) fn note(&mut self, operation: Operation<'_>) {
        let (key, end) = operation.bounds();
        if self.operation.is_empty() || self.end.get().is_empty() && !end.is_empty() {
            self.operation = operation.name();
            self.is_v2 = matches!(operation, Operation::V2Get(_) | Operation::V2Write(_));
            self.key.set(key);
            self.end.set(end);
        }
    }

    fn content(&self) -> String {
        let text = |name: &str, key: &Excerpt| match key.get() {
            [] => String::new(),
            key => format!(" {name}:{:?}", String::from_utf8_lossy(key)),
        };
        format!("{}{}{}", self.operation, text("key", &self.key), text("range_end", &self.end))
    }
}

impl SlowThresholds {
    /// The request's total time, and its time in the store. Each is None if it is below its threshold.
    pub(super) fn exceeded(self, now: Instant, timing: &Timing) -> [Option<Duration>; 2] {
        let over = |since, most| Some(now.since(since).max(TIME_MIN)).filter(|took| *took >= most);
        [over(timing.since, self.request), over(timing.sliced_since.unwrap_or(now), self.apply)]
    }

    pub(super) fn events(
        self,
        [request, apply]: [Option<Duration>; 2],
        timing: &Timing,
        method: &str,
        client: Client<'_>,
    ) -> impl Iterator<Item = LogEvent> + use<> {
        let event = |message| {
            let event = LogEvent::new(Level::Warn, message).with("identity", client.identity);
            event.with("remote", client.address).with("response type", method)
        };
        let request = request.map(|took| {
            event("request stats")
                .with("time spent", format!("{took:?}"))
                .with("request content", timing.content())
        });
        let apply = apply.map(|took| {
            event("apply request took too long")
                .with("took", format!("{took:?}"))
                .with("expected-duration", format!("{:?}", self.apply))
                .with("request", timing.content())
        });
        request.into_iter().chain(apply)
    }
}
