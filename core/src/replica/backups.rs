//! The leader's backup schedule, and the WAL that every member keeps for it.
//!
//! Log pieces and full backups are two independent jobs, so a long upload does not hold up the log.
//! Entries are read back from the WAL, so an unreachable target costs disk space and no memory.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::clients::jobs::Jobs;
use super::storage::Storage;
use super::{Effect, Effects, Job, JobId, ReadId, Replica};
use crate::backup::{Done, Point, Policy, Series, Task, Tip, log_piece};
use crate::disk::{DiskFailure, DiskRead, File};
use crate::identity::ClusterId;
use crate::plant::Bug;
use crate::raft::{Entry, EntryKind, Index, Term};
use crate::store::command::stamp_of;
use crate::time::{Duration, Instant, Now, WallTime};

/// How much of the WAL is read at a time.
const READ_BYTES: u64 = 512 << 10;
/// A follower keeps the WAL of at least so many log intervals, to continue the series as the next leader.
const INTERVALS_KEPT: u32 = 6;
/// After so many log intervals the leader checks that its pieces are still in the target.
const INTERVALS_PER_AUDIT: u32 = 6;
/// The longest wait before a failed task is repeated.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// What a member knows about the backup. Only the leader knows more than the policy.
#[derive(Clone, Debug, Default)]
pub struct BackupStatus {
    /// Since when this member is the one that backs up.
    pub active_since: Option<WallTime>,
    /// Every write that was acknowledged before this time is in the backup.
    pub complete_until: Option<WallTime>,
    /// When the newest verified full backup was asked for.
    pub last_full: Option<WallTime>,
    /// Why the last attempt to store the log has failed.
    pub log_failure: Option<String>,
    /// Why the last full backup, or the deletion of old ones, has failed.
    pub full_failure: Option<String>,
    /// The tasks that have failed since the member started.
    pub failures: u64,
}

impl BackupStatus {
    /// Why the backup is failing, if it is.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.log_failure.as_deref().or(self.full_failure.as_deref())
    }
}

/// The parts of the replica that the schedule uses.
pub(super) struct Context<'a> {
    now: Now,
    cluster: ClusterId,
    applied: Index,
    storage: &'a mut Storage,
    jobs: &'a mut Jobs,
    effects: &'a mut Effects,
}

impl Context<'_> {
    fn begin(&mut self, task: Task) -> JobId {
        let id = self.jobs.next_id();
        self.effects.push(Effect::Job(id, Job::Backup(task)));
        id
    }
}

impl Replica {
    /// Makes this member back up while it leads. The driver must perform [`Job::Backup`]. Call it
    /// before the first step.
    pub fn enable_backups(&mut self, policy: Policy) {
        self.storage.keep_for_backup([Index(0)].into_iter(), policy.spool_bytes);
        self.backups = Some(Box::new(Backups::new(policy)));
    }

    /// None unless backups are enabled.
    #[must_use]
    pub fn backups(&self) -> Option<(&Policy, &BackupStatus)> {
        self.backups.as_ref().map(|backups| (&backups.policy, &backups.status))
    }

