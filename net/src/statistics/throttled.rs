//! Counts the requests that per-client limits (`quorractl limit`) have delayed or refused.

use std::collections::BTreeMap;

use quorra_core::time::Instant;

/// The counts by limit and in total. Each `(u64, u64)` is the number of delayed requests and of refused ones.
/// A request can be both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Throttled {
    by_limit: BTreeMap<Box<str>, Counts>,
    pub(crate) total: (u64, u64),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Counts {
    delayed: u64,
    refused: u64,
    /// When the limit last delayed or refused a request.
    last: Instant,
}

impl Throttled {
    pub(crate) fn count_delay(&mut self, now: Instant, limit: &str) {
        self.touch(now, limit).delayed += 1;
        self.total.0 += 1;
    }

    pub(crate) fn count_refusal(&mut self, now: Instant, limit: &str) {
        self.touch(now, limit).refused += 1;
        self.total.1 += 1;
    }

    fn touch(&mut self, now: Instant, limit: &str) -> &mut Counts {
        let counts = self.by_limit.entry(limit.into()).or_default();
        counts.last = now;
        counts
    }

    /// When a limit that still exists last delayed or refused a request.
    pub(crate) fn last(&self) -> Option<Instant> {
        self.by_limit.values().map(|it| it.last).max()
    }

    pub(crate) fn of(&self, limit: &str) -> (u64, u64) {
        self.by_limit.get(limit).map(|it| (it.delayed, it.refused)).unwrap_or_default()
    }

    /// Drops the counts of a limit that was changed or deleted.
    pub(crate) fn forget(&mut self, limit: &str) {
        self.by_limit.remove(limit);
    }
}
