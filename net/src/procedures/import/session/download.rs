//! Downloads a snapshot of the source (the etcd cluster being imported). That can take minutes, during which
//! the outdated copy still serves serializable reads, so its users and roles must keep following the source.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use quorra_core::store::live_import::Phase;

use super::{INTERVAL, Session};
use crate::procedures::import::concurrency::{both, within};
use crate::procedures::import::downloads::while_serving;
use crate::procedures::import::{Connection, Environment, Member, Stop};

const USERS_DELAYED: &str = "the import uses the last known users and roles during its download";

impl<E: Environment, M: Member> Session<'_, '_, E, M> {
    /// Updates the users of an outdated copy.
    pub(super) async fn update_users(&mut self) -> Result<(), Stop> {
        // A copy in this phase serves no reads.
        if self.link.phase() == Phase::Loading {
            return Ok(());
        }
        if let Some(users) = self.access.follow_without_passwords().await? {
            // Behind an HTTP/2 proxy, the connection outlasts a source that is wiped. The users of the new
            // source would disable authentication on the copy.
            if let Err(stop) = self.check_history().await {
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

    /// Downloads a snapshot, and updates the users meanwhile.
    pub(super) async fn download(
        &mut self,
    ) -> Result<<E::Connection as Connection>::Snapshot, Stop> {
        let (env, source, has_ended) = (self.env, self.source, Cell::new(false));
        // Wrap the result in `Ok`. Otherwise an error would make `both` drop `updating` in the middle of a
        // request to the local member.
        let downloading = async {
            let snapshot = while_serving(source, source.connection().snapshot()).await;
            has_ended.set(true);
            Ok(snapshot)
        };
        let updating = async {
            // This needs no waker, because `both` polls `updating` right after `downloading`.
            let end = || poll_fn(|_| if has_ended.get() { Poll::Ready(()) } else { Poll::Pending });
            let mut has_warned = false;
            while within(env, INTERVAL, end()).await.is_none() {
                match self.update_users().await {
                    Ok(()) => has_warned = false,
                    // A timeout must not end the load, which checks the source again after the download.
                    Err(Stop::Failed(_)) if has_warned => {}
                    Err(Stop::Failed(reason)) => {
                        env.log(true, &format!("{USERS_DELAYED}: {reason}"));
                        has_warned = true;
                    }
                    Err(stop) => return Err(stop),
                }
            }
            Ok::<_, Stop>(())
        };
        let (snapshot, ()) = both(downloading, updating).await?;
        snapshot
    }
}
