//! A replica's disk: its two write queues (*lanes*), the checkpoint files (Raft snapshots), and disk reads.
//!
//! The log lane carries the WAL writes that Raft messages wait for, and the bulk lane everything large. This
//! module enforces the order between the two: a checkpoint is verified before the WAL that it covers is
//! removed, and a received snapshot is verified before it replaces the state.
//!
//! A *ticket* is the sequence number of a batch of writes in its lane.

mod backup;
pub(super) mod bulk_lane;
pub(super) mod checkpoints;
mod log_lane;
pub(super) mod mark;
mod only_copy;
mod outvoted;
mod peer_starts;
mod precautions;
mod read_back;
mod restart_cost;
mod space;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::life::recovery::Parts;
use super::life::tenure::Tenure;
use super::snapshots::inbound::{Destination, Installation, Installed, Taken};
use super::snapshots::loading::Loading;
use super::snapshots::transfer::Transfers;
use super::{Effect, Effects, Options, ReadId};
use crate::disk::{DiskFailure, DiskOp, DiskRead, File, Lane, Ticket};
use crate::identity::MemberId;
use crate::limits::SEGMENT_BYTES;
use crate::plant::Bug;
use crate::raft::{self, Index, LogBatch, Notice, Position, Raft, SnapshotChunk, SnapshotId};
use crate::store::State;
use crate::time::{Duration, Instant};
use bulk_lane::{BulkLane, Purpose};
use checkpoints::{Checkpoints, Load};
use log_lane::LogLane;
use mark::Notes;
use outvoted::Outvoted;
use peer_starts::PeerStarts;
use read_back::{ReadBack, Subject, Verdict};
use space::Space;

/// # Invariants
/// - Each disk read has one owner: `log_reads`, `read_back`, `loading`, `outvoted`, a transfer, or the
///   backup.
pub(super) struct Storage {
    log: LogLane,
    bulk: BulkLane,
    transfers: Transfers,
    read_back: ReadBack,
    loading: Option<Loading>,
    pub(super) outvoted: Outvoted,
    pub(super) peer_starts: PeerStarts,
    /// The member is about to exit, because the leader's log conflicts with its own at this index.
    overruled_at: Option<Index>,
    notes: Notes,
    /// The WAL record that has made the `origin` file redundant, until that file is removed.
    replaces_origin: Option<u64>,
    space: Space,
    /// The WAL segment that is being closed early so that it can be removed.
    leaving: Option<u64>,
    /// The ticket of the batch that resets the log to a snapshot. The old segments are removed once it is
    /// durable.
    reset: Option<Ticket>,
    /// Entries that are read back for lagging followers.
    log_reads: BTreeMap<ReadId, (MemberId, DiskRead, Index)>,
    next_read: u64,
    entries_kept: u64,
    slice_keys: usize,
    /// The WAL may have segments that a checkpoint covers: left by the previous run, or not removable at the
    /// last attempt.
    has_leftovers: bool,
    /// The backup needs the WAL after this entry.
    kept_for_backup: Option<Index>,
}

impl Storage {
    /// Takes over the files that recovery found. `first` is the initial batch of a new WAL.
    pub(super) fn new(options: &Options, parts: &mut Parts, first: Option<LogBatch>) -> Self {
        let superseded = core::mem::take(&mut parts.superseded);
        let sizes = (options.checkpoint_log_bytes, options.checkpoint_chunk_bytes);
        let checkpoints = Checkpoints::new(sizes, parts.published, superseded);
        let wal = parts.wal.take().expect("recovery leaves a log to go on with");
        Self {
            replaces_origin: parts.is_origin_redundant.then(|| wal.mark().record),
            log: LogLane::new(wal, first),
            bulk: BulkLane::new(),
            transfers: Transfers::new(checkpoints, options.snapshot_part_bytes),
            read_back: ReadBack::default(),
            loading: None,
            notes: Notes::new(parts.identity, parts.remembered, parts.tenure),
            outvoted: Outvoted::new(parts.remembered.unwrap_or_default()),
            peer_starts: PeerStarts::default(),
            overruled_at: None,
            space: Space::default(),
            leaving: None,
            reset: None,
            log_reads: BTreeMap::new(),
            next_read: 0,
            entries_kept: options.entries_kept,
            slice_keys: options.slice_keys,
            has_leftovers: true,
            kept_for_backup: None,
        }
    }

