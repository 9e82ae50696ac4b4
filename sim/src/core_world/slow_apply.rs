//! A scripted test: one transaction blocks the leader's apply for longer than a lease's TTL.
//!
//! A lease that is renewed in time must live, however slow apply is. A lease that another member has reported
//! as revoked must not be renewed, although the leader still has it.

use std::time::Duration;

use quorra_core::replica::{Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v3::{
    Compare, CompareResult, CompareTarget, Interval, LeaseId, Op, Put, Txn, Write,
};

use super::process::TURN;
use super::{CoreWorld, Waiting};
use crate::chance::nanos;
use crate::check::{Rule, Verdict};
use crate::history::Outcome;
use crate::world::{Step, World};

/// No other client uses these two lease IDs.
const HELD: LeaseId = LeaseId(1_001);
const REVOKED: LeaseId = LeaseId(1_002);
const TTL: Duration = Duration::from_secs(2);
pub(super) const KEYS: usize = 60;
/// The transaction takes about `TURNS` event-loop iterations, and each takes the leader `SLOW_TURN`.
const TURNS: usize = 600;
const SLOW_TURN: Duration = Duration::from_millis(12);

impl CoreWorld {
    pub(super) fn apply_slowly(&mut self) -> Verdict {
        let slice_keys = self.swarm.knobs.slice_keys;
        let is_played = slice_keys < KEYS && self.chance.per_mille(150);
        let Some(leader) = self.leader().filter(|_| is_played) else { return Ok(()) };
        self.trace.record(self.now, &Step::Phase("apply is slow"));
        let term = self.leader_term();
        let grant = |lease| Request::LeaseGrant { lease: Some(lease), ttl: TTL.as_secs() };
        let setup = [fill(), grant(HELD), grant(REVOKED)].map(|it| self.witness(leader, it));
        self.run_until(|world| world.waiting.is_empty())?;
        let is_set_up = setup.iter().all(|it| matches!(self.outcome(*it), Outcome::Answered(..)));

        self.set_busy_turn(leader, nanos(SLOW_TURN));
        self.witness(leader, compare_all(TURNS * slice_keys / KEYS));
        let seat = self.chance.pick(&self.settled_seats());
        let revoke = Request::Write(Body::LeaseRevoke { lease: REVOKED, expired: None });
        let revocation = self.witness(seat, revoke);
        let renew = |lease| Request::LeaseTime { lease, renews: true };
        let (mut held, mut revoked) = (Vec::new(), Vec::new());
        for _ in 0..12 {
            held.push(self.witness(seat, renew(HELD)));
            if matches!(self.outcome(revocation), Outcome::Answered(..)) {
                revoked.push(self.witness(seat, renew(REVOKED)));
            }
            let next = self.now + nanos(TTL / 5);
            self.run_until(|world| world.now >= next)?;
        }
        self.set_busy_turn(leader, TURN);
        self.run_until(|world| world.waiting.is_empty())?;

        Rule::LeaseTtl
            .require(revoked.iter().all(|it| self.is_renewed(*it) != Some(true)), || {
                format!("{REVOKED:?} was renewed after its revocation was acknowledged")
            })?;
        if is_set_up && self.leader_term() == term {
            held.into_iter().try_for_each(|renewal| self.check_renewal(renewal))?;
        }
        self.come_to_rest("apply was slow")
    }

    fn check_renewal(&self, renewal: usize) -> Verdict {
        Rule::LeaseTtl.require(self.is_renewed(renewal) != Some(false), || {
            format!("{HELD:?} was renewed in time, and expired while apply was slow")
        })?;
        // A client abandons its lease if a keep-alive gets no response. So a keep-alive may wait for apply
        // only if it has to reset a lease checkpoint (the remaining TTL that was written to the log).
        let renewal = &self.history.operations()[renewal];
        let may_wait = self.swarm.knobs.lease_checkpoint_interval.is_some();
        Rule::Answered.require(may_wait || renewal.ended - renewal.started < nanos(TTL), || {
            format!("a renewal of {HELD:?} waited for apply for longer than the TTL")
        })
    }

    /// Whether the keep-alive with this operation number renewed its lease. `None` if it got no response.
    fn is_renewed(&self, renewal: usize) -> Option<bool> {
        let Outcome::Answered(_, response) = self.outcome(renewal) else { return None };
        Some(matches!(**response, Response::Lease(Some(_))))
    }

    pub(super) fn witness(&mut self, seat: usize, request: Request) -> usize {
        self.operate(seat, request, |operation| Waiting::Witness { operation })
    }

    pub(super) fn outcome(&self, operation: usize) -> &Outcome {
        &self.history.operations()[operation].outcome
    }

    fn leader_term(&self) -> Option<u64> {
        Some(self.members[self.leader()?].replica()?.raft().term().0)
    }

    fn set_busy_turn(&mut self, seat: usize, time: u64) {
        if let Some(process) = &mut self.members[seat].process {
            process.busy_turn = time;
        }
    }
}

fn put(key: String) -> Op {
    Op::Put(Put { key: key.into(), value: Some("v".into()), lease: Some(None), previous: false })
}

pub(super) fn fill() -> Request {
    let success = (0..KEYS).map(|number| put(format!("slow/{number:02}"))).collect();
    Request::Write(Body::V3(Write::Txn(Txn { success, ..Txn::default() })))
}

/// A condition that visits all keys.
pub(super) fn all_exist() -> Compare {
    Compare {
        interval: Interval::Between("slow/".into(), "slow0".into()),
        target: CompareTarget::Version(0),
        result: CompareResult::Greater,
    }
}

/// A transaction with this many `all_exist` conditions.
pub(super) fn compare_all(conditions: usize) -> Request {
    let (compares, success) = (vec![all_exist(); conditions], vec![put("slow".into())]);
    Request::Write(Body::V3(Write::Txn(Txn { compares, success, failure: Vec::new() })))
}
