//! Takes an import through its phases. A session lasts until something fails or the leader changes.
//! The next one continues from the replicated state.
//!
//! The *source* is the etcd cluster that is being imported, and the *copy* is its data in this cluster. The
//! import loads a snapshot, and then follows the source's changes. To finish, the import *fences* the source:
//! it raises a CORRUPT alarm there, so that writes fail. The *switch* then makes this cluster writable. If
//! that attempt fails, the source is *released*: the alarm is disarmed. A *step* is a command of the import
//! in this cluster's Raft log.

mod download;
mod finishing;
mod history;
mod loading;

use std::collections::{BTreeMap, BTreeSet};

use quorra_core::limits::ENTRY_BYTES_MAX;
use quorra_core::replica::ImportNext;
use quorra_core::store::live_import::{Fences, Phase, Step, Users};
use quorra_core::store::v3::{LeaseId, Pair};
use quorra_core::time::Duration;

use super::access::{Access, DownloadPace};
use super::changes::Changes;
use super::comparison::Comparisons;
use super::concurrency::race;
use super::link::Link;
use super::{Environment, Member, Source, Stop, TIMEOUT};

/// How long the source's events are awaited before the phase is looked at again.
const POLL: Duration = Duration::from_millis(20);
/// How often the source's compactions, users and alarms are read, and the pause after a failure.
const INTERVAL: Duration = Duration::from_secs(1);
const LEASE_INTERVAL: Duration = Duration::from_secs(30);
/// The placeholder TTL for a lease that copied keys use, but that the source has already revoked. The
/// deletion of those keys arrives with the source's later changes.
const REVOKED_TTL: u64 = 2;
const OTHER_FENCE: &str = "the source has another CORRUPT alarm, so it is damaged, or another cluster has \
                           imported it and may have newer writes. If neither is true, run \"etcdctl alarm \
                           disarm\" there";

/// Runs one session, and records why it has ended.
pub(super) async fn run<E: Environment, M: Member>(
    env: &E,
    link: &mut Link<'_, E, M>,
    pace: &mut DownloadPace,
) -> Result<(), Stop> {
    let stop = match attempt(env, link, pace).await {
        outcome @ (Ok(()) | Err(Stop::Interrupted)) => return outcome,
        Err(stop) => stop,
    };
    let (is_denied, is_outdated) =
        (matches!(stop, Stop::Denied(_)), matches!(stop, Stop::Outdated(_)));
    let reason = stop.into_reason();
    if link.report().progress.problem != reason {
        env.log(true, &format!("the import has failed, and is retried: {reason}"));
    }
    // The source has enabled authentication or changed the import's password. Other users may have lost their
    // access too, so the copied permissions can no longer be trusted.
    if is_denied {
        link.record(|seen| seen.are_users_unknown = true).await?;
    }
    match link.phase() {
        Phase::Finishing => link.step(Step::Fail { reason, reloads: is_outdated }).await,
        Phase::Aborted | Phase::Finished => Ok(()),
        _ => {
            link.problem(&reason).await?;
            env.sleep(INTERVAL).await;
            link.exchange(ImportNext::Report).await
        }
    }
}

async fn attempt<E: Environment, M: Member>(
    env: &E,
    link: &mut Link<'_, E, M>,
    pace: &mut DownloadPace,
) -> Result<(), Stop> {
    let source = match Source::open(env, Some(link.report())).await {
        // A fenced source fails its health checks, so a load balancer stops routing to it. The fence must
        // then be released at a member's own URL.
        Err(stop) if link.phase() == Phase::Releasing => {
            Source::open_fenced_member(env, link.report()).await.ok_or(stop)?
        }
        opened => opened?,
    };
    let fences = link.report().fences();
    if link.phase() == Phase::Releasing {
        source.release(fences.current()).await?;
        env.log(false, "the source of the import accepts writes again");
        return link.step(Step::Released).await;
    }
    let report = link.report();
    let has_old_fences = report.watch.is_some()
        && report.progress.attempts > 0
        && report.progress.phase != Phase::Finishing;
    let session = async {
        let access = Access::new(&source, link.inspect().await?.users, pace);
        Session { env, source: &source, link, access, leases: BTreeMap::new(), is_proven: false }
            .run()
            .await
    };
    match has_old_fences {
        true => race(session, release_late_fences(&source, fences)).await,
        false => session.await,
    }
}

/// Keeps disarming the fences of failed attempts to finish, because a delayed fence request can reach the
/// source after its release. Never returns.
async fn release_late_fences<E: Environment>(
    source: &Source<'_, E>,
    fences: Fences,
) -> Result<(), Stop> {
    loop {
        // The session reports a source that does not answer.
        let _unreachable = source.release_all(fences).await;
        source.env().sleep(INTERVAL).await;
    }
}

