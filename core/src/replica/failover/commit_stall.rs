//! Measures for how long the commit index has stood still, across changes of leader.
//!
//! A leader that cannot commit transfers leadership. If no voter can commit, they take turns, and none
//! of them waits long enough to report a stall of its own.

use alloc::collections::BTreeMap;

use super::condition::Condition;
use crate::identity::MemberId;
use crate::raft::Index;
use crate::time::Duration;

#[derive(Debug, Default)]
pub(super) struct CommitStall {
    /// The highest commit index in the last review.
    commit_index: Index,
    /// For how long leaders have had entries above that index. Time without a leader does not count.
    waited: Duration,
}

impl CommitStall {
    /// Returns the present leader if entries wait there, and for how long it and its predecessors have waited.
    pub(super) fn review(
        &mut self,
        members: &BTreeMap<MemberId, &Condition>,
        interval: Duration,
    ) -> Option<(MemberId, Duration)> {
        let commit_index = members.values().map(|it| it.commit_index).max()?;
        if commit_index != self.commit_index {
            *self = Self { commit_index, waited: Duration::ZERO };
            return None;
        }
        let term = members.values().map(|it| it.term).max()?;
        let (&leader, _) = members.iter().find(|&(&id, it)| {
            (it.term, it.leader) == (term, Some(id)) && it.last.1 > commit_index
        })?;
        self.waited += interval;
        Some((leader, self.waited))
    }
}
