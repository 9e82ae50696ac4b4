//! When each lease may expire, and when it must. An ID can be reused, so the granting entry names a lease.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorra_core::raft::Index;
use quorra_net::proto::LeaseKeepAliveResponse;

use super::SECOND;
use super::ledger::{Ledger, Sent};
use super::response::one_of;
use crate::check::{Rule, Verdict};
use crate::describe::Time;

/// etcd looks for expired leases twice a second.
const EXPIRY_DELAY: u64 = SECOND / 2;

struct Lifetime {
    id: i64,
    ttl: u64,
    /// When the lease was granted or a renewal was acknowledged, and the earliest end after that.
    promises: Vec<(u64, u64)>,
    latest_end: u64,
    expired: Option<u64>,
}

impl Lifetime {
    fn earliest_end(&self, known_at: u64) -> u64 {
        let known = self.promises.iter().filter(|(time, _)| *time <= known_at);
        known.map(|(_, end)| *end).fold(self.promises[0].1, u64::max)
    }

    fn check_expiry(&self) -> Verdict {
        let end = self.earliest_end(u64::MAX);
        Rule::LeaseTtl.require(self.expired.is_none_or(|expired| expired >= end), || {
            format!("m0 lets lease {} expire before {}", self.id, Time(end))
        })
    }
}

#[derive(Default)]
pub(super) struct Leases {
    lifetimes: BTreeMap<Index, Lifetime>,
    /// The requests in flight on the keep-alive stream.
    pub(super) renewals: VecDeque<(i64, Sent)>,
}

impl Leases {
    pub(super) fn on_grant(&mut self, lease: Index, id: i64, ttl: u64, now: u64) {
        let end = now + ttl * SECOND;
        let promises = vec![(now, end)];
        self.lifetimes
            .insert(lease, Lifetime { id, ttl, promises, latest_end: end, expired: None });
    }

    pub(super) fn on_expiry(&mut self, lease: Index, proposed: u64) -> Verdict {
        let lifetime = self.lifetime(lease);
        lifetime.expired = Some(proposed);
        lifetime.check_expiry()
    }

    /// A new leader gives each lease up to its full TTL from this time.
    pub(super) fn on_restart(&mut self, from: u64) {
        self.renewals.clear();
        self.lifetimes.values_mut().for_each(|it| it.latest_end = from + it.ttl * SECOND);
    }

    pub(super) fn on_renewal(
        &mut self,
        response: &LeaseKeepAliveResponse,
        ledger: &Ledger,
    ) -> Verdict {
        let Some((id, sent)) = self.renewals.pop_front() else {
            return one_of(&Some(response), [None]);
        };
        let leases =
            BTreeSet::from_iter(ledger.since(sent).iter().map(|it| it.v3.leases.get(&id).copied()));
        let header = ledger.header_since(sent, response.header.as_ref());
        let ttls = leases.iter().map(|lease| lease.map_or(0, |lease| self.ttl(lease)));
        one_of(
            response,
            ttls.map(|ttl| LeaseKeepAliveResponse { header: header.clone(), id, ttl }),
        )?;

        let is_certain = response.ttl > 0 && leases.iter().flatten().count() == 1;
        for lease in leases.into_iter().flatten() {
            let lifetime = self.lifetime(lease);
            lifetime.latest_end = lifetime.latest_end.max(ledger.now + lifetime.ttl * SECOND);
            if is_certain {
                lifetime.promises.push((ledger.now, sent.time + lifetime.ttl * SECOND));
            }
            lifetime.check_expiry()?;
        }
        Ok(())
    }

    fn lifetime(&mut self, lease: Index) -> &mut Lifetime {
        self.lifetimes.get_mut(&lease).expect("the lease was granted")
    }

    pub(super) fn was_granted(&self, id: i64) -> bool {
        self.lifetimes.values().any(|lifetime| lifetime.id == id)
    }

    pub(super) fn ttl(&self, lease: Index) -> i64 {
        self.lifetimes[&lease].ttl as i64
    }

    /// The earliest and the latest end that a lease had since a request was sent.
    pub(super) fn ends(&self, lease: Index, sent: Sent, now: u64) -> (u64, u64) {
        let lifetime = &self.lifetimes[&lease];
        let is_renewing = self.renewals.iter().any(|(id, _)| *id == lifetime.id);
        let renewed = if is_renewing { now + lifetime.ttl * SECOND } else { 0 };
        (lifetime.earliest_end(sent.time), lifetime.latest_end.max(renewed))
    }

    /// The end and the ID of the next lease to expire.
    pub(super) fn next_expiry(&self, ledger: &Ledger) -> Option<(u64, i64)> {
        let leases = ledger.newest().v3.leases.iter();
        leases.map(|(id, lease)| (self.ends(*lease, ledger.sent_now(), ledger.now).1, *id)).min()
    }

    pub(super) fn check_overdue(&self, ledger: &Ledger) -> Verdict {
        let Some((end, id)) = self.next_expiry(ledger) else { return Ok(()) };
        Rule::LeaseEnds.require(ledger.now <= end + EXPIRY_DELAY, || {
            format!("m0 still has lease {id}, which ended at {}", Time(end))
        })
    }
}
