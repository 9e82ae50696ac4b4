//! A model of when each lease may expire, when it must, and which remaining TTL its checkpoints record.
//!
//! A lease ID can be reused, so leases are identified by the log index of their grant. A lease's *end* is its
//! expiry time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorra_core::raft::Index;
use quorra_core::store::v3::LeaseCheckpoint;
use quorra_net::proto::LeaseKeepAliveResponse;

use super::SECOND;
use super::ledger::{Ledger, Sent};
use super::response::one_of;
use crate::check::{Rule, Verdict};
use crate::describe::Time;

/// etcd looks for expired leases twice a second.
const EXPIRY_DELAY: u64 = SECOND / 2;

/// How long etcd waits before it retries a revocation that an alarm has blocked.
const EXPIRY_RETRY: u64 = 7 * SECOND;
/// The time for the member to finish what it has begun, such as a renewal or a checkpoint.
const SLACK: u64 = SECOND / 4;

struct Lifetime {
    id: i64,
    ttl: u64,
    /// For the grant and each renewal: when it was acknowledged, and until when the lease must then live.
    promises: Vec<(u64, u64)>,
    latest_end: u64,
    expired: Option<u64>,
    /// When the leader's term began, and the end that the new leader gave the lease. A renewal may move the
    /// end to an earlier time.
    inherited: (u64, u64),
    /// When the last checkpoint was applied, and the remaining seconds in it. Zero seconds is a reset, which
    /// restores the full TTL after a renewal.
    checkpoint: (u64, u64),
    /// When the last checkpoint other than a reset was proposed.
    checkpointed: Option<u64>,
    /// Whether a client has asked to renew it since the term began.
    is_renewed: bool,
}

impl Lifetime {
    fn earliest_end(&self, known_at: u64) -> u64 {
        let known =
            self.promises.iter().chain([&self.inherited]).filter(|(time, _)| *time <= known_at);
        known.map(|(_, end)| *end).fold(self.promises[0].1, u64::max)
    }

    /// The TTL in seconds that a new leader would give the lease.
    fn inheritance(&self) -> u64 {
        if self.checkpoint.1 > 0 { self.checkpoint.1 } else { self.ttl }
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
    /// What a new leader adds to each lease: an election timeout.
    grace: u64,
    /// The lease checkpoint interval, or `None` if lease checkpoints are off.
    interval: Option<u64>,
    term_began: u64,
    /// When the process last resumed after a pause.
    resumed: u64,
    /// Renewals whose stream has ended, and until when the member may still carry them out.
    abandoned: Vec<(i64, u64)>,
    lifetimes: BTreeMap<Index, Lifetime>,
    /// The requests in flight on the keep-alive stream.
    pub(super) renewals: VecDeque<(i64, Sent)>,
}

impl Leases {
    pub(super) fn new(grace: u64, interval: Option<u64>) -> Self {
        Self { grace, interval, ..Self::default() }
    }

    pub(super) fn on_grant(&mut self, lease: Index, id: i64, ttl: u64, now: u64) {
        let end = now + ttl * SECOND;
        let lifetime = Lifetime {
            id,
            ttl,
            promises: vec![(now, end)],
            latest_end: end,
            expired: None,
            inherited: (now, 0),
            checkpoint: (now, 0),
            checkpointed: None,
            is_renewed: true,
        };
        self.lifetimes.insert(lease, lifetime);
    }

    /// Checks the revocation of an expired lease. If an alarm has blocked it, the member must retry it later.
    pub(super) fn on_expiry(&mut self, lease: Index, proposed: u64, is_blocked: bool) -> Verdict {
        let lifetime = self.lifetime(lease);
        lifetime.expired = Some(proposed);
        if is_blocked {
            lifetime.latest_end = proposed + EXPIRY_RETRY;
        }
        lifetime.check_expiry()
    }

    /// Restarts all leases when the leader has applied the first entry of its term. Each gets `grace`, plus
    /// the remaining time in its checkpoint or else its full TTL.
    pub(super) fn on_new_term(&mut self, now: u64) {
        self.term_began = now;
        for lifetime in self.lifetimes.values_mut() {
            let end = now + self.grace + lifetime.inheritance() * SECOND;
            (lifetime.inherited, lifetime.latest_end) = ((now, end), end);
            (lifetime.expired, lifetime.is_renewed) = (None, false);
        }
    }

    pub(super) fn on_request(&mut self, id: i64, ledger: &Ledger) {
        self.renewals.push_back((id, ledger.sent_now()));
        if let Some(lease) = ledger.newest().v3.leases.get(&id) {
            let lifetime = self.lifetime(*lease);
            lifetime.inherited.1 = lifetime.inherited.1.min(ledger.now + lifetime.ttl * SECOND);
            lifetime.is_renewed = true;
        }
    }

    /// The keep-alive stream has ended.
    pub(super) fn abandon_renewals(&mut self, now: u64) {
        self.abandoned.extend(self.renewals.drain(..).map(|(id, _)| (id, now + SLACK)));
    }

