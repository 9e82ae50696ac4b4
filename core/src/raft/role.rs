//! The three roles (Raft paper, 5.1), and what they have in common: each handles its inputs and
//! says what is to happen next. Nobody but [`Raft`](super::Raft) changes the role.

use alloc::boxed::Box;

use super::candidate::Candidate;
use super::follower::Follower;
use super::leader::Leader;
use super::next::Next;
use super::state::Common;
use super::{Index, Message, Output, RoleName, Term};
use crate::identity::MemberId;
use crate::time::Instant;

/// The member's current role, with that role's state.
#[derive(Debug)]
pub(super) enum Role {
    Follower(Follower),
    Candidate(Candidate),
    Leader(Box<Leader>),
}

impl Role {
    pub(super) fn name(&self) -> RoleName {
        match self {
            Self::Follower(_) => RoleName::Follower,
            Self::Candidate(candidate) if candidate.is_pre() => RoleName::PreCandidate,
            Self::Candidate(_) => RoleName::Candidate,
            Self::Leader(_) => RoleName::Leader,
        }
    }

    /// Who leads, if known.
    pub(super) fn leader(&self, id: MemberId) -> Option<MemberId> {
        match self {
            Self::Follower(follower) => follower.leader(),
            Self::Candidate(_) => None,
            Self::Leader(_) => Some(id),
        }
    }

    /// Whether this member considers a leader alive, and so refuses votes.
    pub(super) fn hears_leader(&self, state: &Common, now: Instant) -> bool {
        match self {
            _ if !state.options.check_quorum => false,
            Self::Follower(follower) => follower.hears_leader(state, now),
            Self::Candidate(_) => false,
            Self::Leader(_) => true,
        }
    }

    /// Whether it is plausible that the term of `from` is far ahead.
    ///
    /// Such a member cannot be following the current leader. So a leader believes only a follower that
    /// has stopped responding, and other members believe a peer only while they hear no leader.
    pub(super) fn believes(&self, state: &Common, now: Instant, from: MemberId) -> bool {
        match self {
            Self::Leader(leader) => leader.misses(state, now, from),
            Self::Follower(_) | Self::Candidate(_) => !self.hears_leader(state, now),
        }
    }

    /// When the election timeout expires, or `None` for a leader.
    pub(super) fn patience(&self) -> Option<Instant> {
        match self {
            Self::Follower(follower) => Some(follower.election_deadline()),
            Self::Candidate(candidate) => Some(candidate.deadline()),
            Self::Leader(_) => None,
        }
    }

    /// Starts the election timeout again, because this member's disk is slow. A candidate also
    /// allows for the voters' disks, which may have to finish another write before the vote.
    pub(super) fn wait_for_disks(&mut self, state: &mut Common, now: Instant) {
        match self {
            Self::Follower(follower) => follower.postpone(state.election_deadline(now)),
            Self::Candidate(candidate) => {
                candidate.postpone(state.election_deadline(now) + state.slow_sync_time() * 2);
            }
            Self::Leader(_) => {}
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        match self {
            Self::Follower(follower) => follower.deadline(),
            Self::Candidate(candidate) => candidate.deadline(),
            Self::Leader(leader) => leader.deadline(),
        }
    }

    /// Handles a message that passed the term check. `Err` describes a protocol violation by the peer.
    pub(super) fn step(
        &mut self,
        state: &mut Common,
        now: Instant,
        from: MemberId,
        message: Message,
        out: &mut Output,
    ) -> Result<Next, &'static str> {
        match self {
            Self::Follower(follower) => follower.step(state, from, message, out),
            Self::Candidate(candidate) => Ok(candidate.step(state, from, &message)),
            Self::Leader(leader) => leader.step(state, now, from, message, out),
        }
    }

    pub(super) fn tick(&mut self, state: &Common, now: Instant, out: &mut Output) -> Next {
        match self {
            Self::Follower(follower) => follower.tick(state, now, out),
            Self::Candidate(candidate) => candidate.tick(state, now),
            Self::Leader(leader) => leader.tick(state, now, out),
        }
    }

    /// Does the work that the role batches until the end of an event-loop iteration.
    pub(super) fn flush(&mut self, state: &mut Common, now: Instant, out: &mut Output) -> Next {
        match self {
            Self::Follower(follower) => {
                follower.flush(state, now, out);
                Next::Stay
            }
            Self::Candidate(_) => {
                Candidate::flush(state, out);
                Next::Stay
            }
            Self::Leader(leader) => leader.flush(state, now, out),
        }
    }

    /// Handles the completion of a WAL write.
    pub(super) fn on_durable(&mut self, state: &mut Common, out: &mut Output) -> Next {
        match self {
            Self::Follower(follower) => {
                follower.on_durable(state, out);
                Next::Stay
            }
            Self::Candidate(candidate) => candidate.on_durable(state),
            Self::Leader(leader) => {
                leader.advance_commit(state);
                Next::Stay
            }
        }
    }

    /// Handles a newly applied configuration.
    pub(super) fn on_configuration(&mut self, state: &mut Common) {
        match self {
            Self::Leader(leader) => leader.reconfigure(state),
            // A sole voter campaigns at once, unless more changes are pending: a member that catches up may
            // be replaying an old configuration in which it was the only voter.
            Self::Follower(follower)
                if state.configuration.is_sole_voter(state.id())
                    && state.log.first_change().is_none() =>
            {
                follower.hurry();
            }
            Self::Follower(_) | Self::Candidate(_) => {}
        }
    }

    /// Fails the pending reads of a role that was replaced. `term` is the term in which it was active.
    pub(super) fn close(self, state: &Common, term: Term, out: &mut Output) {
        match self {
            Self::Follower(follower) => follower.close(out),
            Self::Candidate(_) => {}
            Self::Leader(leader) => leader.close(state, term, out),
        }
    }

    /// How far a member's log matches, if this one leads.
    pub(super) fn match_index(&self, state: &Common, member: MemberId) -> Option<Index> {
        match self {
            Self::Leader(_) if member == state.id() => Some(state.writes.durable_index()),
            Self::Leader(leader) => leader.match_index(member),
            Self::Follower(_) | Self::Candidate(_) => None,
        }
    }

    /// The lowest match index of all followers, if this member is a leader with followers.
    pub(super) fn replicated(&self) -> Option<Index> {
        match self {
            Self::Leader(leader) => leader.replicated(),
            Self::Follower(_) | Self::Candidate(_) => None,
        }
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self, state: &Common) {
        match self {
            Self::Follower(follower) => follower.check(state),
            Self::Candidate(candidate) => candidate.check(state),
            Self::Leader(leader) => leader.check(state),
        }
    }
}
