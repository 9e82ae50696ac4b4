//! The locks and leaderships that this member has granted lately.

use std::collections::BTreeSet;

/// Older grants are forgotten. That costs a holder that repeats its call one more revision.
const GRANTS_MAX: usize = 4_096;

/// The mod revisions of queue keys whose calls succeeded, and so will never delete them.
#[derive(Debug, Default)]
pub(crate) struct Grants(BTreeSet<i64>);

impl Grants {
    pub(crate) fn insert(&mut self, revision: i64) {
        self.0.insert(revision);
        if self.0.len() > GRANTS_MAX {
            self.0.pop_first();
        }
    }

    pub(crate) fn contains(&self, revision: i64) -> bool {
        self.0.contains(&revision)
    }
}