    pub(super) fn with_backups(
        &mut self,
        effects: &mut Effects,
        work: impl FnOnce(&mut Backups, &mut Context<'_>),
    ) {
        let Self { backups: Some(backups), now, machine, storage, jobs, .. } = self else { return };
        let (cluster, applied) = (machine.state().membership().cluster, machine.applied().index);
        work(backups, &mut Context { now: *now, cluster, applied, storage, jobs, effects });
    }
}

/// See the module.
pub(super) struct Backups {
    policy: Policy,
    status: BackupStatus,
    /// None unless this member leads.
    term: Option<Term>,
    /// The last point that the target is known to hold.
    tip: Progress,
    log: Log,
    log_due: Instant,
    audit_due: Instant,
    full: Full,
    full_due: Instant,
    /// The applied index at the last two samples, older first, and when the next one is due.
    samples: [Index; 2],
    sample_due: Instant,
}

#[derive(Clone, Copy)]
enum Progress {
    /// The target has not answered yet.
    Unknown,
    /// It has yet to be compared with this member's log.
    Unchecked(Tip),
    /// A new series has to begin.
    Lost,
    At(Series, Point),
}

enum Log {
    Idle,
    Finding(JobId),
    Reading(ReadId, DiskRead, Round),
    Storing(JobId, Round),
    /// The last step of some rounds.
    Auditing(JobId, Round),
}

/// The entries that were applied when a log piece became due. They may take several pieces.
struct Round {
    last: Index,
    begun: WallTime,
    /// Those that were read and not stored yet.
    entries: Vec<Entry>,
}

#[derive(Clone, Copy)]
enum Full {
    Idle,
    /// For a checkpoint, or for the time to try again.
    Waiting(Order, Instant),
    /// The flag says that it starts a series.
    Storing(JobId, Order, bool),
    Pruning(JobId),
}

/// A full backup that is wanted.
#[derive(Clone, Copy)]
struct Order {
    /// Its checkpoint must reach this far.
    index: Index,
    taken: WallTime,
}

impl Backups {
    fn new(policy: Policy) -> Self {
        Self {
            policy,
            status: BackupStatus::default(),
            term: None,
            tip: Progress::Unknown,
            log: Log::Idle,
            log_due: Instant(0),
            audit_due: Instant(0),
            full: Full::Idle,
            full_due: Instant(0),
            samples: [Index(0); 2],
            sample_due: Instant(0),
        }
    }

    /// Makes a full backup due. False unless this member is the one that backs up.
    pub(super) fn hurry(&mut self) -> bool {
        (self.log_due, self.full_due) = (Instant(0), Instant(0));
        self.term.is_some()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.term?;
        let log = matches!(self.log, Log::Idle) && !matches!(self.tip, Progress::Lost);
        let full = match (self.tip, self.full) {
            (Progress::Unknown | Progress::Unchecked(_), _) => None,
            (_, Full::Idle) => Some(self.full_due),
            (_, Full::Waiting(_, retry)) => Some(retry).filter(|retry| *retry > Instant(0)),
            _ => None,
        };
        Instant::earliest(&[log.then_some(self.log_due), full])
    }

    /// Starts what is due. `term` is that in which this member leads, with a state that can be trusted.
    pub(super) fn advance(&mut self, term: Option<Term>, context: &mut Context<'_>) {
        if term != self.term {
            let active_since = term.map(|_| context.now.wall);
            let status =
                BackupStatus { active_since, failures: self.status.failures, ..Default::default() };
            let (samples, sample_due) = (self.samples, self.sample_due);
            *self = Self { term, status, samples, sample_due, ..Self::new(self.policy.clone()) };
            self.full_due = context.now.monotonic + self.policy.full_interval;
        }
        if term.is_some() {
            self.advance_log(context);
            self.advance_full(context);
        }
        self.keep_wal(context);
    }

    fn keep_wal(&mut self, context: &mut Context<'_>) {
        let needed = match (self.tip, self.full) {
            (Progress::At(_, point), _) => Some(point.index),
            (Progress::Lost, Full::Waiting(order, _) | Full::Storing(_, order, _)) => {
                Some(order.index)
            }
            _ => None,
        };
        let is_searching = matches!(self.tip, Progress::Unknown | Progress::Unchecked(_));
        if context.now.monotonic >= self.sample_due && !(is_searching && self.term.is_some()) {
            self.samples = [self.samples[1], context.applied];
            self.sample_due = context.now.monotonic + self.policy.log_interval * INTERVALS_KEPT;
        }
        // The entry at such an index is needed too, to recognize the history.
        let wanted = self.samples.into_iter().chain(needed).map(Index::previous);
        context.storage.keep_for_backup(wanted, self.policy.spool_bytes);
    }

