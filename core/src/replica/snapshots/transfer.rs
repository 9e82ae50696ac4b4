//! Coordinates writing checkpoints, sending them to followers, and receiving snapshots from the leader.
//!
//! A *checkpoint* is a Raft snapshot on disk. It is *published* by renaming the complete file to its final
//! name. A member is *fenced* while its state is known to differ from the quorum's.

use bytes::Bytes;

use super::deadlock::Deadlock;
use super::inbound::{Destination, Inbound, Installed, Taken};
use super::outbound::{Outbound, Published};
use crate::disk::DiskFailure;
use crate::identity::MemberId;
use crate::plant::Bug;
use crate::raft::{self, Index, Position, Raft, SnapshotChunk, SnapshotId, Term};
use crate::replica::storage::bulk_lane::{Attempt, BulkLane};
use crate::replica::storage::checkpoints::{Checkpoints, Load};
use crate::replica::{Effect, Effects, Message, ReadId};
use crate::store::State;
use crate::store::checkpoint::Remains;
use crate::time::Instant;

/// # Invariants
/// - A file that is being sent is not removed.
/// - At most one snapshot is being received.
pub(crate) struct Transfers {
    pub(crate) checkpoints: Checkpoints,
    pub(crate) outbound: Outbound,
    pub(crate) deadlock: Deadlock,
    inbound: Option<Inbound>,
    attempts: u64,
    /// While set, no checkpoint begins and no received snapshot is completed: for example, until a diverged
    /// state is saved to `set-aside/`, or while a snapshot is being loaded.
    pub(crate) is_held_back: bool,
}

impl Transfers {
    /// Sends snapshots in parts of that size.
    pub(crate) fn new(checkpoints: Checkpoints, part_bytes: usize) -> Self {
        Self {
            checkpoints,
            outbound: Outbound::new(part_bytes),
            deadlock: Deadlock::default(),
            inbound: None,
            attempts: 0,
            is_held_back: false,
        }
    }

    /// The snapshot that is coming in.
    pub(crate) fn inbound(&self) -> Option<&Inbound> {
        self.inbound.as_ref()
    }

    /// Starts sending a snapshot to a follower. Reports a failure to Raft if there is no checkpoint, or if
    /// this member is fenced, so that its checkpoint may be corrupt.
    pub(crate) fn begin_outbound(&mut self, now: Instant, to: MemberId, raft: &mut Raft) {
        match self.checkpoints.published().filter(|_| raft.fenced_at().is_none()) {
            Some(published) => self.outbound.begin(now, to, published),
            None => raft.snapshot_sent(to, None),
        }
    }

    /// Sends a follower a snapshot newer than `behind`, to replace its state. If there is none yet, requests
    /// a checkpoint and returns false.
    pub(crate) fn send_newer(&mut self, now: Instant, to: MemberId, behind: Index) -> bool {
        let published = self.checkpoints.published().filter(|found| found.at.index > behind);
        match published {
            _ if self.outbound.is_sending_to(to) => {}
            Some(published) => self.outbound.begin(now, to, published),
            None => {
                self.checkpoints.want();
                return false;
            }
        }
        true
    }

    /// Sends a part of a snapshot that was read from disk. A failed read ends the transfer and requests a new
    /// checkpoint.
    pub(crate) fn on_read(
        &mut self,
        now: Instant,
        id: ReadId,
        bytes: Result<Bytes, DiskFailure>,
        term: Term,
        raft: &mut Raft,
        effects: &mut Effects,
    ) {
        match bytes {
            Ok(bytes) if !bytes.is_empty() => self.outbound.on_read(id, bytes),
            _ => {
                if let Some(to) = self.outbound.on_read_failed(id) {
                    self.checkpoints.want();
                    self.deadlock.on_failure(now, self.checkpoints.base().index, raft);
                    raft.snapshot_sent(to, None);
                }
            }
        }
        while let Some((to, chunk)) = self.outbound.next_chunk() {
            effects.push(Effect::Send(to, Message::Raft(raft::Message::Chunk { term, chunk })));
        }
    }

