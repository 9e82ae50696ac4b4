//! The import thread's connection to its member: each answer is followed by a new report.

use std::time::Duration;

use quorra_core::replica::{ImportNext, ImportReport, JobId, JobResult};
use quorra_core::store::live_import::{Phase, Step};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::timeout;

use super::Stop;
use crate::workers::Courier;

/// A member that has lost its leadership sends no report. A step may also wait long, for a checkpoint.
const PATIENCE: Duration = Duration::from_secs(600);

pub(super) struct Link {
    reports: UnboundedReceiver<(JobId, Box<ImportReport>)>,
    courier: Courier,
    /// The job that has not been answered yet.
    job: Option<JobId>,
    report: Option<Box<ImportReport>>,
}

impl Link {
    pub(super) fn new(
        reports: UnboundedReceiver<(JobId, Box<ImportReport>)>,
        courier: Courier,
    ) -> Self {
        Self { reports, courier, job: None, report: None }
    }

    /// Waits until the member wants an answer. False if the member has stopped.
    pub(super) async fn await_job(&mut self) -> bool {
        while self.job.is_none() || !self.reports.is_empty() {
            let Some((job, report)) = self.reports.recv().await else { return false };
            (self.job, self.report) = (Some(job), Some(report));
        }
        true
    }

    /// The newest report.
    pub(super) fn report(&self) -> &ImportReport {
        self.report.as_ref().expect("a session begins with a report")
    }

    pub(super) fn phase(&self) -> Phase {
        self.report().progress.phase
    }

    /// Answers, and waits for the next report of the same term.
    pub(super) async fn exchange(&mut self, next: ImportNext) -> Result<(), Stop> {
        let (term, job) = (self.report().term, self.job.take().ok_or(Stop::Interrupted)?);
        self.courier.deliver(job, JobResult::Import(next));
        match timeout(PATIENCE, self.await_job()).await {
            Ok(true) if self.report().term == term => Ok(()),
            _ => Err(Stop::Interrupted),
        }
    }

    /// Has a step applied.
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

    /// Has it recorded why the import does not advance; empty if it does.
    pub(super) async fn problem(&mut self, text: &str) -> Result<(), Stop> {
        let is_known = self.report().progress.problem == text;
        self.exchange(if is_known { ImportNext::Report } else { ImportNext::Problem(text.into()) })
            .await
    }
}
