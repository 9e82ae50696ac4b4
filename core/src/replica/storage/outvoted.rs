//! Sets the state of an outvoted member aside before the leader's snapshot replaces it.
//!
//! A member is *outvoted* if a quorum has a different state hash at the same index. To *set a state aside* is
//! to copy it to a numbered file for the operator. A copy is *precautionary* if nothing proves that the
//! leader lacks any of its data.
//!
//! A quorum with another state hash is probably right, but it may also have lost data that only this
//! member still has. So the state is written to a file in the format of a checkpoint, and read back.
//! The read-back compares bytes only, because a state that was corrupted in memory does not match its
//! own hash. The same is done for a state that may be the only copy of committed writes (`only_copy`).
//! That copy also has the entries after the commit index, which a former leader may have acknowledged.
//!
//! # Invariants
//! - No snapshot is installed while [`Outvoted::holds_back`] is true.
//! - If the operator deletes a copy, the snapshot may be installed without one. That waiver ends when the
//!   term changes, the member restarts, or it becomes certain that the leader lacks writes.
//! - A precautionary copy (`precautions`) is given up if it fails, or leaves no room for the snapshot.
//! - At most one disk operation of this module is in flight.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;

use bytes::Bytes;
use crc32c::crc32c_append;

use super::bulk_lane::{BulkLane, Purpose};
use super::mark::{Remembered, SavedState};
use super::precautions::Precautions;
use crate::disk::{DiskFailure, DiskOp, DiskRead, File};
use crate::limits::SET_ASIDE_STATES_MAX;
use crate::plant::Bug;
use crate::raft::{Index, Notice, Position, Raft, Term};
use crate::replica::{Effect, Effects, ReadId};
use crate::store::State;
use crate::store::checkpoint::Writer;
use crate::time::{Duration, Instant};

const READ_BYTES: u64 = 1 << 20;
const RETRY_AFTER: Duration = Duration::from_secs(1);

const AT_LIMIT: &str = "the limit of set-aside states is reached";
const NO_SPACE: &str = "the disk has no space for a copy of the state";
const NO_SPACE_FOR_BOTH: &str = "the disk has no space for a snapshot beside the copy of the state";
const UNREADABLE: &str = "the copy of the state failed verification";

/// The copy of an outvoted state, and the numbers of all states that are set aside.
#[derive(Default)]
pub(crate) struct Outvoted {
    numbers: BTreeSet<u64>,
    precautions: Precautions,
    /// The highest file number so far. It never decreases, so that an outdated directory listing cannot make
    /// a new copy overwrite another.
    highest: u64,
    copy: Option<Box<Copying>>,
    /// Until the commit index passes this one, the state may have writes that the leader lacks.
    kept_until: Option<Index>,
    /// The commit index at which it was last certain that the leader lacks writes.
    lost_at: Option<Index>,
    /// The state that was last set aside.
    saved: Option<SavedState>,
    /// The state that was last set aside before this process started. It is ignored if the member is
    /// outvoted, because the state may have been corrupted in memory since.
    saved_earlier: Option<SavedState>,
    /// The Raft term during which the state counts as saved even if its newest copy is deleted.
    waivable_in: Option<Term>,
    /// A snapshot has not fitted on the disk since the newest copy began.
    has_snapshot_failed: bool,
    /// Why the last attempt has failed.
    obstacle: Option<&'static str>,
    /// The obstacle that was last reported to the operator.
    reported: Option<&'static str>,
    retry_at: Instant,
}

struct Copying {
    number: u64,
    index: Index,
    is_precaution: bool,
    /// None once the file is being published.
    writer: Option<Writer>,
    written: Sum,
    verified: Sum,
    read: Option<ReadId>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Sum {
    bytes: u64,
    checksum: u32,
}

impl Sum {
    fn add(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        self.checksum = crc32c_append(self.checksum, bytes);
    }
}

impl Outvoted {
    /// Resumes from what the member recorded in its `mark` file before the restart.
    pub(crate) fn new(note: Remembered) -> Self {
        let (kept_until, saved_earlier) = (note.only_copy, note.set_aside);
        let precautions = note.precautions;
        // Never reuse the number of a precautionary copy, even a deleted one. A copy that must be kept would
        // then be taken for precautionary, and deleted automatically.
        let highest = precautions.numbers().max().unwrap_or(0);
        Self {
            kept_until,
            lost_at: kept_until,
            saved_earlier,
            precautions,
            highest,
            ..Self::default()
        }
    }

    pub(crate) fn precautions(&self) -> Precautions {
        self.precautions
    }

    /// Whether nothing proves that the state differs from the leader's.
    fn is_precaution(&self, raft: &Raft) -> bool {
        raft.fenced_at().is_none() && self.lost_at < Some(raft.commit_index())
    }

    /// The copy of the present state is known to be needed, so only the operator may delete it.
    pub(crate) fn keep_for_good(&mut self, raft: &Raft) {
        self.copy.iter_mut().for_each(|copy| copy.is_precaution = false);
        if let Some(copy) = self.current_copy(raft) {
            self.precautions.remove(copy.number);
        }
    }

