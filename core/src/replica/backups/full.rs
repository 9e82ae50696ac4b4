//! Uploads a full backup when one is due.
//!
//! A full backup is a copy of a checkpoint (a Raft snapshot on disk). A *series* starts with a full backup,
//! and continues with log uploads without gaps.

use alloc::collections::BTreeSet;
use alloc::string::String;

use super::context::Context;
use crate::backup::note::Label;
use crate::backup::work::{FullOrder, Outcome, Step};
use crate::backup::{KeyId, Piece, Series};
use crate::disk::File;
use crate::raft::Index;
use crate::replica::JobId;
use crate::time::{Duration, Instant, WallTime};

/// Even if the state is unchanged, a full backup is stored after this many backup intervals, or after
/// `IDLE_TIME_MAX` if that is sooner.
const IDLE_INTERVALS: u32 = 24;
const IDLE_TIME_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The `Index` of a stage is the entry that the uploaded checkpoint must include.
#[derive(Clone, Copy)]
enum Stage {
    Idle,
    Confirming(u64),
    /// Waiting for a checkpoint or, after a failure, for the retry time.
    Waiting(Index, FullOrder, Option<Instant>),
    Storing(JobId, Index, FullOrder),
}

/// The schedule of full backups, and the state of the current upload.
pub(super) struct FullUpload {
    stage: Stage,
    due: Instant,
    /// When the upload that is under way became due.
    since: Instant,
    failures: u32,
    /// Until then, a full backup is skipped if the last one has the present state.
    skips_until: Instant,
}

impl FullUpload {
    pub(super) fn new(due: Instant) -> Self {
        Self { stage: Stage::Idle, due, since: due, failures: 0, skips_until: Instant(0) }
    }

    pub(super) fn hurry(&mut self) {
        (self.due, self.skips_until) = (Instant(0), Instant(0));
        if let Stage::Waiting(.., retry) = &mut self.stage {
            *retry = None;
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.stage {
            Stage::Idle => Some(self.due),
            Stage::Waiting(.., retry) => retry,
            _ => None,
        }
    }

    /// When the backup in progress became due. None if idle.
    pub(super) fn busy_since(&self) -> Option<Instant> {
        (!matches!(self.stage, Stage::Idle)).then_some(self.since)
    }

    /// The last entry that the backup in progress is guaranteed to include.
    pub(super) fn ordered(&self) -> Option<Index> {
        match self.stage {
            Stage::Waiting(index, ..) | Stage::Storing(_, index, _) => Some(index),
            _ => None,
        }
    }

    /// Skips the backup that is due if it would equal `latest`. Returns the time at which `latest` was
    /// confirmed to be current.
    pub(super) fn skip(
        &mut self,
        latest: Option<Piece>,
        context: &Context<'_>,
    ) -> Option<WallTime> {
        let Stage::Confirming(number) = self.stage else { return None };
        let moment = context.barrier.passed(number)?;
        if latest?.end.index < context.applied || self.since >= self.skips_until {
            return None;
        }
        self.stage = Stage::Idle;
        Some(moment.now.wall)
    }

    /// Starts or continues a full backup. Without a `series`, the backup begins one that is not among the
    /// `existing` ones.
    pub(super) fn advance(
        &mut self,
        series: Option<Series>,
        existing: &BTreeSet<Series>,
        (label, key): (Label, Option<KeyId>),
        context: &mut Context<'_>,
    ) {
        let now = context.now;
        if matches!(self.stage, Stage::Idle) && now.monotonic >= self.due {
            (self.since, self.due) = (now.monotonic, now.monotonic + context.policy.full_interval);
            self.stage = Stage::Confirming(context.barrier.ask());
        }
        if let Stage::Confirming(number) = self.stage
            && let Some(moment) = context.barrier.passed(number)
        {
            let idle_time = context.policy.full_interval.saturating_mul(IDLE_INTERVALS);
            // If an operator has requested a backup in the meantime, the next one must not be skipped.
            if self.due > self.since {
                self.skips_until = self.since + idle_time.min(IDLE_TIME_MAX);
            }
            let new = Series::unused(context.state.membership().cluster, now.wall, existing);
            let (label, series) = (series.is_none().then_some(label), series.unwrap_or(new));
            let order = FullOrder { series, taken: moment.now.wall, label, attempted: None };
            self.stage = Stage::Waiting(context.applied, order, None);
        }
        if let Stage::Waiting(index, full, retry) = self.stage
            && retry <= Some(now.monotonic)
        {
            self.stage = match context.storage.checkpoint_reaching(index) {
                None => Stage::Waiting(index, full, None),
                Some(reached) => {
                    let step = Step::StoreFull { key, file: File::Checkpoint(reached.0), full };
                    Stage::Storing(context.begin(step), index, full)
                }
            };
        }
    }

    pub(super) fn owns(&self, id: JobId) -> bool {
        matches!(self.stage, Stage::Storing(own, ..) if own == id)
    }

    pub(super) fn on_done(
        &mut self,
        outcome: Outcome,
        context: &Context<'_>,
    ) -> Option<Result<Piece, String>> {
        match (core::mem::replace(&mut self.stage, Stage::Idle), outcome) {
            (Stage::Storing(_, index, order), Outcome::Failed(reason, attempted)) => {
                let order = FullOrder { attempted: attempted.or(order.attempted), ..order };
                // After repeated failures the checkpoint file may be damaged, so request a newer one each
                // time the number of failures has doubled.
                let is_suspect = self.failures >= 2 && self.failures.is_power_of_two();
                let index = if is_suspect { context.applied } else { index };
                self.stage = Stage::Waiting(index, order, Some(context.retry_at(self.failures)));
                self.failures = self.failures.saturating_add(1);
                Some(Err(reason))
            }
            (_, Outcome::Stored(piece)) => {
                self.failures = 0;
                Some(Ok(piece))
            }
            _ => None,
        }
    }
}
