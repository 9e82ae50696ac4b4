//! The locks and leaderships that this member has granted lately.
//!
//! A repeated `Lock` or `Campaign` call rewrites its key, so that the cleanup of an earlier, failed call
//! cannot delete it. That write is skipped if the earlier call is known to have succeeded.

use std::collections::BTreeSet;

/// Older grants are forgotten. If such a holder repeats its call, that only costs one more write.
const GRANTS_MAX: usize = 4_096;

/// The mod revisions of the lock and election keys that were written by successful calls.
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
