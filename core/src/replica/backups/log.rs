//! Uploads the log in rounds. A round stores the entries that were applied when it began, and then a
//! heartbeat. Entries are read back from the WAL, so an unreachable target costs no memory.
//!
//! Each uploaded file of entries is a *piece*. A *note* is an empty file in the backup target whose name
//! records a fact. A *heartbeat* is the note that the backup was complete at some time.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::clock::{ClockWatch, repeated_times};
use super::context::{Context, Moment};
use crate::backup::note::{Extent, Fact, Heartbeat, Jump, Note};
use crate::backup::work::{Outcome, Step};
use crate::backup::{KeyId, Point, Series, log_piece};
use crate::disk::{DiskFailure, DiskRead};
use crate::plant::Bug;
use crate::raft::{Entry, EntryKind, Index, Term};
use crate::replica::{JobId, ReadId};
use crate::time::Instant;

/// How much of the WAL is read at a time.
const READ_BYTES: u64 = 512 << 10;

/// A member's time as the leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leadership {
    pub(super) term: Term,
    pub(super) since: Instant,
    /// An entry from the beginning of the term. None for the final upload of a member that does not lead.
    pub(super) first: Option<Index>,
}

impl Leadership {
    /// An upper bound on what this cluster can have uploaded, provided that this member is still the leader.
    pub(super) fn extent(self, context: &Context<'_>) -> Extent {
        // `uptime` is how long the leader of the term has led. During shutdown, a member may upload in a term
        // that another member led for an unknown time, so the bound is then unlimited.
        let led = context.now.monotonic.since(self.since).as_millis() as u64;
        let uptime = if context.is_stopping { u64::MAX } else { led };
        Extent { index: context.applied, term: self.term, uptime }
    }
}

/// What a log upload reports to its caller, which coordinates the leader's backup tasks.
pub(super) enum Event {
    /// Every write before this moment is stored.
    Complete(Moment),
    Failed(String),
    /// The WAL no longer has the next entry.
    Gap,
}

enum Stage {
    Idle,
    Confirming(u64),
    Reading(ReadId, DiskRead),
    Storing(JobId, Step),
    /// The step has failed, and is retried at this time.
    Pausing(Instant, Step),
}

/// The state of the leader's log uploads.
pub(super) struct LogUpload {
    pub(super) series: Series,
    /// The last point that the target is known to hold.
    pub(super) tip: Point,
    key: Option<KeyId>,
    leadership: Leadership,
    stage: Stage,
    due: Instant,
    failures: u32,
    /// The last entry of the round.
    last: Index,
    /// When the round began. None for the final round at shutdown.
    moment: Option<Moment>,
    /// The entries that were read from the WAL and are not uploaded yet.
    entries: Vec<Entry>,
    /// Notes that must be uploaded before the next entries.
    pub(super) facts: Vec<Fact>,
    /// The last backward jump of entry timestamps for which a note was uploaded.
    noted: Option<Jump>,
}

impl LogUpload {
    pub(super) fn new(
        series: Series,
        tip: Point,
        key: Option<KeyId>,
        leadership: Leadership,
    ) -> Self {
        let (stage, due, entries) = (Stage::Idle, Instant(0), Vec::new());
        let (failures, last, moment) = (0, tip.index, None);
        Self {
            series,
            tip,
            key,
            leadership,
            stage,
            due,
            failures,
            last,
            moment,
            entries,
            facts: Vec::new(),
            noted: None,
        }
    }