struct Session<'a, 'l, E: Environment, M> {
    env: &'a E,
    source: &'a Source<'a, E>,
    link: &'a mut Link<'l, E, M>,
    access: Access<'a, E>,
    /// The leases that were copied, with their TTLs.
    leases: BTreeMap<LeaseId, u64>,
    /// Whether this connection's source has supplied the copy, or all of its data was compared with the copy.
    /// A sample proves nothing, because a source that was restored from an older backup has most keys too.
    is_proven: bool,
}

impl<E: Environment, M: Member> Session<'_, '_, E, M> {
    async fn run(mut self) -> Result<(), Stop> {
        // The check clears the difference if the source has been restored since, with all of the copy's keys.
        if self.link.difference().is_some() {
            self.check_history().await?;
        }
        let mut changes = match self.link.phase() {
            Phase::Loading => self.load().await?,
            Phase::Following if self.link.difference().is_some() => self.load().await?,
            Phase::Following | Phase::Finishing => {
                // Open the watch before the check. It ends if another cluster replaces the source, so all its
                // events come from the cluster that was checked.
                let changes = Changes::open(self.source, self.link.report().revision + 1).await?;
                self.check_history().await?;
                changes
            }
            _ => return Err(Stop::Interrupted),
        };
        loop {
            match self.follow(&mut changes).await {
                Ok(()) => return self.finish(&mut changes).await,
                Err(Stop::Outdated(reason)) if self.link.phase() == Phase::Following => {
                    self.link.problem(&format!("{reason}, so a new snapshot is loaded")).await?;
                    changes = self.load().await?;
                }
                Err(stop) => return Err(stop),
            }
        }
    }

    /// Proposes a step, or fails if it is too large. A revision must fit in one log entry, and a deletion of
    /// very many keys may not.
    async fn propose(&mut self, step: Step) -> Result<(), Stop> {
        if let Step::Changes(pairs, _) = &step
            && let Some(last) = pairs.last()
            && pairs.iter().map(Pair::bytes).sum::<usize>() > ENTRY_BYTES_MAX - (1 << 20)
        {
            let revision = last.mod_revision;
            return Err(Stop::Failed(format!(
                "revision {revision} changes too many keys to be imported. Compact the source at a later revision"
            )));
        }
        self.link.step(step).await
    }

    /// Copies the revisions that have arrived. Whether there were any.
    async fn copy(
        &mut self,
        changes: &mut Changes<'_, E>,
        patience: Duration,
    ) -> Result<bool, Stop> {
        let pairs = changes.after(self.link.report().revision, patience).await?;
        if pairs.is_empty() {
            return Ok(false);
        }
        let step = Step::Changes(pairs, changes.source_revision);
        // A lease comes before its keys, so that a snapshot of the copy has its TTL.
        let times = self.source.lease_times(&self.unknown_leases(&step)).await?;
        self.grant(
            times
                .into_iter()
                .map(|(id, ttl, _)| (id, if ttl > 0 { ttl } else { REVOKED_TTL }))
                .collect(),
        )
        .await?;
        self.propose(step).await.map(|()| true)
    }

    /// Copies everything that the source has acknowledged until now. Fails if the
    /// source has been replaced since the session began.
    async fn catch_up(&mut self, changes: &mut Changes<'_, E>) -> Result<(), Stop> {
        let revision = self.source.header().await?.revision;
        if revision < self.link.report().revision {
            return Err(history::gone_back(revision, self.link.report()));
        }
        self.copy(changes, Duration::ZERO).await?;
        self.copy_until(changes, revision).await
    }

    async fn copy_until(
        &mut self,
        changes: &mut Changes<'_, E>,
        revision: i64,
    ) -> Result<(), Stop> {
        changes.source_revision = changes.source_revision.max(revision);
        while self.link.report().revision < revision {
            if !self.copy(changes, 2 * TIMEOUT).await? {
                let reason = format!("the source's watch does not deliver revision {revision}");
                // A watch can omit a compacted revision that has only deletions: see module `lineage`.
                let compacted = self.source.compaction_after(self.link.report().revision).await?;
                return Err(match compacted {
                    Some(_) => Stop::Outdated(reason),
                    None => Stop::Failed(reason),
                });
            }
        }
        Ok(())
    }

    async fn copy_compaction(&mut self, changes: &mut Changes<'_, E>) -> Result<(), Stop> {
        let compacted = self.source.compaction_after(self.link.report().compact_revision).await?;
        self.catch_up(changes).await?;
        self.compact(compacted.unwrap_or(-1)).await
    }

    async fn compact(&mut self, revision: i64) -> Result<(), Stop> {
        match revision > self.link.report().compact_revision {
            true => self.link.step(Step::Compact(revision)).await,
            false => Ok(()),
        }
    }

