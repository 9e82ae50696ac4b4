//! A follower checks regularly whether it could take over the backup.

use alloc::string::String;

use super::context::{Context, check_interval, patience};
use crate::backup::note::{Branch, Extent};
use crate::backup::work::{Outcome, Step};
use crate::backup::{Fitness, KeyRing};
use crate::replica::JobId;
use crate::time::Instant;

/// The state of a follower's periodic check of the backup target.
#[derive(Default)]
pub(super) struct Standby {
    due: Instant,
    /// The check that is under way, and its start.
    job: Option<(JobId, Instant)>,
    /// Identifies the leader's backup that the last check looked for. A change triggers a new check.
    branch: Option<Branch>,
    failures: u32,
    verdict: Option<Result<(), String>>,
    /// The IDs of the encryption keys that were in `--backup-key-file` when it was last read.
    pub(super) keys: KeyRing,
}

impl Standby {
    pub(super) fn advance(&mut self, context: &mut Context<'_>) {
        let expected = context.peers.stored.as_ref().map(|(record, index)| {
            (record.branch, Extent { index: *index, term: context.peers.stored_in, uptime: 0 })
        });
        let (now, branch) = (context.now.monotonic, expected.map(|(branch, _)| branch));
        if self.job.is_none() && (now >= self.due || branch != self.branch) {
            let series = context.peers.reports.values().find_map(|it| it.progress.as_ref()?.series);
            let job = context.begin(Step::Probe { member: context.member, expected, series });
            (self.job, self.branch) = (Some((job, now)), branch);
        }
    }

    pub(super) fn owns(&self, id: JobId) -> bool {
        self.job.is_some_and(|(own, _)| own == id)
    }

    pub(super) fn on_done(&mut self, outcome: Outcome, context: &Context<'_>) {
        self.job = None;
        self.verdict = match outcome {
            Outcome::Probed(keys, verdict) => {
                self.keys = keys;
                Some(verdict)
            }
            Outcome::Failed(reason, _) => Some(Err(reason)),
            _ => None,
        };
        (self.due, self.failures) = match self.verdict {
            Some(Ok(())) => (context.now.monotonic + check_interval(context.policy), 0),
            _ => (context.retry_at(self.failures), self.failures.saturating_add(1)),
        };
    }

    /// Discards the result of the last check, because this member has become the leader.
    pub(super) fn suspend(&mut self) {
        (self.verdict, self.due) = (None, Instant(0));
    }

    pub(super) fn fitness(&self, context: &Context<'_>) -> Fitness {
        let waited = self.job.map(|(_, since)| context.now.monotonic.since(since));
        if waited > Some(patience(context.policy)) {
            return Fitness::Unable("its target does not respond".into());
        }
        let Some(verdict) = self.verdict.clone() else { return Fitness::Unknown };
        let is_plain = context.record().is_some_and(|record| record.key.is_none());
        match verdict.and_then(|()| context.admit(&self.keys, None)) {
            Err(reason) => Fitness::Unable(reason),
            Ok(()) if is_plain && self.keys.current.is_some() => Fitness::UnusedKey,
            Ok(()) => Fitness::Ready,
        }
    }
}
