//! Checks that what a member claims in a message is durable on its disk.
//!
//! For a sample of the outgoing claims, the disk is copied as a worst-case power cut would leave it, and a
//! replica is recovered from the copy. That replica must have the claimed vote, entry or snapshot. Responses
//! to clients are checked in the same way, because a member must never serve an older state after a restart.

use quorra_core::identity::MemberId;
use quorra_core::raft::{HardState, Index, Message, Term};
use quorra_core::replica::Replica;

use super::CoreWorld;
use crate::check::{Rule, Verdict};
use crate::world::disks;

/// What a message promises about its sender's disk.
enum Claim {
    Vote(HardState),
    Entry(Term, Index),
    Snapshot(Index),
}

impl Claim {
    fn of(from: MemberId, to: MemberId, message: &Message) -> Option<Self> {
        let vote = |term: &Term, vote| Self::Vote(HardState { term: *term, vote: Some(vote) });
        match message {
            Message::RequestVote { term, pre: false, .. } => Some(vote(term, from)),
            Message::Vote { term, pre: false, granted: true } => Some(vote(term, to)),
            Message::Appended { term, match_index } => Some(Self::Entry(*term, *match_index)),
            Message::ChunkAnswer { snapshot, installed: true, .. } => {
                Some(Self::Snapshot(snapshot.index))
            }
            _ => None,
        }
    }

    fn holds(&self, recovered: &Replica) -> bool {
        let raft = recovered.raft();
        match self {
            Self::Vote(claimed) => {
                raft.hard_state() == *claimed || raft.hard_state().term > claimed.term
            }
            Self::Entry(term, index) => raft.term() >= *term && raft.last().index >= *index,
            Self::Snapshot(index) => raft.commit_index() >= *index,
        }
    }
}

impl CoreWorld {
    /// Checks a random sample of the claims against a recovered copy of the sender's disk.
    pub(super) fn check_claim(&mut self, seat: usize, to: MemberId, message: &Message) -> Verdict {
        let from = self.members[seat].id();
        let Some(claim) = Claim::of(from, to, message) else { return Ok(()) };
        let votes = matches!(claim, Claim::Vote(_));
        if self.members[seat].disk.is_damaged()
            || !self.chance.per_mille(self.swarm.claims_checked * if votes { 5 } else { 1 })
        {
            return Ok(());
        }
        let recovered = disks::recover_copy(self, seat)?;
        let hard_state = recovered.raft().hard_state();
        let last = recovered.raft().last();
        Rule::DurableClaim.require(claim.holds(&recovered), || {
            format!("m{seat} promises {message:?}, its disk holds {hard_state:?} up to {last:?}")
        })
    }

    /// Checks, for a random sample of responses, that the applied entries would survive an immediate power
    /// cut.
    pub(super) fn check_shown(&mut self, seat: usize) -> Verdict {
        let Some(replica) = self.members[seat].replica() else { return Ok(()) };
        let applied = replica.status().applied_index;
        if self.members[seat].disk.is_damaged() || !self.chance.per_mille(self.swarm.claims_checked)
        {
            return Ok(());
        }
        let last = disks::recover_copy(self, seat)?.raft().last().index;
        Rule::DurableApply.require(last >= applied, || {
            format!(
                "m{seat} answers from a state at {applied}, its disk holds the log up to {last}"
            )
        })
    }
}
