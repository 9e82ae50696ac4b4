//! Cluster membership as Raft sees it: voters and learners.
//!
//! A configuration takes effect when its entry is *applied*, as in etcd. (In the thesis, 4.1, it takes
//! effect when appended.) It changes by one member at a time, so the quorums of consecutive
//! configurations always overlap. See [`raft`](super) for the rules that make this safe.

use alloc::collections::BTreeSet;

use crate::identity::MemberId;

/// The voters and learners of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    /// Counted in quorums.
    pub voters: BTreeSet<MemberId>,
    /// Receive the log, but count toward no quorum.
    pub learners: BTreeSet<MemberId>,
}

impl Configuration {
    /// Whether a member's vote and log count.
    #[must_use]
    pub fn is_voter(&self, member: MemberId) -> bool {
        self.voters.contains(&member)
    }

    /// Whether a member belongs to the cluster at all.
    #[must_use]
    pub fn contains(&self, member: MemberId) -> bool {
        self.is_voter(member) || self.learners.contains(&member)
    }

    /// Whether `member` is the only voter, and so a quorum by itself.
    #[must_use]
    pub fn is_sole_voter(&self, member: MemberId) -> bool {
        self.voters.len() == 1 && self.is_voter(member)
    }

    /// All voters and learners except `member`.
    pub fn others(&self, member: MemberId) -> impl Iterator<Item = MemberId> {
        self.voters.union(&self.learners).copied().filter(move |&other| other != member)
    }

    /// Panics if a member is both a voter and a learner.
    pub(super) fn check(&self) {
        assert!(self.voters.is_disjoint(&self.learners), "a member is a voter or a learner");
    }
}
