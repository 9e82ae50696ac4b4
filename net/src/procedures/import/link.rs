//! The import driver's link to its member. The member sends a report, the driver responds with an action, and
//! a new report follows.

use quorra_core::plant::Bug;
use quorra_core::replica::{ImportInspection, ImportNext, ImportReport, JobId};
use quorra_core::store::live_import::{Observation, Phase, Step};
use quorra_core::time::Duration;

use super::concurrency::within;
use super::{Environment, Member, Stop};

/// A member that has lost its leadership sends no report. A step may also wait long, for a checkpoint.
const PATIENCE: Duration = Duration::from_secs(600);

pub(super) struct Link<'a, E, M> {
    env: &'a E,
    member: M,
    /// The job that has not been answered yet.
    job: Option<JobId>,
    report: Option<Box<ImportReport>>,
    /// Whether `--import-from` was last seen to name every member of the source. It outlives a session.
    pub(super) names_all_members: bool,
}

impl<'a, E: Environment, M: Member> Link<'a, E, M> {
    pub(super) fn new(env: &'a E, member: M) -> Self {
        Self { env, member, job: None, report: None, names_all_members: false }
    }

    /// Waits until the member wants an answer. False if the member has stopped.
    pub(super) async fn await_job(&mut self) -> bool {
        loop {
            let next = match self.job {
                Some(_) => within(self.env, Duration::ZERO, self.member.next_job()).await,
                None => Some(self.member.next_job().await),
            };
            match next {
                Some(Some((job, report))) => (self.job, self.report) = (Some(job), Some(report)),
                Some(None) => return false,
                None => return true,
            }
        }
    }

    /// The newest report.
    pub(super) fn report(&self) -> &ImportReport {
        self.report.as_ref().expect("a session begins with a report")
    }

    pub(super) fn phase(&self) -> Phase {
        self.report().progress.phase
    }

    /// Answers, and waits for the next report of the same term. An abort interrupts the caller, because
    /// its next steps would never be applied.
    pub(super) async fn exchange(&mut self, next: ImportNext) -> Result<(), Stop> {
        let (term, job) = (self.report().term, self.job.take().ok_or(Stop::Interrupted)?);
        let before = self.phase();
        let is_abandoned = |phase| {
            phase != before
                && matches!(phase, Phase::Releasing | Phase::Aborted)
                && !Bug::UnnoticedAbort.is_planted()
        };
        self.member.answer(job, next);
        match within(self.env, PATIENCE, self.await_job()).await {
            Some(true) if self.report().term == term && !is_abandoned(self.phase()) => Ok(()),
            _ => Err(Stop::Interrupted),
        }
    }

    pub(super) async fn inspect(&mut self) -> Result<ImportInspection, Stop> {
        self.exchange(ImportNext::Inspect).await?;
        self.report().inspection.clone().ok_or(Stop::Interrupted)
    }

    /// Proposes a step, and waits until it is applied.
    pub(super) async fn step(&mut self, step: Step) -> Result<(), Stop> {
        let before = self.report().progress.clone();
        // The leader may be unable to propose for a moment.
        while self.report().progress == before {
            self.exchange(ImportNext::Step(step.clone())).await?;
        }
        let after = &self.report().progress;
        match after.steps > before.steps {
            true => Ok(()),
            false if after.phase == Phase::Loading && !after.problem.is_empty() => {
                Err(Stop::Failed(after.problem.clone()))
            }
            false => Err(Stop::Interrupted),
        }
    }

    /// Records why the import does not advance. An empty text clears the problem.
    pub(super) async fn problem(&mut self, text: &str) -> Result<(), Stop> {
        let is_known = self.report().progress.problem == text;
        self.exchange(if is_known { ImportNext::Report } else { ImportNext::Problem(text.into()) })
            .await
    }

    /// What is recorded about the source.
    pub(super) fn seen(&self) -> Observation {
        self.report().watch.as_ref().map(|watch| watch.observed.clone()).unwrap_or_default()
    }

    /// Changes a part of the recorded observations.
    pub(super) async fn record(
        &mut self,
        change: impl FnOnce(&mut Observation),
    ) -> Result<(), Stop> {
        let mut seen = self.seen();
        change(&mut seen);
        self.observed(&seen).await
    }

    /// Records the result of a check, unless the import has no replicated state for it.
    pub(super) async fn observed(&mut self, seen: &Observation) -> Result<(), Stop> {
        while self.report().watch.as_ref().is_some_and(|watch| watch.observed != *seen) {
            self.exchange(ImportNext::Observed(Box::new(seen.clone()))).await?;
        }
        Ok(())
    }
}
