//! Takes an import through its phases. A session lasts until something fails or the leader changes.
//! The next one continues from the replicated state.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use quorra_core::limits::ENTRY_BYTES_MAX;
use quorra_core::replica::ImportNext;
use quorra_core::store::bolt::Bolt;
use quorra_core::store::import::{Feed, auth_step};
use quorra_core::store::live_import::{Origin, Phase, Step};
use quorra_core::store::v3::{LeaseId, Pair};

use super::changes::Changes;
use super::link::Link;
use super::preflight::left_behind;
use super::source::{Client, Source};
use super::{Stop, TIMEOUT};
use crate::etcd::FileError;

/// How long the source's events are awaited before the phase is looked at again.
const POLL: Duration = Duration::from_millis(50);
/// How often the source's compactions are copied, and the pause after a failure.
const INTERVAL: Duration = Duration::from_secs(1);
const LEASE_INTERVAL: Duration = Duration::from_secs(30);
const OTHER_FENCE: &str = "the source has another CORRUPT alarm, so it is damaged, or another cluster has \
                           imported it and may have newer writes. If neither is true, run \"etcdctl alarm \
                           disarm\" there";

/// Runs until the member stops.
pub(super) async fn run(client: &Client, download: &Path, mut link: Link) {
    while link.await_job().await {
        let outcome = match client.connect().await {
            Ok(source) => {
                let leases = BTreeMap::new();
                let session = Session { client, source, download, link: &mut link, leases };
                session.run().await
            }
            Err(reason) => Err(Stop::Failed(reason)),
        };
        let (reason, is_outdated) = match outcome {
            Ok(()) | Err(Stop::Interrupted) => continue,
            Err(Stop::Failed(reason)) => (reason, false),
            Err(Stop::Outdated(reason)) => (reason, true),
        };
        if link.report().progress.problem != reason {
            log::warn!(error = reason.as_str(); "the import has failed, and is retried");
        }
        let _interrupted = match link.phase() {
            Phase::Finishing => link.step(Step::Fail { reason, reloads: is_outdated }).await,
            // This goes back to `Loading`, so that nobody reads or finishes the outdated copy.
            Phase::Following if is_outdated => {
                let origin = link.report().progress.origin.clone();
                link.step(Step::Reset { origin, revision: 1 }).await
            }
            _ => {
                let recorded = link.problem(&reason).await;
                tokio::time::sleep(INTERVAL).await;
                recorded
            }
        };
    }
}

struct Session<'a> {
    client: &'a Client,
    source: Source,
    download: &'a Path,
    link: &'a mut Link,
    /// The source's leases when they were last copied.
    leases: BTreeMap<LeaseId, u64>,
}

fn damaged(error: FileError) -> Stop {
    Stop::Failed(format!("cannot read the source's snapshot: {error}"))
}

