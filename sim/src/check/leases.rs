//! Checks that no lease expires before its TTL.
//!
//! After a successful grant or keep-alive, a client may rely on the lease for the full TTL, counted from when
//! it sent the request. A separate check ensures that leases do expire: once the cluster has settled, the
//! leader holds only leases that are kept alive.

use std::collections::BTreeMap;

use quorra_core::raft::{Entry, Index};
use quorra_core::replica::{Replica, Request, Response};
use quorra_core::store::command::Body;
use quorra_core::store::v3::LeaseId;

use super::lifetimes::Times;
use super::models::decode;
use super::{Rule, Verdict};
use crate::describe::Time;
use crate::history::{History, Operation, Outcome};

/// The tolerance for clock rounding, in nanoseconds.
const ROUNDING: u64 = 1_000;
/// How late a lease may expire in a run with no faults and a fast network and disks, in nanoseconds.
const LATE: u64 = 700_000_000;

/// The acknowledged grants and keep-alives of each lease ID. Their order does not matter, because all leases
/// with the same ID are granted the same TTL.
#[derive(Debug, Default)]
pub(super) struct Promises {
    made: BTreeMap<LeaseId, Vec<Promise>>,
}

#[derive(Clone, Copy, Debug)]
struct Promise {
    call: usize,
    asked: u64,
    told: u64,
    lifetime: u64,
}

impl Promises {
    pub(super) fn of(history: &History) -> Self {
        let mut promises = Self::default();
        for operation in history.operations() {
            let promises_time = matches!(
                operation.request,
                Request::LeaseGrant { .. } | Request::LeaseTime { renews: true, .. }
            );
            if let Outcome::Answered(_, response) = &operation.outcome
                && let Response::Lease(Some(time)) = **response
                && promises_time
            {
                let (asked, told) = (operation.started, operation.ended);
                let (call, lifetime) = (operation.call, time.ttl * 1_000_000_000);
                let promise = Promise { call, asked, told, lifetime };
                promises.made.entry(time.lease).or_default().push(promise);
            }
        }
        promises
    }

    /// Checks the expiry of a lease by the entry at `at`.
    ///
    /// # Errors
    ///
    /// When the lease expired too early.
    pub(super) fn expired(&self, times: Times<'_>, at: Index, lease: LeaseId) -> Verdict {
        let Some(applied) = times.applied_at.get(&at) else { return Ok(()) };
        // A response that arrived after the expiry may belong to a new lease with the same ID.
        let made = self.made.get(&lease).into_iter().flatten();
        for promise in made.filter(|promise| promise.told < *applied) {
            let counted = (applied - promise.asked) * times.clock_speed / 1_000;
            Rule::LeaseTtl.require_at(*applied, counted + ROUNDING >= promise.lifetime, || {
                let (after, ttl) = (Time(counted), promise.lifetime / 1_000_000_000);
                format!(
                    "entry {at} expires lease {} at most {after} after call {}, which had promised \
                     {ttl} s",
                    lease.0, promise.call
                )
            })?;
        }
        Ok(())
    }
}

/// Checks that no lease outlives its last grant or keep-alive by much more than its TTL. Only for runs with
/// no faults and a fast network and disks.
///
/// If lease checkpoints are enabled, one must also be in the log before the first expiry.
pub(crate) fn check_timely(
    now: u64,
    leader: &Replica,
    history: &History,
    ledger: &[&Entry],
) -> Verdict {
    for (id, lease) in leader.state().v3().leases(None) {
        let named = history.operations().iter().rev().find(|operation| match operation.request {
            Request::LeaseGrant { lease, .. } => lease == Some(id),
            Request::LeaseTime { lease, renews } => renews && lease == id,
            _ => false,
        });
        let Some(Operation { call, started, ended, .. }) = named else { continue };
        // The TTL begins later than the request if that has waited for the first leader.
        let since = if *ended == u64::MAX { started } else { ended };
        Rule::LeaseEnds.require(now <= since + lease.ttl * 1_000_000_000 + LATE, || {
            format!("lease {} of {} s still exists, long after call {call}", id.0, lease.ttl)
        })?;
    }
    let bodies = ledger.iter().filter_map(|entry| Some(decode(entry).ok()??.body));
    let first = bodies.into_iter().find(|body| {
        matches!(body, Body::LeaseCheckpoint(_) | Body::LeaseRevoke { expired: Some(_), .. })
    });
    let is_skipped = leader.checkpoints_leases() && matches!(first, Some(Body::LeaseRevoke { .. }));
    Rule::LeaseEnds.require(!is_skipped, || "a lease has expired without any checkpoint".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorra_core::replica::{Header, LeaseTime};

    #[test]
    fn a_lease_that_goes_early_is_caught() {
        let lease = LeaseId(7);
        let mut history = History::default();
        let renewal = history.begin(0, 1_000_000_000, Request::LeaseTime { lease, renews: true });
        let time = LeaseTime { lease, ttl: 3, remaining: 3 };
        let answer = Box::new(Response::Lease(Some(time)));
        history.end(renewal, 1_500_000_000, Outcome::Answered(Header::default(), answer));
        let promises = Promises::of(&history);
        for (applied, clock_speed, fine) in [
            (4_000_000_000, 1_000, true),
            (3_990_000_000, 1_000, false),
            (3_410_000_000, 1_250, true),
            (3_390_000_000, 1_250, false),
            (1_400_000_000, 1_000, true),
        ] {
            let applied_at = [(Index(9), applied)].into();
            let (forgotten, clock_spread) = (&[][..], 0);
            let times = Times { applied_at: &applied_at, clock_speed, forgotten, clock_spread };
            assert_eq!(promises.expired(times, Index(9), lease).is_ok(), fine, "{applied}");
        }
    }
}
