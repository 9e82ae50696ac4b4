//! Keeps checking the source after a live import is over, until the operator ends this *watch*.
//!
//! The *source* is the etcd cluster that was copied. To finish, the import *fences* the source: it raises a
//! CORRUPT alarm there, so that writes fail. A write has *slipped* if the source accepted it after this
//! cluster took over, so that this cluster lacks it.
//!
//! After `finish` it raises the fence again if it was disarmed, records the writes that slipped through,
//! and reads how long imported leases have left. After `abort` it removes a fence that arrives late.
//!
//! The limits below add up to less than the five seconds within which a lost fence is raised again. A slow
//! link that is busy with values extends them.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_core::limits::IMPORT_LISTED_MAX;
use quorra_core::plant::Bug;
use quorra_core::replica::ImportNext;
use quorra_core::store::live_import::{Lineage, Observation, Phase, SourceWatch};
use quorra_core::store::v3::LeaseId;
use quorra_core::time::{Duration, Instant};

use super::changes::Changes;
use super::concurrency::{AT_ONCE, within};
use super::endpoints::Endpoints;
use super::lineage::Sample;
use super::link::Link;
use super::{Connection, Environment, Member, Source, Stop};

/// The pause between two checks.
const INTERVAL: Duration = Duration::from_millis(500);
/// The limit for one request. After it, the other endpoints are tried.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The time that one check may spend on each of these: sampled values, slipped writes, leases and metrics.
const BUDGET: Duration = Duration::from_millis(500);
const METRICS_INTERVAL: Duration = Duration::from_secs(5);
/// A lease counts as renewed if its expiry has moved at least this much later since the previous check. The
/// margin is needed because the source rounds TTLs to seconds.
const RENEWAL_MIN: Duration = Duration::from_millis(1_500);
/// Longer keys of slipped writes are cut.
const KEY_BYTES_MAX: usize = 256;

/// Runs until the leader changes or the watch is ended.
pub(super) async fn run<E: Environment, M: Member>(
    env: &E,
    link: &mut Link<'_, E, M>,
) -> Result<(), Stop> {
    let Some(state) = link.report().watch.clone() else {
        return link.exchange(ImportNext::Report).await;
    };
    let (seen, listed) = (state.observed.clone(), state.switch_revision);
    let (ends, metrics_due) = (BTreeMap::new(), env.now());
    let mut watch = Watch { env, link, state, seen, listed, changes: None, ends, metrics_due };
    let mut connected = None;
    loop {
        let was_connected = connected.is_some();
        match watch.check(&mut connected).await {
            Ok(()) => watch.seen.unverified.clear(),
            Err(Stop::Interrupted) => return Err(Stop::Interrupted),
            // Reconnect at once, because another endpoint may answer.
            Err(_) if was_connected => continue,
            Err(Stop::Failed(reason) | Stop::Outdated(reason) | Stop::Denied(reason)) => {
                if watch.seen.unverified.is_empty() {
                    env.log(true, &format!("the fence of the import is unverified: {reason}"));
                }
                watch.seen.unverified = reason;
            }
        }
        watch.link.observed(&watch.seen).await?;
        env.sleep(INTERVAL).await;
        watch.link.exchange(ImportNext::Report).await?;
    }
}

struct Watch<'a, 'l, E: Environment, M> {
    env: &'a E,
    link: &'a mut Link<'l, E, M>,
    /// The replicated state at the time when this leader started checking.
    state: SourceWatch,
    seen: Observation,
    /// The keys of slipped writes were read up to this revision.
    listed: i64,
    /// Delivers the later ones. It stays open between checks, because a large write can take longer than one.
    changes: Option<Changes<'a, E>>,
    /// When each live lease expires at the source, and whether it has been renewed there.
    ends: BTreeMap<LeaseId, (Instant, bool)>,
    metrics_due: Instant,
}

