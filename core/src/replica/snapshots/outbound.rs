//! Sends snapshots to followers that need compacted entries.
//!
//! A follower is sent the newest published checkpoint file, read from disk in parts, a [`Window`] of them at
//! a time. Its cumulative acknowledgements move the window forward, or back if it had to start over. Without
//! progress the leader retransmits, with exponential backoff so that a slow link does not fill with
//! duplicates. After a long time without a response it gives up, and Raft probes the follower again.
//!
//! The entries after the snapshot must still be in the log when the follower has installed it. Otherwise it
//! would need another snapshot, and so on for as long as clients write. So those entries are retained while
//! the follower makes progress.

use alloc::collections::BTreeMap;

use bytes::Bytes;
use crc32c::crc32c;

use super::window::Window;
use crate::disk::{DiskRead, File};
use crate::identity::MemberId;
use crate::raft::{Index, Position, SnapshotChunk, SnapshotId};
use crate::replica::{Effect, Effects, ReadId};
use crate::time::{Duration, Instant};

/// The minimum retransmission timeout.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
/// A transfer is abandoned after this long without a response.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);
/// How long the entries after a snapshot are retained for a follower that makes no progress (as in etcd).
const KEPT_FOR: Duration = Duration::from_secs(30);
/// The retention is extended by the time to load the snapshot at this rate, because a follower accepts few
/// entries while it loads.
const LOADED_BYTES_PER_SECOND: u64 = 50 << 20;

/// A checkpoint (a Raft snapshot on disk) that is complete and has its final name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Published {
    pub(crate) at: Position,
    pub(crate) bytes: u64,
}

impl Published {
    pub(crate) fn id(self) -> SnapshotId {
        SnapshotId { index: self.at.index, term: self.at.term }
    }
}

struct Transfer {
    source: Published,
    received: u64,
    /// The follower's last acknowledgement. It is below `received` if it was delayed, or if the follower
    /// started over.
    told: u64,
    asked: u64,
    heard_at: Instant,
    /// When the window last moved, or was last sent again.
    moved_at: Instant,
    /// The retransmission timeout.
    patience: Duration,
    /// Whether the window was retransmitted since it last moved.
    repeated: bool,
    /// The offset reached before the last retransmission. Up to here, a duplicate acknowledgement may be due
    /// to a duplicate part.
    repeated_up_to: Option<u64>,
    window: Window,
}

impl Transfer {
    fn new(source: Published, now: Instant) -> Self {
        Self {
            source,
            received: 0,
            told: 0,
            asked: 0,
            heard_at: now,
            moved_at: now,
            patience: PATIENCE_MIN,
            repeated: false,
            repeated_up_to: None,
            window: Window::new(),
        }
    }

    /// Handles an acknowledgement. A duplicate one suggests that the next part was lost, and triggers a fast
    /// retransmit unless an earlier retransmission explains it.
    fn on_received(&mut self, now: Instant, received: u64, part_bytes: u64) {
        self.heard_at = now;
        if received > self.source.bytes {
            return;
        }
        self.told = received;
        if received <= self.received {
            let is_explained = self.repeated || Some(received) <= self.repeated_up_to;
            if received == self.received && received < self.source.bytes && !is_explained {
                self.send_again(now);
            }
            return;
        }
        self.repeated = false;
        self.window.acknowledged(now, received, part_bytes);
        self.received = received;
        self.asked = self.asked.max(received);
        self.patience = (now.since(self.moved_at) * 2).max(PATIENCE_MIN);
        self.moved_at = now;
    }

    /// Retransmits from the last acknowledged offset. If the follower has acknowledged everything and then
    /// gone quiet, the first parts are sent again to make it respond.
    fn send_again(&mut self, now: Instant) {
        self.received = if self.told == self.source.bytes { 0 } else { self.told };
        (self.repeated_up_to, self.window) = (Some(self.asked), Window::new());
        self.asked = self.received;
        self.moved_at = now;
        self.repeated = true;
    }

    fn gives_up_at(&self) -> Instant {
        self.heard_at + GIVE_UP_AFTER
    }

    fn sends_again_at(&self) -> Instant {
        self.moved_at + self.patience
    }
}

/// A follower that was sent a snapshot, and catches up from there.
struct Following {
    behind: Position,
    /// Its match index at the last review.
    matched: Index,
    until: Instant,
}

