//! How many requests the limits of clients have delayed and refused.

use std::collections::BTreeMap;

/// Each pair counts the delayed requests and the refused ones. A request can be both.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Throttled {
    by_limit: BTreeMap<Box<str>, (u64, u64)>,
    pub(crate) total: (u64, u64),
}

impl Throttled {
    pub(crate) fn count_delay(&mut self, limit: &str) {
        self.by_limit.entry(limit.into()).or_default().0 += 1;
        self.total.0 += 1;
    }

    pub(crate) fn count_refusal(&mut self, limit: &str) {
        self.by_limit.entry(limit.into()).or_default().1 += 1;
        self.total.1 += 1;
    }

    pub(crate) fn of(&self, limit: &str) -> (u64, u64) {
        self.by_limit.get(limit).copied().unwrap_or_default()
    }

    /// The limit was changed or deleted.
    pub(crate) fn forget(&mut self, limit: &str) {
        self.by_limit.remove(limit);
    }
}
