//! Schedules and writes checkpoints (Raft snapshots on disk), and removes the superseded ones.
//!
//! A checkpoint is due when it would make a restart much shorter: see module `restart_cost`. The state is
//! serialized in chunks, at most two ahead of the disk, while commands continue to be applied. The covered
//! WAL and the previous checkpoint may be removed only after the whole file has been read back and verified.

use alloc::vec::Vec;

use super::bulk_lane::{BulkLane, Purpose};
use super::restart_cost::RestartCost;
use crate::disk::{DiskOp, File};
use crate::raft::{Index, Position};
use crate::replica::snapshots::outbound::Published;
use crate::replica::{Bootstrap, Effects};
use crate::store::State;
use crate::store::checkpoint::Writer;
use crate::time::{Duration, Instant};

/// The maximum number of chunks that are submitted but not yet written.
const CHUNKS_IN_FLIGHT_MAX: usize = 2;
/// The retry delay after a checkpoint has failed verification.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The delay between checkpoint attempts while the disk is full or low on space.
const FULL_RETRY: Duration = Duration::from_secs(1);
/// When disk space is low, an early checkpoint must free more than `log_bytes_min` divided by this.
const SHORT_PART: u64 = 32;
/// For how many entries a new or restored cluster puts off its first checkpoint while there is no cluster key
/// (the secret with which members authenticate each other).
///
/// The first leader normally commits that key at once, but a version before 0.3.0 with a peer secret never
/// does.
const KEYLESS_ENTRIES_MAX: u64 = 1_000;

/// Limits the WAL retained for a follower that receives a snapshot, as a multiple of `log_bytes_min` or of
/// the checkpoint's size, whichever is larger.
const KEPT_TIMES: u64 = 4;

/// What decides whether a checkpoint is due, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// The size of the WAL after the last checkpoint.
    pub(crate) log: u64,
    /// The disk usage of the WAL and the checkpoint.
    pub(crate) disk: u64,
    /// Disk space is low.
    pub(crate) is_short: bool,
}

/// # Invariants
/// - At most one checkpoint is being taken.
/// - `published` was read back from the disk, and its index never decreases.
pub(crate) struct Checkpoints {
    log_bytes_min: u64,
    chunk_bytes: usize,
    /// A new checkpoint was requested, regardless of the size of the WAL.
    is_wanted: bool,
    not_before: Instant,
    taking: Option<Taking>,
    /// The index of a checkpoint, and the size of the state in it.
    measured: (Index, u64),
    published: Option<Published>,
    /// Older checkpoint files, which are removed once no transfer reads them.
    superseded: Vec<File>,
}

struct Taking {
    writer: Writer,
    at: Position,
    offset: u64,
    complete: bool,
    state_bytes: u64,
}

impl Checkpoints {
    /// Starts with the files that recovery found. A routine checkpoint must replace more than
    /// `log_bytes_min`, and is written in chunks of `chunk_bytes`.
    pub(crate) fn new(
        (log_bytes_min, chunk_bytes): (u64, usize),
        published: Option<Published>,
        superseded: Vec<File>,
    ) -> Self {
        let not_before = Instant(0);
        Self {
            log_bytes_min,
            chunk_bytes,
            is_wanted: false,
            not_before,
            taking: None,
            measured: (Index(0), 0),
            published,
            superseded,
        }
    }

    /// The newest complete checkpoint.
    pub(crate) fn published(&self) -> Option<Published> {
        self.published
    }

    /// The log position of the newest complete checkpoint, or the start of the log if there is none.
    pub(crate) fn base(&self) -> Position {
        self.published.map(|published| published.at).unwrap_or_default()
    }

