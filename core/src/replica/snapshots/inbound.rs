//! A snapshot on its way in: verified and written as it comes. Module `loading` makes a state of it.
//!
//! Chunks are taken in order; anything else is answered with how much is there, and the leader goes
//! on from that. Only what is on disk is answered for, so that the leader's window bounds what
//! waits here, however slow the disk. The file gets its name only when every byte of it is here and
//! its own checksums hold, so an interrupted transfer leaves nothing that could be taken for a
//! checkpoint. It becomes the state only when it was read back, because the log goes with the old one.
//!
//! A snapshot is received from one sender: the checkpoints that two members take of one state hold
//! the same in different bytes, so their parts do not fit together. What is half there goes when it
//! has become useless: the log has come further, somebody else leads, or nothing comes any more.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crc32c::crc32c;

use super::outbound::Published;
use crate::disk::{DiskOp, File};
use crate::identity::{ClusterId, MemberId};
use crate::plant::Bug;
use crate::raft::{Index, Position, SnapshotChunk, SnapshotId};
use crate::replica::Effects;
use crate::replica::storage::bulk_lane::{Attempt, BulkLane, Purpose};
use crate::store::State;
use crate::store::checkpoint::{Remains, Verifier};
use crate::time::{Duration, Instant};

/// After this much silence a snapshot is given up: its sender has done so long before.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// What a snapshot is received for.
#[derive(Clone, Copy)]
pub(crate) struct Destination {
    /// The only cluster whose state is taken.
    pub(crate) cluster: ClusterId,
    /// The v3 revision of the state that it is going to replace.
    pub(crate) revision: i64,
    /// See [`State::new`].
    pub(crate) slice_keys: usize,
}

/// # Invariants
/// - `received` bytes from the start are verified and on their way to the disk, without a gap.
/// - `written <= received` bytes from the start are on disk.
pub(crate) struct Inbound {
    attempt: Attempt,
    from: MemberId,
    heard_at: Instant,
    destination: Destination,
    snapshot: SnapshotId,
    total: u64,
    received: u64,
    written: u64,
    stage: Stage,
}

enum Stage {
    Receiving(Box<Verifier>),
    /// Everything is here; the disk is to make it durable. Holds the state's placeholder.
    Publishing(Box<State>),
}

/// What became of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    /// It is on its way to the disk.
    Whole,
    /// It was not the next one; so much is on disk.
    Not(u64),
    /// The snapshot cannot be used and must be dropped.
    Unusable,
}

/// How far a member has come with a snapshot from the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Installation {
    /// The last entry that the snapshot covers.
    pub index: Index,
    /// The size of the snapshot.
    pub total_bytes: u64,
    /// How much of it has arrived.
    pub received_bytes: u64,
    /// How much was read back from the disk, which begins when everything has arrived.
    pub verified_bytes: u64,
}

/// A snapshot that is complete on disk.
pub(crate) struct Installed {
    pub(crate) at: Position,
    bytes: u64,
    pub(crate) placeholder: Box<State>,
}

impl Installed {
    pub(crate) fn snapshot(&self) -> SnapshotId {
        SnapshotId { index: self.at.index, term: self.at.term }
    }

    /// Its file.
    pub(crate) fn published(&self) -> Published {
        Published { at: self.at, bytes: self.bytes }
    }
}

impl Inbound {
    /// Begins with the first chunk of a snapshot.
    pub(crate) fn begin(
        attempt: Attempt,
        (from, chunk): (MemberId, &SnapshotChunk),
        destination: Destination,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) -> Self {
        let create = DiskOp::Create(File::Checkpoint(chunk.snapshot.index.0));
        bulk.submit(Purpose::Received(attempt, 0), Vec::from([create]), effects);
        Self {
            attempt,
            from,
            heard_at: Instant(0),
            destination,
            snapshot: chunk.snapshot,
            total: chunk.total,
            received: 0,
            written: 0,
            stage: Stage::Receiving(Box::new(Verifier::sampling(destination.revision))),
        }
    }

    pub(crate) fn snapshot(&self) -> SnapshotId {
        self.snapshot
    }

    pub(crate) fn installation(&self, verified_bytes: u64) -> Installation {
        let (index, total_bytes) = (self.snapshot.index, self.total);
        Installation { index, total_bytes, received_bytes: self.received, verified_bytes }
    }

    fn file(&self) -> File {
        File::Checkpoint(self.snapshot.index.0)
    }

