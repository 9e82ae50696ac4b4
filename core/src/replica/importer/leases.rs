//! Imported leases after the switch, when clients can still renew them at the source.
//!
//! A fenced etcd confirms keep-alives. So when the time of an imported lease is up here, the leader
//! holds it until the source says that it has expired there too. A new leader knows nothing of the
//! source, and holds them all. When the watch ends, or the grace time of a silent source has passed,
//! they are held for one more TTL: the source may just have confirmed a renewal.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::limits::{IMPORT_GRACE_SECONDS, IMPORT_LEASES_PER_CHECK};
use crate::plant::Bug;
use crate::store::State;
use crate::store::live_import::Contact;
use crate::store::v3::LeaseId;
use crate::time::{Duration, Instant};

/// After this time without an answer, the source counts as silent.
const SILENCE: Duration = Duration::from_secs(5);
const GRACE: Duration = Duration::from_secs(IMPORT_GRACE_SECONDS);
/// How long it counts that a lease has expired at the source. An election there revives it.
const CONFIRMATION: Duration = Duration::from_secs(2);
/// How many leases are looked at in each check besides the held ones.
const SCAN: usize = IMPORT_LEASES_PER_CHECK / 4;

/// What the leader of one term knows about the leases at the source.
#[derive(Default)]
pub(super) struct SourceLeases {
    /// When this leader began to watch the source.
    since: Option<Instant>,
    heard_at: Option<Instant>,
    /// The last moment at which the source is assumed to have renewed leases.
    shared_at: Option<Instant>,
    /// Their time is up here, and the source has to be asked.
    held: BTreeSet<LeaseId>,
    /// When the source said that they have expired.
    expired: BTreeMap<LeaseId, Instant>,
    /// All imported leases are read in turn, to see which are still renewed. This one was the last.
    scanned: Option<LeaseId>,
}

impl SourceLeases {
    /// Notes the time. Returns what the replicated state should say about the source, if it is watched.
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

    /// When [`Self::pass`] has another result.
    pub(super) fn next_change(&self, now: Instant) -> Option<Instant> {
        let heard_at = self.heard_at.or(self.since)?;
        [heard_at + SILENCE, heard_at + GRACE].into_iter().find(|at| *at > now)
    }

    /// Whether a lease whose time is up must not be revoked yet.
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
    pub(super) fn questions(&self, state: &State) -> Vec<LeaseId> {
        let held = self.held.iter().copied().take(IMPORT_LEASES_PER_CHECK - SCAN);
        let scan = state.v3().leases(self.scanned).take(SCAN).map(|(id, _)| id);
        let is_wanted =
            |id: &LeaseId| state.imported_lease_ttl(*id).is_some() && !self.held.contains(id);
        held.chain(scan.filter(is_wanted)).collect()
    }

    /// The source has answered with the seconds that these leases have left, or a negative number.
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