    /// Queues a WAL batch. Returns the ticket with which the disk will report it durable.
    pub(super) fn submit(&mut self, batch: LogBatch, effects: &mut Effects) -> Ticket {
        let begins_anew = batch.reset.is_some();
        let ticket = self.log.submit(batch, effects);
        if begins_anew {
            self.reset = Some(ticket);
        }
        ticket
    }

    /// Runs the timers of snapshot transfers and of the WAL.
    pub(super) fn tick(&mut self, now: Instant, raft: &mut Raft, effects: &mut Effects) {
        self.transfers.tick(now, raft);
        let kept = Index(raft.last().index.0.saturating_sub(self.entries_kept));
        // For a follower that merely lags, only entries that are still in memory are retained.
        let recent = raft.tail_base().map_or(kept, |base| base.index.max(kept));
        self.transfers.outbound.review(now, recent, |member| raft.match_index(member));
        self.cut_leftovers(raft, effects);
        self.log.write_held(effects);
        // Record the applicable index, not the commit index. A newly committed entry may not be written yet,
        // while the disk still holds an older entry at its index.
        if let Some(gap) = self.log.close_gap(now, raft.applicable_index()) {
            self.log.submit(gap, effects);
        }
    }

    fn is_held_back(&self, raft: &Raft) -> bool {
        // The first checkpoint must not precede the WAL, or a restart would take the WAL for lost.
        !self.has_log() && self.transfers.checkpoints.published().is_none()
            || self.outvoted.holds_back(raft)
            || self.loading.is_some()
            || self.overruled_at.is_some()
            || self.peer_starts.waits_until().is_some()
    }

    /// Continues to load the installed snapshot. Returns its state when that is complete.
    pub(super) fn load(
        &mut self,
        now: Instant,
        effects: &mut Effects,
    ) -> Result<Option<State>, Notice> {
        let Some(loading) = &mut self.loading else { return Ok(None) };
        let state = loading.advance(now, &mut self.next_read, effects);
        let state = state.map_err(|reason| Notice::Unreadable { file: loading.file(), reason })?;
        self.loading.take_if(|_| state.is_some());
        Ok(state)
    }