    /// The file size of the newest complete checkpoint.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.published.map_or(0, |published| published.bytes)
    }

    /// The part of the checkpoint being taken that is on disk, or on its way there.
    pub(crate) fn written(&self) -> Option<Published> {
        self.taking.as_ref().map(|taking| Published { at: taking.at, bytes: taking.offset })
    }

    /// How many bytes of WAL may be retained for a follower that receives a snapshot.
    pub(crate) fn kept_bytes_max(&self) -> u64 {
        KEPT_TIMES * self.log_bytes_min.max(self.disk_bytes())
    }

    /// Requests a checkpoint as soon as there is a new entry to cover and, in a new or restored cluster, a
    /// cluster key. Returns false if one was already requested or in progress.
    pub(crate) fn want(&mut self) -> bool {
        let is_news = !self.is_wanted && self.taking.is_none();
        self.is_wanted |= is_news;
        is_news
    }

    /// Begins a checkpoint of the present state if one is due.
    pub(crate) fn begin_if_due(
        &mut self,
        now: Instant,
        load: Load,
        state: &mut State,
        applied: Position,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let freed = load.disk.saturating_sub(state.bytes());
        let frees =
            load.is_short && freed > (self.log_bytes_min / SHORT_PART).max(state.bytes() / 2);
        let base = self.base().index;
        if self.measured.0 != base && !state.is_placeholder() {
            // The checkpoint was found at startup or received, so its state was never measured. Its file also
            // holds v2's events, which the state's size does not include.
            self.measured = (base, self.disk_bytes().min(state.bytes()));
        }
        let restart = RestartCost {
            checkpoint_bytes: self.measured.1,
            log_bytes: load.log,
            entries: applied.index.0.saturating_sub(base.0),
        };
        let is_useful = frees || restart.is_excessive(state.bytes(), self.log_bytes_min);
        // A checkpoint tells empty peers that the cluster has started, and they would then not bootstrap. So
        // take none before the first leader, however much the WAL has grown.
        let has_started = applied.term > Bootstrap::FOUNDED_BEHIND.term;
        let due = self.is_wanted || is_useful && has_started;
        let begins = due && now >= self.not_before && self.taking.is_none();
        // Never take a checkpoint at index 1, which recovery would mistake for a restored state.
        if !begins || applied.index <= base || Bootstrap::is_initial_state(applied) {
            return;
        }
        // Until the cluster key is applied, a restarted member recognizes its peers only by how its log begins:
        // with a restored checkpoint, or with none. A later checkpoint would hide that, here and on the
        // followers that receive it. So even a requested one waits for the key.
        if state.cluster_key().is_none()
            && restart.entries < KEYLESS_ENTRIES_MAX
            && (Bootstrap::is_initial_state(self.base()) || base == Index(0) && state.is_unused())
        {
            return;
        }
        let begun = match load.is_short {
            true => state.begin_small_checkpoint(applied),
            false => state.begin_checkpoint(applied),
        };
        let Some(writer) = begun else { return };
        let writer = writer.in_chunks_of(self.chunk_bytes);
        self.is_wanted = false;
        if load.is_short {
            self.not_before = now + FULL_RETRY;
        }
        let create = DiskOp::Create(File::Checkpoint(applied.index.0));
        bulk.submit(Purpose::Checkpoint, Vec::from([create]), effects);
        let state_bytes = state.bytes();
        self.taking = Some(Taking { writer, at: applied, offset: 0, complete: false, state_bytes });
    }

    /// Writes the next chunk if the disk keeps up.
    pub(crate) fn advance(
        &mut self,
        state: &mut State,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        if !self.has_work(bulk) {
            return;
        }
        let Some(taking) = &mut self.taking else { return };
        let file = File::Checkpoint(taking.at.index.0);
        match taking.writer.next_chunk(state) {
            Some(bytes) => {
                let offset = taking.offset;
                taking.offset += bytes.len() as u64;
                if !bytes.is_empty() {
                    let write = DiskOp::Write { file, offset, bytes };
                    bulk.submit(Purpose::Checkpoint, Vec::from([write]), effects);
                }
            }
            None => {
                taking.complete = true;
                let publish = DiskOp::Publish(file);
                bulk.submit(Purpose::CheckpointPublished, Vec::from([publish]), effects);
            }
        }
    }

    /// Whether [`Self::advance`] has something to do now.
    ///
    /// The first chunk waits until the file is created, and publishing waits for all chunks. So a partial
    /// file is never published, whichever operation fails on a full disk.
    pub(crate) fn has_work(&self, bulk: &BulkLane) -> bool {
        self.taking.as_ref().is_some_and(|taking| {
            let waits = taking.offset == 0 || taking.writer.is_complete();
            let most = if waits { 1 } else { CHUNKS_IN_FLIGHT_MAX };
            !taking.complete && bulk.in_flight(Purpose::Checkpoint) < most
        })
    }

    /// Whether the state is being serialized into a checkpoint. The state supports one writer at a time.
    pub(crate) fn is_writing(&self) -> bool {
        self.taking.as_ref().is_some_and(|taking| !taking.complete)
    }

    /// Whether the checkpoint is fully written but not yet verified. It must not be abandoned at this stage.
    pub(crate) fn is_publishing(&self) -> bool {
        self.taking.as_ref().is_some_and(|taking| taking.complete)
    }

    /// The new checkpoint, which has been renamed to its final name and must now be verified.
    pub(crate) fn named(&self) -> Option<Published> {
        let taking = self.taking.as_ref()?;
        assert!(taking.complete, "only a complete checkpoint gets its name");
        Some(Published { at: taking.at, bytes: taking.offset })
    }

    /// Takes the result of the verification. `is_whole` means that recovery would accept the file. Otherwise
    /// the file is removed, and the previous checkpoint stays.
    pub(crate) fn on_read_back(
        &mut self,
        now: Instant,
        is_whole: bool,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let Some(published) = self.named() else { return };
        let state_bytes = self.taking.take().map_or(0, |taking| taking.state_bytes);
        if is_whole {
            self.measured = (published.at.index, state_bytes);
            return self.publish(published);
        }
        self.not_before = now + RETRY_AFTER;
        self.discard(published, bulk, effects);
    }

    /// A complete checkpoint is on disk: taken here, or received.
    pub(crate) fn publish(&mut self, published: Published) {
        let newest = self.published.map_or(published, |known| match known.at.index {
            index if index > published.at.index => known,
            _ => published,
        });
        let all = self.published.into_iter().chain([published]);
        let files = all.map(|checkpoint| File::Checkpoint(checkpoint.at.index.0));
        self.superseded.extend(files);
        self.superseded.retain(|file| *file != File::Checkpoint(newest.at.index.0));
        self.published = Some(newest);
    }

    /// Removes the file of an unwanted checkpoint, unless the newest checkpoint has the same index and thus
    /// the same file.
    pub(crate) fn discard(&self, published: Published, bulk: &mut BulkLane, effects: &mut Effects) {
        if self.published.is_none_or(|newest| newest.at.index != published.at.index) {
            let remove = DiskOp::Remove(File::Checkpoint(published.at.index.0));
            bulk.submit(Purpose::Removal, Vec::from([remove]), effects);
        }
    }

    /// Delays the next checkpoint, because the disk is full.
    pub(crate) fn wait(&mut self, now: Instant) {
        self.not_before = now + FULL_RETRY;
    }

    /// Gives up the checkpoint that is being taken: the disk is full, or the state was replaced.
    pub(crate) fn abandon(
        &mut self,
        state: &mut State,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let Some(taking) = self.taking.take() else { return };
        taking.writer.abandon(state);
        let remove = DiskOp::Remove(File::Checkpoint(taking.at.index.0));
        bulk.submit(Purpose::Removal, Vec::from([remove]), effects);
    }

    /// Removes the superseded files that are not being read.
    pub(crate) fn remove_superseded(
        &mut self,
        is_read: impl Fn(File) -> bool,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let unread: Vec<DiskOp> =
            self.superseded.extract_if(.., |file| !is_read(*file)).map(DiskOp::Remove).collect();
        bulk.submit(Purpose::Removal, unread, effects);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Term;
    use crate::replica::Effect;

    /// A diverged member requests a snapshot once a second. A request that arrives while the checkpoint for
    /// it is being written must not cause a second checkpoint.
    #[test]
    fn a_checkpoint_that_is_being_taken_is_not_wanted_again() {
        let earlier = Published { at: Position { term: Term(1), index: Index(3) }, bytes: 0 };
        let mut checkpoints = Checkpoints::new((u64::MAX, 1_000), Some(earlier), Vec::new());
        let (mut bulk, mut effects, mut state) = (BulkLane::new(), Effects::new(), State::new(10));
        assert!(checkpoints.want() && !checkpoints.want());
        let (now, load) = (Instant(1), Load { log: 0, disk: 0, is_short: false });
        for index in [5, 6] {
            let at = Position { term: Term(1), index: Index(index) };
            checkpoints.begin_if_due(now, load, &mut state, at, &mut bulk, &mut effects);
            while checkpoints.taking.is_some() {
                assert!(!checkpoints.want(), "it is under way");
                checkpoints.advance(&mut state, &mut bulk, &mut effects);
                while let Some(Effect::Disk(_, ticket, _)) = effects.pop() {
                    bulk.durable(ticket);
                }
                if checkpoints.is_publishing() {
                    checkpoints.on_read_back(now, true, &mut bulk, &mut effects);
                }
            }
        }
        assert_eq!(checkpoints.base().index, Index(5), "the second one was not due");
    }

    /// With such a checkpoint, a restarted member would join a cluster that was restored without it, and could
    /// replace its data.
    #[test]
    fn a_new_cluster_takes_no_checkpoint_before_its_key() {
        let load = Load { log: 1 << 20, disk: 1 << 20, is_short: false };
        for (index, is_due) in [(4, false), (KEYLESS_ENTRIES_MAX, true)] {
            let mut checkpoints = Checkpoints::new((1, 1_000), None, Vec::new());
            checkpoints.want();
            let (mut bulk, mut effects) = (BulkLane::new(), Effects::new());
            let (mut state, at) = (State::new(10), Position { term: Term(2), index: Index(index) });
            checkpoints.begin_if_due(Instant(1), load, &mut state, at, &mut bulk, &mut effects);
            assert_eq!(checkpoints.taking.is_some(), is_due, "at entry {index}");
        }
    }
}