/// # Invariants
/// - One transfer for each follower.
/// - For each transfer: received <= asked <= received + the largest window.
pub(crate) struct Outbound {
    part_bytes: u64,
    transfers: BTreeMap<MemberId, Transfer>,
    following: BTreeMap<MemberId, Following>,
    reads: BTreeMap<ReadId, (MemberId, SnapshotId, u64)>,
    /// Parts that wait for an earlier read, because a follower takes them only in order.
    ready: BTreeMap<ReadId, (MemberId, SnapshotChunk)>,
}

impl Outbound {
    /// Sends parts of this size.
    pub(crate) fn new(part_bytes: usize) -> Self {
        assert!(part_bytes > 0, "a part holds something");
        Self {
            part_bytes: part_bytes as u64,
            transfers: BTreeMap::new(),
            following: BTreeMap::new(),
            reads: BTreeMap::new(),
            ready: BTreeMap::new(),
        }
    }

    /// Starts a transfer to a follower. If one is already running, retransmits its unacknowledged parts
    /// instead.
    pub(crate) fn begin(&mut self, now: Instant, to: MemberId, source: Published) {
        self.transfers
            .entry(to)
            .and_modify(|transfer| transfer.send_again(now))
            .or_insert_with(|| Transfer::new(source, now));
    }

    /// A follower has reconnected: retransmits at once and resets the backoff.
    pub(crate) fn came_back(&mut self, now: Instant, from: MemberId) {
        if let Some(transfer) = self.transfers.get_mut(&from) {
            transfer.send_again(now);
            (transfer.patience, transfer.repeated) = (PATIENCE_MIN, false);
            transfer.repeated_up_to = None;
        }
    }

    /// Forgets every transfer: this member no longer leads.
    pub(crate) fn clear(&mut self) {
        self.transfers.clear();
        self.following.clear();
        self.reads.clear();
        self.ready.clear();
    }

    /// Whether a transfer to this follower is running.
    pub(crate) fn is_sending_to(&self, to: MemberId) -> bool {
        self.transfers.contains_key(&to)
    }

    /// The oldest snapshot position after which a receiving or catching-up follower still needs the log. Only
    /// positions that satisfy `may_stay` count.
    pub(crate) fn needed_behind(&self, may_stay: impl Fn(&Position) -> bool) -> Option<Position> {
        let sent = self.transfers.values().map(|transfer| transfer.source.at);
        let following = self.following.values().map(|following| following.behind);
        sent.chain(following).filter(may_stay).min()
    }

    /// Stops retaining entries for followers that make no progress, or whose match index has reached
    /// `recent`.
    pub(crate) fn review(
        &mut self,
        now: Instant,
        recent: Index,
        matched: impl Fn(MemberId) -> Option<Index>,
    ) {
        self.following.retain(|member, following| {
            let matched = matched(*member).unwrap_or_default();
            if matched > following.matched {
                (following.matched, following.until) =
                    (matched, following.until.max(now + KEPT_FOR));
            }
            following.until > now && matched < recent
        });
    }

    /// Whether a file is still being sent.
    pub(crate) fn is_sending(&self, file: File) -> bool {
        let mut sources = self.transfers.values().map(|transfer| transfer.source.at.index.0);
        sources.any(|index| File::Checkpoint(index) == file)
    }

    /// Requests disk reads to fill the window of each transfer.
    pub(crate) fn read_ahead(&mut self, next_read: &mut u64, effects: &mut Effects) {
        for (to, transfer) in &mut self.transfers {
            let window = transfer.window.parts * self.part_bytes;
            let end = transfer.source.bytes.min(transfer.received + window);
            while transfer.asked < end {
                let length = (end - transfer.asked).min(self.part_bytes);
                let id = ReadId(*next_read);
                *next_read += 1;
                self.reads.insert(id, (*to, transfer.source.id(), transfer.asked));
                let file = File::Checkpoint(transfer.source.at.index.0);
                effects.push(Effect::Read(id, DiskRead { file, offset: transfer.asked, length }));
                transfer.asked += length;
            }
        }
    }

    /// Whether a disk read belongs to a transfer.
    pub(crate) fn owns(&self, id: ReadId) -> bool {
        self.reads.contains_key(&id)
    }

    /// A part was read: it becomes a chunk, unless its transfer has ended meanwhile.
    pub(crate) fn on_read(&mut self, id: ReadId, bytes: Bytes) {
        if let Some((to, snapshot, offset)) = self.reads.remove(&id)
            && let Some(transfer) = self.transfers.get(&to).filter(|it| it.source.id() == snapshot)
        {
            let (checksum, total) = (crc32c(&bytes), transfer.source.bytes);
            self.ready.insert(id, (to, SnapshotChunk { snapshot, offset, total, checksum, bytes }));
        }
    }