impl<'a, E: Environment, M: Member> Watch<'a, '_, E, M> {
    /// Keeps the connection only if the check succeeds.
    async fn check(&mut self, connected: &mut Option<Source<'a, E>>) -> Result<(), Stop> {
        let is_new = connected.is_none();
        if is_new {
            self.changes = None;
        }
        let source = match connected.take() {
            Some(source) => source,
            None => self.connect().await?,
        };
        if self.link.phase() == Phase::Aborted {
            source.release_all(self.link.report().fences()).await?;
            self.link.exchange(ImportNext::Answered(Vec::new())).await?;
        } else {
            self.keep_fence(&source, is_new).await?;
            let left = self.read_leases(&source).await?;
            // Check the revision before using the TTLs: a cluster that has replaced the source would report
            // all leases as gone.
            let revision = source.header().await?.revision;
            if revision < self.state.switch_revision {
                return Err(replaced(&source));
            }
            self.link.exchange(ImportNext::Answered(left)).await?;
            self.record_slipped_writes(&source, revision).await?;
            if self.metrics_due <= self.env.now() {
                if let Some(Ok(endpoints)) = within(self.env, BUDGET, Endpoints::of(&source)).await
                {
                    self.link.names_all_members = endpoints.name_all_members();
                }
                self.seen.watchers = self.env.watchers(BUDGET).await;
                self.metrics_due = self.env.now() + METRICS_INTERVAL;
            }
        }
        *connected = Some(source);
        Ok(())
    }

    async fn connect(&self) -> Result<Source<'a, E>, Stop> {
        // Refused connections prove that the source has stopped only if `--import-from` names all its
        // members. A new leader cannot list them any more, so it relies on the previous leader's finding.
        let names_all = self.link.names_all_members || self.seen.is_source_stopped();
        if names_all && within(self.env, BUDGET, self.env.refuses_connections()).await == Some(true)
        {
            return Err(Stop::Failed(Observation::SOURCE_STOPPED.into()));
        }
        Ok(Source::open(self.env, Some(self.link.report())).await?.with_limit(TIMEOUT))
    }

    /// `is_new` is true if no check has passed on this connection yet.
    async fn keep_fence(&mut self, source: &Source<'_, E>, is_new: bool) -> Result<(), Stop> {
        let fences = self.link.report().fences();
        let alarms = source.alarms(fences).await?;
        if alarms.own.is_empty() {
            self.recognize(source, is_new).await?;
        }
        // This is the real source: it was just recognized, or has an alarm with this import's random ID.
        (self.seen.is_replaced, self.seen.has_other_fence) = (false, alarms.has_other);
        if Bug::TrustedFence.is_planted()
            || !alarms.own.is_empty() && source.rejects_writes(fences.current()).await?
        {
            return Ok(());
        }
        // Check with the local member first: the operator may have ended the watch in order to disarm the
        // fence. Then this call does not succeed, and the fence is not raised again.
        self.link.exchange(ImportNext::Report).await?;
        // Disarm first, because etcd 3.4 begins to reject writes only when its first CORRUPT alarm is raised.
        for fence in alarms.own {
            source.release(fence).await?;
        }
        source.fence(fences.current()).await?;
        match source.rejects_writes(fences.current()).await? {
            true => self
                .env
                .log(true, "the source had lost its fence, and the import has raised it again"),
            false => {
                return Err(Stop::Failed(
                    "the source accepts writes although it was fenced".into(),
                ));
            }
        }
        Ok(())
    }

    /// Fails unless the responding cluster, which lacks the fence, is the source and not a wiped or restored
    /// replacement.
    ///
    /// The source accepts writes meanwhile, and values can take long on a slow link. So on a connection that
    /// had the fence in the previous check, the values are compared only as far as `BUDGET` allows.
    async fn recognize(&mut self, source: &Source<'_, E>, is_new: bool) -> Result<(), Stop> {
        let SourceWatch { switch_revision, ref sample, .. } = self.state;
        let revision = source.identify(self.link.report()).await?.revision;
        // The flag is sticky, because a replacement would pass this check once its revision and Raft index
        // have grown.
        self.seen.is_replaced |= revision < switch_revision
            || self.seen.rules_out(revision, source.read_status().await?.raft_index);
        if !self.seen.is_replaced {
            let sample = Sample::new(switch_revision, sample);
            if !is_new && sample.matches_within(source, BUDGET).await? {
                return Ok(());
            }
            match sample.compare(source).await?.0 {
                Lineage::Same => return Ok(()),
                Lineage::Different => self.seen.is_replaced = true,
                Lineage::Unknown => {}
            }
        }
        Err(replaced(source))
    }

    /// Reads the remaining TTLs of imported leases at the source, for as many as `BUDGET` allows, and notes
    /// which ones clients still renew there.
    async fn read_leases(&mut self, source: &Source<'_, E>) -> Result<Vec<(LeaseId, i64)>, Stop> {
        let (mut left, until) = (Vec::new(), self.env.now() + BUDGET);
        for batch in self.link.report().leases.chunks(AT_ONCE) {
            let asked = self.env.now();
            for (id, ttl, seconds) in source.lease_times(batch).await? {
                left.push((id, seconds));
                let Ok(seconds) = u64::try_from(seconds) else { continue };
                let rest = Duration::from_secs(seconds.min(ttl));
                // A new leader keeps what the previous one has seen.
                let was_renewed = self.state.observed.renewed_leases.contains(&id);
                let (end, is_renewed) =
                    self.ends.entry(id).or_insert_with(|| (self.env.now() + rest, was_renewed));
                if asked + rest > *end + RENEWAL_MIN {
                    (*end, *is_renewed) = (self.env.now() + rest, true);
                }
            }
            if self.env.now() >= until {
                break;
            }
        }
        let now = self.env.now();
        self.ends.retain(|_, (end, _)| now < *end + 2 * RENEWAL_MIN);
        let renewed = self.ends.iter().filter(|(_, (_, is_renewed))| *is_renewed);
        self.seen.renewed_leases = renewed.map(|(id, _)| *id).take(IMPORT_LISTED_MAX).collect();
        Ok(left)
    }

    async fn record_slipped_writes(
        &mut self,
        source: &Source<'a, E>,
        revision: i64,
    ) -> Result<(), Stop> {
        if self.lacks_keys(revision) {
            // On failure, the next check reads the keys again. The number of slipped revisions is reported
            // anyway.
            let _unread = self.read_slipped_keys(source, revision).await;
        }
        if revision - self.state.switch_revision > self.seen.slipped_revisions {
            self.seen.slipped_revisions = revision - self.state.switch_revision;
            self.env.log(
                true,
                "the source has accepted writes since the switch. Run: quorractl import status",
            );
        }
        self.link.observed(&self.seen).await
    }

    fn lacks_keys(&self, revision: i64) -> bool {
        self.listed < revision && self.seen.slipped_keys.len() < IMPORT_LISTED_MAX
    }

    async fn read_slipped_keys(
        &mut self,
        source: &Source<'a, E>,
        revision: i64,
    ) -> Result<(), Stop> {
        let until = self.env.now() + BUDGET;
        let mut changes = match self.changes.take() {
            Some(changes) => changes,
            None => Changes::open(source, self.listed + 1).await?,
        };
        while self.lacks_keys(revision) && self.env.now() < until {
            let keys = match changes.after(self.listed, BUDGET).await {
                Ok(pairs) => {
                    self.listed = pairs.last().map_or(self.listed, |pair| pair.mod_revision);
                    pairs.into_iter().map(|pair| pair.key).collect()
                }
                // The events were compacted, so list the keys that were put instead, which misses deletions.
                // That range request is costly, so it is tried only once.
                Err(Stop::Outdated(_)) => {
                    source.keys_put_after(std::mem::replace(&mut self.listed, revision)).await?
                }
                Err(stop) => return Err(stop),
            };
            let known = &mut self.seen.slipped_keys;
            for key in keys {
                let key = Bytes::copy_from_slice(&key[..key.len().min(KEY_BYTES_MAX)]);
                if known.len() < IMPORT_LISTED_MAX && !known.contains(&key) {
                    known.push(key);
                }
            }
        }
        self.changes = self.lacks_keys(revision).then_some(changes);
        Ok(())
    }
}

fn replaced<E: Environment>(source: &Source<'_, E>) -> Stop {
    Stop::Failed(format!(
        "{} has the source's cluster ID, but not its history, so it is not fenced. It may have been wiped \
         or restored",
        source.connection().endpoint()
    ))
}
