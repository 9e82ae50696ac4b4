//! Finds where two v3 stores differ, for [`State::difference`](crate::store::State::difference).

use bytes::Bytes;

use super::content::Content;
use super::{Interval, Store};
use crate::store::state::difference::first_difference;

impl Store {
    pub(in crate::store) fn difference(&self, other: &Self) -> Option<&'static str> {
        // Only the content is compared, because the store's other fields track unfinished requests. The index
        // and the history are compared by what can be read from them, because a compaction frees them in the
        // background.
        let Content {
            index: _,
            history: _,
            arena: _,
            defragmentation: _,
            removals: _,
            leases,
            live_hash,
            compact_revision,
            compaction: _,
            remembered: _,
            authorship: _,
            statistics: _,
            watches: _,
        } = &self.content;
        let theirs = &other.content;
        let is_swept = !self.is_compacting() && !other.is_compacting();
        first_difference([
            ("revision", self.revision() == other.revision()),
            ("compacted revision", *compact_revision == theirs.compact_revision),
            ("v3 keys", *live_hash == theirs.live_hash && self.live_keys() == other.live_keys()),
            ("leases", leases.iter().eq(theirs.leases.iter())),
        ])
        .or_else(|| self.history_difference(other))
        .or_else(|| (is_swept && self.bytes() != other.bytes()).then_some("v3 size"))
    }

    fn history_difference(&self, other: &Self) -> Option<&'static str> {
        let all = Interval::From(Bytes::from_static(&[0]));
        let first = (self.compact_revision() + 1).max(2);
        (first..=self.revision()).find_map(|revision| {
            let [mine, theirs] = [self, other].map(|store| {
                let changes = store.changes(&all, revision, 0);
                changes.map(|change| (change.is_removal, change.record, store.previous(change)))
            });
            first_difference([
                ("v3 history", mine.eq(theirs)),
                ("times and authors", self.authorship(revision) == other.authorship(revision)),
            ])
        })
    }
}
