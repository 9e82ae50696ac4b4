//! Checks when a leader acknowledges a lease keep-alive, and how it treats that lease afterwards.
//!
//! The acknowledgement promises the client a full TTL. So the leader's log must hold no entry that would let
//! the next leader expire the lease sooner. For the rest of its term, the leader must not expire the lease
//! early, nor report or checkpoint (write to the log) less remaining time than it has promised.

use std::collections::BTreeMap;
use std::time::Duration;

use quorra_core::identity::MemberId;
use quorra_core::raft::{Index, RoleName, Term};
use quorra_core::replica::{
    Effect, Input, LeaseTime, Message, Replica, Reply, Request, RequestId, Response,
};
use quorra_core::store::command::{Body, Command};
use quorra_core::store::v3::LeaseId;
use quorra_core::time::Instant;

use crate::check::{Rule, Verdict};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Caller {
    Client(RequestId),
    Peer(MemberId, u64),
}

#[derive(Debug, Default)]
pub(super) struct Renewals {
    /// The member's own time.
    now: Instant,
    /// When each keep-alive first arrived.
    arrived: BTreeMap<Caller, Instant>,
    /// The expiry time that keep-alives have promised, by term and by the index of the lease's grant.
    promised: BTreeMap<(Term, Index), Instant>,
    /// The last log index after the previous turn (event-loop iteration).
    last: Index,
    /// The leader's response to a forwarded lease request has arrived in this turn. This member only relays
    /// it, so it is checked at the leader instead.
    is_relaying: bool,
}

/// The commands in a log after this index.
fn commands_after(replica: &Replica, index: Index) -> impl Iterator<Item = Body> {
    let raft = replica.raft();
    let entries = (index.0 + 1..=raft.last().index.0).filter_map(|it| raft.entry(Index(it)));
    entries.filter_map(|it| Some(Command::decode(it.payload.clone()).ok()?.body))
}

/// The leases that a command expires or checkpoints: the ID, the index of the grant, and the seconds left.
fn limited_by(body: Body) -> Vec<(LeaseId, Index, u64)> {
    match body {
        Body::LeaseRevoke { lease, expired: Some(granted) } => vec![(lease, granted, 0)],
        Body::LeaseCheckpoint(batch) => {
            let checkpoints = batch.iter().filter(|it| it.remaining > 0);
            checkpoints.map(|it| (it.lease, it.granted_at, it.remaining)).collect()
        }
        _ => Vec::new(),
    }
}

impl Renewals {
    pub(super) fn begin_turn(&mut self, now: Instant) {
        (self.now, self.is_relaying) = (now, false);
    }

    pub(super) fn on_input(&mut self, input: &Input) {
        let caller = match input {
            Input::Request(id, Request::LeaseTime { renews: true, .. }) => Caller::Client(*id),
            Input::Peer(from, Message::LeaseQuestion { number, renews: true, .. }) => {
                Caller::Peer(*from, *number)
            }
            _ => {
                self.is_relaying |= matches!(input, Input::Peer(_, Message::LeaseAnswer { .. }));
                return;
            }
        };
        self.arrived.entry(caller).or_insert(self.now);
    }

    /// Checks the entries that this turn has appended.
    pub(super) fn check_proposals(&mut self, replica: &Replica) -> Verdict {
        let before = std::mem::replace(&mut self.last, replica.raft().last().index);
        if self.promised.is_empty() || replica.raft().role() != RoleName::Leader {
            return Ok(());
        }
        commands_after(replica, before)
            .flat_map(limited_by)
            .try_for_each(|(id, granted, seconds)| self.check_left(replica, id, granted, seconds))
    }

    fn check_left(&self, replica: &Replica, id: LeaseId, granted: Index, seconds: u64) -> Verdict {
        let Some(end) = self.promised.get(&(replica.raft().term(), granted)) else { return Ok(()) };
        Rule::LeaseTtl.require(self.now + Duration::from_secs(seconds) >= *end, || {
            let (leader, promised) = (replica.id(), end.since(self.now));
            format!("{leader} leaves lease {} at most {seconds} s, but owes it {promised:?}", id.0)
        })
    }

    pub(super) fn on_effect(&mut self, replica: &Replica, effect: &Effect) -> Verdict {
        match effect {
            Effect::Send(to, Message::LeaseAnswer { number, time: Some(time) }) => {
                self.on_response(replica, Caller::Peer(*to, *number), *time)
            }
            Effect::Reply(id, Reply { outcome: Ok(Response::Lease(Some(time))), .. })
                if !self.is_relaying =>
            {
                self.on_response(replica, Caller::Client(*id), *time)
            }
            _ => Ok(()),
        }
    }

    fn on_response(&mut self, replica: &Replica, caller: Caller, time: LeaseTime) -> Verdict {
        let Some(lease) = replica.state().v3().lease(time.lease) else { return Ok(()) };
        let Some(arrived) = self.arrived.get(&caller) else {
            // This is not a keep-alive, so only check the reported remaining time, which is rounded down.
            let at_most = time.remaining.max(0).unsigned_abs() + 1;
            return self.check_left(replica, time.lease, lease.granted_at, at_most);
        };
        let end = self.promised.entry((replica.raft().term(), lease.granted_at)).or_default();
        *end = (*arrived + Duration::from_secs(lease.ttl)).max(*end);
        let mut pending =
            commands_after(replica, replica.status().applied_index).flat_map(limited_by);
        let is_limited = lease.remaining > 0 || pending.any(|it| it.1 == lease.granted_at);
        Rule::LeaseTtl.require(!is_limited, || {
            format!(
                "{} renews lease {}, but its log leaves that less time",
                replica.id(),
                time.lease.0
            )
        })
    }
}
