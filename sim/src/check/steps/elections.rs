//! Checks that a follower does not abandon its leader too early.
//!
//! For an election timeout after a message from the leader, the follower must neither campaign nor vote. This
//! period ends early only if the leader exits, is removed or transfers leadership, or a later term has begun.

use std::collections::BTreeSet;

use quorra_core::identity::MemberId;
use quorra_core::raft::{self, Term};
use quorra_core::replica::{Effect, Input, Message, Replica};
use quorra_core::time::Instant;

use crate::check::{Rule, Verdict};

/// A leader and its term.
type Leader = (MemberId, Term);

#[derive(Debug, Default)]
pub(super) struct Elections {
    leader: Option<Leader>,
    /// The member must not give up `leader` before this time.
    loyal_until: Instant,
    /// The candidates and terms that have requested a pre-vote while this member was free to grant it.
    requests: BTreeSet<(MemberId, Term)>,
}

impl Elections {
    pub(super) fn on_peer_exit(&mut self, peer: MemberId) {
        if self.leader.is_some_and(|(leader, _)| leader == peer) {
            self.loyal_until = Instant(0);
        }
    }

    /// Returns the sender, if the input is a message of a leader.
    pub(super) fn on_input(
        &mut self,
        replica: &Replica,
        now: Instant,
        input: &Input,
    ) -> Option<Leader> {
        use raft::Message::{Append, Chunk, Heartbeat, RequestVote, TimeoutNow, Vote};
        let Input::Peer(from, Message::Raft(message)) = input else { return None };
        let present = replica.raft().term();
        match message {
            RequestVote { term, pre: true, .. } if self.is_free(replica, now) => {
                self.requests.insert((*from, *term));
            }
            RequestVote { transfer: false, .. } | Vote { pre: true, granted: true, .. } => {}
            TimeoutNow { term } if *term == present => self.loyal_until = Instant(0),
            _ if message.term() > present => self.loyal_until = Instant(0),
            _ => {}
        }
        matches!(message, Append { .. } | Heartbeat { .. } | Chunk { .. })
            .then(|| (*from, message.term()))
    }

    fn is_free(&self, replica: &Replica, now: Instant) -> bool {
        let voters = &replica.raft().configuration().voters;
        now >= self.loyal_until || self.leader.is_none_or(|(leader, _)| !voters.contains(&leader))
    }

    pub(super) fn after_input(
        &mut self,
        replica: &Replica,
        now: Instant,
        sender: Option<Leader>,
    ) -> Verdict {
        let current = replica.raft().leader().map(|it| (it, replica.raft().term()));
        if let Some((leader, _)) = self.leader.filter(|it| Some(*it) != current) {
            Rule::StableLeader.require(self.is_free(replica, now), || {
                let early = self.loyal_until.since(now);
                format!(
                    "{} gives up its leader {leader} {early:?} before the timeout",
                    replica.id()
                )
            })?;
            self.leader = None;
        }
        if sender.is_some() && sender == current {
            (self.leader, self.loyal_until) = (sender, now + replica.election_timeout());
        }
        Ok(())
    }

    pub(super) fn on_effect(&self, replica: &Replica, effect: &Effect) -> Verdict {
        let Effect::Send(to, Message::Raft(raft::Message::Vote { term, pre: true, granted: true })) =
            effect
        else {
            return Ok(());
        };
        Rule::StableLeader.require(self.requests.contains(&(*to, *term)), || {
            format!("{} grants {to} a pre-vote while it hears its leader", replica.id())
        })
    }
}
