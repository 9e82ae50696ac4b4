//! Turns a state from a backup into the first state of a new cluster.
//!
//! A *history* is a cluster's log since its bootstrap, restore or `--force-new-cluster`. Each of the last two
//! begins a new history, and records the old one as its *parent*.

use super::{ClusterMetadata, State};
use crate::format::Level;
use crate::history::{Fork, HistoryId, Lineage};
use crate::raft::Index;
use crate::store::backup_record::Record;
use crate::store::membership::Membership;
use crate::store::v3;

impl State {
    /// Ends the state's history, and records it as the parent of the next one. `index` and `revision`
    /// are the restore point. Call it before [`Self::renew_cluster`], which does not know them.
    pub fn leave_history(&mut self, index: Index, revision: i64) {
        self.record_parent(index, revision, None);
        self.metadata.cluster_key = None;
    }

    /// The point in the parent history at which a restore or `--force-new-cluster` began this one. It is
    /// available even before the new history has an ID.
    #[must_use]
    pub fn parent(&self) -> Option<Fork> {
        self.metadata.lineage.map(|lineage| lineage.parent)
    }

    /// Applies `--force-new-cluster`: a history with this ID begins after the entry `last`.
    pub(super) fn fork(&mut self, id: HistoryId, last: Index) {
        self.record_parent(last, self.revision(), Some(id));
    }

    fn record_parent(&mut self, index: Index, revision: i64, forced: Option<HistoryId>) {
        if let Some(history) = self.history().filter(|_| self.level() >= Level::Three) {
            let parent = Fork { id: history.id, index, revision };
            self.metadata.lineage = Some(Lineage { parent, forced });
        }
    }

    /// Gives the state these members, and forgets what belonged to the old ones: their peer key,
    /// their alarms and a downgrade.
    pub fn renew_cluster(&mut self, membership: Membership) {
        self.leave_history(Index(0), self.revision());
        let ClusterMetadata {
            client_limits,
            lineage,
            backup,
            stamp,
            auth,
            authors,
            level,
            is_v2_closed,
            live_import,
            membership: _,
            cluster_version: _,
            cluster_key: _,
            published_in: _,
            alarms: _,
            downgrade: _,
            source_watch: _,
            term_marks: _,
        } = core::mem::take(&mut self.metadata);
        let backup = backup.as_deref().and_then(Record::inherited).map(Into::into);
        let kept = ClusterMetadata {
            client_limits,
            membership,
            lineage,
            backup,
            stamp,
            auth,
            authors,
            level,
            is_v2_closed,
            live_import,
            ..Default::default()
        };
        self.metadata = kept;
    }

    /// Advances the v3 store to `revision` and compacts it there, with the keys as they were at revision
    /// `kept`. Returns false if `revision` is not above the current one, or is too large.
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