    /// Applies users that were just read. It first checks the source, because a wiped source's users would
    /// disable authentication on the copy.
    async fn copy_users(
        &mut self,
        users: Option<Users>,
        changes: &mut Changes<'_, E>,
    ) -> Result<(), Stop> {
        let Some(users) = users else { return Ok(()) };
        self.catch_up(changes).await?;
        self.link.step(users.step()).await
    }

    fn unknown_leases(&self, step: &Step) -> Vec<LeaseId> {
        let (Step::Base(pairs) | Step::Changes(pairs, _)) = step else { return Vec::new() };
        let ids = pairs.iter().filter(|pair| pair.lease != 0).map(|pair| LeaseId(pair.lease));
        BTreeSet::from_iter(ids.filter(|id| !self.leases.contains_key(id))).into_iter().collect()
    }

    async fn grant(&mut self, ttls: Vec<(LeaseId, u64)>) -> Result<(), Stop> {
        if ttls.is_empty() {
            return Ok(());
        }
        // Do not cache a revoked lease, because the source may grant its ID again.
        self.leases.extend(ttls.iter().filter(|(_, ttl)| *ttl != REVOKED_TTL).copied());
        let step = match self.link.report().watch {
            Some(_) => Step::Grant(ttls),
            // An import in the format of version 0.2.0 has no `Grant` step, and can only replace all leases.
            None => Step::Leases(self.leases.clone().into_iter().chain(ttls).collect()),
        };
        self.link.step(step).await
    }

    /// Lists the source's leases. The TTLs of known ones are not read again.
    async fn read_leases(&mut self) -> Result<(), Stop> {
        let listed = BTreeSet::from_iter(self.source.lease_ids().await?);
        self.leases.retain(|id, _| listed.contains(id));
        let new = Vec::from_iter(listed.into_iter().filter(|id| !self.leases.contains_key(id)));
        let times = self.source.lease_times(&new).await?;
        self.leases
            .extend(times.into_iter().filter_map(|(id, ttl, _)| (ttl > 0).then_some((id, ttl))));
        Ok(())
    }

    fn all_leases(&self) -> Step {
        Step::Leases(self.leases.clone().into_iter().collect())
    }

    async fn copy_leases(&mut self) -> Result<(), Stop> {
        self.read_leases().await?;
        self.link.step(self.all_leases()).await
    }

    /// The sequence number that pending linearizable reads wait for, if there are any.
    fn waiting_reads(&self) -> Option<u64> {
        let watch = self.link.report().watch.as_ref()?;
        (watch.reads_wanted > watch.reads_served).then_some(watch.reads_wanted)
    }

    /// Keeps copying the source's changes until the operator asks to finish.
    async fn follow(&mut self, changes: &mut Changes<'_, E>) -> Result<(), Stop> {
        if let Some(difference) = self.link.difference() {
            return Err(Stop::Outdated(difference.into()));
        }
        let (mut check_due, mut leases_due) = (self.env.now(), self.env.now());
        let (mut checked_revision, mut is_fenced) = (self.link.report().revision, false);
        let mut comparisons = Comparisons::new(self.source);
        while self.link.phase() == Phase::Following {
            if let Some(difference) = comparisons.advance(self.link).await? {
                self.env.log(true, &format!("the import differs from its source: {difference}"));
                self.link.set_difference(Some(&difference));
                return Err(Stop::Outdated(difference));
            }
            self.is_proven |= comparisons.has_matched;
            if self.env.now() >= check_due {
                self.copy_compaction(changes).await?;
                let users = self.access.follow().await?;
                self.copy_users(users, changes).await?;
                self.link.record(|seen| seen.are_users_unknown = false).await?;
                // Look for another import's fence only if the source is idle. Listing alarms costs it a log
                // entry, and a source that accepts writes is not fenced.
                let revision = self.link.report().revision;
                let is_idle = std::mem::replace(&mut checked_revision, revision) == revision;
                is_fenced =
                    is_idle && self.source.alarms(self.link.report().fences()).await?.has_other;
                check_due = self.env.now() + INTERVAL;
            }
            // Skip this while the source has a CORRUPT alarm that is not this import's. Any step would
            // briefly clear the problem `OTHER_FENCE`, which reports that alarm to the operator.
            if self.env.now() >= leases_due && !is_fenced {
                self.copy_leases().await?;
                self.record_position().await?;
                leases_due = self.env.now() + LEASE_INTERVAL;
            }
            self.link.problem(if is_fenced { OTHER_FENCE } else { "" }).await?;
            match self.waiting_reads().filter(|_| !is_fenced) {
                Some(number) => {
                    self.catch_up(changes).await?;
                    self.link.exchange(ImportNext::ServeReads(number)).await?;
                }
                None if self.link.phase() == Phase::Following => {
                    self.copy(changes, POLL).await?;
                }
                None => {}
            }
        }
        if self.link.phase() == Phase::Finishing { Ok(()) } else { Err(Stop::Interrupted) }
    }
}
