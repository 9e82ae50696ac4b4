//! Takes an import through its phases. A session lasts until something fails or the leader changes.
//! The next one continues from the replicated state.
//!
//! The *source* is the etcd cluster that is being imported, and the *copy* is its data in this cluster. The
//! import loads a snapshot, and then follows the source's changes. To finish, the import *fences* the source:
//! it raises a CORRUPT alarm there, so that writes fail. The *switch* then makes this cluster writable. If
//! that attempt fails, the source is *released*: the alarm is disarmed. A *step* is a command of the import
//! in this cluster's Raft log.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::future::poll_fn;
use std::task::Poll;

use quorra_core::limits::ENTRY_BYTES_MAX;
use quorra_core::plant::Bug;
use quorra_core::replica::{ImportNext, ImportReport};
use quorra_core::store::bolt::Bolt;
use quorra_core::store::import::Feed;
use quorra_core::store::live_import::{Fences, Lineage, Origin, Phase, Step, Users};
use quorra_core::store::v3::{LeaseId, Pair};
use quorra_core::time::Duration;

use super::access::{Access, DownloadPace};
use super::changes::Changes;
use super::comparison::{Comparisons, Fingerprint, has_all_keys};
use super::concurrency::{both, race, within};
use super::endpoints::Endpoints;
use super::lineage::Sample;
use super::link::Link;
use super::notes::SourceNotes;
use super::old_copy;
use super::{Connection, Environment, Member, Source, Stop, TIMEOUT};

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

fn damaged(error: impl Display) -> Stop {
    Stop::Failed(format!("cannot read the source's snapshot: {error}"))
}

fn gone_back(revision: i64, report: &ImportReport) -> Stop {
    Stop::Failed(format!(
        "the source has gone back from revision {} to {revision}. {}",
        old_copy::newest_revision(report),
        old_copy::advice(report)
    ))
}

