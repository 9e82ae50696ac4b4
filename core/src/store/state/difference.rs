//! Compares two states field by field, for the simulator: a state that was loaded from a checkpoint
//! must equal one that has applied every entry. The state's hash leaves fields out.
//!
//! Each comparison destructures its type without `..`, so a new field does not compile until it is
//! compared, or is named as not replicated.

use super::{ClusterMetadata, State};

impl State {
    /// The first part in which two states differ. Neither may have unfinished writes.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Option<&'static str> {
        let Self {
            v2,
            v3,
            metadata,
            expiring: _,
            next_work: _,
            slice_keys: _,
            is_placeholder: _,
            witnessed: _,
        } = self;
        let ClusterMetadata {
            membership,
            cluster_version,
            stamp,
            cluster_key,
            lineage,
            backup,
            published_in,
            alarms,
            client_limits,
            auth,
            authors,
            downgrade,
            level,
            is_v2_closed,
            live_import,
            source_watch,
            term_marks,
        } = metadata;
        let theirs = &other.metadata;
        first_difference([
            ("members", *membership == theirs.membership),
            ("cluster version", *cluster_version == theirs.cluster_version),
            ("cluster time", *stamp == theirs.stamp),
            ("peer key", *cluster_key == theirs.cluster_key),
            ("lineage", *lineage == theirs.lineage),
            ("backup record", *backup == theirs.backup),
            ("published incarnations", *published_in == theirs.published_in),
            ("alarms", *alarms == theirs.alarms),
            ("client limits", *client_limits == theirs.client_limits),
            ("v3 users and roles", *auth == theirs.auth),
            ("authors", *authors == theirs.authors),
            ("downgrade target", *downgrade == theirs.downgrade),
            ("format level", *level == theirs.level),
            ("v2 switch", *is_v2_closed == theirs.is_v2_closed),
            ("live import", *live_import == theirs.live_import),
            ("watch on the source", *source_watch == theirs.source_watch),
            ("term marks", *term_marks == theirs.term_marks),
        ])
        .or_else(|| v2.difference(&other.v2))
        .or_else(|| v3.difference(&other.v3))
    }
}

/// The name of the first part that is not equal.
pub(in crate::store) fn first_difference<const N: usize>(
    parts: [(&'static str, bool); N],
) -> Option<&'static str> {
    parts.into_iter().find(|(_, is_equal)| !is_equal).map(|(name, _)| name)
}
