//! What members report about their progress. The order of fields and variants is their wire format.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::identity::MemberId;
use crate::raft::{Index, Position, Term};
use crate::time::Duration;

/// Why a member leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LeaderReason {
    /// It won an ordinary election.
    #[default]
    Elected,
    /// An operator moved the leadership. That outranks priority and distance.
    Operator,
    /// The previous leader was stopped.
    Shutdown,
    /// The entries of the previous leader did not reach a quorum.
    NoCommits,
    /// It reaches members that the previous leader did not.
    Reach,
    /// It has a higher priority.
    Priority,
    /// Its round trip to a quorum is much shorter.
    Distance,
}

impl LeaderReason {
    /// A clause that can follow "it leads because".
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Self::Elected => "it won an election",
            Self::Operator => "an operator moved the leadership to it",
            Self::Shutdown => "the previous leader was stopped",
            Self::NoCommits => "the entries of the previous leader did not reach a quorum",
            Self::Reach => "it reaches members that the previous leader could not",
            Self::Priority => "it has a higher --leader-priority than the previous leader",
            Self::Distance => "it is much closer to a quorum than the previous leader",
        }
    }
}

/// Where an operator wants the leader to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementPolicy {
    pub(super) is_automatic: bool,
    pub(super) priority: u32,
}

impl PlacementPolicy {
    /// The values of `--leader-placement` and `--leader-priority`.
    #[must_use]
    pub fn new(is_automatic: bool, priority: u32) -> Self {
        Self { is_automatic, priority }
    }
}

impl Default for PlacementPolicy {
    fn default() -> Self {
        Self::new(true, 0)
    }
}

/// A peer with which a member exchanges messages in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Link {
    pub(super) peer: MemberId,
    /// The shortest of the recent samples, so that queues and busy CPUs do not count.
    pub(super) round_trip: Option<Duration>,
    /// It has worked for some seconds, and no report is overdue.
    pub(super) is_steady: bool,
}

/// How one member is getting on, and which peers it reaches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The sender's monotonic clock.
    pub(super) sent: u64,
    /// The `sent` of the receiver's last report, and how long ago that arrived.
    pub(super) echo: Option<(u64, Duration)>,
    pub(super) term: Term,
    pub(super) leader: Option<MemberId>,
    pub(super) reason: LeaderReason,
    pub(super) commit_index: Index,
    pub(super) last: (Term, Index),
    /// For how long a leader's commit index has stood still below the end of its log.
    pub(super) commit_wait: Duration,
    pub(super) links: Vec<Link>,
    pub(super) policy: PlacementPolicy,
    pub(super) can_lead: bool,
    /// Priority or distance may move the leadership to it.
    pub(super) is_preferable: bool,
    /// It has lost no entry, term or vote.
    pub(super) is_intact: bool,
    /// A WAL write takes an election timeout or more, so a similar disk could look stalled.
    pub(super) is_disk_slow: bool,
    /// Nothing has arrived for its log since the last report, and it has nothing to sync or apply.
    pub(super) is_log_idle: bool,
    pub(super) is_stalled: bool,
}

impl Condition {
    pub(super) fn last(&self) -> Position {
        Position { term: self.last.0, index: self.last.1 }
    }

    pub(super) fn link(&self, peer: MemberId) -> Option<&Link> {
        self.links.iter().find(|link| link.peer == peer)
    }
}