impl Session<'_> {
    async fn run(mut self) -> Result<(), Stop> {
        let (header, report) = (self.source.header().await?, self.link.report());
        let expected = report.progress.origin.cluster;
        if header.cluster_id != expected && expected != 0 {
            return Err(Stop::Failed(format!(
                "{} belongs to cluster {:x}, but the import began with cluster {expected:x}. Check --import-from",
                self.source.endpoint(),
                header.cluster_id
            )));
        }
        let mut changes = match self.link.phase() {
            Phase::Releasing => return self.release().await,
            Phase::Loading => self.load(header.cluster_id, header.revision).await?,
            _ => Changes::open(&self.source, report.revision + 1).await?,
        };
        self.follow(&mut changes).await?;
        self.finish(&mut changes).await
    }

    async fn release(&mut self) -> Result<(), Stop> {
        self.source.fence(self.fence(), false).await?;
        log::info!("the source of the import accepts writes again");
        self.link.step(Step::Released).await
    }

    fn fence(&self) -> u64 {
        self.link.report().progress.fence(self.link.report().cluster.0)
    }

    /// Replaces the keys with a snapshot of the source, and returns the watch that continues it.
    async fn load(&mut self, cluster: u64, revision: i64) -> Result<Changes, Stop> {
        log::info!(source:% = self.source.endpoint(), revision; "the import loads a snapshot");
        let origin = Origin {
            endpoints: self.client.endpoints(),
            cluster,
            warning: left_behind(&self.source),
        };
        let changes = Changes::open(&self.source, revision + 1).await?;
        let snapshot = self.source.snapshot(self.download).await?;
        let bolt = Bolt::open(&snapshot).map_err(damaged)?;
        let mut feed = Feed::new(&bolt).map_err(damaged)?;
        self.link.step(Step::Reset { origin, revision: feed.base_revision }).await?;
        self.link.step(auth_step(&bolt).map_err(damaged)?).await?;
        while let Some(step) = feed.next_step().map_err(damaged)? {
            self.propose(step).await?;
        }
        self.link.step(Step::Loaded).await?;
        log::info!(revision = feed.revision; "the import has loaded the snapshot, and follows the source");
        match changes.start > feed.revision + 1 {
            true => Ok(Changes::open(&self.source, feed.revision + 1).await?),
            false => Ok(changes),
        }
    }

    /// A revision is one entry, and a deletion of very many keys may not fit.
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
    async fn copy(&mut self, changes: &mut Changes, patience: Duration) -> Result<bool, Stop> {
        let pairs = changes.after(self.link.report().revision, patience).await?;
        if pairs.is_empty() {
            return Ok(false);
        }
        self.propose(Step::Changes(pairs, changes.source_revision)).await.map(|()| true)
    }

    /// Copies everything that the source has acknowledged until now, and its last compaction.
    async fn catch_up(&mut self, changes: &mut Changes) -> Result<(), Stop> {
        let compacted = self.source.compaction_after(self.link.report().compact_revision).await?;
        let revision = self.source.header().await?.revision;
        if revision < self.link.report().revision {
            return Err(Stop::Outdated(format!("the source has gone back to revision {revision}")));
        }
        self.copy_until(changes, revision).await?;
        self.compact(compacted.unwrap_or(-1)).await
    }

    async fn copy_until(&mut self, changes: &mut Changes, revision: i64) -> Result<(), Stop> {
        changes.source_revision = changes.source_revision.max(revision);
        while self.link.report().revision < revision {
            if !self.copy(changes, 2 * TIMEOUT).await? {
                return Err(Stop::Failed(format!(
                    "the source's watch does not deliver revision {revision}"
                )));
            }
        }
        Ok(())
    }

    async fn compact(&mut self, revision: i64) -> Result<(), Stop> {
        match revision > self.link.report().compact_revision {
            true => self.link.step(Step::Compact(revision)).await,
            false => Ok(()),
        }
    }

    async fn copy_leases(&mut self) -> Result<(), Stop> {
        self.leases = self.source.leases(&self.leases).await?;
        self.link.step(Step::Leases(self.leases.clone().into_iter().collect())).await
    }

    /// Returns when the operator has asked to finish.
    async fn follow(&mut self, changes: &mut Changes) -> Result<(), Stop> {
        let (mut check_due, mut leases_due) = (Instant::now(), Instant::now());
        let (mut checked_revision, mut is_fenced) = (self.link.report().revision, false);
        while self.link.phase() == Phase::Following {
            if Instant::now() >= check_due {
                self.catch_up(changes).await?;
                // Listing alarms costs the source a log entry, and a source that changes is not fenced.
                let revision = self.link.report().revision;
                let is_idle = std::mem::replace(&mut checked_revision, revision) == revision;
                is_fenced = is_idle && self.source.has_other_fence(self.fence()).await?;
                check_due = Instant::now() + INTERVAL;
            } else if Instant::now() >= leases_due {
                self.copy_leases().await?;
                leases_due = Instant::now() + LEASE_INTERVAL;
            } else if !self.copy(changes, POLL).await? {
                self.link.problem(if is_fenced { OTHER_FENCE } else { "" }).await?;
            }
        }
        if self.link.phase() == Phase::Finishing { Ok(()) } else { Err(Stop::Interrupted) }
    }

    async fn finish(&mut self, changes: &mut Changes) -> Result<(), Stop> {
        // Only a snapshot has the hashes of the passwords.
        if self.source.auth_revision().await != Some(self.link.report().auth_revision) {
            let snapshot = self.source.snapshot(self.download).await?;
            let step = Bolt::open(&snapshot).and_then(|bolt| auth_step(&bolt));
            self.link.step(step.map_err(damaged)?).await?;
        }
        // An ID may have been granted again with another TTL.
        self.leases.clear();
        self.copy_leases().await?;
        self.catch_up(changes).await?;
        self.link.exchange(ImportNext::Report).await?;
        if self.link.phase() != Phase::Finishing {
            return Err(Stop::Interrupted);
        }
        log::warn!(
            "the import fences the source. Should this cluster never finish it, make the source writable \
             with: etcdctl --endpoints {} alarm disarm",
            self.client.endpoints()
        );
        let fenced = Instant::now();
        self.source.fence(self.fence(), true).await?;
        log::info!("the import has fenced the source");
        // This follows the fence, so that two imports that finish at once cannot both pass.
        if self.source.has_other_fence(self.fence()).await? {
            return Err(Stop::Failed(OTHER_FENCE.into()));
        }
        self.compare(changes).await?;
        log::info!(revision = self.link.report().revision; "the import has the same HashKV as the source");
        let pause_millis = u64::try_from(fenced.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.link.step(Step::Switch { pause_millis }).await
    }

    /// Copies the rest from the fenced source, and compares both.
    async fn compare(&mut self, changes: &mut Changes) -> Result<(), Stop> {
        let revision = self.source.header().await?.revision;
        let hashing = tokio::spawn(self.source.clone().hash());
        self.copy_until(changes, revision).await?;
        self.copy_leases().await?;
        let own = self.hash().await?;
        let theirs = hashing.await.map_err(|error| error.to_string())??;
        let own = match theirs.compact_revision > self.link.report().compact_revision {
            true => {
                self.compact(theirs.compact_revision).await?;
                self.hash().await?
            }
            false => own,
        };
        let theirs =
            (theirs.hash, theirs.header.unwrap_or_default().revision, theirs.compact_revision);
        if theirs.1 != revision || self.source.header().await?.revision != revision {
            return Err(Stop::Failed("the source accepts writes although it was fenced".into()));
        }
        match own == theirs {
            true => Ok(()),
            false => Err(Stop::Outdated(format!(
                "HashKV differs: (hash, revision, compacted revision) is {theirs:?} at the source, and {own:?} here"
            ))),
        }
    }

    async fn hash(&mut self) -> Result<(u32, i64, i64), Stop> {
        self.link.exchange(ImportNext::Hash).await?;
        let hashed = self.link.report().hash.ok_or(Stop::Interrupted)?;
        Ok((hashed.hash, hashed.revision, hashed.compact_revision))
    }
}
