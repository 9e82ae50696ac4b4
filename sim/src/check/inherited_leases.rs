//! Checks how a new leader treats the leases that it inherits.
//!
//! The leader starts their timers once it has applied an entry of its own term. Each lease then gets an
//! election timeout plus the remaining time of its last checkpoint, or plus its TTL if it has no checkpoint.
//! Unless the lease is renewed at that member, this determines its expiry and its later checkpoints exactly.
//! Leases whose remaining times the previous leader has sent are left to the `leases` checker.
//!
//! A checkpoint here is a log entry that records the remaining time of leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorra_core::raft::{Index, RoleName, Term};
use quorra_core::replica::{Input, Message, Replica, Request};
use quorra_core::store::command::{Body, Command};
use quorra_core::store::v3::LeaseId;
use quorra_core::time::Instant;

use super::{Rule, Verdict};

/// The clock by which a leader expires leases advances by at most this much between two turns (event-loop
/// iterations), even if the process was paused for longer.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Tracks the leases that one process inherits as leader.
#[derive(Debug, Default)]
pub(crate) struct InheritedLeases {
    /// The leases for which the process has ever received a keep-alive.
    renewed: BTreeSet<LeaseId>,
    /// The leases whose remaining times a leader has sent to the process, with the term in which those apply.
    handed_over: BTreeSet<(Term, LeaseId)>,
    /// The last log index after the previous turn.
    last: Index,
    term: Option<Leadership>,
}

#[derive(Debug)]
struct Leadership {
    term: Term,
    first: Index,
    /// The time of the leader's last turn, and the reading of its lease clock. `None` until `first` is
    /// applied.
    clock: Option<(Instant, Duration)>,
    /// The inherited leases, by the index of their grant. A lease is removed when its expiry is proposed.
    leases: BTreeMap<Index, Lease>,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    id: LeaseId,
    ttl: Duration,
    /// When the lease expires on the leader's lease clock, unless it is renewed.
    end: Duration,
}

impl InheritedLeases {
    pub(crate) fn on_input(&mut self, input: &Input) {
        match input {
            Input::Peer(_, Message::LeaseQuestion { lease, renews: true, .. })
            | Input::Request(_, Request::LeaseTime { lease, renews: true }) => {
                self.renewed.insert(*lease);
            }
            Input::Peer(_, Message::LeaseTimes(times)) => {
                self.handed_over
                    .extend(times.leases.iter().map(|(id, _)| (times.term.next(), *id)));
            }
            _ => {}
        }
    }

    /// Checks the entries that a turn has proposed. `now` is the member's own time.
    pub(crate) fn after_turn(&mut self, seat: usize, replica: &Replica, now: Instant) -> Verdict {
        let (raft, store) = (replica.raft(), replica.state().v3());
        let (applied, last) = (replica.status().applied_index, raft.last().index);
        let last_before = std::mem::replace(&mut self.last, last);
        self.term.take_if(|it| it.term != raft.term() || raft.role() != RoleName::Leader);
        if raft.role() != RoleName::Leader {
            return Ok(());
        }
        let own = (1..=last.0).rev().map_while(|index| raft.entry(Index(index)));
        let own = own.take_while(|entry| entry.term == raft.term());
        let leadership = self.term.get_or_insert_with(|| Leadership {
            term: raft.term(),
            first: own.clone().last().map_or(last, |entry| entry.index),
            clock: None,
            leases: BTreeMap::new(),
        });
        if let Some((seen, time)) = &mut leadership.clock {
            *time += now.since(std::mem::replace(seen, now)).min(PAUSE_MAX);
        } else if applied >= leadership.first {
            leadership.clock = Some((now, Duration::ZERO));
            let first = leadership.first;
            let found = store.leases(None).filter(|(_, it)| it.granted_at < first);
            leadership.leases.extend(found.map(|(id, it)| {
                let seconds = if it.remaining > 0 { it.remaining } else { it.ttl };
                let end = replica.election_timeout() + Duration::from_secs(seconds);
                (it.granted_at, Lease { id, ttl: Duration::from_secs(it.ttl), end })
            }));
        }
        leadership.leases.retain(|_, it| !self.handed_over.contains(&(raft.term(), it.id)));
        if store.leases_len() == 0 {
            return Ok(());
        }
        for entry in own.take_while(|entry| entry.index > last_before) {
            if let Ok(command) = Command::decode(entry.payload.clone()) {
                leadership.check(seat, &command.body, &self.renewed)?;
            }
        }
        Ok(())
    }

    /// Checks that no inherited lease is overdue by more than `patience`. The leader must have been able to
    /// propose for that long.
    pub(crate) fn check_overdue(
        &self,
        seat: usize,
        replica: &Replica,
        patience: Duration,
    ) -> Verdict {
        let Some(Leadership { clock: Some((_, time)), leases, .. }) = &self.term else {
            return Ok(());
        };
        leases.iter().try_for_each(|(granted, Lease { id, end, .. })| {
            let exists =
                replica.state().v3().lease(*id).is_some_and(|it| it.granted_at == *granted);
            let is_late = exists && !self.renewed.contains(id) && *time > *end + patience;
            Rule::LeaseEnds.require(!is_late, || {
                format!(
                    "m{seat} has inherited {end:?} for lease {}, and keeps it for {time:?}",
                    id.0
                )
            })
        })
    }
}

impl Leadership {
    fn check(&mut self, seat: usize, body: &Body, renewed: &BTreeSet<LeaseId>) -> Verdict {
        if !matches!(body, Body::LeaseRevoke { expired: Some(_), .. } | Body::LeaseCheckpoint(_)) {
            return Ok(());
        }
        let Some((_, time)) = self.clock else {
            let text =
                format!("m{seat} proposes {body:?} before it has applied an entry of its term");
            return Err(Rule::LeaseTtl.broken(&text));
        };
        if let Body::LeaseRevoke { expired: Some(granted), .. } = body
            && let Some(Lease { id, ttl, end }) = self.leases.remove(granted)
        {
            let end = if renewed.contains(&id) { end.min(ttl) } else { end };
            return Rule::LeaseTtl.require(time >= end, || {
                format!(
                    "m{seat} has inherited {end:?} for lease {}, and expires it after {time:?}",
                    id.0
                )
            });
        }
        let Body::LeaseCheckpoint(batch) = body else { return Ok(()) };
        batch.iter().filter(|it| !renewed.contains(&it.lease)).try_for_each(|checkpoint| {
            let Some(Lease { id, end, .. }) = self.leases.get(&checkpoint.granted_at) else {
                return Ok(());
            };
            let left = end.saturating_sub(time);
            let seconds = left.as_secs() + u64::from(left.subsec_nanos() > 0);
            Rule::LeaseEnds.require(checkpoint.remaining == seconds, || {
                format!(
                    "m{seat} logs {} s for lease {}, which has {left:?}",
                    checkpoint.remaining, id.0
                )
            })
        })
    }
}