    /// Advances the background work: WAL preallocation, checkpoints and snapshot transfers.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        raft: &Raft,
        applied: Position,
        state: &mut State,
        effects: &mut Effects,
    ) {
        let ops = self.log.prepare(now);
        let needed = state.bytes().saturating_sub(self.checkpoint_credit());
        self.space.ask(now, (!ops.is_empty(), needed), &mut self.bulk, effects);
        self.bulk.submit(Purpose::Prepare, ops, effects);
        let standing = (raft.leader(), raft.snapshot_floor());
        self.transfers.review_inbound(now, standing, &mut self.bulk, effects);
        let load = Load {
            log: self.log.wal.bytes_since(self.transfers.checkpoints.base()),
            disk: self.disk_bytes(),
            is_short: self.space.is_short(),
        };
        self.set_outvoted_aside(now, raft, (state, applied), effects);
        self.transfers.advance(now, load, applied, state, &mut self.bulk, effects);
        self.transfers.outbound.read_ahead(&mut self.next_read, effects);
        self.read_back.advance(now, &mut self.next_read, effects);
        if self.overruled_at.is_none() {
            self.notes.expire_only_copy(raft.commit_index());
        }
        self.notes
            .record_set_aside(self.outvoted.note_for_restart(raft), self.outvoted.precautions());
        let (is_dispensable, members) = (raft.is_dispensable(), raft.configuration());
        assert!(
            !is_dispensable || members.voters.len() > 2 || !members.learners.is_empty(),
            "one of two voters cannot repair itself"
        );
        self.notes.set_dispensable(is_dispensable);
        if self.replaces_origin.take_if(|record| self.notes.covers(*record)).is_some() {
            self.bulk.submit(Purpose::Removal, Vec::from([DiskOp::Remove(File::Origin)]), effects);
        }
        self.notes.advance(now, self.log.wal.mark(), &mut self.bulk, effects);
    }

    /// The bytes of the checkpoint in progress that will be regained when it replaces the older files.
    ///
    /// Without this credit, writes would need room for a second checkpoint while the first is written.
    fn checkpoint_credit(&self) -> u64 {
        self.transfers.checkpoints.written().map_or(0, |written| {
            // The checkpoint frees neither a WAL segment that it covers only partly, nor preallocated WAL
            // space.
            let staying = self.log.wal.bytes_since(written.at) + 2 * SEGMENT_BYTES;
            written.bytes.min(self.disk_bytes().saturating_sub(staying))
        })
    }

    /// If this member's state differs from the quorum's, saves it under `set-aside/` once the snapshot that
    /// replaces it begins to arrive.
    fn set_outvoted_aside(
        &mut self,
        now: Instant,
        raft: &Raft,
        (state, applied): (&mut State, Position),
        effects: &mut Effects,
    ) {
        let is_replaced = self.transfers.inbound().is_some() && self.overruled_at.is_none();
        if is_replaced && !self.transfers.checkpoints.is_writing() {
            self.outvoted.begin(now, raft, (state, applied), &mut self.bulk, effects);
        }
        self.outvoted.advance(state, &mut self.next_read, &mut self.bulk, effects);
        self.outvoted.review(raft, effects);
        self.transfers.is_held_back = self.is_held_back(raft);
    }

    /// Records the commit index in the WAL without the usual idle delay. The next start then needs no leader
    /// to serve local reads. Losing this write loses no data.
    pub(super) fn close_gap(&mut self, raft: &Raft, effects: &mut Effects) {
        if self.log.is_idle()
            && let Some(gap) = self.log.wal.close_gap(raft.applicable_index())
        {
            self.log.submit(gap, effects);
        }
    }

    /// Sets the tenure (how long this version has run here) for the next update of the `mark` file.
    pub(super) fn note_tenure(&mut self, tenure: Option<Tenure>) {
        self.notes.tenure = tenure;
    }

    /// Sets the lag of the cluster time for the next update of the `mark` file.
    pub(super) fn note_clock_lag(&mut self, lag: Duration) {
        self.notes.clock_lag = lag;
    }

    /// Records the end of the WAL in the `mark` file at shutdown.
    pub(super) fn leave(&mut self, effects: &mut Effects) {
        self.notes.write(self.log.wal.mark(), &mut self.bulk, effects);
    }

    /// Everything up to this ticket of the log lane is durable.
    pub(super) fn log_durable(
        &mut self,
        now: Instant,
        ticket: Ticket,
        raft: &mut Raft,
        effects: &mut Effects,
    ) {
        self.log.durable(now, ticket);
        self.cut_leftovers(raft, effects);
        if self.reset.take_if(|reset| *reset <= ticket).is_some() {
            self.cut_log(raft, effects);
        }
        if self.leaving.is_some_and(|left| left < self.log.wal.mark().segment) {
            self.leaving = None;
            self.cut_log(raft, effects);
        }
    }

    /// Everything up to this ticket of the bulk lane is durable.
    pub(super) fn bulk_durable(
        &mut self,
        now: Instant,
        ticket: Ticket,
        (raft, out): (&mut Raft, &mut raft::Output),
        effects: &mut Effects,
    ) {
        while let Some(purpose) = self.bulk.durable(ticket) {
            match purpose {
                Purpose::Prepare => {
                    let extent = self.log.wal.preparing().expect("it was asked for");
                    if Bug::UnnotedLength.is_planted()
                        || self.notes.prepared(extent, self.log.wal.mark())
                    {
                        self.use_prepared(raft, effects);
                    }
                }
                Purpose::Checkpoint | Purpose::Outvoted | Purpose::Removal => {}
                Purpose::Note => {
                    if self.notes.written() {
                        self.use_prepared(raft, effects);
                    }
                }
                Purpose::Room => self.space.answered(now, true),
                Purpose::Received(attempt, written) => {
                    let told = self.transfers.on_written(attempt, written);
                    if let (Some((snapshot, written)), Some(leader)) = (told, raft.leader()) {
                        raft.chunk_received(leader, snapshot, Some(written), out);
                    }
                }
                Purpose::CheckpointPublished => {
                    if let Some(named) = self.transfers.checkpoints.named() {
                        self.read_back.begin(Subject::Taken, named);
                    }
                }
                Purpose::ReceivedPublished(attempt) => {
                    if let Some(named) = self.transfers.named(attempt) {
                        self.read_back.begin(Subject::Received(attempt), named);
                    }
                }
            }
        }
    }

    fn use_prepared(&mut self, raft: &Raft, effects: &mut Effects) {
        self.log.prepared(effects);
        self.enter_segment(raft, effects);
    }

    /// Accepts or removes a file after its verification. Returns the snapshot if the file is an intact one
    /// from the leader.
    fn on_read_back(
        &mut self,
        now: Instant,
        Verdict { subject, file, outcome }: Verdict,
        (raft, out): (&mut Raft, &mut raft::Output),
        effects: &mut Effects,
    ) -> Option<Installed> {
        let received = match subject {
            Subject::Taken => None,
            // The transfer may have been abandoned in the meantime.
            Subject::Received(attempt) => Some((attempt, self.transfers.named(attempt)?)),
        };
        if let Err(reason) = outcome {
            effects.push(Effect::Notice(Notice::Unreadable { file, reason }));
        }
        let Some((attempt, named)) = received else {
            let (checkpoints, is_whole) = (&mut self.transfers.checkpoints, outcome.is_ok());
            checkpoints.on_read_back(now, is_whole, &mut self.bulk, effects);
            self.cut_log(raft, effects);
            if is_whole && self.space.is_short() {
                self.leave_segment(raft, effects);
            }
            return None;
        };
        if outcome.is_ok() {
            return self.transfers.take_installed(attempt);
        }
        self.transfers.drop_inbound(&mut self.bulk, effects);
        if let Some(leader) = raft.leader() {
            raft.chunk_received(leader, named.id(), None, out);
        }
        None
    }

    /// Switches to a new WAL segment when disk space is low, so that the current one, which the checkpoint
    /// covers, can be removed.
    fn leave_segment(&mut self, raft: &Raft, effects: &mut Effects) {
        self.leaving = Some(self.log.wal.leave_segment());
        self.enter_segment(raft, effects);
    }

    /// Completes the switch that `leave_segment` began, by writing an empty batch to the new segment.
    fn enter_segment(&mut self, raft: &Raft, effects: &mut Effects) {
        if self.leaving.is_some() && self.log.wal.begins_segment() {
            let commit_index = raft.applicable_index();
            self.log.submit(LogBatch { commit_index, ..LogBatch::default() }, effects);
        }
    }

    /// Retries the removal of WAL segments that a checkpoint covers.
    fn cut_leftovers(&mut self, raft: &mut Raft, effects: &mut Effects) {
        if self.has_leftovers && raft.has_passed_replaced() && self.log.wal.may_be_cut() {
            self.has_leftovers = false;
            self.cut_log(raft, effects);
        }
    }

    /// Compacts the log up to the newest checkpoint. For slightly lagging followers, up to `entries_kept`
    /// entries are retained if they are still in memory and disk space is not low.
    fn cut_log(&mut self, raft: &mut Raft, effects: &mut Effects) {
        let checkpoint = self.transfers.checkpoints.base();
        let entries_kept = if self.space.is_short() { 0 } else { self.entries_kept };
        let cut = Index(checkpoint.index.0.saturating_sub(entries_kept));
        let kept = raft.entry(cut).map(|entry| Position { term: entry.term, index: cut });
        let kept = kept.or_else(|| raft.tail_base()).unwrap_or(checkpoint);
        let (log, most) = (&self.log.wal, self.transfers.checkpoints.kept_bytes_max());
        let may_stay =
            |needed: &Position| !self.space.is_short() && log.bytes_since(*needed) <= most;
        let needed = self.transfers.outbound.needed_behind(may_stay);
        let superfluous = kept.min(checkpoint);
        let base = needed.map_or(superfluous, |needed| needed.min(superfluous));
        self.has_leftovers |= base < superfluous;
        raft.compacted(base);
        // If the segments cannot be removed yet, `cut_leftovers` retries later.
        if !raft.has_passed_replaced() {
            self.has_leftovers = true;
            return;
        }
        let cut = self.kept_for_backup.map_or(base.index, |kept| kept.min(base.index));
        self.has_leftovers |= cut < base.index;
        let ops = self.log.wal.cut(cut);
        self.bulk.submit(Purpose::Removal, ops, effects);
    }

    /// Schedules the removal of the `origin` file, which records how the member bootstrapped or joined its
    /// cluster. The log has made it redundant.
    ///
    /// The `mark` file must first cover that log. Otherwise damage to it would look like a torn write, and the
    /// member would count as caught up with an old or empty state.
    pub(super) fn forget_origin(&mut self) {
        self.replaces_origin = Some(self.log.wal.mark().record);
        self.notes.hurry();
    }

    /// Starts to load the received snapshot, and abandons an unfinished checkpoint of the old state.
    pub(super) fn on_installed(
        &mut self,
        installed: &Installed,
        old: &mut State,
        options: &Options,
        effects: &mut Effects,
    ) {
        if !self.transfers.checkpoints.is_publishing() {
            self.transfers.checkpoints.abandon(old, &mut self.bulk, effects);
        }
        self.transfers.checkpoints.publish(installed.published());
        self.loading = Some(Loading::new(installed.published(), options));
    }

    /// The received snapshot is not wanted any more.
    pub(super) fn drop_installed(&mut self, installed: &Installed, effects: &mut Effects) {
        self.transfers.checkpoints.discard(installed.published(), &mut self.bulk, effects);
    }

    /// Handles the failure of a batch. Returns false if the member must stop.
    pub(super) fn failed(
        &mut self,
        now: Instant,
        (lane, ticket): (Lane, Ticket),
        failure: DiskFailure,
        (raft, state): (&Raft, &mut State),
        effects: &mut Effects,
    ) -> bool {
        if (lane, failure) != (Lane::Bulk, DiskFailure::Full) {
            return false;
        }
        match self.bulk.failed(ticket) {
            Some(Purpose::Prepare) => self.log.prepare_failed(now),
            Some(Purpose::Checkpoint | Purpose::CheckpointPublished) => {
                self.transfers.checkpoints.abandon(state, &mut self.bulk, effects);
                self.transfers.checkpoints.wait(now);
            }
            Some(Purpose::Received(..) | Purpose::ReceivedPublished(_)) => {
                self.transfers.drop_inbound(&mut self.bulk, effects);
                self.outvoted.on_snapshot_full(&mut self.bulk, effects);
            }
            Some(Purpose::Outvoted) => self.outvoted.on_full(now, state, &mut self.bulk, effects),
            Some(Purpose::Removal) => {}
            Some(Purpose::Note) => {
                if self.notes.failed() {
                    self.use_prepared(raft, effects);
                }
            }
            Some(Purpose::Room) => self.space.answered(now, false),
            None => return false,
        }
        true
    }

    /// Passes a completed disk read to its owner. Returns the received snapshot if this read completes its
    /// verification.
    pub(super) fn on_read(
        &mut self,
        now: Instant,
        id: ReadId,
        bytes: Result<Bytes, DiskFailure>,
        (raft, out): (&mut Raft, &mut raft::Output),
        effects: &mut Effects,
    ) -> Option<Installed> {
        if self.read_back.owns(id) {
            let verdict = self.read_back.on_read(now, bytes)?;
            return self.on_read_back(now, verdict, (raft, out), effects);
        }
        if let Some((to, read, from)) = self.log_reads.remove(&id) {
            let entries = match bytes {
                Ok(bytes) => self.log.wal.decode(read, bytes, from).map_err(|error| error.rule),
                Err(_) => Err("the read failed with an I/O error"),
            };
            // A retry would read the same damage. This member has already applied the damaged entries, so a
            // new checkpoint can cover them, and the follower is sent that instead.
            if let Err(reason) = entries
                && from > raft.base().index
                && self.transfers.checkpoints.want()
            {
                effects.push(Effect::Notice(Notice::Unreadable { file: read.file, reason }));
            }
            raft.entries_read(to, entries.unwrap_or_default(), out);
        } else if let Some(loading) = self.loading.as_mut().filter(|it| it.owns(id)) {
            loading.on_read(now, bytes);
        } else if self.outvoted.owns(id) {
            self.outvoted.on_read(now, bytes, &mut self.bulk, effects);
        } else if self.transfers.outbound.owns(id) {
            let term = raft.term();
            self.transfers.on_read(now, id, bytes, term, raft, effects);
        }
        None
    }

    /// Reads entries back for a follower.
    pub(super) fn read_log(
        &mut self,
        (to, from, bytes): (MemberId, Index, usize),
        raft: &mut Raft,
        out: &mut raft::Output,
        effects: &mut Effects,
    ) {
        match self.log.wal.locate(from, bytes as u64) {
            Some(read) => {
                let id = ReadId(self.next_read);
                self.next_read += 1;
                self.log_reads.insert(id, (to, read, from));
                effects.push(Effect::Read(id, read));
            }
            None => raft.entries_read(to, Vec::new(), out),
        }
    }

    /// A peer has reconnected: its snapshot transfer resumes, if it has one.
    pub(super) fn came_back(&mut self, now: Instant, peer: MemberId) {
        self.transfers.outbound.came_back(now, peer);
    }

    /// A follower needs a snapshot.
    pub(super) fn begin_outbound(&mut self, now: Instant, to: MemberId, raft: &mut Raft) {
        self.transfers.begin_outbound(now, to, raft);
    }

    /// See [`Transfers::send_newer`].
    pub(super) fn send_newer(&mut self, now: Instant, to: MemberId, behind: Index) -> bool {
        self.transfers.send_newer(now, to, behind)
    }

    /// A follower reports how many bytes of a snapshot it has.
    pub(super) fn on_chunk_answer(
        &mut self,
        now: Instant,
        (from, snapshot, received): (MemberId, SnapshotId, Option<u64>),
        raft: &mut Raft,
    ) {
        self.transfers.on_answer(now, from, snapshot, received, raft);
    }

    /// Whether an unusable snapshot has kept this leader from committing for this long. It is reported once.
    pub(super) fn take_deadlock(&mut self, time: Duration, raft: &Raft) -> bool {
        self.transfers.deadlock.take_if_lasting(time, raft)
    }

    /// A part of a snapshot came from the leader. `revision` is that of this member's state.
    pub(super) fn on_chunk(
        &mut self,
        now: Instant,
        chunk: (MemberId, SnapshotChunk),
        revision: i64,
        effects: &mut Effects,
    ) -> Taken {
        let cluster = self.log.wal.identity().cluster;
        let destination = Destination { cluster, revision, slice_keys: self.slice_keys };
        self.transfers.on_chunk(now, chunk, destination, &mut self.bulk, effects)
    }

    /// Cancels all outbound snapshots, because this member is no longer the leader.
    pub(super) fn stop_sending(&mut self) {
        self.transfers.outbound.clear();
    }

    /// Whether background work can continue without waiting.
    pub(super) fn has_work(&self) -> bool {
        self.transfers.has_work(&self.bulk)
            || self.read_back.has_work()
            || self.outvoted.has_work(&self.bulk)
    }

    /// Whether disk space is too low for writes that add data.
    pub(super) fn is_short(&self) -> bool {
        self.space.is_short() || self.log.is_short()
    }

    /// Whether the WAL waits only for a pending preallocation.
    pub(super) fn awaits_room(&self) -> bool {
        self.log.awaits_room()
    }

    /// If the WAL cannot grow, the space in it that is left for deletions.
    pub(super) fn spare_log_bytes(&self) -> Option<u64> {
        self.log.spare_bytes()
    }

    /// The next deadline of work that no disk completion triggers.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let note = self.notes.deadline(self.log.wal.mark());
        Instant::earliest(&[
            self.log.deadline(),
            self.space.deadline(),
            self.read_back.deadline(),
            self.loading.as_ref().and_then(Loading::deadline),
            self.transfers.deadline(),
            self.peer_starts.waits_until(),
            note,
        ])
    }

    /// The progress of the snapshot that is being received or loaded.
    pub(crate) fn installation(&self) -> Option<Installation> {
        if let Some(loading) = &self.loading {
            return Some(loading.installation());
        }
        let inbound = self.transfers.inbound()?;
        Some(inbound.installation(self.read_back.offset(Subject::Received(inbound.attempt()))))
    }

    /// Whether a restart would find a log.
    pub(super) fn has_log(&self) -> bool {
        self.log.wal.mark().record > 0
    }

    /// The disk usage of the WAL and the newest checkpoint.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.log.wal.disk_bytes() + self.transfers.checkpoints.disk_bytes()
    }

    /// Panics if an invariant is broken.
    pub(super) fn check(&self) {
        self.log.wal.check();
    }
}
