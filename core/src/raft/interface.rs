//! The input and output types of Raft, other than peer messages.
//!
//! The *replica* is the caller, which connects Raft to the WAL and the state machine. A *checkpoint* is a
//! Raft snapshot on disk. In a *self-repair*, a member replaces its damaged or diverged data with the
//! leader's.

use alloc::vec::Vec;

use super::{Configuration, Entry, Index, Message, ReadContext, SnapshotChunk, SnapshotId, Term};
use crate::disk::File;
use crate::identity::MemberId;
use crate::time::Duration;

/// Settings that are fixed while a member runs.
#[derive(Clone, Debug)]
pub struct Options {
    /// This member.
    pub id: MemberId,
    /// The base of the randomised election timeout.
    pub election_timeout: Duration,
    /// How often a leader sends heartbeats.
    pub heartbeat_interval: Duration,
    /// Whether a member holds a pre-vote before it increments its term (thesis, 9.6).
    pub pre_vote: bool,
    /// A leader that hears no quorum for one election timeout steps down (thesis, 6.2).
    pub check_quorum: bool,
    /// The limit on append messages in flight to one follower.
    pub inflight_messages_max: usize,
    /// The limit on append bytes in flight to one follower.
    pub inflight_bytes_max: usize,
    /// Entries are batched into one append up to this size. A larger entry is sent alone.
    pub append_bytes_target: usize,
    /// The size of the in-memory log tail above which applied entries are evicted.
    pub tail_bytes_max: usize,
    /// The size of uncommitted entries above which proposed commands are rejected.
    pub uncommitted_bytes_max: usize,
}

/// What recovery found on disk.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The newest durable term and vote.
    pub hard_state: HardState,
    /// The entry before the log's first: the last one in the checkpoint, or (0, 0).
    pub base: Position,
    /// The newest entries after the base, to be kept in memory. They are contiguous and end at `last`.
    pub tail: Vec<Entry>,
    /// The last entry; equals the base for an empty log.
    pub last: Position,
    /// The newest entry that the disk ever held: leaders may have replaced it since.
    pub newest: Position,
    /// The recovered commit index. It is at least the index of the base.
    pub commit_index: Index,
    /// The configuration as of `applied_index`.
    pub configuration: Configuration,
    /// The index of the last applied entry.
    pub applied_index: Index,
}

/// The term and the vote, stored atomically in one WAL record (Raft paper, figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The newest term this member has seen.
    pub term: Term,
    /// Whom it voted for in that term.
    pub vote: Option<MemberId>,
}

impl HardState {
    /// The later of two states of one member. If they are equally far, it is `self`.
    pub(crate) fn later(self, other: Self) -> Self {
        let progress = |it: Self| (it.term, it.vote.is_some());
        if progress(other) > progress(self) { other } else { self }
    }
}

/// An entry's term and index. The ordering is Raft's "more up-to-date": by term, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The entry's term.
    pub term: Term,
    /// The entry's index.
    pub index: Index,
}

/// The contents of one WAL write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogBatch {
    /// Term and vote, if they changed.
    pub hard_state: Option<HardState>,
    /// The log's new base, if a snapshot was installed. It invalidates all entries written earlier.
    pub reset: Option<Position>,
    /// Consecutive entries. They replace all entries written earlier at or after the first one's index.
    pub entries: Vec<Entry>,
    /// The commit index. Recovery must never find the entries without it, or the member could campaign
    /// before it has applied a committed configuration change.
    pub commit_index: Index,
}

/// The role in etcd's words, as `/v2/stats/self` prints it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Holds a pre-vote.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Accepts and replicates proposals.
    Leader,
}

