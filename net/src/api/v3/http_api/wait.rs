//! `?wait=N`: a watch that ends at the first change after a revision.
//!
//! The store's history is searched from that revision on, a limited part per turn (event-loop iteration).
//! After that, a watch at the replica reports each revision from which the search must resume.

use std::sync::Arc;

use quorra_core::replica::{Failure, Need, Read, Request, Response};
use quorra_core::store::v3::{Interval, Reached};
use quorra_core::time::{Duration, Instant};

use super::client::Client;
use super::error::Error;
use super::task::check_member;
use crate::api::{STALLED, View};

/// Changes that are searched in one turn.
const VISITS_MAX: usize = 2_000;
/// A wait ends after so many election timeouts without a leader, as a watch that requires one does.
const LEADERLESS_TIMEOUTS_MAX: u32 = 3;

#[derive(Clone, Copy)]
pub(super) struct Wait {
    pub(super) after: i64,
    pub(super) timeout: Duration,
}

pub(super) enum Waited {
    /// The keys have changed, or it cannot be ruled out.
    Changed,
    /// The time is up, and nothing has changed up to this revision.
    UnchangedAt(i64),
}

/// What the replica has reported for the watches of a request.
#[derive(Clone, Copy, Default)]
pub(super) struct Changes {
    /// The lowest revision that may have a change.
    from: Option<i64>,
    is_canceled: bool,
}

impl Changes {
    pub(super) fn is_empty(self) -> bool {
        self.from.is_none() && !self.is_canceled
    }

    pub(super) fn with(self, reply: &Result<Response, Failure>) -> Self {
        match reply {
            Ok(Response::V3Hits(hits)) => {
                Self { from: hits.iter().map(|hit| hit.revision).chain(self.from).min(), ..self }
            }
            _ => Self { is_canceled: true, ..self },
        }
    }
}

struct Search {
    watched: Vec<Arc<Interval>>,
    after: i64,
    /// Where the search goes on. None while nothing is left to search.
    unread: Option<i64>,
    ends_at: Instant,
    leader_seen_at: Instant,
    is_stale: bool,
}

enum Step {
    Done(Waited),
    ContinueAt(Instant),
}

impl Wait {
    /// `optional` is watched too if the caller may read it.
    pub(super) async fn for_change(
        self,
        client: &mut Client,
        keys: &Interval,
        optional: Option<Interval>,
        is_stale: bool,
    ) -> Result<Waited, Error> {
        let Self { after, timeout } = self;
        if after == 0 {
            return Ok(Waited::Changed);
        }
        let began = client.port.inspect(|view| view.now.monotonic).await;
        if !is_stale {
            client.catch_up().await?;
            // This member has caught up, so a revision beyond its own is from before a restore, or from
            // another cluster. Report a change, so that the client gets the current data.
            if after > client.port.inspect(|view| view.replica.state().revision()).await {
                return Ok(Waited::Changed);
            }
        }
        let mut auth_revision = client.port.facts().auth_revision;
        let mut watched = Vec::new();
        for interval in [keys.clone()].into_iter().chain(optional).map(Arc::new) {
            let watch = Read::V3Watch { number: 0, interval: Arc::clone(&interval) };
            match client.call(Request::Read(watch)).await {
                Ok(_) => watched.push(interval),
                Err(error) if error.is_denial() && !watched.is_empty() => {}
                Err(error) => return Err(error),
            }
        }
        let (unread, ends_at) = (Some(after.saturating_add(1)), began + timeout);
        let mut search =
            Search { watched, after, unread, ends_at, leader_seen_at: began, is_stale };
        let mut is_quiet = false;
        loop {
            let step;
            (step, search) =
                client.port.inspect(move |view| (search.step(is_quiet, view), search)).await;
            let until = match step? {
                Step::Done(waited) => return Ok(waited),
                Step::ContinueAt(until) => until,
            };
            // A watch outlives a change of its user's password, but this request must not.
            if auth_revision != client.port.facts().auth_revision {
                auth_revision = client.port.facts().auth_revision;
                client.call(Request::Permission(Need::Name)).await?;
            }
            let changes = client.port.changes(until).await;
            if changes.is_canceled {
                // The replica has canceled the watch. The caller reads the keys next, and that read reports
                // the reason.
                return Ok(Waited::Changed);
            }
            is_quiet = changes.is_empty();
            search.unread = search.unread.into_iter().chain(changes.from).min();
        }
    }
}

impl Search {
    /// Continues the search. `is_quiet` means that the last pause ended by its timer and not by a watch
    /// notification, so no notification is pending.
    fn step(&mut self, is_quiet: bool, view: View<'_>) -> Result<Step, Error> {
        self.check_member(view)?;
        let (store, now) = (view.replica.state().v3(), view.now.monotonic);
        if let Some(from) = self.unread.take().map(|it| it.max(self.after.saturating_add(1))) {
            // A compaction at this very revision may have removed a deletion.
            if from <= store.compact_revision() {
                return Ok(Step::Done(Waited::Changed));
            }
            let mut reached = i64::MAX;
            for keys in &self.watched {
                let mut visits = VISITS_MAX;
                let found = store.next_change(keys, from, &mut visits);
                view.statistics.requests.looked.add((VISITS_MAX - visits) as u64);
                match found {
                    Reached::Change(_) => return Ok(Step::Done(Waited::Changed)),
                    Reached::Nothing(next) => reached = reached.min(next),
                }
            }
            if reached <= store.shown_revision() {
                self.unread = Some(reached);
                return Ok(Step::ContinueAt(now));
            }
        }
        Ok(match is_quiet && now >= self.ends_at {
            true => Step::Done(Waited::UnchangedAt(store.shown_revision())),
            false => Step::ContinueAt(self.ends_at.min(now + view.replica.election_timeout())),
        })
    }

    fn check_member(&mut self, view: View<'_>) -> Result<(), Error> {
        let (replica, now) = (view.replica, view.now.monotonic);
        if self.is_stale || replica.raft().leader().is_some() {
            self.leader_seen_at = now;
        }
        let patience = replica.election_timeout() * LEADERLESS_TIMEOUTS_MAX;
        let reason = if replica.is_fenced() {
            "this member is replacing its state"
        } else if replica.is_stalled() {
            STALLED
        } else if now.since(self.leader_seen_at) >= patience {
            "this member has no leader"
        } else {
            return check_member(self.is_stale, view);
        };
        Err(Error::Unavailable(reason.into()))
    }
}
