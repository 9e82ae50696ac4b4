//! The limit on the number of learners, and their automatic promotion.
//!
//! The leader checks its learners once per election timeout. A learner *keeps up* if it has started,
//! responds, and has every entry that was committed at the previous check. That measures lag in time, which
//! means the same under any load. After [`CHECKS`] such checks in a row it is promoted.
//!
//! **The invariant**: only a running member is promoted, so a promotion never lowers the number of failures
//! that the cluster tolerates. No member is demoted or removed.

use alloc::collections::BTreeMap;

use crate::identity::MemberId;
use crate::raft::{Index, Raft, Term};
use crate::store::membership::{LEARNERS_DEFAULT, Member, Membership};
use crate::time::{Duration, Instant};

/// How many checks in a row a learner must pass: ten seconds with the default timeout.
const CHECKS: u32 = 10;

/// What a member's flags say about learners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LearnerPolicy {
    /// `--max-learners`: the limit that applies when a learner is added through this member.
    pub count_max: u64,
    /// `--auto-promote`: while this member is the leader, it promotes the learners that keep up.
    pub auto_promote: bool,
}

impl Default for LearnerPolicy {
    fn default() -> Self {
        Self { count_max: LEARNERS_DEFAULT, auto_promote: false }
    }
}

/// What a leader has seen of its learners in one term.
#[derive(Default)]
pub(crate) struct Promoter {
    term: Term,
    next_check: Instant,
    /// The commit index at the last check.
    committed: Index,
    /// How many checks in a row each has passed.
    passed: BTreeMap<MemberId, u32>,
}

impl Promoter {
    /// The learner to promote now, if any. The leader calls this on every tick, and its heartbeats cause
    /// several ticks per `interval`.
    pub(crate) fn due(
        &mut self,
        now: Instant,
        interval: Duration,
        raft: &Raft,
        membership: &Membership,
    ) -> Option<MemberId> {
        if self.term != raft.term() {
            *self = Self { term: raft.term(), ..Self::default() };
        }
        if now < self.next_check {
            return None;
        }
        let keeps_up = |member: &&Member| {
            member.is_learner
                && !member.name.is_empty()
                && raft.is_active(now, member.id)
                && raft.match_index(member.id).is_some_and(|index| index >= self.committed)
        };
        let passed = |id| self.passed.get(&id).map_or(1, |before| CHECKS.min(before + 1));
        let learners = membership.members.values().filter(keeps_up);
        self.passed = learners.map(|member| (member.id, passed(member.id))).collect();
        (self.next_check, self.committed) = (now + interval, raft.commit_index());
        let (ready, _) = self.passed.iter().find(|(_, passed)| **passed == CHECKS)?;
        (!raft.is_changing()).then_some(*ready)
    }
}