/// An event to report to the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// The role changed.
    Role {
        /// The current term.
        term: Term,
        /// The new role.
        role: RoleName,
    },
    /// The known leader has changed.
    Leader {
        /// The current term.
        term: Term,
        /// The new leader, or `None` if no leader is known.
        leader: Option<MemberId>,
    },
    /// This leader steps down for the reason given.
    SteppedDown {
        /// The term in which it was the leader.
        term: Term,
        /// A short explanation for the log.
        reason: &'static str,
    },
    /// This member may have lost entries that it acknowledged. It neither votes nor campaigns until it
    /// has caught up with a leader.
    Incomplete,
    /// The leader and this member have committed different entries, so more members have lost
    /// acknowledged entries than Raft tolerates. This member must exit.
    Overruled {
        /// The leader whose log conflicts.
        leader: MemberId,
        /// The first entry that differs, as far as the message showed.
        index: Index,
    },
    /// A file does not read back as it was written. The data that it was to replace is kept, and
    /// another checkpoint is taken.
    Unreadable {
        /// The file that failed verification.
        file: File,
        /// A short explanation for the log.
        reason: &'static str,
    },
    /// A peer's message violated the protocol and was dropped.
    Misbehaved {
        /// The sender.
        peer: MemberId,
        /// A short explanation for the log.
        reason: &'static str,
    },
    /// A member's state differs from the quorum's after applying the same entries.
    Diverged {
        /// The member whose state differs.
        member: MemberId,
        /// The index at which the difference was detected.
        index: Index,
    },
    /// The members' states differ after applying the same entries, and no quorum agrees on one.
    Undecided {
        /// The index at which the difference was detected.
        index: Index,
    },
    /// A new leader could not get the cluster time (the clock by which v2 TTLs expire) from any member, and
    /// falls back on its wall clock.
    TimeForgotten,
    /// A self-repair is complete: the member has fetched its data, and votes and serves again.
    Repaired,
    /// A member that repairs itself has found no leader for a while.
    RepairStalled,
    /// A diverged member cannot save a copy of its own state, so it does not replace that state with the
    /// leader's snapshot.
    RepairBlocked {
        /// A short explanation for the log.
        reason: &'static str,
    },
}

/// Why a proposal or a leadership transfer was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// Only a leader takes proposals.
    NotLeader,
    /// The leader is transferring leadership, or is about to because it was removed or its state has
    /// diverged.
    Transferring,
    /// Too many bytes wait to be committed.
    Overloaded,
    /// The leader has yet to apply an earlier configuration change, or the first entry of its term.
    ChangePending,
    /// The transfer target is unknown or a learner, or no other voter is active.
    BadTransferee,
}

/// The result of a `ReadIndex` request. The read is linearizable once `index` is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadReady {
    /// As given to [`Raft::read_index`](super::Raft::read_index).
    pub context: ReadContext,
    /// The index to apply before reading, or `None` if the read could not be confirmed.
    pub index: Option<Index>,
}

/// Actions for the replica to carry out. None of them has to wait for the disk.
#[derive(Debug, Default)]
pub struct Output {
    /// To be sent, in order.
    pub messages: Vec<(MemberId, Message)>,
    /// Reads that were confirmed or have failed.
    pub reads: Vec<ReadReady>,
    /// Followers that need entries from disk: from this index, about this many bytes. Answered
    /// by [`Raft::entries_read`](super::Raft::entries_read).
    pub disk_reads: Vec<(MemberId, Index, usize)>,
    /// Followers that need a snapshot, because their next entry is compacted. The replica sends the chunks,
    /// and then calls [`Raft::snapshot_sent`](super::Raft::snapshot_sent).
    pub snapshots: Vec<MemberId>,
    /// Chunks of a snapshot from the present leader, checked for term and sender only.
    pub chunks: Vec<(MemberId, SnapshotChunk)>,
    /// Followers' responses to snapshot chunks: the number of bytes received, or `None` once the
    /// snapshot is installed or rejected.
    pub chunk_answers: Vec<(MemberId, SnapshotId, Option<u64>)>,
    /// Events to report to the operator.
    pub notices: Vec<Notice>,
}
