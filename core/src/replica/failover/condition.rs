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
    /// An operator transferred the leadership. That choice overrides the reasons `Priority` and `Distance`.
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
    /// The previous leader was short of disk space. Version 0.4.0 cannot read this reason.
    DiskSpace,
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
            Self::DiskSpace => "the previous leader was short of disk space",
        }
    }

    /// This reason, or `Elected` if the peer's version cannot decode it. `peer` is that peer's last report.
    pub(super) fn readable_by(self, peer: Option<&Condition>) -> Self {
        match self {
            Self::DiskSpace if !Condition::is_extended(peer) => Self::Elected,
            _ => self,
        }
    }
}

/// Where an operator wants the leader to be, and how soon after a start one is elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementPolicy {
    pub(super) is_automatic: bool,
    pub(super) priority: u32,
    /// `--initial-election-tick-advance`. It is not sent to peers.
    #[serde(skip)]
    pub(super) advances_election: bool,
}

impl PlacementPolicy {
    /// The values of `--leader-placement` and `--leader-priority`.
    #[must_use]
    pub fn new(is_automatic: bool, priority: u32) -> Self {
        Self { is_automatic, priority, advances_election: false }
    }

    /// Adds the value of `--initial-election-tick-advance`.
    #[must_use]
    pub fn with_election_advance(self, advances_election: bool) -> Self {
        Self { advances_election, ..self }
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
    /// The shortest of the recent round-trip times, which filters out delays from queues and busy CPUs.
    pub(super) round_trip: Option<Duration>,
    /// The link has worked for some seconds, and no report is overdue.
    pub(super) is_steady: bool,
}

/// One member's report of its progress, and of the peers that it reaches.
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
    /// The sender may be given the leadership for its higher priority or its shorter round trip to a quorum.
    pub(super) is_preferable: bool,
    /// It has lost no entry, term or vote.
    pub(super) is_intact: bool,
    /// A WAL write of the sender takes an election timeout or more. A peer with an equally slow disk should
    /// then not consider itself stalled.
    pub(super) is_disk_slow: bool,
    /// Nothing has arrived for its log since the last report, and it has nothing to sync or apply.
    pub(super) is_log_idle: bool,
    pub(super) is_stalled: bool,
    /// It refuses writes for lack of disk space or memory. Version 0.4.0 does not report this, so it is
    /// encoded as an optional trailing field.
    #[serde(skip)]
    pub is_short: Option<bool>,
}

impl Condition {
    fn is_extended(report: Option<&Self>) -> bool {
        report.is_some_and(|it| it.is_short.is_some())
    }

    /// Adapts this report to a peer's version, which is inferred from the peer's own report.
    pub(super) fn readable_by(&self, peer: Option<&Self>) -> Self {
        let can_lead = self.can_lead && (Self::is_extended(peer) || self.accepts_writes());
        Self { reason: self.reason.readable_by(peer), can_lead, ..self.clone() }
    }

    pub(super) fn accepts_writes(&self) -> bool {
        self.is_short.map_or(self.is_preferable, |is_short| !is_short)
    }

    /// True unless the member is known to be stalled or short of resources, and so would refuse writes as
    /// leader.
    pub(super) fn is_fit(&self) -> bool {
        self.is_short != Some(true) && !self.is_stalled
    }

    pub(super) fn last(&self) -> Position {
        Position { term: self.last.0, index: self.last.1 }
    }

    pub(super) fn link(&self, peer: MemberId) -> Option<&Link> {
        self.links.iter().find(|link| link.peer == peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_of_the_previous_version_gets_no_new_reason_and_avoids_a_short_member() {
        let (reason, older) = (LeaderReason::DiskSpace, Condition::default());
        let own = Condition { reason, can_lead: true, is_short: Some(true), ..older.clone() };
        assert_eq!(own.readable_by(Some(&own)), own);
        for report in [None, Some(&older)].map(|peer| own.readable_by(peer)) {
            assert_eq!((report.reason, report.can_lead), (LeaderReason::Elected, false));
        }
    }
}
