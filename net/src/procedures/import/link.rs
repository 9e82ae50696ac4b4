//! The link between a live import's driver, which reads from the source etcd, and the leader that it runs on.
//!
//! The member sends a *job* with a *report* of the import's state. The driver answers with an action, such as
//! proposing a *step* of the import to the Raft log, and the next job follows.

use quorra_core::plant::Bug;
use quorra_core::raft::Term;
use quorra_core::replica::{ImportInspection, ImportNext, ImportReport, JobId};
use quorra_core::store::live_import::{Observation, Phase, Step};
use quorra_core::time::{Duration, Instant};

use super::concurrency::within;
use super::{Environment, Member, Stop};

/// How long to wait for the next report, which never comes if the member has lost its leadership. It is long
/// because a step may have to wait until a Raft snapshot is written.
const PATIENCE: Duration = Duration::from_secs(600);

pub(super) struct Link<'a, E, M> {
    env: &'a E,
    member: M,
    /// The job that has not been answered yet.
    job: Option<JobId>,
    report: Option<Box<ImportReport>>,
    /// Whether `--import-from` was last seen to name every member of the source. It is kept across
    /// reconnections.
    pub(super) names_all_members: bool,
    /// When `comparison::has_all_keys` may read the source again. It is kept across reconnections too.
    pub(super) keys_comparison_due: Instant,
    /// See [`Self::difference`], with the term in which it was found.
    difference: Option<(Term, String)>,
}

impl<'a, E: Environment, M: Member> Link<'a, E, M> {
    pub(super) fn new(env: &'a E, member: M) -> Self {
        Self {
            env,
            member,
            job: None,
            report: None,
            names_all_members: false,
            keys_comparison_due: env.now(),
            difference: None,
        }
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

    /// How the copy is known to differ from the source, so that it has to be loaded again.
    ///
    /// This is kept across reconnections, or the import would serve the copy again after each failed load. It
    /// ends with the term, because another leader may have loaded a new snapshot since.
    pub(super) fn difference(&self) -> Option<&str> {
        let (term, difference) = self.difference.as_ref()?;
        (*term == self.report().term).then_some(difference)
    }

    pub(super) fn set_difference(&mut self, difference: Option<&str>) {
        self.difference = difference.map(|it| (self.report().term, it.into()));
    }

    /// Answers the current job, and waits for the next report. Fails with `Interrupted` if the term changes
    /// or the import is aborted, because the caller's next steps would never be applied.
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

    /// The last replicated observations about the source: see `observed`.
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

    /// Replicates what was observed at the source. Does nothing for an import that version 0.2.0 began, which
    /// has no state for that.
    pub(super) async fn observed(&mut self, seen: &Observation) -> Result<(), Stop> {
        while self.report().watch.as_ref().is_some_and(|watch| watch.observed != *seen) {
            self.exchange(ImportNext::Observed(Box::new(seen.clone()))).await?;
        }
        Ok(())
    }
}
