//! Claims: outgoing messages that are held back until the state that they depend on is durable.
//!
//! Every claim needs the sender's term to be durable. A granted vote also needs the vote, which shares
//! one WAL record with the term. A vote request also needs the log up to the last entry that it
//! advertises. Claims of an earlier term are obsolete and are dropped.
//!
//! Only the newest claim of each kind is held for a peer. That is safe because Raft tolerates message
//! loss. A granted vote is a kind of its own, so that no rejection replaces it.

use alloc::collections::BTreeMap;
use core::mem;

use super::writes::Writes;
use super::{HardState, Index, Message, Output, Term};
use crate::identity::MemberId;

/// The limit on held claims. Further ones are dropped like lost messages.
const CLAIMS_MAX: usize = 1024;

/// The state that must be durable before a claim is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Needs {
    /// This term and, for a granted vote, exactly this vote.
    pub(super) hard_state: HardState,
    /// The log up to here.
    pub(super) index: Index,
}

impl Needs {
    fn are_met(&self, writes: &Writes) -> bool {
        let voted = self.hard_state.vote.is_none() || writes.holds(self.hard_state);
        voted && writes.holds_term(self.hard_state.term) && writes.durable_index() >= self.index
    }
}

/// A claim replaces a held one of the same kind. The claims for a peer are sent in the order of this
/// enum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    GrantedVote,
    Other(u8),
}

#[derive(Debug)]
struct Claim {
    needs: Needs,
    message: Message,
}

/// The messages that wait for a WAL write, by peer and kind.
#[derive(Debug, Default)]
pub(super) struct Claims {
    held: BTreeMap<(MemberId, Kind), Claim>,
}

impl Claims {
    /// Sends a claim when what it needs is durable: at once, or later.
    pub(super) fn make(
        &mut self,
        to: MemberId,
        message: Message,
        needs: Needs,
        writes: &Writes,
        out: &mut Output,
    ) {
        if needs.are_met(writes) {
            out.messages.push((to, message));
        } else if self.held.len() < CLAIMS_MAX {
            let kind = match message {
                Message::Vote { pre: false, granted: true, .. } => Kind::GrantedVote,
                _ => Kind::Other(message.kind()),
            };
            self.held.insert((to, kind), Claim { needs, message });
        }
    }

    /// After a WAL write completes, sends the claims whose state is now durable.
    pub(super) fn release(&mut self, writes: &Writes, out: &mut Output) {
        if self.held.is_empty() {
            return;
        }
        for ((to, kind), claim) in mem::take(&mut self.held) {
            if claim.needs.are_met(writes) {
                out.messages.push((to, claim.message));
            } else {
                self.held.insert((to, kind), claim);
            }
        }
    }

    /// After a change of term or role, drops the claims of other terms and all vote requests.
    pub(super) fn moved_on(&mut self, term: Term) {
        self.held.retain(|_, claim| {
            let is_boast = matches!(claim.message, Message::RequestVote { .. });
            claim.needs.hard_state.term == term && !is_boast
        });
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self, term: Term, writes: &Writes) {
        assert!(self.held.len() <= CLAIMS_MAX, "claims are bounded");
        for claim in self.held.values() {
            assert!(claim.needs.hard_state.term == term, "claims of older terms were dropped");
            assert!(!claim.needs.are_met(writes), "what is durable is told");
        }
    }
}
