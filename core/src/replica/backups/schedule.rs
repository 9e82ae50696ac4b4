//! Switches between backing up as the leader (a *session*) and checking the backup target as a follower. In
//! both roles, it retains the WAL that the next upload may need.

use super::BackupStatus;
use super::clock::ClockWatch;
use super::context::{Context, Moment};
use super::log::Leadership;
use super::session::Session;
use super::standby::Standby;
use crate::backup::work::Outcome;
use crate::backup::{Fitness, Report};
use crate::raft::{Index, Term};
use crate::replica::JobId;
use crate::time::{Duration, Instant, Now};

/// A follower keeps the WAL of at least this many log upload intervals, so that it can continue the backup
/// without a gap if it is elected.
const INTERVALS_KEPT: u32 = 6;
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// A member's backup work, in either role.
#[derive(Default)]
pub(super) struct Schedule {
    pub(super) session: Option<Session>,
    /// The status while there is no session.
    idle: BackupStatus,
    /// The term and start time of the last session. A new session in the same term reuses them, because the
    /// time as leader that the backup records must never restart within a term.
    leadership: Option<Leadership>,
    standby: Standby,
    pub(super) clock: ClockWatch,
    /// This member's ability to back up, as it was last reported.
    pub(super) fitness: Fitness,
    report_due: Instant,
    /// The applied index at the last two samples, older first, and when the next one is due.
    samples: [Index; 2],
    sample_due: Instant,
}

impl Schedule {
    pub(super) fn status(&self) -> &BackupStatus {
        self.session.as_ref().map_or(&self.idle, |session| &session.status)
    }

    fn term(&self) -> Option<Term> {
        self.session.as_ref().map(|session| session.leadership.term)
    }

    pub(super) fn deadline(&self) -> Instant {
        self.report_due.or_earlier(&[self.session.as_ref().and_then(Session::deadline)])
    }

    fn switch(&mut self, term: Option<Term>, first: Option<Index>, now: Now) {
        self.idle.failures = self.status().failures;
        self.standby.suspend();
        self.session = term.map(|term| {
            self.leadership.take_if(|last| last.term != term);
            let leadership =
                self.leadership.get_or_insert(Leadership { term, since: now.monotonic, first });
            Session::new(
                *leadership,
                BackupStatus { active_since: Some(now.wall), ..self.idle.clone() },
            )
        });
    }

    pub(super) fn begin_last_upload(&mut self, term: Term, now: Now) {
        match &mut self.session {
            Some(session) => session.hurry(false),
            None => self.switch(Some(term), None, now),
        }
    }

    /// Starts the tasks that are due. `term` is set only while this member is the leader and its state can be
    /// trusted.
    pub(super) fn advance(
        &mut self,
        term: Option<Term>,
        moment: Moment,
        context: &mut Context<'_>,
    ) {
        if term != self.term() && !context.is_stopping {
            context.barrier.cancel();
            self.switch(term, Some(context.applied), context.now);
        }
        if term.is_some() {
            self.clock.observe(moment.now, moment.time);
        }
        match &mut self.session {
            Some(session) => session.advance(&self.clock, context),
            None => self.standby.advance(context),
        }
        self.keep_wal(context);
    }

    fn keep_wal(&mut self, context: &mut Context<'_>) {
        let is_taking_over = self.session.as_ref().is_some_and(Session::is_taking_over);
        if context.now.monotonic >= self.sample_due && !is_taking_over {
            self.samples = [self.samples[1], context.applied];
            self.sample_due = context.now.monotonic + context.policy.log_interval * INTERVALS_KEPT;
        }
        let reported = context.peers.stored.as_ref().map(|(_, index)| *index);
        let needed = self.session.as_ref().and_then(Session::needed).or(reported);
        // Also keep the entry at each of these indexes. A new leader compares the last uploaded entry with
        // its own log, to recognize the backup as its cluster's.
        let wanted = self.samples.into_iter().chain(needed).map(Index::previous);
        context.storage.keep_for_backup(wanted, context.policy.spool_bytes);
    }

    pub(super) fn on_barrier(
        &mut self,
        number: u64,
        term: Option<Term>,
        context: &mut Context<'_>,
    ) {
        if let Some(session) = self.session.as_mut().filter(|it| Some(it.leadership.term) == term) {
            context.barrier.confirm(number);
            session.advance(&self.clock, context);
        }
    }

    pub(super) fn on_done(&mut self, id: JobId, outcome: Outcome, context: &mut Context<'_>) {
        if !matches!(outcome, Outcome::Verified(..)) {
            self.report_due = Instant(0);
        }
        if self.standby.owns(id) {
            return self.standby.on_done(outcome, context);
        }
        if let Outcome::Surveyed(survey) = &outcome {
            self.standby.keys = survey.keys.clone();
        }
        if let Some(session) = &mut self.session {
            session.status.failures += u64::from(matches!(outcome, Outcome::Failed(..)));
            session.on_done((id, outcome), &mut self.clock, context);
        }
    }

    /// The report for the other members, if one is due.
    pub(super) fn report(&mut self, context: &Context<'_>) -> Option<Report> {
        let now = Some(context.now.monotonic).filter(|now| *now >= self.report_due)?;
        self.report_due = now + REPORT_INTERVAL;
        let progress = self.session.as_ref().map(|session| session.progress(now, context.policy));
        self.fitness = match progress.as_ref().map(|it| (&it.log_failure, it.complete)) {
            Some((Some(reason), _)) => Fitness::Unable(reason.clone()),
            Some((None, Some(_))) => Fitness::Ready,
            Some((None, None)) => Fitness::Unknown,
            None => self.standby.fitness(context),
        };
        Some(Report {
            fitness: self.fitness.clone(),
            key: self.standby.keys.current,
            retention: context.safeguards.retention,
            now: context.now.wall,
            progress,
        })
    }
}