    pub(crate) fn attempt(&self) -> Attempt {
        self.attempt
    }

    /// Whether a chunk belongs to what is received here. Once that is complete it does not matter
    /// who else sends the same state.
    pub(crate) fn owns(&self, from: MemberId, chunk: &SnapshotChunk) -> bool {
        let is_same_file =
            (self.from, self.total) == (from, chunk.total) || Bug::MixedSnapshots.is_planted();
        self.snapshot == chunk.snapshot && (is_same_file || self.is_complete())
    }

    /// Whether everything is here, and nobody has to send any more of it.
    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Publishing(_)) || self.is_founding()
    }

    /// Whether the rest need not come any more, or will not.
    pub(crate) fn is_useless(
        &self,
        now: Instant,
        leader: Option<MemberId>,
        committed: Index,
    ) -> bool {
        let is_deposed =
            leader.is_some_and(|leader| leader != self.from) && !Bug::MixedSnapshots.is_planted();
        let is_passed = self.snapshot.index <= committed;
        !self.is_complete() && (is_passed || is_deposed || now >= self.gives_up_at())
    }

    /// When silence makes it useless.
    pub(crate) fn gives_up_at(&self) -> Instant {
        self.heard_at + GIVE_UP_AFTER
    }

    /// Takes a chunk; its answer waits for the disk.
    pub(crate) fn on_chunk(
        &mut self,
        now: Instant,
        chunk: SnapshotChunk,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) -> Taken {
        self.heard_at = now;
        let Stage::Receiving(verifier) = &mut self.stage else { return Taken::Not(self.written) };
        let in_place = chunk.offset == self.received && chunk.total == self.total;
        let fits = chunk.bytes.len() as u64 <= self.total.saturating_sub(chunk.offset);
        let intact = crc32c(&chunk.bytes) == chunk.checksum;
        if !in_place || !fits || !intact || chunk.bytes.is_empty() {
            return Taken::Not(self.written);
        }
        if verifier.feed(chunk.bytes.clone()).is_err() {
            return Taken::Unusable;
        }
        self.received += chunk.bytes.len() as u64;
        let file = self.file();
        let write = DiskOp::Write { file, offset: chunk.offset, bytes: chunk.bytes };
        bulk.submit(Purpose::Received(self.attempt, self.received), Vec::from([write]), effects);
        Taken::Whole
    }

    /// This much is on disk.
    pub(crate) fn on_written(&mut self, written: u64) {
        assert!(self.written <= written && written <= self.received, "the lane is in order");
        self.written = written;
    }

    /// Whether everything is here, and [`Self::complete`] is due.
    pub(crate) fn is_founding(&self) -> bool {
        matches!(self.stage, Stage::Receiving(_)) && self.received == self.total
    }

    /// Finishes the verification, and gives the file its name. None if the snapshot cannot be used.
    pub(crate) fn complete(
        &mut self,
        accepts: impl FnOnce(&Remains, Position) -> bool,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) -> Option<Remains> {
        let Stage::Receiving(verifier) = &mut self.stage else { return None };
        let (at, remains) = core::mem::take(&mut **verifier).finish().ok()?;
        let state = remains.placeholder(self.destination.slice_keys);
        let named = SnapshotId { index: at.index, term: at.term };
        if named != self.snapshot
            || state.membership().cluster != self.destination.cluster
            || !accepts(&remains, at)
        {
            return None;
        }
        self.stage = Stage::Publishing(Box::new(state));
        let publish = DiskOp::Publish(self.file());
        bulk.submit(Purpose::ReceivedPublished(self.attempt), Vec::from([publish]), effects);
        Some(remains)
    }

    /// Its file, once that has its name.
    pub(crate) fn published(&self) -> Published {
        let at = Position { term: self.snapshot.term, index: self.snapshot.index };
        Published { at, bytes: self.total }
    }

    /// The file is complete on disk, and was read back.
    pub(crate) fn into_installed(self) -> Option<Installed> {
        let Published { at, bytes } = self.published();
        let Stage::Publishing(placeholder) = self.stage else { return None };
        Some(Installed { at, bytes, placeholder })
    }

    /// Drops what has arrived.
    pub(crate) fn abandon(self, bulk: &mut BulkLane, effects: &mut Effects) {
        bulk.submit(Purpose::Removal, Vec::from([DiskOp::Remove(self.file())]), effects);
    }
}
