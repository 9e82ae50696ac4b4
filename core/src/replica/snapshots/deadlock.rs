//! Notices that a leader cannot commit because its snapshot is unusable.
//!
//! After a failed transfer, the leader writes a new snapshot. That needs a newly committed entry, because a
//! snapshot's file is named after its index, and a restored one is replaced only after the cluster key is
//! committed. If the followers that wait for the snapshot are needed for a quorum, no entry is ever
//! committed. Only another leader, with its own files, can then make progress.

use crate::raft::{Index, Raft, Term};
use crate::replica::Bootstrap;
use crate::time::{Duration, Instant};

/// The failed transfers since the commit index has stopped at the leader's snapshot.
#[derive(Default)]
pub(crate) struct Deadlock(Option<Failures>);

struct Failures {
    at: (Term, Index),
    first: Instant,
    last: Instant,
}

impl Deadlock {
    /// Records that the snapshot at this index could not be read, or that a follower has rejected it.
    pub(super) fn on_failure(&mut self, now: Instant, snapshot: Index, raft: &Raft) {
        let at = (raft.term(), raft.commit_index());
        let first = self.0.take().filter(|it| it.at == at).map_or(now, |it| it.first);
        // A restored member writes the entry after its snapshot itself, and counts it as committed.
        let is_restored = snapshot == Bootstrap::FOUNDED_BEHIND.index;
        let needs_commit = raft.commit_index() == snapshot
            || is_restored && raft.commit_index() == snapshot.next();
        if needs_commit && raft.commit_index() < raft.last().index {
            self.0 = Some(Failures { at, first, last: now });
        }
    }

    /// Whether transfers have kept failing for this long. If so, the time counts from zero again.
    pub(crate) fn take_if_lasting(&mut self, time: Duration, raft: &Raft) -> bool {
        let failures = self.0.take_if(|it| it.last.since(it.first) >= time);
        failures.is_some_and(|it| it.at == (raft.term(), raft.commit_index()))
    }
}
