//! Receives a snapshot, verifying and writing each chunk as it arrives. Module `loading` then builds the
//! state.
//!
//! The snapshot is stored as a *checkpoint* file, which is *published* by renaming it to its final name. Its
//! *placeholder* is its state without the keys, used until the file is loaded.
//!
//! Chunks are accepted only in order. Any other chunk is answered with the current offset, from which the
//! leader resumes. Only bytes on disk are acknowledged, so the leader's window bounds the memory used here,
//! however slow the disk is. The file is published only when it is complete and its checksums match, so an
//! interrupted transfer leaves nothing that looks like a checkpoint. It replaces the state only after it has
//! been read back, because the log is discarded with the old state.
//!
//! All chunks must come from one sender, because two members may encode the same state in different bytes. A
//! partial file is removed when the commit index reaches the snapshot, the leader changes, or the transfer
//! times out.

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

/// A snapshot is abandoned after this long without a chunk. The sender times out much earlier.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// The parameters of the member that receives a snapshot.
#[derive(Clone, Copy)]
pub(crate) struct Destination {
    /// A snapshot of any other cluster is rejected.
    pub(crate) cluster: ClusterId,
    /// The v3 revision of this member's current state, which the snapshot is going to replace.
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
    /// The file is complete and is being published. Holds the state's placeholder.
    Publishing(Box<State>),
}

/// The outcome of receiving a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    /// The chunk was accepted and submitted to the disk.
    Whole,
    /// The chunk was out of order or invalid, and was ignored. Holds the number of bytes on disk.
    Not(u64),
    /// The snapshot cannot be used and must be dropped.
    Unusable,
}

/// A member's progress in receiving a snapshot from the leader.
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

    /// The snapshot's checkpoint file.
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

    /// Whether a chunk belongs to this transfer. Once the transfer is complete, the same snapshot from
    /// another sender also matches.
    pub(crate) fn owns(&self, from: MemberId, chunk: &SnapshotChunk) -> bool {
        let is_same_file =
            (self.from, self.total) == (from, chunk.total) || Bug::MixedSnapshots.is_planted();
        self.snapshot == chunk.snapshot && (is_same_file || self.is_complete())
    }

    /// Whether all bytes have arrived.
    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Publishing(_)) || self.is_founding()
    }

    /// Whether an incomplete transfer should be abandoned: the snapshot is stale, the leader has changed, or
    /// the transfer has timed out.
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

    /// When the transfer times out unless another chunk arrives.
    pub(crate) fn gives_up_at(&self) -> Instant {
        self.heard_at + GIVE_UP_AFTER
    }

    /// Takes a chunk. An accepted chunk is acknowledged only when it is on disk.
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

    /// Records that the first `written` bytes are on disk.
    pub(crate) fn on_written(&mut self, written: u64) {
        assert!(self.written <= written && written <= self.received, "the lane is in order");
        self.written = written;
    }

    /// Whether all bytes have arrived, and [`Self::complete`] is due.
    pub(crate) fn is_founding(&self) -> bool {
        matches!(self.stage, Stage::Receiving(_)) && self.received == self.total
    }

    /// Finishes the verification and publishes the file. None if the snapshot cannot be used.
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

    /// The snapshot's checkpoint file, which exists once it is published.
    pub(crate) fn published(&self) -> Published {
        let at = Position { term: self.snapshot.term, index: self.snapshot.index };
        Published { at, bytes: self.total }
    }

    /// Ends the transfer and returns its snapshot. Call it once the file is published and was read back.
    pub(crate) fn into_installed(self) -> Option<Installed> {
        let Published { at, bytes } = self.published();
        let Stage::Publishing(placeholder) = self.stage else { return None };
        Some(Installed { at, bytes, placeholder })
    }

    /// Removes the file of this transfer.
    pub(crate) fn abandon(self, bulk: &mut BulkLane, effects: &mut Effects) {
        bulk.submit(Purpose::Removal, Vec::from([DiskOp::Remove(self.file())]), effects);
    }
}
