//! One leader's work on the backup: it takes the backup over, and then runs the uploads and the upkeep.
//!
//! The *takeover* lists (*surveys*) the backup target, and finds the *series* to continue: a chain of full
//! backups and log files without gaps. A series' *label* file names its *branch*, the line of log entries
//! that one cluster has written. The *upkeep* verifies stored files and deletes expired ones.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::BackupStatus;
use super::clock::ClockWatch;
use super::context::{Context, patience};
use super::full::FullUpload;
use super::log::{Event, Leadership, LogUpload};
use super::stall::StallTimer;
use super::takeover::{Start, Takeover};
use super::upkeep::Upkeep;
use crate::backup::note::{Branch, Fact, Label};
use crate::backup::work::{Outcome, Step};
use crate::backup::{KeyId, Policy, Progress, Record, Series};
use crate::disk::{DiskFailure, DiskRead};
use crate::raft::Index;
use crate::replica::{JobId, ReadId};
use crate::time::{Duration, Instant, Now};

/// How much longer than its interval a full backup may take.
const FULL_SLACK: Duration = Duration::from_secs(600);
/// How long a first backup waits for the reports of all members.
const REPORTS_WAIT: Duration = Duration::from_secs(2);

enum Stage {
    /// Waiting until this time to survey the target.
    Waiting(Instant),
    Surveying(JobId),
    Confirming(u64, Box<Takeover>),
    Comparing((ReadId, DiskRead, Index), Box<Takeover>),
    Writing(Box<Uploads>),
    /// The final upload was in plaintext, and has ended because a successor encrypts the backup. The shutdown
    /// waits for that successor's first round of uploads instead.
    Superseded,
}

struct Uploads {
    label: Label,
    key: Option<KeyId>,
    /// None until a full backup has begun a series.
    log: Option<LogUpload>,
    full: FullUpload,
    /// The series that retention works on until a new one has begun.
    former: Option<Series>,
    /// The series that the takeover found, and those that this leader has given up since.
    existing: BTreeSet<Series>,
    stall: StallTimer,
    /// The series is known to have its label.
    is_labelled: bool,
    /// Facts that the takeover found, to be recorded in the target once a series exists.
    facts: Vec<Fact>,
}

impl Uploads {
    fn begin_series(&mut self) {
        self.former = self.log.as_ref().map(|log| log.series).or(self.former);
        self.existing.extend(self.former);
        (self.log, self.full) = (None, FullUpload::new(Instant(0)));
    }
}

/// The backup state of one leader, in one term.
pub(super) struct Session {
    pub(super) leadership: Leadership,
    pub(super) status: BackupStatus,
    stage: Stage,
    upkeep: Upkeep,
    /// The last moment up to which the backup is complete.
    complete: Option<Now>,
    /// Consecutive failures of the takeover.
    failures: u32,
    wants_full: bool,
    /// The branches that a copy of this cluster has also written to.
    mixed: Vec<Branch>,
}

impl Session {
    pub(super) fn new(leadership: Leadership, status: BackupStatus) -> Self {
        let (stage, upkeep) = (Stage::Waiting(Instant(0)), Upkeep::default());
        Self {
            leadership,
            status,
            stage,
            upkeep,
            complete: None,
            failures: 0,
            wants_full: false,
            mixed: Vec::new(),
        }
    }

    fn uploads(&self) -> Option<&Uploads> {
        match &self.stage {
            Stage::Writing(uploads) => Some(uploads),
            _ => None,
        }
    }

    fn log(&self) -> Option<&LogUpload> {
        self.uploads()?.log.as_ref()
    }