    fn advance_log(&mut self, context: &mut Context<'_>) {
        if !matches!(self.log, Log::Idle) || context.now.monotonic < self.log_due {
            return;
        }
        self.log_due = context.now.monotonic + self.policy.log_interval;
        match self.tip {
            Progress::Unknown => {
                self.log = Log::Finding(context.begin(Task::FindTip(context.cluster)));
            }
            Progress::Lost => {}
            Progress::Unchecked(_) | Progress::At(..) => {
                let (last, begun) = (context.applied, context.now.wall);
                self.continue_round(Round { last, begun, entries: Vec::new() }, context);
            }
        }
    }

    /// Reads more of a round, stores what was read, or ends it.
    fn continue_round(&mut self, mut round: Round, context: &mut Context<'_>) {
        let (series, point) = match self.tip {
            Progress::At(series, point) => (series, point),
            Progress::Unchecked(tip) if tip.piece.end.index <= round.last => {
                return self.read(tip.piece.end.index, round, context);
            }
            _ => return self.lose_series(),
        };
        let read = round.entries.last().map_or(point.index, |entry| entry.index);
        let bytes: usize = round.entries.iter().map(|entry| entry.payload.len()).sum();
        if read < round.last && bytes < self.policy.piece_bytes {
            return self.read(read.next(), round, context);
        }
        // A piece ends with a command, whose stamp lets the next leader recognize it.
        while round.entries.pop_if(|entry| entry.kind == EntryKind::Empty).is_some() {}
        if round.entries.is_empty() {
            // A listing is not atomic, so one that overlaps with retention could miss both full backups.
            let may_prune = matches!(self.full, Full::Storing(..) | Full::Pruning(_));
            if context.now.monotonic >= self.audit_due && !may_prune {
                self.log = Log::Auditing(context.begin(Task::Audit(series, point.index)), round);
            } else {
                (self.status.complete_until, self.status.log_failure) = (Some(round.begun), None);
            }
            return;
        }
        let (piece, bytes) = log_piece::encode(series, point, &core::mem::take(&mut round.entries));
        self.log = Log::Storing(context.begin(Task::StoreLog(piece, bytes)), round);
    }

    fn read(&mut self, from: Index, round: Round, context: &mut Context<'_>) {
        let bytes = READ_BYTES.min(self.policy.piece_bytes as u64);
        match context.storage.read_entries(from, bytes, context.effects) {
            Some((id, read)) => self.log = Log::Reading(id, read, round),
            None => self.lose_series(),
        }
    }

    fn lose_series(&mut self) {
        (self.tip, self.log, self.full_due) = (Progress::Lost, Log::Idle, Instant(0));
    }

    pub(super) fn owns(&self, id: ReadId) -> bool {
        matches!(self.log, Log::Reading(own, ..) if own == id)
    }

    /// Takes the result of a read that it [owns](Self::owns).
    pub(super) fn on_read(&mut self, bytes: Result<Bytes, DiskFailure>, context: &mut Context<'_>) {
        let Log::Reading(_, read, mut round) = core::mem::replace(&mut self.log, Log::Idle) else {
            return;
        };
        let from = match (self.tip, round.entries.last()) {
            (Progress::Unchecked(tip), _) => tip.piece.end.index,
            (_, Some(entry)) => entry.index.next(),
            (Progress::At(_, point), None) => point.index.next(),
            (Progress::Unknown | Progress::Lost, None) => return,
        };
        let entries = context.storage.decode_entries(read, bytes, from);
        let Some(first) = entries.first() else { return self.lose_series() };
        if let Progress::Unchecked(Tip { piece, last_full }) = self.tip {
            if (first.term, stamp_of(&first.payload)) != (piece.end.term, Some(piece.end.time)) {
                return self.lose_series();
            }
            let age = Duration::from_nanos(context.now.wall.0.abs_diff(last_full.0));
            let due = context.now.monotonic + self.policy.full_interval.saturating_sub(age);
            (self.tip, self.full_due) =
                (Progress::At(piece.series, piece.end), self.full_due.min(due));
            self.status.last_full = Some(last_full);
        } else {
            let last =
                if Bug::UncommittedBackup.is_planted() { Index(u64::MAX) } else { round.last };
            round.entries.extend(entries.into_iter().take_while(|entry| entry.index <= last));
        }
        self.continue_round(round, context);
    }