    fn delete_precaution(&mut self, number: u64, bulk: &mut BulkLane, effects: &mut Effects) {
        self.precautions.remove(number);
        self.numbers.remove(&number);
        bulk.submit(Purpose::Removal, Vec::from([DiskOp::Remove(File::Outvoted(number))]), effects);
    }

    /// Deletes the oldest precautionary copy. False if there is none.
    fn make_room(&mut self, bulk: &mut BulkLane, effects: &mut Effects) -> bool {
        let oldest = self.precautions.numbers().min();
        oldest.inspect(|number| self.delete_precaution(*number, bulk, effects)).is_some()
    }

    /// The state at this commit index must be set aside before a snapshot replaces it.
    pub(crate) fn keep(&mut self, committed: Index) {
        self.kept_until = Some(committed);
    }

    /// Like `keep`, for a state with writes that the leader certainly lacks. If the operator has already
    /// deleted a copy of this state, a new one is made.
    pub(crate) fn keep_lost_writes(&mut self, committed: Index) {
        (self.kept_until, self.lost_at) = (Some(committed), Some(committed));
        self.waivable_in = None;
    }

    /// The copy that was made of the state that a snapshot would replace.
    fn current_copy(&self, raft: &Raft) -> Option<SavedState> {
        let earlier = self.saved_earlier.filter(|_| raft.fenced_at().is_none());
        self.saved.or(earlier).filter(|it| it.index == raft.snapshot_floor())
    }

    /// Whether the file of `current_copy` still exists.
    fn is_on_disk(&self, raft: &Raft) -> bool {
        self.current_copy(raft).is_some_and(|it| self.numbers.contains(&it.number))
    }

    /// Whether the file of `current_copy` exists, or the operator has waived it by deleting it.
    pub(crate) fn is_saved(&self, raft: &Raft) -> bool {
        self.is_on_disk(raft)
            || self.current_copy(raft).is_some() && self.waivable_in == Some(raft.term())
    }

    /// Like `is_saved`, but a waiver counts only if it came after the leader was known to lack writes.
    pub(crate) fn covers_lost_writes(&self, raft: &Raft) -> bool {
        self.is_on_disk(raft) || self.is_saved(raft) && self.lost_at == Some(raft.commit_index())
    }

    /// See [`Remembered::set_aside`].
    pub(crate) fn note_for_restart(&self, raft: &Raft) -> Option<SavedState> {
        self.current_copy(raft).filter(|_| raft.fenced_at().is_none() && self.is_on_disk(raft))
    }

    /// The leader's snapshot does not fit on the disk.
    pub(crate) fn on_snapshot_full(&mut self, bulk: &mut BulkLane, effects: &mut Effects) {
        self.has_snapshot_failed = !self.make_room(bulk, effects);
    }

    /// Takes the numbers of the set-aside states that are on disk now.
    pub(crate) fn note(&mut self, numbers: BTreeSet<u64>) {
        self.highest = self.highest.max(numbers.last().copied().unwrap_or(0));
        self.numbers = numbers;
    }

    fn is_needed(&self, raft: &Raft) -> bool {
        (raft.fenced_at().is_some() || self.kept_until >= Some(raft.commit_index()))
            && !self.is_saved(raft)
            && !Bug::DiscardedState.is_planted()
    }

    /// Whether the state must not be replaced yet. No other checkpoint may begin meanwhile.
    pub(crate) fn holds_back(&self, raft: &Raft) -> bool {
        self.copy.is_some() || self.is_needed(raft)
    }

    /// Whether a copy is required, but the limit of set-aside states is reached. The snapshot then waits
    /// until the operator deletes one.
    pub(crate) fn is_at_limit(&self, raft: &Raft) -> bool {
        let counted = self
            .numbers
            .iter()
            .filter(|number| self.precautions.numbers().all(|it| it != **number));
        self.copy.is_none()
            && self.is_needed(raft)
            && !self.is_precaution(raft)
            && counted.count() >= SET_ASIDE_STATES_MAX
    }

    /// Why the snapshot cannot be installed: the state cannot be set aside at present, or its copy leaves no
    /// disk space for the snapshot.
    pub(crate) fn obstacle(&self, raft: &Raft) -> Option<&'static str> {
        let failed = self.obstacle.filter(|_| self.is_needed(raft));
        let is_in_the_way = self.has_snapshot_failed && self.is_on_disk(raft);
        let in_the_way = is_in_the_way.then_some(NO_SPACE_FOR_BOTH);
        self.is_at_limit(raft).then_some(AT_LIMIT).or(failed).or(in_the_way)
    }