    /// Makes the next log upload due now, and also a full backup if `wants_full` is set.
    pub(super) fn hurry(&mut self, wants_full: bool) {
        self.wants_full |= wants_full;
        match &mut self.stage {
            Stage::Waiting(due) => *due = Instant(0),
            Stage::Writing(uploads) => uploads.log.iter_mut().for_each(LogUpload::hurry),
            _ => {}
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match &self.stage {
            Stage::Waiting(due) => Some(*due),
            Stage::Writing(uploads) => Instant::earliest(&[
                uploads.log.as_ref().and_then(LogUpload::deadline),
                uploads.full.deadline(),
                self.upkeep.deadline(),
            ]),
            _ => None,
        }
    }

    pub(super) fn is_taking_over(&self) -> bool {
        self.uploads().is_none()
    }

    /// The oldest entry that the WAL must retain for this session.
    pub(super) fn needed(&self) -> Option<Index> {
        self.log().map(|log| log.tip.index).or_else(|| self.uploads()?.full.ordered())
    }

    /// Whether all commands up to this entry are in the backup.
    pub(super) fn has_stored(&self, index: Index) -> bool {
        self.log().is_some_and(|log| log.has_stored(index))
    }

    /// Whether there is no series to continue, and no full backup is under way that would begin one. A member
    /// that is stopping starts none.
    pub(super) fn lacks_series(&self) -> bool {
        self.uploads().is_some_and(|it| it.log.is_none() && it.full.ordered().is_none())
    }

    pub(super) fn advance(&mut self, clock: &ClockWatch, context: &mut Context<'_>) {
        let now = context.now.monotonic;
        match self.stage {
            // Before the very first backup, wait for the peers' reports to learn whether they expect
            // encryption.
            Stage::Waiting(_)
                if !context.is_stopping
                    && context.record().is_none()
                    && !context.has_heard_all()
                    && now < self.leadership.since + REPORTS_WAIT =>
            {
                self.stage = Stage::Waiting(now + REPORTS_WAIT / 20);
            }
            Stage::Waiting(due) if due <= now => {
                let (cluster, history) = (context.state.membership().cluster, context.history());
                let creates = context.record().is_none_or(|it| it.target != context.policy.target);
                self.stage =
                    Stage::Surveying(context.begin(Step::Survey { cluster, history, creates }));
            }
            // The final upload at shutdown only continues a series, which needs no confirmed leadership.
            Stage::Confirming(number, _)
                if context.is_stopping || context.barrier.passed(number).is_some() =>
            {
                self.compare_next(context);
            }
            _ => {}
        }
        let Stage::Writing(uploads) = &mut self.stage else { return };
        if context.is_stopping && uploads.key.is_none() && context.forbids_plaintext() {
            self.stage = Stage::Superseded;
            return;
        }
        if core::mem::take(&mut self.wants_full) {
            uploads.full.hurry();
        }
        let series = uploads.log.as_ref().map(|log| log.series);
        let skipped = uploads.full.skip(self.upkeep.intact_latest(), context);
        self.status.last_full = skipped.or(self.status.last_full);
        uploads.full.advance(series, &uploads.existing, (uploads.label, uploads.key), context);
        uploads.log.iter_mut().for_each(|log| log.facts.append(&mut uploads.facts));
        let event = uploads.log.as_mut().and_then(|log| log.advance(clock, context));
        self.on_log_event(event, context);
        self.audit_if_stalled(context);
        self.upkeep.advance(context);
    }

    fn audit_if_stalled(&mut self, context: &mut Context<'_>) {
        let Stage::Writing(uploads) = &mut self.stage else { return };
        let (end, failure) = match &uploads.log {
            Some(log) => (Some((log.series, log.tip.index)), &self.status.log_failure),
            None => (uploads.former.map(|series| (series, Index(0))), &self.status.full_failure),
        };
        if let Some((moment, end)) = uploads.stall.advance(failure.is_some(), context).zip(end) {
            let uptime = moment.now.monotonic.since(self.leadership.since).as_millis() as u64;
            self.upkeep.audit(end, (uploads.label, self.leadership), Some(uptime), context);
        }
    }

    fn compare_next(&mut self, context: &mut Context<'_>) {
        let (Stage::Confirming(_, mut takeover) | Stage::Comparing(_, mut takeover)) =
            core::mem::replace(&mut self.stage, Stage::Waiting(Instant(0)))
        else {
            return;
        };
        if let Some(read) = takeover.read_next(self.leadership.extent(context), context) {
            self.stage = Stage::Comparing(read, takeover);
            return;
        }
        match takeover.finish(self.leadership.term, context) {
            Ok(start) => self.start(start, context),
            Err(reason) => {
                self.status.failures += 1;
                self.retry_takeover(reason, context);
            }
        }
    }

    fn retry_takeover(&mut self, reason: String, context: &Context<'_>) {
        self.stage = Stage::Waiting(context.retry_at(self.failures));
        (self.failures, self.status.log_failure) = (self.failures.saturating_add(1), Some(reason));
    }

    fn start(&mut self, start: Start, context: &Context<'_>) {
        let Start { label, key, tip, former, existing, needs_full, has_vanished, facts } = start;
        (self.failures, self.upkeep) = (0, Upkeep::default());
        self.upkeep.uptime_at_contact = self.leadership.extent(context).uptime;
        (self.status.log_failure, self.status.full_failure) = (None, None);
        if tip.is_some() {
            // This cluster may have been started from a copy of another's data directories. Delete nothing
            // until the original has had time for two more uploads, which would reveal it.
            self.upkeep.prunes_from = context.now.monotonic + context.policy.log_interval * 3;
            self.upkeep.inherited = context.peers.verified.filter(|_| !needs_full);
        }
        if has_vanished {
            let what = "the target has none of this cluster's earlier backups, as if its share were not mounted";
            self.upkeep.note_loss(what.into(), context);
        }
        self.status.last_full = tip.and_then(|(_, full)| full.taken());
        let due = self.status.last_full.filter(|_| !needs_full).map_or(Instant(0), |taken| {
            let age = Duration::from_nanos(context.now.wall.0.abs_diff(taken.0));
            context.now.monotonic + context.policy.full_interval.saturating_sub(age)
        });
        let log = tip.map(|(tip, full)| LogUpload::new(full.series, tip, key, self.leadership));
        let uploads = Uploads {
            label,
            key,
            log,
            full: FullUpload::new(due),
            former,
            existing,
            stall: StallTimer::default(),
            is_labelled: false,
            facts,
        };
        self.stage = Stage::Writing(Box::new(uploads));
    }

    fn on_log_event(&mut self, event: Option<Event>, context: &mut Context<'_>) {
        let Stage::Writing(uploads) = &mut self.stage else { return };
        match (event, &uploads.log) {
            (Some(Event::Complete(moment)), Some(log)) => {
                self.complete = Some(moment.now);
                (self.status.complete_until, self.status.log_failure) =
                    (Some(moment.now.wall), None);
                if !context.is_stopping {
                    let end = (log.series, log.tip.index);
                    self.upkeep.audit(end, (uploads.label, self.leadership), None, context);
                }
            }
            (Some(Event::Failed(reason)), _) => self.status.log_failure = Some(reason),
            (Some(Event::Gap), _) => uploads.begin_series(),
            _ => {}
        }
    }

    pub(super) fn owns_read(&self, id: ReadId) -> bool {
        matches!(self.stage, Stage::Comparing((own, ..), _) if own == id)
            || self.log().is_some_and(|log| log.owns_read(id))
    }

    pub(super) fn on_read(&mut self, bytes: Result<Bytes, DiskFailure>, context: &mut Context<'_>) {
        match &mut self.stage {
            Stage::Comparing((_, read, index), takeover) => {
                takeover.on_entry(context.storage.decode_entries(*read, bytes, *index).first());
                self.compare_next(context);
            }
            Stage::Writing(uploads) => {
                let event = uploads.log.as_mut().and_then(|log| log.on_read(bytes, context));
                self.on_log_event(event, context);
            }
            _ => {}
        }
    }

    /// Handles the result of a backup task, or ignores it if this session no longer waits for that task.
    pub(super) fn on_done(
        &mut self,
        (id, outcome): (JobId, Outcome),
        clock: &mut ClockWatch,
        context: &mut Context<'_>,
    ) {
        match (&mut self.stage, outcome) {
            (Stage::Surveying(own), Outcome::Surveyed(survey)) if *own == id => {
                self.stage = Stage::Confirming(
                    context.barrier.ask(),
                    Takeover::new(survey, self.mixed.clone()).into(),
                );
            }
            (Stage::Surveying(own), Outcome::Failed(reason, _)) if *own == id => {
                self.retry_takeover(reason, context);
            }
            (Stage::Writing(_), Outcome::KeyChanged) => self.stage = Stage::Waiting(Instant(0)),
            (Stage::Writing(uploads), Outcome::Mixed(_)) if self.upkeep.is_verifying(id) => {
                self.mixed.push(uploads.label.branch);
                self.stage = Stage::Waiting(Instant(0));
            }
            (Stage::Writing(uploads), outcome) => match &mut uploads.log {
                Some(log) if log.owns(id) => {
                    let event = log.on_done(outcome, clock, context);
                    self.on_log_event(event, context);
                }
                _ if uploads.full.owns(id) => self.on_full_done(outcome, context),
                _ => self.on_upkeep_done(id, outcome, context),
            },
            _ => {}
        }
    }

    fn on_full_done(&mut self, outcome: Outcome, context: &Context<'_>) {
        let Stage::Writing(uploads) = &mut self.stage else { return };
        match uploads.full.on_done(outcome, context) {
            Some(Ok(piece)) => {
                (self.status.last_full, self.status.full_failure) = (piece.taken(), None);
                uploads.is_labelled |= uploads.log.is_none();
                let first = LogUpload::new(piece.series, piece.end, uploads.key, self.leadership);
                uploads.log.get_or_insert(first).hurry();
                self.upkeep.on_full(piece);
            }
            Some(Err(reason)) => self.status.full_failure = Some(reason),
            None => {}
        }
    }

    fn on_upkeep_done(&mut self, id: JobId, outcome: Outcome, context: &Context<'_>) {
        let Stage::Writing(uploads) = &mut self.stage else { return };
        let Some(found) = self.upkeep.on_done(id, outcome, context) else { return };
        uploads.is_labelled = true;
        if found.is_contested {
            self.mixed.push(uploads.label.branch);
            self.stage = Stage::Waiting(Instant(0));
        } else if !self.leadership.extent(context).includes(found.extent) {
            // The target has more than this leader can have uploaded. A new takeover determines whether a
            // successor or a copy of this cluster wrote it.
            self.stage = Stage::Waiting(Instant(0));
        } else if !found.reaches && found.series == uploads.log.as_ref().map(|log| log.series) {
            self.status.log_failure = Some("pieces are damaged or have disappeared".into());
            uploads.begin_series();
        } else if found.lacks_newest && uploads.full.busy_since().is_none() {
            uploads.full.hurry();
        }
    }

    pub(super) fn progress(&self, now: Instant, policy: &Policy) -> Progress {
        let (uploads, log) = (self.uploads(), self.log());
        let stored = uploads.filter(|it| it.is_labelled).zip(log).map(|(uploads, log)| {
            let (target, branch) = (policy.target.clone(), uploads.label.branch);
            (Record { target, branch, key: uploads.key }, log.tip.index)
        });
        let lag = now.since(self.complete.map_or(self.leadership.since, |it| it.monotonic));
        let full_time = uploads.and_then(|it| it.full.busy_since()).map(|since| now.since(since));
        let BackupStatus { log_failure, full_failure, .. } = self.status.clone();
        Progress {
            stored,
            series: log.map(|log| log.series),
            complete: self.complete.map(|moment| (moment.wall, lag)),
            // Without the first full backup of a series, no log can be stored.
            log_failure: full_failure.clone().filter(|_| log.is_none()).or(log_failure),
            full_failure,
            is_lagging: lag > patience(policy),
            is_full_overdue: full_time > Some(policy.full_interval + FULL_SLACK),
            ..self.upkeep.progress(now, policy)
        }
    }
}