    fn advance_full(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        let series = match self.tip {
            Progress::Unknown | Progress::Unchecked(_) => return,
            Progress::Lost => None,
            Progress::At(series, _) => Some(series),
        };
        if matches!(self.full, Full::Idle | Full::Waiting(..)) && now.monotonic >= self.full_due {
            self.full_due = now.monotonic + self.policy.full_interval;
            self.full =
                Full::Waiting(Order { index: context.applied, taken: now.wall }, Instant(0));
        }
        let Full::Waiting(order, retry) = self.full else { return };
        if now.monotonic < retry {
            return;
        }
        self.full = match context.storage.checkpoint_reaching(order.index) {
            None => Full::Waiting(order, Instant(0)),
            Some(index) => {
                let is_first = series.is_none();
                let series = series.unwrap_or(Series { begun: now.wall, cluster: context.cluster });
                let task =
                    Task::StoreFull { series, file: File::Checkpoint(index.0), taken: order.taken };
                Full::Storing(context.begin(task), order, is_first)
            }
        };
    }

    /// Takes the result of a task. Those of earlier terms are ignored.
    pub(super) fn on_done(&mut self, id: JobId, done: Done, context: &mut Context<'_>) {
        let retry = context.now.monotonic + self.policy.log_interval.min(RETRY_MAX);
        self.status.failures += u64::from(matches!(done, Done::Failed(_)));
        if matches!(self.log, Log::Finding(own) | Log::Storing(own, _) | Log::Auditing(own, _) if own == id)
        {
            self.on_log_done(done, retry, context);
        } else if matches!(self.full, Full::Storing(own, ..) | Full::Pruning(own) if own == id) {
            self.on_full_done(done, retry, context);
        }
    }

    fn on_log_done(&mut self, done: Done, retry: Instant, context: &mut Context<'_>) {
        self.status.log_failure = None;
        match (core::mem::replace(&mut self.log, Log::Idle), done) {
            (_, Done::Failed(reason)) => {
                (self.status.log_failure, self.log_due) = (Some(reason), retry);
            }
            (_, Done::Tip(Some(tip))) => {
                (self.tip, self.log_due) = (Progress::Unchecked(tip), Instant(0));
            }
            (Log::Storing(_, round), Done::Stored(piece)) => {
                self.tip = Progress::At(piece.series, piece.end);
                self.continue_round(round, context);
            }
            (Log::Auditing(_, round), Done::Audited(true)) => {
                self.audit_due =
                    context.now.monotonic + self.policy.log_interval * INTERVALS_PER_AUDIT;
                self.status.complete_until = Some(round.begun);
            }
            (_, Done::Audited(_)) => {
                self.status.log_failure = Some("pieces have disappeared from the target".into());
                self.lose_series();
            }
            _ => self.lose_series(),
        }
    }

    fn on_full_done(&mut self, done: Done, retry: Instant, context: &mut Context<'_>) {
        self.status.full_failure = None;
        self.full = match (self.full, done) {
            (Full::Storing(_, order, is_first), Done::Stored(piece)) => {
                if is_first {
                    (self.tip, self.log_due) = (Progress::At(piece.series, piece.end), Instant(0));
                }
                self.status.last_full = Some(order.taken);
                Full::Pruning(context.begin(Task::Prune(piece)))
            }
            (stage, Done::Failed(reason)) => {
                self.status.full_failure = Some(reason);
                match stage {
                    Full::Storing(_, order, _) => Full::Waiting(order, retry),
                    _ => Full::Idle,
                }
            }
            _ => Full::Idle,
        };
    }
}