impl<'a, E: Environment, M: Member> Session<'a, '_, E, M> {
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

    /// Fails unless the source continues the history of the copy. Sets [`Link::difference`] if it does, but
    /// the copy has missed some of its changes.
    async fn check_history(&mut self) -> Result<(), Stop> {
        if Bug::UncheckedSource.is_planted() {
            return Ok(());
        }
        let (sample, seen) = (self.link.inspect().await?.sample, self.link.seen());
        let (revision, copied) =
            (self.source.header().await?.revision, self.link.report().revision);
        // Record a failure of this check permanently. A wiped or restored source would pass it later, once
        // its revision and Raft index have grown.
        if revision < old_copy::newest_revision(self.link.report()) {
            self.link.record(|seen| seen.is_replaced = true).await?;
            return Err(gone_back(revision, self.link.report()));
        }
        let is_replaced = seen.is_replaced
            || seen.rules_out(revision, self.source.read_status().await?.raft_index);
        // Record it before the next requests, which may fail until the source has grown.
        self.link.record(|seen| seen.is_replaced = is_replaced).await?;
        let compared = Sample { revision: copied, keys: &sample };
        let (mut lineage, mut is_exact) = compared.compare(self.source).await?;
        // A copy that rejects a change returns to the phase `Loading`, possibly in the middle of a revision.
        let may_be_partial = self.link.phase() == Phase::Loading && copied > 1;
        if lineage == Lineage::Different
            && compared.has_only_missed_changes(self.source, may_be_partial).await?
        {
            (lineage, is_exact) = (Lineage::Same, false);
            self.link.set_difference(Some("the source's watch has omitted changes"));
        }
        // A restored source is accepted only if it lacks nothing. An empty copy would match a wiped one too.
        let may_have_all = lineage == Lineage::Same
            && is_exact
            && !sample.is_empty()
            && self.link.phase() != Phase::Loading;
        let has_all = is_replaced && may_have_all && has_all_keys(self.source, self.link).await?;
        if has_all {
            self.is_proven = true;
            self.link.set_difference(None);
            // Otherwise the next check would take the new Raft log for another restore.
            self.record_position().await?;
        }
        let is_replaced = lineage == Lineage::Different || is_replaced && !has_all;
        self.link.record(|seen| seen.is_replaced = is_replaced).await?;
        let finding = match lineage {
            Lineage::Same if !is_replaced => return Ok(()),
            Lineage::Same => "has begun a new Raft log, and may lack the changes up to",
            Lineage::Different => "has other keys than the copy at",
            Lineage::Unknown => "has none of the compared keys left, and is compacted beyond",
        };
        let advice = old_copy::advice(self.link.report());
        Err(Stop::Failed(format!("the source {finding} revision {copied}. {advice}")))
    }

    /// Records the source's Raft index and revision. A restore begins a new Raft log, so they reveal a later
    /// restore of the source.
    async fn record_position(&mut self) -> Result<(), Stop> {
        let position =
            (self.source.read_status().await?.raft_index, self.source.header().await?.revision);
        self.link.record(|seen| (seen.raft_index, seen.revision) = position).await
    }

    /// Updates the users of an outdated copy, which serves serializable reads until a snapshot replaces it.
    async fn update_users(&mut self) -> Result<(), Stop> {
        if self.link.phase() != Phase::Following {
            return Ok(());
        }
        let reading = async {
            let users = self.access.follow_without_passwords().await?;
            // A source that was wiped just now would disable authentication on the copy.
            if users.is_some() {
                self.check_history().await?;
            }
            Ok(users)
        };
        let users = match reading.await {
            // A download can delay other requests until they time out. That must not end the load, which
            // checks the history again after the download.
            Err(Stop::Failed(_)) => {
                self.access.loaded(self.link.inspect().await?.users);
                return Ok(());
            }
            outcome => outcome?,
        };
        if let Some(users) = users {
            // A step clears the problem, but the copy is still outdated.
            let problem = self.link.report().progress.problem.clone();
            self.link.step(users.step()).await?;
            self.link.problem(&problem).await?;
        }
        self.link.record(|seen| seen.are_users_unknown = false).await
    }

    /// Downloads a snapshot of the source. That can take minutes, so the users are updated meanwhile.
    async fn download(&mut self) -> Result<<E::Connection as Connection>::Snapshot, Stop> {
        let (env, source, has_ended) = (self.env, self.source, Cell::new(false));
        // Wrap the result in `Ok`. Otherwise an error would make `both` drop `updating` in the middle of a
        // request to the local member.
        let downloading = async {
            let snapshot = source.connection().snapshot().await;
            has_ended.set(true);
            Ok(snapshot)
        };
        let updating = async {
            // This needs no waker, because `both` polls `updating` right after `downloading`.
            let end = || poll_fn(|_| if has_ended.get() { Poll::Ready(()) } else { Poll::Pending });
            while within(env, INTERVAL, end()).await.is_none() {
                self.update_users().await?;
            }
            Ok::<_, Stop>(())
        };
        let (snapshot, ()) = both(downloading, updating).await?;
        snapshot.map_err(|error| error.describe("download the source's snapshot"))
    }

    /// Replaces the keys with a snapshot of the source, and returns the watch that continues it.
    async fn load(&mut self) -> Result<Changes<'a, E>, Stop> {
        let (source, connection) = (self.source, self.source.connection());
        self.check_history().await?;
        self.update_users().await?;
        // The old copy may be discarded only if the source has all of its writes. That cannot be assumed in
        // the phase `Loading`: a complete copy returns to that phase only if its hash differed from the
        // source's.
        let is_continued = self.is_proven
            && self.link.difference().is_none()
            && self.link.phase() == Phase::Following;
        let kept = old_copy::keep(self.env, self.link, is_continued).await?;
        let header = source.header().await?;
        self.env.log(false, &format!("the import loads a snapshot of {}", connection.endpoint()));
        let notes = SourceNotes {
            left_behind: connection.left_behind(),
            member_urls: Endpoints::of(source).await?.behind_balancer(),
            unproven_revision: old_copy::unproven_revision(self.link.report(), kept, is_continued),
        };
        if let Some(warning) = notes.balancer_warning() {
            self.env.log(true, &warning);
        }
        let origin = Origin {
            endpoints: self.env.endpoints().join(","),
            cluster: header.cluster_id,
            warning: notes.encode(),
        };
        let changes = Changes::open(source, header.revision + 1).await?;
        let snapshot = self.download().await?;
        let bolt = Bolt::open(&snapshot).map_err(damaged)?;
        let mut feed = Feed::new(&bolt).map_err(damaged)?;
        let users = Users::of_snapshot(&bolt).map_err(damaged)?;
        self.leases.clear();
        self.read_leases().await?;
        // The old copy is dropped only after the new snapshot has been read and is known to continue its
        // history.
        if feed.revision < old_copy::newest_revision(self.link.report()) {
            return Err(gone_back(feed.revision, self.link.report()));
        }
        self.check_history().await?;
        self.record_position().await?;
        if !matches!(self.link.phase(), Phase::Loading | Phase::Following) {
            return Err(Stop::Interrupted);
        }
        self.link.step(Step::Reset { origin, revision: feed.base_revision }).await?;
        self.is_proven = true;
        self.link.set_difference(None);
        self.link.step(users.step()).await?;
        self.access.loaded(users);
        self.link.step(self.all_leases()).await?;
        while let Some(step) = feed.next_step().map_err(damaged)? {
            // The leases were listed after the snapshot was taken. So a lease that the snapshot's keys use,
            // and that the list lacks, has been revoked in between.
            let revoked =
                Vec::from_iter(self.unknown_leases(&step).into_iter().map(|id| (id, REVOKED_TTL)));
            self.grant(revoked).await?;
            self.propose(step).await?;
        }
        // Refresh the users before the copy becomes readable: after a long load, the snapshot's may be
        // outdated.
        let users = self.access.follow().await;
        let is_same = source.header().await.is_ok_and(|it| it.revision >= feed.revision);
        let users = users.ok().filter(|_| is_same);
        if let Some(Some(users)) = &users {
            self.link.step(users.step()).await?;
        }
        self.link.record(|seen| seen.are_users_unknown = users.is_none()).await?;
        let copied = self.link.inspect().await?.users;
        self.access.loaded(copied);
        self.link.step(Step::Loaded).await?;
        // An unproven copy stays. So does a proven one with the same revision, because they may share a file.
        if let Some(revision) = kept.filter(|_| kept != notes.unproven_revision && users.is_some())
        {
            self.env.discard_copy(revision);
        }
        self.env.log(false, "the import has loaded the snapshot, and follows the source");
        match changes.start > feed.revision + 1 {
            true => Changes::open(source, feed.revision + 1).await,
            false => Ok(changes),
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
            return Err(gone_back(revision, self.link.report()));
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

    async fn finish(&mut self, changes: &mut Changes<'_, E>) -> Result<(), Stop> {
        // Compare before fencing: a difference that is found now causes no downtime for the source's clients.
        self.copy_compaction(changes).await?;
        Fingerprint::of(self.link).await?.check(self.source).await?;
        self.link.names_all_members = Endpoints::of(self.source).await?.name_all_members();
        let users = self.access.complete(false).await?;
        self.copy_users(users, changes).await?;
        // Read all TTLs again, because a lease ID may have been reused with another TTL.
        self.leases.clear();
        self.copy_leases().await?;
        self.record_position().await?;
        self.copy_compaction(changes).await?;
        self.link.exchange(ImportNext::Report).await?;
        if self.link.phase() != Phase::Finishing {
            return Err(Stop::Interrupted);
        }
        let members = SourceNotes::of(&self.link.report().progress.origin).member_urls;
        let urls = if members.is_empty() { self.env.endpoints() } else { members };
        let way_back = format!(
            "the import fences the source. Should this cluster never finish it, make the source writable \
             with: etcdctl --endpoints {} alarm disarm",
            urls.join(",")
        );
        self.env.log(true, &way_back);
        let (fenced, fences) = (self.env.now(), self.link.report().fences());
        self.source.fence(fences.current()).await?;
        self.env.log(false, "the import has fenced the source");
        let revision = self.compare(changes).await?;
        // The fence does not stop changes of users, so they are read last.
        if let Some(users) = self.access.complete(true).await? {
            self.link.step(users.step()).await?;
        }
        self.check_fence(fences, revision).await?;
        self.copy(changes, Duration::ZERO).await?;
        self.env.log(false, "the import has the same data as the source");
        let pause_millis =
            u64::try_from(self.env.now().since(fenced).as_millis()).unwrap_or(u64::MAX);
        self.link.step(Step::Switch { pause_millis }).await
    }

    /// Checks that the fence holds, and that the source has no foreign CORRUPT alarm. This runs after
    /// fencing, so that two imports that finish at once cannot both pass.
    async fn check_fence(&self, fences: Fences, revision: i64) -> Result<(), Stop> {
        let (source, fence) = (self.source, fences.current());
        let (alarms, rejects) = both(source.alarms(fences), source.rejects_writes(fence)).await?;
        let failure = match () {
            () if alarms.has_other => OTHER_FENCE,
            () if !alarms.own.contains(&fence) => "the fence was disarmed before the switch",
            () if !rejects || source.header().await?.revision != revision => {
                "the source accepts writes although it was fenced"
            }
            () => return Ok(()),
        };
        Err(Stop::Failed(failure.into()))
    }

    /// Copies the rest from the fenced source, and compares both. Returns their revision.
    async fn compare(&mut self, changes: &mut Changes<'_, E>) -> Result<i64, Stop> {
        let source = self.source;
        let revision = source.header().await?.revision;
        let copying = async {
            self.copy_until(changes, revision).await?;
            self.copy_leases().await?;
            Fingerprint::of(self.link).await
        };
        // Wrap the source's result in `Ok`. Otherwise its error would make `both` drop `copying` in the
        // middle of a request to the local member.
        let (theirs, own) = both(async { Ok(source.hash().await) }, copying).await?;
        let theirs = theirs?;
        let own = match theirs.compact_revision > self.link.report().compact_revision {
            true => {
                self.compact(theirs.compact_revision).await?;
                Fingerprint::of(self.link).await?
            }
            false => own,
        };
        if theirs.header.unwrap_or_default().revision != revision
            || own.history.revision != revision
        {
            return Err(Stop::Failed("the source accepts writes although it was fenced".into()));
        }
        let is_same = (theirs.hash, theirs.compact_revision)
            == (own.history.hash, own.history.compact_revision);
        match is_same || own.check_keys(source).await? {
            true => Ok(revision),
            false => Err(Stop::Failed("the source was compacted although it was fenced".into())),
        }
    }
}
