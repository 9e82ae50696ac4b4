//! A member that asks for votes (Raft paper, 5.2), or whether it would get them (thesis, 9.6).
//!
//! A pre-vote changes no member's term or vote, so a partitioned member cannot disrupt a working
//! cluster when it returns. A candidate's own vote, like any other, counts only once it is durable.
//!
//! A candidate whose timeout expires becomes a pre-candidate in the same term. It still counts the
//! votes of that term: voters with slow disks would otherwise always answer too late.

use alloc::collections::BTreeMap;

use super::claims::Needs;
use super::next::{Campaign, Next};
use super::quorum::{Tally, tally};
use super::state::Common;
use super::{HardState, Message, Output, ReadReady};
use crate::identity::MemberId;
use crate::time::Instant;

/// The state of a candidate or pre-candidate.
#[derive(Debug)]
pub(super) struct Candidate {
    campaign: Campaign,
    pre_votes: BTreeMap<MemberId, bool>,
    /// The votes in the present term, if this member has asked for them.
    votes: Option<BTreeMap<MemberId, bool>>,
    deadline: Instant,
    /// This member has abandoned its pre-vote in favour of another pre-candidate.
    has_withdrawn: bool,
}

impl Candidate {
    /// Sends a vote request to every other voter. For a real election, the caller has already set the
    /// term and the vote.
    pub(super) fn start(
        state: &mut Common,
        now: Instant,
        campaign: Campaign,
        out: &mut Output,
    ) -> Self {
        assert!(state.may_campaign(), "only a voter that knows its configuration campaigns");
        let deadline = state.election_deadline(now);
        let is_pre = campaign == Campaign::Pre;
        let votes = (!is_pre).then(BTreeMap::new);
        let mut candidate =
            Self { campaign, pre_votes: BTreeMap::new(), votes, deadline, has_withdrawn: false };
        let last = state.log.last();
        let vote = if is_pre {
            candidate.pre_votes.insert(state.id(), true);
            None
        } else {
            assert!(state.hard_state.vote == Some(state.id()), "a candidate votes for itself");
            state.hard_state.vote
        };
        let needs = Needs { hard_state: HardState { term: state.term(), vote }, index: last.index };
        let request = Message::RequestVote {
            term: if is_pre { state.term().next() } else { state.term() },
            pre: is_pre,
            transfer: campaign == Campaign::Transfer,
            last_index: last.index,
            last_term: last.term,
        };
        let (id, mut voters) = (state.id(), state.configuration.voters.clone());
        voters.remove(&id);
        for voter in voters {
            state.claim(voter, request.clone(), needs, out);
        }
        candidate
    }

    /// Takes over the votes of the campaign that has timed out in this term.
    pub(super) fn inherit_votes(&mut self, earlier: &mut Self) {
        self.votes = earlier.votes.take();
    }

    /// Extends the election timeout to `deadline`, if it would expire earlier.
    pub(super) fn postpone(&mut self, deadline: Instant) {
        self.deadline = self.deadline.max(deadline);
    }

    /// Expires the election timeout, so that the next tick starts another campaign.
    pub(super) fn hurry(&mut self) {
        self.deadline = Instant(0);
    }

    /// Keeps this pre-vote from starting an election, even if it is won.
    pub(super) fn withdraw(&mut self) {
        self.has_withdrawn = true;
    }

    pub(super) fn is_pre(&self) -> bool {
        self.campaign == Campaign::Pre
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    pub(super) fn tick(&self, state: &Common, now: Instant) -> Next {
        match now < self.deadline {
            true => Next::Stay,
            false => Next::campaign(state),
        }
    }

    /// Counts a vote, and ignores all other messages. A vote is stale if this member has not requested
    /// it, or if it grants a pre-vote for a term that has already begun.
    pub(super) fn step(&mut self, state: &Common, from: MemberId, message: &Message) -> Next {
        match *message {
            Message::Vote { term, pre: true, granted: true } if term <= state.term() => Next::Stay,
            Message::Vote { pre: true, granted, .. } if self.is_pre() => {
                // A grant overrides a refusal, which may have been for an earlier pre-vote in this term.
                *self.pre_votes.entry(from).or_default() |= granted;
                self.outcome(state)
            }
            Message::Vote { pre: false, granted, .. } => {
                let Some(votes) = &mut self.votes else { return Next::Stay };
                votes.entry(from).or_insert(granted);
                self.outcome(state)
            }
            _ => Next::Stay,
        }
    }

    /// Counts this member's own vote if the completed WAL write has made it durable.
    pub(super) fn on_durable(&mut self, state: &Common) -> Next {
        if let Some(votes) = &mut self.votes
            && state.writes.holds(state.hard_state)
        {
            votes.insert(state.id(), true);
        }
        self.outcome(state)
    }

    /// Fails the pending reads, because there is no leader to confirm them.
    pub(super) fn flush(state: &mut Common, out: &mut Output) {
        let lost = core::mem::take(&mut state.reads).into_iter();
        out.reads.extend(lost.map(|context| ReadReady { context, index: None }));
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self, state: &Common) {
        let votes_for_itself = state.hard_state.vote == Some(state.id());
        assert!(self.votes.is_none() || votes_for_itself, "a candidate votes for itself");
        let own_counts = self.votes.as_ref().is_some_and(|votes| votes.contains_key(&state.id()));
        assert!(!own_counts || state.writes.holds(state.hard_state), "its vote counts if durable");
    }

    /// Whether a quorum has voted for this member in the present term.
    pub(super) fn is_elected(&self, state: &Common) -> bool {
        let has_won = |votes| matches!(tally(&state.configuration.voters, votes), Tally::Won);
        self.votes.as_ref().is_some_and(has_won) && state.writes.holds(state.hard_state)
    }

    /// The role transition that follows from the votes received so far.
    pub(super) fn outcome(&self, state: &Common) -> Next {
        if self.is_elected(state) {
            return Next::Lead;
        }
        let votes = self.votes.as_ref().filter(|_| !self.is_pre()).unwrap_or(&self.pre_votes);
        match tally(&state.configuration.voters, votes) {
            Tally::Won if self.is_pre() && !self.has_withdrawn => Next::Campaign(Campaign::Real),
            Tally::Open | Tally::Won => Next::Stay,
            Tally::Lost => Next::Follow,
        }
    }
}