    /// Extends all leases by `uncounted`, the part of a process pause that does not count against TTLs.
    pub(super) fn on_pause(&mut self, uncounted: u64, now: u64) {
        self.resumed = now;
        for lifetime in self.lifetimes.values_mut() {
            lifetime.latest_end += uncounted;
            if lifetime.expired.is_none() {
                lifetime.promises.iter_mut().for_each(|(_, end)| *end += uncounted);
                lifetime.inherited.1 += uncounted;
            }
        }
        self.abandoned.iter_mut().for_each(|(_, until)| *until += uncounted);
    }

    /// The process has ended.
    pub(super) fn on_crash(&mut self) {
        self.abandoned.clear();
    }

    pub(super) fn on_checkpoints(
        &mut self,
        batch: &[LeaseCheckpoint],
        proposed: u64,
        now: u64,
    ) -> Verdict {
        for &LeaseCheckpoint { lease, granted_at, remaining } in batch {
            let sent = Sent { time: proposed, ..Sent::default() };
            let (earliest, latest) = self.ends(granted_at, sent, now);
            let (interval, began) = (self.interval, self.term_began);
            let lifetime = self.lifetime(granted_at);
            let known = lifetime.inheritance();
            let fault = if remaining == 0 {
                (lifetime.checkpoint.1 == 0 || !lifetime.is_renewed).then_some("needs no reset")
            } else {
                let [least, most] =
                    [earliest, latest].map(|end| end.saturating_sub(proposed).div_ceil(SECOND));
                let last = lifetime.checkpointed.replace(proposed).unwrap_or(0).max(began);
                match interval {
                    None => Some("is checkpointed although that is off"),
                    Some(it) if known * SECOND <= it => Some("is too short for a checkpoint"),
                    Some(it) if proposed < last + it => Some("is checkpointed too often"),
                    Some(_) if remaining >= known => Some("gains nothing by it"),
                    Some(_) => (!(least..=most).contains(&remaining)).then_some("has another TTL"),
                }
            };
            Rule::LeaseEnds.require(fault.is_none(), || {
                format!(
                    "m0 logs {remaining} s for lease {}, which {}",
                    lease.0,
                    fault.unwrap_or_default()
                )
            })?;
            lifetime.checkpoint = (now, remaining);
        }
        Ok(())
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
                let (applied, remaining) = lifetime.checkpoint;
                Rule::LeaseTtl.require(remaining == 0 || applied > sent.time, || {
                    format!("m0 renews lease {id}, but its successor would give it {remaining} s")
                })?;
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
        let renewals =
            self.renewals.iter().map(|(id, _)| (*id, now)).chain(self.abandoned.iter().copied());
        let last = renewals.filter(|(id, _)| *id == lifetime.id).map(|(_, it)| it.min(now)).max();
        let renewed = last.map_or(0, |last| last + lifetime.ttl * SECOND);
        (lifetime.earliest_end(sent.time), lifetime.latest_end.max(renewed))
    }

    /// The end and the ID of the next lease to expire.
    pub(super) fn next_expiry(&self, ledger: &Ledger) -> Option<(u64, i64)> {
        let leases = ledger.newest().v3.leases.iter();
        leases.map(|(id, lease)| (self.ends(*lease, ledger.sent_now(), ledger.now).1, *id)).min()
    }

    /// Checks that a lease whose TTL exceeds the checkpoint interval is checkpointed in time.
    ///
    /// A new leader would restart the lease with its last checkpointed TTL, or else its full TTL. Once the
    /// remaining time is a full second below that value, a checkpoint is due within one interval.
    fn check_checkpointed(&self, lease: Index, now: u64) -> Verdict {
        let (lifetime, Some(interval)) = (&self.lifetimes[&lease], self.interval) else {
            return Ok(());
        };
        let (known, sent) = (lifetime.inheritance(), Sent { time: now, ..Sent::default() });
        let (earliest, latest) = self.ends(lease, sent, now);
        let from = latest.saturating_sub((known - 1) * SECOND).max(lifetime.checkpoint.0);
        // Checkpoints are proposed at a heartbeat, which adds up to a third of an election timeout (`grace`).
        let due = from.max(self.resumed) + interval + self.grace / 3 + SLACK;
        Rule::LeaseEnds
            .require(known * SECOND <= interval || !(due < now && due < earliest), || {
                format!("m0 has not checkpointed lease {} by {}", lifetime.id, Time(due))
            })
    }

    pub(super) fn check_overdue(&self, ledger: &Ledger) -> Verdict {
        ledger
            .newest()
            .v3
            .leases
            .values()
            .try_for_each(|lease| self.check_checkpointed(*lease, ledger.now))?;
        let Some((end, id)) = self.next_expiry(ledger) else { return Ok(()) };
        Rule::LeaseEnds.require(ledger.now <= end.max(self.resumed) + EXPIRY_DELAY, || {
            format!("m0 still has lease {id}, which ended at {}", Time(end))
        })
    }
}
