//! Recognizes the retries of a refused call, so that each refusal can be delayed by the call's age. Confusing
//! two calls is harmless: it changes only that delay.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use quorra_core::limits;
use quorra_core::time::{Duration, Instant};

/// A call that is not retried here this soon after its refusal is assumed to have gone to another member.
const RETURN_TIME: Duration = Duration::from_millis(500);

/// What all attempts of one call have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    connection: u64,
    fingerprint: u64,
}

impl Key {
    pub(crate) fn new(
        connection: u64,
        method: usize,
        body: &[u8],
        deadline: Option<Instant>,
    ) -> Self {
        let mut hasher = DefaultHasher::new();
        (method, body, deadline.map(|it| it.since(Instant(0)).as_secs())).hash(&mut hasher);
        Self { connection, fingerprint: hasher.finish() }
    }
}

#[derive(Debug)]
struct Attempts {
    first: Instant,
    forget_at: Instant,
}

/// The calls that were refused lately.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    calls: BTreeMap<Key, Attempts>,
    sweep_at: Instant,
}

impl Retries {
    /// Records an attempt, and returns how long to delay its refusal. `of_age` computes that delay from the
    /// time since the call's first attempt. None if too many calls are recorded.
    pub(crate) fn pause(
        &mut self,
        now: Instant,
        call: Key,
        of_age: impl FnOnce(Duration) -> Duration,
    ) -> Option<Duration> {
        if self.sweep_at <= now {
            self.sweep_at = now + RETURN_TIME;
            self.calls.retain(|_, it| now < it.forget_at);
        }
        let known = self.calls.remove(&call).filter(|it| now < it.forget_at);
        if self.calls.len() >= limits::REQUESTS_PENDING_MAX {
            return None;
        }
        let first = known.map_or(now, |it| it.first);
        let pause = of_age(now.since(first));
        self.calls.insert(call, Attempts { first, forget_at: now + pause + RETURN_TIME });
        Some(pause)
    }
}