    /// The next chunk to send, in the order in which the reads were requested.
    pub(crate) fn next_chunk(&mut self) -> Option<(MemberId, SnapshotChunk)> {
        self.ready.retain(|_, (to, _)| self.transfers.contains_key(to));
        let first = self.ready.first_entry()?;
        self.reads.range(..first.key()).next().is_none().then(|| first.remove())
    }

    /// Ends the transfer whose part could not be read, and returns its follower.
    pub(crate) fn on_read_failed(&mut self, id: ReadId) -> Option<MemberId> {
        let (to, snapshot, _) = self.reads.remove(&id)?;
        self.transfers.get(&to).filter(|transfer| transfer.source.id() == snapshot)?;
        self.transfers.remove(&to).map(|_| to)
    }

    /// A follower has received this much of a snapshot, without a gap.
    pub(crate) fn on_received(
        &mut self,
        now: Instant,
        from: MemberId,
        snapshot: SnapshotId,
        received: u64,
    ) {
        let transfer = self.transfers.get_mut(&from);
        if let Some(transfer) = transfer.filter(|transfer| transfer.source.id() == snapshot) {
            transfer.on_received(now, received, self.part_bytes);
        }
    }

    /// A follower has installed a snapshot, or refuses it.
    pub(crate) fn end(&mut self, from: MemberId, snapshot: SnapshotId) {
        if self.transfers.get(&from).is_some_and(|transfer| transfer.source.id() == snapshot)
            && let Some(ended) = self.transfers.remove(&from)
        {
            let loading = Duration::from_secs(ended.source.bytes / LOADED_BYTES_PER_SECOND);
            let (behind, until) = (ended.source.at, ended.heard_at + loading + KEPT_FOR);
            self.following.insert(from, Following { behind, matched: Index(0), until });
        }
    }

    /// Retransmits unacknowledged parts and abandons timed-out transfers. Returns the followers of those
    /// transfers.
    pub(crate) fn tick(&mut self, now: Instant) -> alloc::vec::Vec<MemberId> {
        let gone = self.transfers.extract_if(.., |_, transfer| transfer.gives_up_at() <= now);
        let gone = gone.map(|(to, _)| to).collect();
        for transfer in self.transfers.values_mut() {
            if transfer.sends_again_at() <= now {
                transfer.send_again(now);
                transfer.patience *= 2;
            }
        }
        gone
    }

    /// When [`Self::tick`] has something to do.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let due = |transfer: &Transfer| transfer.sends_again_at().min(transfer.gives_up_at());
        self.transfers.values().map(due).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Term;
    use alloc::vec::Vec;

    const PART: u64 = 100;
    const TO: MemberId = MemberId(2);

    struct Leader {
        outbound: Outbound,
        now: Instant,
        next_read: u64,
    }

    impl Leader {
        /// Sends a snapshot of ten parts.
        fn sending() -> (Self, SnapshotId) {
            let mut leader = Self {
                outbound: Outbound::new(PART as usize),
                now: Instant(1_000_000_000),
                next_read: 0,
            };
            let source = Published { at: Position { term: Term(1), index: Index(7) }, bytes: 1000 };
            leader.outbound.begin(leader.now, TO, source);
            (leader, source.id())
        }

        /// The offsets of the parts that the leader now requests from the disk.
        fn parts(&mut self) -> Vec<u64> {
            let mut effects = Effects::new();
            self.outbound.read_ahead(&mut self.next_read, &mut effects);
            let mut offsets = Vec::new();
            while let Some(effect) = effects.pop() {
                let Effect::Read(_, read) = effect else { panic!("only reads are asked for") };
                offsets.push(read.offset);
            }
            offsets
        }

        /// Advances the time to the next deadline, and returns the seconds that have passed.
        fn waits(&mut self) -> u64 {
            let due = self.outbound.deadline().expect("a transfer runs");
            let waited = due.since(self.now).as_secs();
            self.now = due;
            waited
        }
    }

    #[test]
    fn a_silent_follower_is_sent_the_same_parts_ever_more_seldom_and_then_given_up() {
        let (mut leader, _) = Leader::sending();
        for patience in [1, 2, 4, 8] {
            assert_eq!(leader.parts(), [0, 100, 200, 300]);
            assert_eq!(leader.waits(), patience);
            assert_eq!(leader.outbound.tick(leader.now), []);
        }
        assert_eq!(leader.parts(), [0, 100, 200, 300]);
        assert_eq!(leader.waits(), 30 - 15, "before the fifth repeat it has been silent for long");
        assert_eq!(leader.outbound.tick(leader.now), [TO]);
        assert_eq!(leader.outbound.deadline(), None);
    }