    /// Handles a follower's response: the number of bytes that it has, or None to end the transfer.
    pub(crate) fn on_answer(
        &mut self,
        now: Instant,
        from: MemberId,
        snapshot: SnapshotId,
        received: Option<u64>,
        raft: &mut Raft,
    ) {
        match received {
            Some(received) => self.outbound.on_received(now, from, snapshot, received),
            None => {
                // The follower may have rejected a damaged file, so write a new one for the next transfer.
                if raft.match_index(from).is_some_and(|index| index < snapshot.index) {
                    self.checkpoints.want();
                    self.deadlock.on_failure(now, snapshot.index, raft);
                }
                self.outbound.end(from, snapshot);
                raft.snapshot_sent(from, None);
            }
        }
    }

    /// Runs the timers of outbound transfers, and reports those that have timed out to Raft.
    pub(crate) fn tick(&mut self, now: Instant, raft: &mut Raft) {
        for to in self.outbound.tick(now) {
            raft.snapshot_sent(to, None);
        }
    }

    /// A part of a snapshot came from the leader.
    pub(crate) fn on_chunk(
        &mut self,
        now: Instant,
        (from, chunk): (MemberId, SnapshotChunk),
        destination: Destination,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) -> Taken {
        if self.inbound.as_ref().is_some_and(|inbound| !inbound.owns(from, &chunk)) {
            self.drop_inbound(bulk, effects);
        }
        if self.inbound.is_none() && chunk.offset > 0 {
            return Taken::Not(0);
        }
        let mut inbound = match self.inbound.take() {
            Some(inbound) => inbound,
            None => {
                self.attempts += 1;
                let attempt = Attempt(self.attempts);
                Inbound::begin(attempt, (from, &chunk), destination, bulk, effects)
            }
        };
        let taken = inbound.on_chunk(now, chunk, bulk, effects);
        match taken {
            Taken::Whole | Taken::Not(_) => self.inbound = Some(inbound),
            Taken::Unusable => inbound.abandon(bulk, effects),
        }
        taken
    }

    /// Completes a snapshot that has fully arrived. If it is unusable or `accepts` rejects it, it is dropped,
    /// and the error holds its ID.
    pub(crate) fn complete_inbound(
        &mut self,
        accepts: impl FnOnce(&Remains, Position) -> bool,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) -> Option<Result<Remains, SnapshotId>> {
        let inbound = self.inbound.as_mut().filter(|inbound| inbound.is_founding())?;
        let outcome = inbound.complete(accepts, bulk, effects).ok_or_else(|| inbound.snapshot());
        if outcome.is_err() {
            self.drop_inbound(bulk, effects);
        }
        Some(outcome)
    }

    /// Records that `written` bytes of the inbound snapshot are on disk. Returns the acknowledgement for the
    /// leader, unless the attempt was abandoned or nothing is written yet.
    pub(crate) fn on_written(
        &mut self,
        attempt: Attempt,
        written: u64,
    ) -> Option<(SnapshotId, u64)> {
        let inbound = self.inbound.as_mut().filter(|inbound| inbound.attempt() == attempt)?;
        inbound.on_written(written);
        (written > 0).then(|| (inbound.snapshot(), written))
    }

    /// The published file of this attempt, for verification. None if the attempt was abandoned.
    pub(crate) fn named(&self, attempt: Attempt) -> Option<Published> {
        let inbound = self.inbound.as_ref().filter(|inbound| inbound.attempt() == attempt)?;
        Some(inbound.published())
    }

    /// Takes the received snapshot whose file was read back.
    pub(crate) fn take_installed(&mut self, attempt: Attempt) -> Option<Installed> {
        let inbound = self.inbound.take_if(|inbound| inbound.attempt() == attempt)?;
        inbound.into_installed()
    }

