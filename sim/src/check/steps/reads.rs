//! Checks that a quorum confirms the leadership before a linearizable read or a lease request is served.
//!
//! A leader may respond once a quorum of voters has acknowledged a heartbeat that it sent after the request
//! had arrived. A follower that forwards a read counts towards the quorum for that read. A follower may
//! respond once the leader has confirmed a request that was sent after the read had arrived. Time is counted
//! in turns (event-loop iterations) of the process.

use std::collections::BTreeMap;

use quorra_core::identity::MemberId;
use quorra_core::raft::{self, Index, ReadContext, RoleName, Term};
use quorra_core::replica::{Effect, Input, Message, Replica, Request, RequestId, Response};

use crate::check::{Rule, Verdict};

/// A request of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Forwarded {
    Read(MemberId, ReadContext),
    Lease(MemberId, u64),
}

#[derive(Debug)]
struct Call {
    turn: u64,
    /// The last entry that any member had applied when the request arrived, which a read must see. `None` for
    /// a lease request, which need not.
    newest: Option<Index>,
}

#[derive(Debug, Default)]
pub(super) struct Reads {
    turn: u64,
    newest: Index,
    calls: BTreeMap<RequestId, Call>,
    /// When each request of a peer first arrived. The network can repeat it.
    forwarded: BTreeMap<Forwarded, u64>,
    /// When this member sent each of its `ReadIndex` requests.
    sent: BTreeMap<ReadContext, u64>,
    /// The turn in which this member first sent each round of heartbeats.
    rounds: BTreeMap<(Term, u64), u64>,
    /// The term and the turn of the newest round that each peer has acknowledged.
    acknowledged: BTreeMap<MemberId, (Term, u64)>,
    /// All requests up to this turn are confirmed.
    confirmed: u64,
    /// The peers that have forwarded a read in this turn, and each form a quorum with this leader alone.
    /// Their reads need no heartbeat.
    sufficient: Vec<MemberId>,
    /// The leader's response to a forwarded lease request has arrived in this turn. This member only relays
    /// it, so it is checked at the leader instead.
    has_lease_response: bool,
}

impl Reads {
    pub(super) fn begin_turn(&mut self, newest: Index) {
        (self.turn, self.newest, self.has_lease_response) = (self.turn + 1, newest, false);
        self.sufficient.clear();
    }

    pub(super) fn on_input(&mut self, replica: &Replica, input: &Input) {
        match input {
            Input::Request(id, request) if request.is_linearizable() => {
                let newest = matches!(request.asked(), Request::Read(_)).then_some(self.newest);
                self.calls.insert(*id, Call { turn: self.turn, newest });
            }
            Input::Peer(from, Message::Raft(message)) => self.on_message(replica, *from, message),
            Input::Peer(from, Message::LeaseQuestion { number, .. }) => {
                self.forwarded.entry(Forwarded::Lease(*from, *number)).or_insert(self.turn);
            }
            Input::Peer(_, Message::LeaseAnswer { .. }) => self.has_lease_response = true,
            // The flush may apply a membership change, so count with the current voters first.
            Input::Flush => self.count_confirmations(replica),
            _ => {}
        }
    }

    fn on_message(&mut self, replica: &Replica, from: MemberId, message: &raft::Message) {
        match message {
            raft::Message::HeartbeatAnswer { term, round } => {
                if let Some(turn) = self.rounds.get(&(*term, *round)) {
                    let newest = self.acknowledged.entry(from).or_default();
                    *newest = (*term, *turn).max(*newest);
                    self.count_confirmations(replica);
                }
            }
            raft::Message::ReadIndex { term, contexts } => {
                for context in contexts {
                    self.forwarded.entry(Forwarded::Read(from, *context)).or_insert(self.turn);
                }
                let voters = &replica.raft().configuration().voters;
                let count = [from, replica.id()].iter().filter(|it| voters.contains(it)).count();
                if *term == replica.raft().term() && count > voters.len() / 2 {
                    self.sufficient.push(from);
                }
            }
            raft::Message::ReadIndexAnswer { contexts, index: Some(_), .. } => {
                let turns = contexts.iter().filter_map(|it| self.sent.remove(it));
                self.confirmed = turns.fold(self.confirmed, u64::max);
            }
            _ => {}
        }
    }

    pub(super) fn count_confirmations(&mut self, replica: &Replica) {
        let raft = replica.raft();
        if raft.role() != RoleName::Leader {
            return;
        }
        let voters = &raft.configuration().voters;
        let mut turns = Vec::from_iter(voters.iter().map(|it| match self.acknowledged.get(it) {
            _ if *it == replica.id() => self.turn,
            Some((term, turn)) if *term == raft.term() => *turn,
            _ => 0,
        }));
        turns.sort_unstable();
        let reached = turns.into_iter().nth_back(voters.len() / 2);
        self.confirmed = self.confirmed.max(reached.unwrap_or(0));
    }

    pub(super) fn on_effect(&mut self, replica: &Replica, effect: &Effect) -> Verdict {
        match effect {
            Effect::Send(to, Message::Raft(message)) => self.on_sent(replica, *to, message),
            Effect::Send(to, Message::LeaseAnswer { number, .. }) => {
                self.check_forwarded(replica, Forwarded::Lease(*to, *number))
            }
            Effect::Reply(id, reply) => match (self.calls.remove(id), &reply.outcome) {
                // A v2 error can be a denial, which needs no confirmation.
                (None, _) | (_, Err(_) | Ok(Response::V2(Err(_)))) => Ok(()),
                (_, Ok(Response::Lease(_))) if self.has_lease_response => Ok(()),
                (Some(call), Ok(_)) => self.check_call(replica, &call),
            },
            _ => Ok(()),
        }
    }

    fn on_sent(&mut self, replica: &Replica, to: MemberId, message: &raft::Message) -> Verdict {
        match message {
            raft::Message::Heartbeat { term, round, .. } => {
                self.rounds.entry((*term, *round)).or_insert(self.turn);
            }
            raft::Message::ReadIndex { contexts, .. } => {
                self.sent.extend(contexts.iter().map(|it| (*it, self.turn)));
            }
            raft::Message::ReadIndexAnswer { contexts, index: Some(_), .. }
                if !self.sufficient.contains(&to) =>
            {
                for context in contexts {
                    self.check_forwarded(replica, Forwarded::Read(to, *context))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_forwarded(&self, replica: &Replica, request: Forwarded) -> Verdict {
        let (Forwarded::Read(peer, _) | Forwarded::Lease(peer, _)) = request;
        let is_confirmed = self.forwarded.get(&request).is_some_and(|it| *it <= self.confirmed);
        Rule::Linearizable.require(is_confirmed, || {
            format!("{} confirms a request of {peer} before a quorum of voters has", replica.id())
        })
    }

    fn check_call(&self, replica: &Replica, call: &Call) -> Verdict {
        let id = replica.id();
        Rule::Linearizable.require(call.turn <= self.confirmed, || {
            format!("{id} serves a request that no quorum has confirmed since it arrived")
        })?;
        let Some(newest) = call.newest else { return Ok(()) };
        // A large entry is applied over several turns, and reads can be served meanwhile, so count it as
        // applied.
        let applied = replica.status().applied_index.0 + u64::from(replica.state().is_blocked());
        Rule::Linearizable.require(applied >= newest.0, || {
            format!("{id} serves a read at entry {applied}, which arrived after entry {newest}")
        })
    }
}