    /// The leader keeps the entries after a snapshot while the follower makes progress. Otherwise, under
    /// heavy writes, the follower would need one snapshot after another.
    #[test]
    fn what_follows_a_snapshot_is_kept_while_its_follower_comes_nearer() {
        let (mut leader, snapshot) = Leader::sending();
        let needed = Some(Position { term: Term(1), index: Index(7) });
        leader.outbound.end(TO, snapshot);
        for (passed, matched, expected) in
            [(29, 7, needed), (58, 20, needed), (60, 20, needed), (88, 20, None)]
        {
            let now = leader.now + Duration::from_secs(passed);
            leader.outbound.review(now, Index(100), |_| Some(Index(matched)));
            assert_eq!(leader.outbound.needed_behind(|_| true), expected, "after {passed} s");
        }
        let (mut leader, snapshot) = Leader::sending();
        leader.outbound.end(TO, snapshot);
        leader.outbound.review(leader.now, Index(100), |_| Some(Index(100)));
        assert_eq!(leader.outbound.needed_behind(|_| true), None, "it has caught up");
    }

    /// A follower that reconnects during a snapshot transfer must not wait up to 15 s for the next retry.
    #[test]
    fn who_comes_back_is_sent_the_rest_at_once() {
        let (mut leader, snapshot) = Leader::sending();
        leader.parts();
        leader.outbound.on_received(leader.now, TO, snapshot, PART);
        for _ in 0..4 {
            leader.parts();
            leader.waits();
            leader.outbound.tick(leader.now);
        }
        leader.parts();
        leader.outbound.came_back(leader.now, TO);
        assert_eq!(leader.parts(), [100, 200, 300, 400]);
        assert_eq!(leader.waits(), 1);
    }

    #[test]
    fn the_patience_follows_the_link() {
        let (mut leader, snapshot) = Leader::sending();
        assert_eq!(leader.parts().len(), 4);
        leader.now = leader.now + Duration::from_secs(5);
        leader.outbound.on_received(leader.now, TO, snapshot, PART);
        assert_eq!(leader.parts(), [400], "the window moves");
        assert_eq!(leader.waits(), 10, "twice what the first part took");
    }

    #[test]
    fn a_part_that_seems_lost_is_sent_again_once() {
        let (mut leader, snapshot) = Leader::sending();
        leader.parts();
        leader.outbound.on_received(leader.now, TO, snapshot, PART);
        assert_eq!(leader.parts(), [400]);
        leader.outbound.on_received(leader.now, TO, snapshot, PART);
        assert_eq!(leader.parts(), [100, 200, 300, 400]);
        leader.outbound.on_received(leader.now, TO, snapshot, PART);
        assert_eq!(leader.parts(), []);
    }

    #[test]
    fn a_follower_that_begins_again_is_sent_everything_again() {
        let (mut leader, snapshot) = Leader::sending();
        leader.parts();
        leader.outbound.on_received(leader.now, TO, snapshot, 4 * PART);
        assert_eq!(leader.parts(), [400, 500, 600, 700]);
        leader.outbound.on_received(leader.now, TO, snapshot, 0);
        assert_eq!(leader.parts(), [], "the answer may have come late");
        leader.waits();
        leader.outbound.tick(leader.now);
        assert_eq!(leader.parts(), [0, 100, 200, 300]);
    }

    #[test]
    fn a_follower_that_has_everything_and_falls_silent_is_asked_by_the_first_parts() {
        let (mut leader, snapshot) = Leader::sending();
        leader.outbound.on_received(leader.now, TO, snapshot, 10 * PART);
        assert_eq!(leader.parts(), []);
        leader.waits();
        leader.outbound.tick(leader.now);
        assert_eq!(leader.parts(), [0, 100, 200, 300]);
        leader.outbound.on_received(leader.now, TO, snapshot, 10 * PART);
        assert_eq!(leader.parts(), [], "it is still there");
    }

    #[test]
    fn a_transfer_ends_with_its_own_snapshot_only() {
        let (mut leader, snapshot) = Leader::sending();
        leader.outbound.end(TO, SnapshotId { index: Index(6), ..snapshot });
        assert!(leader.outbound.is_sending(File::Checkpoint(7)));
        leader.outbound.end(TO, snapshot);
        assert!(!leader.outbound.is_sending(File::Checkpoint(7)));
    }
}
