//! Speeds up the first election after a leader is lost. This module only changes when members campaign, so it
//! cannot affect safety.
//!
//! The followers lose their leader at the same moment, so they campaign in the order of their IDs
//! instead of at random times. If that round elects nobody, the timeouts are random again.
//!
//! | a member that has lost the leader is asked for a pre-vote by | it |
//! | --- | --- |
//! | a member with an older log | campaigns at once |
//! | any other, before its own turn | waits for that campaign |
//! | one with a newer log or a lower ID, during its own pre-vote | withdraws, so that votes do not split |

use super::ballot::Request;
use super::role::Role;
use super::state::Common;
use super::{Message, Notice, Output, Raft, Term};
use crate::identity::MemberId;
use crate::time::{Duration, Instant};

impl Common {
    /// Whether this member campaigns in ID order instead of at a random time. That needs pre-vote: without
    /// it, an early campaign would depose a leader that the others still hear.
    fn campaigns_in_order(&self) -> bool {
        self.options.pre_vote && self.options.check_quorum && self.fenced_at.is_none()
    }

    /// This member's campaign delay: one `step` for each voter with a lower ID, except the lost leader.
    /// A member that would refuse writes lets all others go first.
    fn turn(&self, leader: MemberId, step: Duration) -> Duration {
        let before = self.configuration.voters.range(..self.id()).filter(|it| **it != leader);
        let preferred =
            self.configuration.voters.iter().filter(|_| self.unfit.contains(&self.id()));
        before.chain(preferred).map(|_| step).sum()
    }

    /// When a follower that has just heard its leader campaigns, if it hears nothing more.
    pub(super) fn follower_deadline(&mut self, now: Instant, leader: MemberId) -> Instant {
        if !self.campaigns_in_order() {
            return self.election_deadline(now);
        }
        // The extra step lets the other followers' base timeouts expire. They refuse votes until then.
        let (base, step) = (self.options.election_timeout, self.options.election_timeout / 16);
        now + base + (step + self.turn(leader, step)).min(base)
    }
}

impl Raft {
    /// A peer's process has ended. If it was the leader, the election timeout is not awaited.
    pub(crate) fn peer_exited(&mut self, now: Instant, peer: MemberId) {
        if let Role::Follower(follower) = &mut self.role
            && follower.leader() == Some(peer)
            && self.state.campaigns_in_order()
        {
            let step = self.state.options.heartbeat_interval / 5;
            follower.give_up_leader(peer, now + self.state.turn(peer, step));
        }
    }

    /// Schedules an early campaign after the leader's removal is applied. The connections to the leader are
    /// closed by then, so its `TimeoutNow` cannot arrive.
    pub(crate) fn leader_removed(&mut self, now: Instant, leader: MemberId) {
        let interval = self.state.options.heartbeat_interval;
        // Without pre-vote there is only one try, so the others get time to apply the removal.
        let wait = match self.state.campaigns_in_order() {
            true => self.state.turn(leader, interval / 5),
            false => interval + self.state.turn(leader, interval),
        };
        if let Role::Follower(follower) = &mut self.role {
            follower.give_up_leader(leader, now + wait);
        }
    }

    /// Waits only for two heartbeats and the random part of the election timeout, as etcd does after a start.
    pub(crate) fn advance_election(&mut self, now: Instant) {
        if let Role::Follower(follower) = &mut self.role
            && self.state.campaigns_in_order()
        {
            let random =
                self.state.election_deadline(now).since(now + self.state.options.election_timeout);
            follower.advance(now + self.state.options.heartbeat_interval * 2 + random);
        }
    }

    /// After responding to a pre-vote request, advances, delays or withdraws this member's own campaign, as
    /// the table in the module documentation describes.
    pub(super) fn on_pre_vote(&mut self, now: Instant, from: MemberId, request: Request) {
        let state = &self.state;
        let is_first_election =
            state.followed_in == state.term() && request.term == state.term().next();
        if !is_first_election || !state.campaigns_in_order() || !state.configuration.is_voter(from)
        {
            return;
        }
        let own = state.log.last();
        match &mut self.role {
            Role::Follower(follower) if request.last < own => follower.hurry(),
            Role::Follower(follower) => follower.defer(now + state.options.election_timeout / 2),
            Role::Candidate(candidate) if request.last < own => candidate.hurry(),
            Role::Candidate(candidate) if request.last > own || from < state.id() => {
                candidate.withdraw();
                // Withdraw only once, because the other candidate may be unable to win.
                self.state.followed_in = Term(0);
            }
            Role::Candidate(_) | Role::Leader(_) => {}
        }
    }

    /// Steps down and asks `successor` to campaign. Used when this leader's entries do not reach that voter,
    /// so that a normal transfer could never complete.
    ///
    /// This member delays its own next campaign, because with the newest log it could win again.
    pub(crate) fn resign_to(&mut self, now: Instant, successor: MemberId, out: &mut Output) {
        assert!(matches!(self.role, Role::Leader(_)), "only a leader resigns");
        let (term, reason) = (self.state.term(), "its entries do not reach a quorum");
        self.state.order(successor, Message::TimeoutNow { term }, out);
        out.notices.push(Notice::SteppedDown { term, reason });
        self.follow(now, term, None, out);
        if let Role::Follower(follower) = &mut self.role {
            let pause = self.state.options.election_timeout * 2;
            follower.postpone(self.state.election_deadline(now) + pause);
        }
    }
}
