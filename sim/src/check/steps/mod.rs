//! Checks the preconditions of reads, lease renewals and elections at the moment when a member relies on
//! them.
//!
//! A broken precondition seldom has a result that a client can see. These checks follow all inputs and
//! effects of each turn (event-loop iteration) of one process, so they notice every occurrence.

mod elections;
mod reads;
mod renewals;

use quorra_core::identity::MemberId;
use quorra_core::raft::Index;
use quorra_core::replica::{Effect, Effects, Input, Replica};
use quorra_core::time::Now;

use super::Verdict;
use elections::Elections;
use reads::Reads;
use renewals::Renewals;

/// The checks of one process.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    reads: Reads,
    renewals: Renewals,
    elections: Elections,
}

impl Steps {
    /// `newest` is the last entry that any member has applied.
    pub(crate) fn begin_turn(&mut self, now: Now, newest: Index) {
        self.reads.begin_turn(newest);
        self.renewals.begin_turn(now.monotonic);
    }

    /// Gives the replica an input.
    pub(crate) fn step(
        &mut self,
        replica: &mut Replica,
        now: Now,
        input: Input,
        effects: &mut Effects,
    ) -> Verdict {
        self.reads.on_input(replica, &input);
        self.renewals.on_input(&input);
        let sender = self.elections.on_input(replica, now.monotonic, &input);
        replica.step(now, input, effects);
        self.elections.after_input(replica, now.monotonic, sender)
    }

    /// Runs after the replica has processed all inputs of the turn.
    pub(crate) fn end_turn(&mut self, replica: &Replica) -> Verdict {
        self.reads.count_confirmations(replica);
        self.renewals.check_proposals(replica)
    }

    pub(crate) fn on_effect(&mut self, replica: &Replica, effect: &Effect) -> Verdict {
        self.reads.on_effect(replica, effect)?;
        self.renewals.on_effect(replica, effect)?;
        self.elections.on_effect(replica, effect)
    }

    /// The process has learned that a peer has exited.
    pub(crate) fn on_peer_exit(&mut self, peer: MemberId) {
        self.elections.on_peer_exit(peer);
    }
}