    /// Abandons the inbound snapshot.
    pub(crate) fn drop_inbound(&mut self, bulk: &mut BulkLane, effects: &mut Effects) {
        if let Some(inbound) = self.inbound.take() {
            inbound.abandon(bulk, effects);
        }
    }

    /// Abandons the inbound snapshot if it is stale or has timed out, or if the leader has changed.
    pub(crate) fn review_inbound(
        &mut self,
        now: Instant,
        (leader, committed): (Option<MemberId>, Index),
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let is_useless = |it: &Inbound| it.is_useless(now, leader, committed);
        if self.inbound.as_ref().is_some_and(is_useless) && !Bug::StaleSnapshot.is_planted() {
            self.drop_inbound(bulk, effects);
        }
    }

    /// Begins or continues a checkpoint, and removes superseded files.
    ///
    /// No checkpoint begins while a received snapshot is being published, because both could have the same
    /// index and thus the same file name.
    pub(crate) fn advance(
        &mut self,
        now: Instant,
        load: Load,
        applied: Position,
        state: &mut State,
        bulk: &mut BulkLane,
        effects: &mut Effects,
    ) {
        let comes_first = |it: &Inbound| it.is_complete() || Bug::StaleSnapshot.is_planted();
        if !self.is_held_back && !self.inbound.as_ref().is_some_and(comes_first) {
            self.checkpoints.begin_if_due(now, load, state, applied, bulk, effects);
        }
        self.checkpoints.advance(state, bulk, effects);
        let outbound = &self.outbound;
        self.checkpoints.remove_superseded(|file| outbound.is_sending(file), bulk, effects);
    }

