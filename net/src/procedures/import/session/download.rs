//! Downloads a snapshot of the source (the etcd cluster being imported). That can take minutes, during which
//! the outdated copy still serves serializable reads, so its users and roles must keep following the source.
//!
//! On a slow link, requests on the download's connection wait behind its data and time out. The users are
//! therefore read over a second connection, which is opened again whenever it has failed.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use quorra_core::store::live_import::Phase;
use quorra_core::time::Duration;

use super::{INTERVAL, Session};
use crate::procedures::import::concurrency::{both, within};
use crate::procedures::import::{Connection, Environment, Member, Source, Stop};

/// The limit for a request that shares its bandwidth with a download. The check of the source's history reads
/// whole values, which can be large.
const SHARED_LINK_TIMEOUT: Duration = Duration::from_secs(20);
const USERS_DELAYED: &str = "the import uses the last known users and roles during its download";

struct SecondConnection<'a, E: Environment> {
    /// None unless a connection has been opened and checked.
    source: Option<Source<'a, E>>,
    /// The revision that the first connection reported before the download. A cluster that is behind it is
    /// not the source.
    least_revision: i64,
}

impl<'a, E: Environment, M: Member> Session<'a, '_, E, M> {
    /// Updates the users of an outdated copy.
    pub(super) async fn update_users(&mut self, source: &Source<'_, E>) -> Result<(), Stop> {
        if let Some(users) = self.access.follow_without_passwords(source).await? {
            // A source that was wiped just now would disable authentication on the copy.
            if let Err(stop) = self.check_history_of(source).await {
                self.access.loaded(self.link.inspect().await?.users);
                return Err(stop);
            }
            // A step clears the problem, but the copy is still outdated.
            let problem = self.link.report().progress.problem.clone();
            self.link.step(users.step()).await?;
            self.link.problem(&problem).await?;
        }
        self.link.record(|seen| seen.are_users_unknown = false).await
    }

    /// Updates the users over the second connection. If that fails, it is replaced with a new one.
    async fn update_users_over(
        &mut self,
        second: &mut SecondConnection<'a, E>,
    ) -> Result<(), Stop> {
        if let Some(source) = &second.source {
            match self.update_users(source).await {
                Err(Stop::Failed(_)) => second.source = None,
                outcome => return outcome,
            }
        }
        let source = Source::open(self.env, Some(self.link.report())).await?;
        let source = source.with_limit(SHARED_LINK_TIMEOUT);
        // The address may now lead to a wiped or restored cluster with the same ID.
        if source.header().await?.revision < second.least_revision {
            return Err(Stop::Failed("a new connection leads to an older state".into()));
        }
        self.check_history_of(&source).await?;
        self.update_users(second.source.insert(source)).await
    }

    /// Updates the users over the second connection, or else over the first.
    async fn update_users_over_either(
        &mut self,
        second: &mut SecondConnection<'a, E>,
    ) -> Result<(), Stop> {
        // A copy in this phase serves no reads.
        if self.link.phase() == Phase::Loading {
            return Ok(());
        }
        match self.update_users_over(second).await {
            Err(Stop::Failed(_)) => self.update_users(self.source).await,
            // The rejection may come from another cluster, so it does not end the download. But unless the
            // first connection shows that the users are current, the copy must not rely on them.
            Err(Stop::Denied(reason)) => match self.update_users(self.source).await {
                Err(Stop::Failed(_)) => {
                    self.link.record(|seen| seen.are_users_unknown = true).await?;
                    Err(Stop::Failed(reason))
                }
                outcome => outcome,
            },
            outcome => outcome,
        }
    }

    /// Downloads a snapshot, and updates the users meanwhile. The source has just reported `revision`.
    pub(super) async fn download(
        &mut self,
        revision: i64,
    ) -> Result<<E::Connection as Connection>::Snapshot, Stop> {
        let (env, source, has_ended) = (self.env, self.source, Cell::new(false));
        let mut second = SecondConnection { source: None, least_revision: revision };
        // Connect before the download fills the link.
        self.update_users_over_either(&mut second).await?;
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
            let mut last_reason = String::new();
            while within(env, INTERVAL, end()).await.is_none() {
                match self.update_users_over_either(&mut second).await {
                    // A timeout must not end the load, which checks the source again after the download.
                    Err(Stop::Failed(reason)) if reason == last_reason => {}
                    Err(Stop::Failed(reason)) => {
                        env.log(true, &format!("{USERS_DELAYED}: {reason}"));
                        last_reason = reason;
                    }
                    outcome => outcome?,
                }
            }
            Ok::<_, Stop>(())
        };
        let (snapshot, ()) = both(downloading, updating).await?;
        snapshot.map_err(|error| error.describe("download the source's snapshot"))
    }
}
