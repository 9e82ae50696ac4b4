//! Lease expiry after a live import has finished, while clients can still renew imported leases at the source
//! (the etcd cluster that was imported).
//!
//! The import blocks writes at the source with a CORRUPT alarm, but etcd still confirms keep-alives. So when
//! an imported lease expires here, the leader *holds* it: it does not revoke it until the source reports it
//! expired too. A new leader knows nothing about the source, and holds all such leases. When the source is no
//! longer monitored, or has been unreachable for the grace period, the leases are held for one more TTL,
//! because the source may just have confirmed a renewal.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::limits::{IMPORT_GRACE_SECONDS, IMPORT_LEASES_PER_CHECK};
use crate::plant::Bug;
use crate::store::State;
use crate::store::live_import::Contact;
use crate::store::v3::LeaseId;
use crate::time::{Duration, Instant};

/// After this long without a response, the source counts as unreachable.
const SILENCE: Duration = Duration::from_secs(5);
const GRACE: Duration = Duration::from_secs(IMPORT_GRACE_SECONDS);
/// How long the source's report of an expired lease stays valid. An election at the source can revive the
/// lease.
const CONFIRMATION: Duration = Duration::from_secs(2);
/// How many leases each check of the source queries, in addition to the held ones.
const SCAN: usize = IMPORT_LEASES_PER_CHECK / 4;

/// What the leader of one term knows about the leases at the source.
#[derive(Default)]
pub(super) struct SourceLeases {
    /// When this leader began to watch the source.
    since: Option<Instant>,
    heard_at: Option<Instant>,
    /// The last moment at which the source is assumed to have renewed leases.
    shared_at: Option<Instant>,
    /// The leases that have expired here, and must be checked at the source.
    held: BTreeSet<LeaseId>,
    /// When the source reported each of these leases as expired.
    expired: BTreeMap<LeaseId, Instant>,
    /// The last lease of the round-robin scan that finds out which imported leases are still renewed at the
    /// source.
    scanned: Option<LeaseId>,
}

impl SourceLeases {
    /// Advances the time. Returns the source's reachability as the replicated state should record it, or None
    /// if the source is not watched.
    pub(super) fn pass(&mut self, now: Instant, state: &State) -> Option<Contact> {
        if state.shares_leases_with_source() {
            self.shared_at = Some(now);
        }
        let recorded = state.source_watch().filter(|_| state.watches_source())?.contact;
        let since = *self.since.get_or_insert(now);
        Some(match now.since(self.heard_at.unwrap_or(since)) {
            silence if silence >= GRACE => Contact::Lost,
            _ if self.heard_at.is_none() && recorded != Contact::Answering => recorded,
            silence if silence >= SILENCE => Contact::Silent,
            _ => Contact::Answering,
        })
    }

    /// When the result of [`Self::pass`] changes next, unless the source responds.
    pub(super) fn next_change(&self, now: Instant) -> Option<Instant> {
        let heard_at = self.heard_at.or(self.since)?;
        [heard_at + SILENCE, heard_at + GRACE].into_iter().find(|at| *at > now)
    }

    /// Whether a lease that has expired here must not be revoked yet.
    pub(super) fn holds(&mut self, id: LeaseId, now: Instant, state: &State) -> bool {
        let has_expired = self.expired.get(&id).is_some_and(|at| now < *at + CONFIRMATION);
        if has_expired || !self.is_shared(id, now, state) || Bug::UnsharedLease.is_planted() {
            return false;
        }
        if state.shares_leases_with_source() {
            self.held.insert(id);
        }
        true
    }

    /// Whether the source may have promised this lease more time than it has here.
    pub(super) fn is_shared(&self, id: LeaseId, now: Instant, state: &State) -> bool {
        state.imported_lease_ttl(id).is_some_and(|ttl| {
            state.shares_leases_with_source()
                || self.shared_at.is_some_and(|at| now < at + Duration::from_secs(ttl))
        })
    }

    /// The leases whose remaining time the driver should read next.
    pub(super) fn leases_to_query(&self, state: &State) -> Vec<LeaseId> {
        let held = self.held.iter().copied().take(IMPORT_LEASES_PER_CHECK - SCAN);
        let scan = state.v3().leases(self.scanned).take(SCAN).map(|(id, _)| id);
        let is_wanted =
            |id: &LeaseId| state.imported_lease_ttl(*id).is_some() && !self.held.contains(id);
        held.chain(scan.filter(is_wanted)).collect()
    }

    /// Handles the source's response. `left` has each lease's remaining TTL there in seconds, negative if it
    /// has expired.
    pub(super) fn on_answer(&mut self, left: &[(LeaseId, i64)], now: Instant, state: &State) {
        self.heard_at = Some(now);
        self.scanned = state.v3().leases(self.scanned).nth(SCAN - 1).map(|(id, _)| id);
        self.expired.retain(|_, at| now < *at + CONFIRMATION);
        for &(id, seconds) in left {
            self.held.remove(&id);
            match seconds < 0 {
                true => self.expired.insert(id, now),
                false => self.expired.remove(&id),
            };
        }
    }
}
