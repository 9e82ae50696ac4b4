//! Loads a snapshot of the source (the etcd cluster being imported) into this cluster, where it replaces any
//! earlier copy.

use std::fmt::Display;

use quorra_core::store::bolt::Bolt;
use quorra_core::store::import::Feed;
use quorra_core::store::live_import::{Origin, Phase, Step, Users};

use super::history::gone_back;
use super::{REVOKED_TTL, Session};
use crate::procedures::import::changes::Changes;
use crate::procedures::import::endpoints::Endpoints;
use crate::procedures::import::notes::SourceNotes;
use crate::procedures::import::{Connection, Environment, Member, Stop, old_copy};

fn damaged(error: impl Display) -> Stop {
    Stop::Failed(format!("cannot read the source's snapshot: {error}"))
}

impl<'a, E: Environment, M: Member> Session<'a, '_, E, M> {
    /// Replaces the keys with a snapshot of the source, and returns the watch that continues it.
    pub(super) async fn load(&mut self) -> Result<Changes<'a, E>, Stop> {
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
}
