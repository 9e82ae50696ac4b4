//! Leadership transfer (thesis, 3.10).
//!
//! The leader stops accepting proposals, waits until the target holds its whole log, and sends it
//! `TimeoutNow`. The other members vote in that election even though they still hear the leader. After
//! one election timeout the transfer is aborted, and proposals are accepted again.

use super::Leader;
use crate::identity::MemberId;
use crate::plant::Bug;
use crate::raft::next::Next;
use crate::raft::quorum::majority;
use crate::raft::state::Common;
use crate::raft::{Message, Output, Refused};
use crate::time::Instant;

/// A leadership transfer in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Handover {
    /// The voter that is to become the leader.
    pub(super) target: MemberId,
    /// When the transfer is aborted.
    pub(super) deadline: Instant,
    /// Whether `TimeoutNow` was sent to the target.
    pub(super) is_ordered: bool,
}

/// A leader that was removed from the configuration and stays only until the others know.
///
/// Without it, the survivor of a two-member cluster could hold the change without ever learning
/// that it is committed, and wait for the removed member's vote for good (etcd-io/etcd#10563).
#[derive(Clone, Copy, Debug)]
pub(super) struct Leaving {
    /// A quorum's response to this heartbeat round shows that it knows the removal is committed.
    pub(super) round: u64,
    /// When the leader steps down even without that response.
    pub(super) deadline: Instant,
}

impl Leader {
    /// See [`Raft::transfer`](crate::raft::Raft::transfer).
    pub(in crate::raft) fn transfer(
        &mut self,
        state: &Common,
        now: Instant,
        target: Option<MemberId>,
        out: &mut Output,
    ) -> Result<(), Refused> {
        if target == Some(state.id()) {
            return Ok(());
        }
        let target = target.or_else(|| self.best(state, now)).ok_or(Refused::BadTransferee)?;
        if !state.configuration.is_voter(target) {
            return Err(Refused::BadTransferee);
        }
        if self.handover.is_some_and(|handover| handover.target == target) {
            return Ok(());
        }
        let deadline = now + state.options.election_timeout;
        self.handover = Some(Handover { target, deadline, is_ordered: false });
        self.order_target_to_campaign(state, out);
        Ok(())
    }

    pub(in crate::raft) fn transfer_target(&self) -> Option<MemberId> {
        self.handover.map(|handover| handover.target)
    }

    /// The best transfer target among the active voters. In order of priority, it is connected, would
    /// accept writes, has the highest match index, and was sent no snapshot.
    fn best(&self, state: &Common, now: Instant) -> Option<MemberId> {
        let voters = self.progress.iter().filter(|&(&member, _)| {
            state.configuration.is_voter(member) && self.is_active(state, now, member)
        });
        voters
            .max_by_key(|(id, to)| {
                (
                    !to.is_disconnected,
                    !state.unfit.contains(id),
                    to.match_index,
                    !to.was_sent_snapshot,
                )
            })
            .map(|(&member, _)| member)
    }

    pub(super) fn order_target_to_campaign(&mut self, state: &Common, out: &mut Output) {
        let last = state.log.last().index;
        if let Some(handover) = &mut self.handover
            && !handover.is_ordered
            && self.progress.get(&handover.target).is_some_and(|to| to.match_index == last)
        {
            handover.is_ordered = true;
            state.order(handover.target, Message::TimeoutNow { term: state.term() }, out);
        }
    }

    /// The voter that should take over because this member's disk has stalled, if there is one.
    ///
    /// The stall must exceed twice that voter's latency by an election timeout, so that equally slow disks
    /// never pass the leadership around. The other reachable voters must also be a quorum by themselves,
    /// because this member cannot vote until its disk has stored the vote.
    pub(super) fn faster_voter(&self, state: &Common, now: Instant) -> Option<MemberId> {
        let excess = state.writes.stalled_for(now).checked_sub(state.options.election_timeout)?;
        if Bug::ResignWithoutBetter.is_planted() {
            return self.best(state, now);
        }
        let reachable = self.progress.iter().filter(|&(&member, to)| {
            state.configuration.is_voter(member)
                && !to.is_disconnected
                && self.is_active(state, now, member)
        });
        if reachable.clone().count() < majority(state.configuration.voters.len()) {
            return None;
        }
        let faster = reachable.filter(|(_, to)| to.latency.estimate(now) * 2 <= excess);
        faster
            .max_by_key(|(id, to)| (!state.unfit.contains(id), to.match_index))
            .map(|(&member, _)| member)
    }

    pub(super) fn leave(&self, state: &Common, out: &mut Output) -> Next {
        let voters = self.progress.iter().filter(|(to, _)| state.configuration.is_voter(**to));
        if let Some((&best, _)) = voters
            .max_by_key(|(id, to)| (!to.is_disconnected, !state.unfit.contains(id), to.match_index))
        {
            state.order(best, Message::TimeoutNow { term: state.term() }, out);
        }
        Next::Resign("it was removed from the configuration")
    }
}