    pub(super) fn hurry(&mut self) {
        self.due = Instant(0);
        if let Stage::Pausing(until, _) = &mut self.stage {
            *until = Instant(0);
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.stage {
            Stage::Idle => Some(self.due),
            Stage::Pausing(until, _) => Some(until),
            _ => None,
        }
    }

    /// Whether all commands up to this entry are stored.
    pub(super) fn has_stored(&self, index: Index) -> bool {
        self.tip.index >= index || matches!(self.stage, Stage::Idle) && self.last >= index
    }

    pub(super) fn advance(
        &mut self,
        clock: &ClockWatch,
        context: &mut Context<'_>,
    ) -> Option<Event> {
        let now = context.now.monotonic;
        let is_due = self.deadline().is_some_and(|due| due <= now);
        self.moment = match &self.stage {
            Stage::Pausing(_, step) if is_due => {
                self.store(step.clone(), context);
                return None;
            }
            Stage::Idle | Stage::Confirming(_) if context.is_stopping => {
                (self.stage, self.due) = (Stage::Idle, now + context.policy.log_interval);
                if self.last >= context.applied {
                    return None;
                }
                None
            }
            Stage::Idle if is_due => {
                self.due = now + context.policy.log_interval;
                self.stage = Stage::Confirming(context.barrier.ask());
                return None;
            }
            Stage::Confirming(number) => Some(context.barrier.passed(*number)?),
            _ => return None,
        };
        self.last = context.applied;
        self.facts.extend(clock.unnoted().map(|jump| Fact::Clock(self.last, jump)));
        self.continue_round(context)
    }

    fn store(&mut self, step: Step, context: &mut Context<'_>) {
        self.stage = Stage::Storing(context.begin(step.clone()), step);
    }

    fn store_note(&mut self, fact: Fact, context: &mut Context<'_>) {
        let note = Note { series: self.series, fact };
        self.store(Step::StoreNote { key: self.key, note }, context);
    }

    fn next_index(&self) -> Index {
        self.entries.last().map_or(self.tip.index, |entry| entry.index).next()
    }

    /// Takes the round's next step: reads more entries from the WAL, uploads those that were read, or ends
    /// the round.
    fn continue_round(&mut self, context: &mut Context<'_>) -> Option<Event> {
        if let Some(fact) = self.facts.pop() {
            self.store_note(fact, context);
            return None;
        }
        let (from, bytes_max) = (self.next_index(), context.policy.piece_bytes);
        let bytes: usize = self.entries.iter().map(|entry| entry.payload.len()).sum();
        self.stage = Stage::Idle;
        if from <= self.last && bytes < bytes_max {
            let bytes = READ_BYTES.min(bytes_max as u64);
            let Some((id, read)) = context.storage.read_entries(from, bytes, context.effects)
            else {
                return Some(Event::Gap);
            };
            self.stage = Stage::Reading(id, read);
            return None;
        }
        // A piece must end with a command. The next leader compares that command's timestamp with its own log
        // to recognize the piece, and empty entries have no timestamp.
        while self.entries.pop_if(|entry| entry.kind == EntryKind::Empty).is_some() {}
        // The leader that stamped these entries may have stopped before it recorded its clock jump.
        if let Some(jump) = repeated_times(self.tip, &self.entries)
            && self.noted.replace(jump) != Some(jump)
        {
            self.store_note(Fact::Clock(self.last, jump), context);
            return None;
        }
        let (key, entries) = (self.key, core::mem::take(&mut self.entries));
        if !entries.is_empty() {
            let (piece, bytes) = log_piece::encode(self.series, self.tip, &entries);
            self.store(Step::StoreLog { key, piece, bytes, is_retry: false }, context);
        } else if let Some(Moment { now, time, applied }) = self.moment {
            let Leadership { term, since, .. } = self.leadership;
            let uptime = now.monotonic.since(since).as_millis() as u64;
            let Point { index, time: stamp, .. } = self.tip;
            let heartbeat = Heartbeat { term, uptime, index, stamp, time, key, applied };
            self.store_note(Fact::Heartbeat(heartbeat), context);
        }
        None
    }

    pub(super) fn owns_read(&self, id: ReadId) -> bool {
        matches!(self.stage, Stage::Reading(own, _) if own == id)
    }

    pub(super) fn on_read(
        &mut self,
        bytes: Result<Bytes, DiskFailure>,
        context: &mut Context<'_>,
    ) -> Option<Event> {
        let Stage::Reading(_, read) = self.stage else { return None };
        let entries = context.storage.decode_entries(read, bytes, self.next_index());
        if entries.is_empty() {
            return Some(Event::Gap);
        }
        let last = if Bug::UncommittedBackup.is_planted() { Index(u64::MAX) } else { self.last };
        self.entries.extend(entries.into_iter().take_while(|entry| entry.index <= last));
        self.continue_round(context)
    }

    pub(super) fn owns(&self, id: JobId) -> bool {
        matches!(self.stage, Stage::Storing(own, _) if own == id)
    }

    pub(super) fn on_done(
        &mut self,
        outcome: Outcome,
        clock: &mut ClockWatch,
        context: &mut Context<'_>,
    ) -> Option<Event> {
        let Stage::Storing(_, mut step) = core::mem::replace(&mut self.stage, Stage::Idle) else {
            return None;
        };
        if let Outcome::Failed(reason, _) = outcome {
            if let Step::StoreLog { is_retry, .. } = &mut step {
                *is_retry = true;
            }
            self.stage = Stage::Pausing(context.retry_at(self.failures), step);
            self.failures = self.failures.saturating_add(1);
            return Some(Event::Failed(reason));
        }
        self.failures = 0;
        match step {
            Step::StoreLog { piece, .. } => self.tip = piece.end,
            Step::StoreNote { note: Note { fact: Fact::Clock(_, jump), .. }, .. } => {
                clock.on_noted(jump);
            }
            Step::StoreNote { note: Note { fact: Fact::Heartbeat(_), .. }, .. } => {
                return self.moment.map(Event::Complete);
            }
            _ => {}
        }
        self.continue_round(context)
    }
}