    /// Begins a copy if one is needed. No other checkpoint may be in progress.
    pub(crate) fn begin(
        &mut self,
        now: Instant,
        raft: &Raft,
        (state, applied): (&mut State, Position),
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let is_due = self.copy.is_none() && self.is_needed(raft) && now >= self.retry_at;
        if !is_due || applied.index < raft.snapshot_floor() || self.is_at_limit(raft) {
            return;
        }
        let Some(mut writer) = state.begin_checkpoint(applied) else { return };
        if self.kept_until >= Some(raft.commit_index()) {
            let indexes = applied.index.0 + 1..=raft.last().index.0;
            writer.add_entries(indexes.map_while(|index| raft.entry(Index(index)).cloned()));
        }
        let (number, sum) = (self.highest + 1, Sum::default());
        bulk.submit(
            Purpose::Outvoted,
            Vec::from([DiskOp::Create(File::Outvoted(number))]),
            effects,
        );
        let (index, writer) = (applied.index, Some(writer));
        let is_precaution = self.is_precaution(raft);
        let copy = Copying {
            number,
            index,
            is_precaution,
            writer,
            written: sum,
            verified: sum,
            read: None,
        };
        self.copy = Some(Box::new(copy));
        (self.saved, self.saved_earlier) = (None, None);
        (self.waivable_in, self.has_snapshot_failed) = (Some(raft.term()), false);
    }

    /// Whether [`Self::advance`] has something to do now.
    pub(crate) fn has_work(&self, bulk: &BulkLane) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.read.is_none())
            && bulk.in_flight(Purpose::Outvoted) == 0
    }

    /// Issues the copy's next disk operation: writes a chunk, publishes the complete file, or reads a part
    /// back.
    pub(crate) fn advance(
        &mut self,
        state: &mut State,
        next_read: &mut u64,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let has_work = self.has_work(bulk);
        let Some(copy) = self.copy.as_mut().filter(|_| has_work) else { return };
        let file = File::Outvoted(copy.number);
        let operation = match copy.writer.as_mut().map(|writer| writer.next_chunk(state)) {
            Some(Some(bytes)) if bytes.is_empty() => return,
            Some(Some(bytes)) => {
                let offset = copy.written.bytes;
                copy.written.add(&bytes);
                DiskOp::Write { file, offset, bytes }
            }
            Some(None) => {
                copy.writer = None;
                DiskOp::Publish(file)
            }
            None => {
                let (id, offset) = (ReadId(*next_read), copy.verified.bytes);
                *next_read += 1;
                copy.read = Some(id);
                let length = READ_BYTES.min(copy.written.bytes - offset);
                return effects.push(Effect::Read(id, DiskRead { file, offset, length }));
            }
        };
        bulk.submit(Purpose::Outvoted, Vec::from([operation]), effects);
    }

    /// Keeps a copy that has turned out to be needed, and reports each obstacle once.
    pub(crate) fn review(&mut self, raft: &Raft, effects: &mut Effects) {
        if !self.is_precaution(raft) {
            self.keep_for_good(raft);
        }
        let obstacle = self.obstacle(raft);
        if mem::replace(&mut self.reported, obstacle) != obstacle
            && let Some(reason) = obstacle
        {
            effects.push(Effect::Notice(Notice::RepairBlocked { reason }));
        }
    }

    pub(crate) fn owns(&self, id: ReadId) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.read == Some(id))
    }

    /// Takes a piece that was read back.
    pub(crate) fn on_read(
        &mut self,
        now: Instant,
        bytes: Result<Bytes, DiskFailure>,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let Some(copy) = &mut self.copy else { return };
        let bytes = bytes.unwrap_or_default();
        copy.read = None;
        copy.verified.add(&bytes);
        if copy.verified == copy.written {
            self.numbers.insert(copy.number);
            self.highest = self.highest.max(copy.number);
            self.saved = Some(SavedState { index: copy.index, number: copy.number });
            if copy.is_precaution
                && let Some(oldest) = self.precautions.add(copy.number)
            {
                self.delete_precaution(oldest, bulk, effects);
            }
            (self.copy, self.obstacle) = (None, None);
        } else if bytes.is_empty() || copy.verified.bytes >= copy.written.bytes {
            self.give_up(now, UNREADABLE, bulk, effects);
        }
    }

    /// The disk is full.
    pub(crate) fn on_full(
        &mut self,
        now: Instant,
        state: &mut State,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        if let Some(writer) = self.copy.as_mut().and_then(|copy| copy.writer.take()) {
            writer.abandon(state);
        }
        if self.copy.as_ref().is_some_and(|copy| !copy.is_precaution) {
            self.make_room(bulk, effects);
        }
        self.give_up(now, NO_SPACE, bulk, effects);
    }

    /// Removes an incomplete copy. The state itself is still in memory.
    fn give_up(
        &mut self,
        now: Instant,
        obstacle: &'static str,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let Some(copy) = self.copy.take() else { return };
        // A directory listing may have included the file while it was being verified.
        self.numbers.remove(&copy.number);
        let remove = DiskOp::Remove(File::Outvoted(copy.number));
        bulk.submit(Purpose::Removal, Vec::from([remove]), effects);
        if copy.is_precaution {
            // A failed precautionary copy must not block the snapshot, so treat it as saved and then deleted.
            self.saved = Some(SavedState { index: copy.index, number: copy.number });
            self.highest = self.highest.max(copy.number);
        } else {
            (self.obstacle, self.retry_at) = (Some(obstacle), now + RETRY_AFTER);
        }
    }
}
