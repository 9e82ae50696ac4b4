//! Finishes an import: makes the source (the etcd cluster being imported) reject writes with a CORRUPT alarm,
//! the *fence*, compares its data with this cluster's, and then makes this cluster writable.

use quorra_core::replica::ImportNext;
use quorra_core::store::live_import::{Fences, Phase, Step};
use quorra_core::time::Duration;

use super::{OTHER_FENCE, Session};
use crate::procedures::import::changes::Changes;
use crate::procedures::import::comparison::Fingerprint;
use crate::procedures::import::concurrency::both;
use crate::procedures::import::endpoints::Endpoints;
use crate::procedures::import::notes::SourceNotes;
use crate::procedures::import::{Environment, Member, Stop};

impl<E: Environment, M: Member> Session<'_, '_, E, M> {
    pub(super) async fn finish(&mut self, changes: &mut Changes<'_, E>) -> Result<(), Stop> {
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
