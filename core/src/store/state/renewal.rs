//! Turns a state from a backup into the first state of a new cluster.

use super::{Particulars, State};
use crate::store::membership::Membership;
use crate::store::v3;

impl State {
    /// Gives the state these members, and forgets what belonged to the old ones: their peer key,
    /// their alarms and a downgrade.
    pub fn renew_cluster(&mut self, membership: Membership) {
        let Particulars { stamp, auth, authors, level, is_v2_closed, live_import, .. } =
            core::mem::take(&mut self.particulars);
        let kept = Particulars {
            membership,
            stamp,
            auth,
            authors,
            level,
            is_v2_closed,
            live_import,
            ..Default::default()
        };
        self.particulars = kept;
    }

    /// Makes a later revision the current one, and compacts the history at it. The v3 keys are those of
    /// the revision `kept`. False if the revision is not later, or too large.
    #[must_use]
    pub fn skip_to_revision(&mut self, revision: i64, kept: i64) -> bool {
        self.finish_work();
        self.v3.skipped_to(revision, kept).map(|store| self.replace_v3(store)).is_some()
    }

    pub(in crate::store) fn replace_v3(&mut self, store: v3::Store) {
        self.v3 = store;
        self.raise_level(self.level());
    }
}
