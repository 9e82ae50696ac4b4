//! Read-only accessors for a member's consensus state.

use super::log::entry_bytes;
use super::quorum::majority;
use super::role::Role;
use super::{Configuration, HardState, Index, Position, Raft, RoleName, Term};
use crate::identity::MemberId;
use crate::time::{Duration, Instant};

impl Raft {
    /// The present term.
    #[must_use]
    pub fn term(&self) -> Term {
        self.state.term()
    }

    /// Term and vote, durable or not.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.state.hard_state
    }

    /// Who leads, if known.
    #[must_use]
    pub fn leader(&self) -> Option<MemberId> {
        self.role.leader(self.state.id())
    }

    /// The role.
    #[must_use]
    pub fn role(&self) -> RoleName {
        self.role.name()
    }

    /// The voters and learners that are in force.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.state.configuration
    }

    /// Whether this member has all its data, and the other voters are a quorum without it.
    #[must_use]
    pub fn is_dispensable(&self) -> bool {
        let (configuration, id) = (self.configuration(), self.state.id());
        let others = configuration.voters.len() - usize::from(configuration.is_voter(id));
        let is_complete = self.state.mark.is_none();
        is_complete && configuration.contains(id) && others >= majority(configuration.voters.len())
    }

    /// Whether this member holds everything that it ever acknowledged, as far as it knows.
    pub(crate) fn is_intact(&self) -> bool {
        self.state.mark.is_none()
    }

    pub(crate) fn may_campaign(&self) -> bool {
        self.state.may_campaign()
    }

    /// Whether `member` would accept writes as the leader, as recorded by [`Self::set_fit`].
    pub(crate) fn is_fit(&self, member: MemberId) -> bool {
        !self.state.unfit.contains(&member)
    }

    /// For how long the present WAL write has waited.
    pub(crate) fn wal_wait(&self, now: Instant) -> Duration {
        self.state.writes.stalled_for(now)
    }

    /// The duration of the last WAL write, or of the present one if that is longer.
    pub(crate) fn disk_latency(&self, now: Instant) -> Duration {
        self.state.writes.stalled_for(now).max(self.state.writes.sync_time())
    }

    /// Whether no entry waits to be synced or applied.
    pub(crate) fn is_log_idle(&self) -> bool {
        self.state.writes.durable_index() == self.last().index
            && self.state.applied_index == self.state.commit_index
    }

    /// Leader: the target of the leadership transfer in progress.
    pub(crate) fn transfer_target(&self) -> Option<MemberId> {
        match &self.role {
            Role::Leader(leader) => leader.transfer_target(),
            Role::Follower(_) | Role::Candidate(_) => None,
        }
    }

    /// The highest index known to be committed.
    #[must_use]
    pub fn commit_index(&self) -> Index {
        self.state.commit_index
    }

    /// The index at which this member's state was found to differ from the quorum's, if any. While this is
    /// set, the state must not be read.
    #[must_use]
    pub fn fenced_at(&self) -> Option<Index> {
        self.state.fenced_at
    }

    /// Whether the log holds an unapplied configuration change.
    #[must_use]
    pub fn is_changing(&self) -> bool {
        self.state.log.first_change().is_some()
    }

    /// The size of the entries that the next batch for the WAL will hold.
    pub(crate) fn unsubmitted_bytes(&self) -> usize {
        self.state.log.entries_behind(self.state.writes.submitted_index()).map(entry_bytes).sum()
    }

    /// A snapshot is useful to this member only if its index is above this one.
    #[must_use]
    pub fn snapshot_floor(&self) -> Index {
        self.state.snapshot_floor()
    }

    /// The entry before the log's first: one that a checkpoint covers, or (0, 0).
    #[must_use]
    pub fn base(&self) -> Position {
        self.state.log.base()
    }

    /// The entry just before the in-memory tail, if its term is known.
    #[must_use]
    pub fn tail_base(&self) -> Option<Position> {
        let index = self.state.log.before();
        self.state.log.term(index).map(|term| Position { term, index })
    }

    /// The last entry of the log.
    #[must_use]
    pub fn last(&self) -> Position {
        self.state.log.last()
    }

    /// The last entry that the disk is known to hold, if its term is known.
    #[must_use]
    pub fn last_durable(&self) -> Option<Position> {
        let index = self.state.writes.durable_index();
        self.state.log.term(index).map(|term| Position { term, index })
    }

    /// Leader: how far a member's log matches, for promotion and statistics.
    #[must_use]
    pub fn match_index(&self, member: MemberId) -> Option<Index> {
        self.role.match_index(&self.state, member)
    }

    /// Leader: whether a member was heard within one election timeout.
    #[must_use]
    pub fn is_active(&self, now: Instant, member: MemberId) -> bool {
        match &self.role {
            Role::Leader(leader) => {
                member == self.state.id() || leader.is_active(&self.state, now, member)
            }
            Role::Follower(_) | Role::Candidate(_) => false,
        }
    }
}