    /// Whether a checkpoint can continue, or a received snapshot can be completed, without waiting.
    pub(crate) fn has_work(&self, bulk: &BulkLane) -> bool {
        let is_founding = self.inbound.as_ref().is_some_and(Inbound::is_founding);
        is_founding && !self.is_held_back || self.checkpoints.has_work(bulk)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        let ends = |it: &&Inbound| !it.is_complete() && !Bug::StaleSnapshot.is_planted();
        let inbound = self.inbound.as_ref().filter(ends);
        Instant::earliest(&[inbound.map(Inbound::gives_up_at), self.outbound.deadline()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::storage::bulk_lane::Purpose;
    use crate::time::Duration;
    use alloc::vec::Vec;

    const NOW: Instant = Instant(1_000_000_000);
    const LEADER: MemberId = MemberId(1);

    const DESTINATION: Destination =
        Destination { cluster: crate::identity::ClusterId(0), revision: 1, slice_keys: 10 };

    /// A snapshot of an empty state, in one chunk.
    fn whole(index: u64) -> SnapshotChunk {
        let at = Position { term: Term(1), index: Index(index) };
        let mut state = State::new(10);
        let mut writer = state.begin_checkpoint(at).expect("nothing blocks an empty state");
        let mut bytes = Vec::new();
        while let Some(chunk) = writer.next_chunk(&mut state) {
            bytes.extend_from_slice(&chunk);
        }
        SnapshotChunk {
            snapshot: SnapshotId { index: at.index, term: at.term },
            offset: 0,
            total: bytes.len() as u64,
            checksum: crc32c::crc32c(&bytes),
            bytes: bytes.into(),
        }
    }

    /// Regression test (core seed 11846): a snapshot was abandoned for another, and then sent again.
    ///
    /// A slow disk completed the first transfer's write, and that was mistaken for the second transfer's. The
    /// removal of the first transfer's file was still queued, and deleted the installed snapshot.
    #[test]
    fn the_disk_s_answer_for_a_reception_that_was_given_up_completes_no_later_one() {
        let mut transfers = Transfers::new(Checkpoints::new((0, 1_000), None, Vec::new()), 100);
        let mut bulk = BulkLane::new();
        for index in [7, 8, 7] {
            let taken = receive(&mut transfers, LEADER, whole(index), &mut bulk);
            assert_eq!(taken, Taken::Whole);
        }
        for given_up in [1, 2] {
            assert!(transfers.take_installed(Attempt(given_up)).is_none());
            assert!(transfers.on_written(Attempt(given_up), 1).is_none());
        }
        let installed = transfers.take_installed(Attempt(3)).expect("the last one is complete");
        assert_eq!(installed.snapshot().index, Index(7));
    }

    fn receive(
        transfers: &mut Transfers,
        from: MemberId,
        chunk: SnapshotChunk,
        bulk: &mut BulkLane,
    ) -> Taken {
        let effects = &mut Effects::new();
        let taken = transfers.on_chunk(NOW, (from, chunk), DESTINATION, bulk, effects);
        assert!(
            transfers
                .complete_inbound(|_, _| true, bulk, effects)
                .is_none_or(|outcome| outcome.is_ok())
        );
        taken
    }

    /// The part of a snapshot from `start` on, up to `end`.
    fn part(whole: &SnapshotChunk, start: usize, end: usize) -> SnapshotChunk {
        let bytes = whole.bytes.slice(start..end);
        let checksum = crc32c::crc32c(&bytes);
        SnapshotChunk { offset: start as u64, checksum, bytes, ..whole.clone() }
    }

    /// Two leaders' snapshots of the same index can differ in length. A follower that has a part of the first
    /// must start over, or it would reject every part of the second.
    #[test]
    fn another_leaders_snapshot_of_the_same_index_begins_anew() {
        let mut transfers = Transfers::new(Checkpoints::new((0, 1_000), None, Vec::new()), 100);
        let mut bulk = BulkLane::new();
        let whole = whole(7);
        let length = whole.bytes.len();
        let longer = SnapshotChunk { total: whole.total + 8, ..part(&whole, 0, 30) };
        assert_eq!(receive(&mut transfers, LEADER, longer, &mut bulk), Taken::Whole);
        let next = MemberId(2);
        let late = part(&whole, 30, length);
        assert_eq!(receive(&mut transfers, next, late.clone(), &mut bulk), Taken::Not(0));
        for chunk in [part(&whole, 0, 30), late] {
            assert_eq!(receive(&mut transfers, next, chunk, &mut bulk), Taken::Whole);
        }
        assert!(transfers.take_installed(Attempt(2)).is_some());
    }

    /// If the leader dies during a transfer, the next one may catch the follower up with entries. The partial
    /// snapshot must not block the follower's checkpoints then, or its log grows until it restarts.
    #[test]
    fn a_half_received_snapshot_goes_when_it_is_useless_and_never_stops_checkpoints() {
        let later = NOW + Duration::from_secs(60);
        let rows = [
            (NOW, None, 6, false),
            (NOW, Some(LEADER), 6, false),
            (NOW, Some(LEADER), 7, true),
            (NOW, Some(MemberId(2)), 6, true),
            (later, Some(LEADER), 6, true),
        ];
        for (now, leader, committed, is_given_up) in rows {
            let earlier = Published { at: Position { term: Term(1), index: Index(3) }, bytes: 0 };
            let checkpoints = Checkpoints::new((0, 1_000), Some(earlier), Vec::new());
            let mut transfers = Transfers::new(checkpoints, 100);
            let (mut bulk, mut effects) = (BulkLane::new(), Effects::new());
            let half = part(&whole(7), 0, 30);
            assert_eq!(receive(&mut transfers, LEADER, half, &mut bulk), Taken::Whole);
            assert_eq!(transfers.deadline(), Some(later));
            let standing = (leader, Index(committed));
            transfers.review_inbound(now, standing, &mut bulk, &mut effects);
            assert_eq!(transfers.inbound.is_none(), is_given_up, "{now:?} {standing:?}");
            let applied = Position { term: Term(2), index: Index(6) };
            let load = Load { log: 1 << 40, disk: 0, is_short: false };
            let state = &mut State::new(10);
            transfers.advance(NOW, load, applied, state, &mut bulk, &mut effects);
            assert_eq!(bulk.in_flight(Purpose::Checkpoint), 1, "its own checkpoint has begun");
        }
    }
}
