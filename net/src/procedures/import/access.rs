//! Copies users and roles during a live import from an etcd cluster (the *source*).
//!
//! etcd's API lists users and roles, but only a snapshot has their password hashes. This module decides when
//! to list them and when to download a snapshot. To finish, the import *fences* the source: it raises a
//! CORRUPT alarm there, so that writes fail.

use std::pin::Pin;

use quorra_core::plant::Bug;
use quorra_core::store::live_import::Users;
use quorra_core::time::{Duration, Instant};

use super::concurrency::within;
use super::downloads::while_serving;
use super::{CallError, Connection, Environment, Source, Stop};

/// The least time between two downloads.
const DOWNLOAD_PAUSE: Duration = Duration::from_secs(10);
/// The least time between two downloads from etcd 3.4, which gives no sign that a password has changed.
const BLIND_DOWNLOAD_PAUSE: Duration = Duration::from_secs(30);
/// The pause after a download is also at least this many times as long as downloads take.
const PAUSE_FACTOR: u32 = 20;
/// How often the users of etcd 3.4 are listed. It has no auth revision to ask for.
const LISTING_INTERVAL: Duration = Duration::from_secs(2);

type Download<'a> = Pin<Box<dyn Future<Output = Result<Users, CallError>> + 'a>>;

/// When the next download may begin. It is kept across reconnections, so that failures do not cause more
/// downloads.
pub(super) struct DownloadPace {
    due: Instant,
    last_duration: Duration,
}

impl DownloadPace {
    pub(super) fn new(now: Instant) -> Self {
        Self { due: now, last_duration: Duration::ZERO }
    }

    /// Bases the pause on the shorter of the last two downloads. Otherwise a stall on either side would delay
    /// the next download by `PAUSE_FACTOR` times the stall, and an old password would stay valid that long.
    fn on_success(&mut self, began: Instant, now: Instant) {
        let duration = now.since(began);
        let shorter = duration.min(std::mem::replace(&mut self.last_duration, duration));
        self.due = self.due.max(now + shorter.saturating_mul(PAUSE_FACTOR));
    }
}

pub(super) struct Access<'a, E: Environment> {
    source: &'a Source<'a, E>,
    /// The users last read from the source. The caller applies them to the cluster.
    users: Users,
    /// The source's auth status before the last listing, and when that was.
    listed: Option<((bool, Option<u64>), Instant)>,
    /// The running download and its start time.
    download: Option<(Download<'a>, Instant)>,
    pace: &'a mut DownloadPace,
}

fn failed(error: &CallError) -> Stop {
    error.describe("download the source's snapshot")
}

impl<'a, E: Environment> Access<'a, E> {
    pub(super) fn new(source: &'a Source<'a, E>, users: Users, pace: &'a mut DownloadPace) -> Self {
        Self { source, users, listed: None, download: None, pace }
    }

    /// Continues from these users, which the cluster has now.
    pub(super) fn loaded(&mut self, users: Users) {
        (self.users, self.listed) = (users, None);
    }

    fn replace(&mut self, users: Users) -> Option<Users> {
        (users != self.users).then(|| {
            self.users = users.clone();
            users
        })
    }

    /// Reads what has changed, without waiting for a download. Returns the users if they have changed.
    pub(super) async fn follow(&mut self) -> Result<Option<Users>, Stop> {
        self.read_changes(true).await
    }

    /// Like [`Self::follow`], for use while the caller downloads a snapshot itself. It cancels a running
    /// download, whose passwords are older than that snapshot's.
    pub(super) async fn follow_without_passwords(&mut self) -> Result<Option<Users>, Stop> {
        self.download = None;
        self.read_changes(false).await
    }

    async fn read_changes(&mut self, may_download: bool) -> Result<Option<Users>, Stop> {
        let env = self.source.env();
        let downloaded = self.take_download().await;
        let is_recent = |at| env.now() < at + LISTING_INTERVAL;
        let listed = self.listed.filter(|_| downloaded.is_none());
        if listed.is_some_and(|((_, revision), at)| revision.is_none() && is_recent(at)) {
            return Ok(None);
        }
        let (is_enabled, revision) = self.source.auth_status().await?;
        let mut users = downloaded.unwrap_or_else(|| self.users.clone());
        let status = (is_enabled || Bug::MissedAuthEnable.is_planted(), revision);
        // List the users again after a download too: the snapshot may contain one that has been deleted
        // since.
        if revision.is_none() || listed.is_none_or(|(known, _)| known != status) {
            users = self.listed_on(&users, is_enabled).await?;
            self.listed = Some((status, env.now()));
        }
        if may_download
            && lacks_passwords(&users, revision)
            && self.download.is_none()
            && self.pace.due <= env.now()
        {
            let pause = if revision.is_some() { DOWNLOAD_PAUSE } else { BLIND_DOWNLOAD_PAUSE };
            self.pace.due = env.now() + pause;
            self.download = Some((Box::pin(self.source.connection().users()), env.now()));
        }
        Ok(self.replace(users))
    }

    async fn listed_on(&self, users: &Users, is_enabled: bool) -> Result<Users, Stop> {
        let listing = self.source.listing(is_enabled).await?;
        users
            .following(&listing)
            .map_err(|rule| format!("cannot copy the source's users: {rule}").into())
    }

    async fn take_download(&mut self) -> Option<Users> {
        let (env, (download, began)) = (self.source.env(), self.download.as_mut()?);
        let outcome = within(env, Duration::ZERO, download).await?;
        if outcome.is_ok() {
            self.pace.on_success(*began, env.now());
        }
        self.download = None;
        outcome.inspect_err(|error| env.log(true, &failed(error).into_reason())).ok()
    }

    /// Reads everything, passwords included. Returns the users if they have changed.
    ///
    /// Calling this before the fence avoids a download while the source is fenced. etcd 3.4 needs that
    /// download anyway, so the early call does nothing there.
    pub(super) async fn complete(&mut self, is_fenced: bool) -> Result<Option<Users>, Stop> {
        self.download = None;
        let (is_enabled, revision) = self.source.auth_status().await?;
        if revision.is_none() && !is_fenced {
            return Ok(None);
        }
        let mut users = self.users.clone();
        let is_same = revision.is_some_and(|it| users.are_from_revision(it));
        if !is_same || users.is_enabled() != is_enabled && !Bug::MissedAuthEnable.is_planted() {
            users = self.listed_on(&users, is_enabled).await?;
        }
        if lacks_passwords(&users, revision) {
            users = while_serving(self.source, self.source.connection().users()).await?;
        }
        Ok(self.replace(users))
    }
}

/// Whether a password may have changed since the last snapshot.
fn lacks_passwords(users: &Users, revision: Option<u64>) -> bool {
    revision.map_or_else(|| users.has_users(), |revision| !users.are_from_revision(revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_downloads_that_are_slow_twice_in_a_row_lengthen_the_pause() {
        let mut pace = DownloadPace::new(Instant(0));
        let pauses = [600, 1, 600, 1, 5, 6].map(|seconds| {
            let began = pace.due;
            let end = began + Duration::from_secs(seconds);
            pace.on_success(began, end);
            pace.due.since(end)
        });
        assert_eq!(pauses, [0, 20, 20, 20, 20, 100].map(Duration::from_secs));
    }
}
