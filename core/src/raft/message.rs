//! Raft's peer messages. An *order* is sent without waiting for the WAL. A *claim* is held back until
//! the state that it depends on is durable.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Entry, Index, Position, Term};

/// Names one linearizable read, from request to confirmation. Unique for each attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReadContext(pub u64);

/// Names a snapshot: the last entry that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SnapshotId {
    /// That entry's index.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
}

impl SnapshotId {
    /// The last entry that it covers, as a place in the log.
    #[must_use]
    pub fn position(self) -> Position {
        Position { term: self.term, index: self.index }
    }
}

/// A part of a snapshot; the receiver puts the parts together by offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// The snapshot that this chunk belongs to.
    pub snapshot: SnapshotId,
    /// The chunk's byte offset in the snapshot.
    pub offset: u64,
    /// The size of the whole snapshot.
    pub total: u64,
    /// CRC-32C of `bytes`.
    pub checksum: u32,
    /// The chunk's data.
    pub bytes: Bytes,
}

/// A message between two members. `term` is the sender's current term, except in a pre-vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A candidate asks for a vote (Raft paper, 5.2; pre-vote: thesis, 9.6). A claim.
    RequestVote {
        /// The election's term. For a pre-vote, the term that the candidate would campaign in.
        term: Term,
        /// Whether this is a pre-vote, which changes neither the receiver's term nor its vote.
        pre: bool,
        /// Whether this is a leadership transfer. If so, the receiver votes even if it hears a leader.
        transfer: bool,
        /// The index of the candidate's last entry.
        last_index: Index,
        /// The term of the candidate's last entry.
        last_term: Term,
    },
    /// The response to `RequestVote`. A claim. A rejection is also the response to other requests with
    /// a stale term, so that their sender learns the current one.
    Vote {
        /// For a granted pre-vote the term asked about, else the sender's.
        term: Term,
        /// Answers a pre-vote.
        pre: bool,
        /// Whether the vote is granted.
        granted: bool,
    },
    /// The leader's entries (Raft paper, 5.3). An order.
    Append {
        /// The leader's term.
        term: Term,
        /// The entry before `entries`.
        prev_index: Index,
        /// The term of the entry at `prev_index`.
        prev_term: Term,
        /// The leader's commit index.
        commit_index: Index,
        /// Consecutive entries. An empty append probes the follower's log and carries the commit index.
        entries: Vec<Entry>,
    },
    /// The follower's log matches and is durable up to here. A claim.
    Appended {
        /// The term of the acknowledged append.
        term: Term,
        /// The last matching, durable index.
        match_index: Index,
    },
    /// The follower rejects an append, because its entry at `prev_index` is missing or has another
    /// term.
    Rejected {
        /// The term of the rejected append.
        term: Term,
        /// The `prev_index` that did not match.
        prev_index: Index,
        /// The last index at which the logs may agree.
        hint_index: Index,
        /// The term of the follower's entry at `hint_index`.
        hint_term: Term,
    },
    /// The leader's heartbeat, which also confirms its leadership for `ReadIndex`. An order.
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// The commit index, capped at the follower's match index.
        commit_index: Index,
        /// Counts the leader's rounds in this term.
        round: u64,
    },
    /// The response to `Heartbeat`. It confirms the leader, but says nothing about the follower's log.
    HeartbeatAnswer {
        /// The heartbeat's term.
        term: Term,
        /// The heartbeat's round.
        round: u64,
    },
    /// A follower asks for a read index.
    ReadIndex {
        /// The follower's term.
        term: Term,
        /// The IDs of the reads, echoed in the response.
        contexts: Vec<ReadContext>,
    },
    /// The response to `ReadIndex`.
    ReadIndexAnswer {
        /// The sender's term.
        term: Term,
        /// The IDs of the reads, copied from the request.
        contexts: Vec<ReadContext>,
        /// The index to apply before reading, or `None` if the reads could not be confirmed.
        index: Option<Index>,
    },
    /// A part of a snapshot. An order.
    Chunk {
        /// The leader's term.
        term: Term,
        /// The data, and its place in the snapshot.
        chunk: SnapshotChunk,
    },
    /// The response to `Chunk`. With `installed`, it is sent only once both the snapshot file and the
    /// log reset are durable.
    ChunkAnswer {
        /// The follower's term.
        term: Term,
        /// The snapshot being transferred.
        snapshot: SnapshotId,
        /// Bytes received without a gap; none when the snapshot is refused.
        received: Option<u64>,
        /// Whether the snapshot is installed, so that the follower's log starts after it.
        installed: bool,
    },
    /// Campaign now, without waiting (thesis, 3.10). An order.
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },
}

/// The limit on received terms and indexes. No real one comes near it, and sums below it cannot
/// overflow.
const NUMBER_MAX: u64 = 1 << 62;

impl Message {
    /// The sender's term; in a pre-vote the term asked about.
    #[must_use]
    pub fn term(&self) -> Term {
        match *self {
            Self::RequestVote { term, .. }
            | Self::Vote { term, .. }
            | Self::Append { term, .. }
            | Self::Appended { term, .. }
            | Self::Rejected { term, .. }
            | Self::Heartbeat { term, .. }
            | Self::HeartbeatAnswer { term, .. }
            | Self::ReadIndex { term, .. }
            | Self::ReadIndexAnswer { term, .. }
            | Self::Chunk { term, .. }
            | Self::ChunkAnswer { term, .. }
            | Self::TimeoutNow { term } => term,
        }
    }

    /// Whether only the leader of its term sends such a message.
    pub(super) fn is_from_leader(&self) -> bool {
        matches!(
            self,
            Self::Append { .. }
                | Self::Heartbeat { .. }
                | Self::Chunk { .. }
                | Self::TimeoutNow { .. }
        )
    }

    /// Whether this is a vote request or its response.
    pub(crate) fn is_of_election(&self) -> bool {
        matches!(self, Self::RequestVote { .. } | Self::Vote { .. })
    }

    /// The message's type as a number. `Claims` holds one message per peer and type.
    pub(super) fn kind(&self) -> u8 {
        match self {
            Self::RequestVote { .. } => 0,
            Self::Vote { pre: false, .. } => 1,
            Self::Vote { pre: true, .. } => 2,
            Self::Append { .. } => 3,
            Self::Appended { .. } => 4,
            Self::Rejected { .. } => 5,
            Self::Heartbeat { .. } => 6,
            Self::HeartbeatAnswer { .. } => 7,
            Self::ReadIndex { .. } => 8,
            Self::ReadIndexAnswer { .. } => 9,
            Self::Chunk { .. } => 10,
            Self::ChunkAnswer { .. } => 11,
            Self::TimeoutNow { .. } => 12,
        }
    }

    /// Checks the message without regard to any member's state. Returns the reason if it is invalid.
    pub(super) fn flaw(&self) -> Option<&'static str> {
        if self.term().0 > NUMBER_MAX || self.term() == Term(0) {
            return Some("its term is out of range");
        }
        match self {
            Self::RequestVote { term, last_term, last_index, .. } => (last_term >= term
                || last_index.0 > NUMBER_MAX)
                .then_some("the term of its last entry is not below its election term"),
            Self::Append { term, prev_index, prev_term, entries, .. } => {
                let prev = Position { term: *prev_term, index: *prev_index };
                flaw_of_entries(*term, prev, entries)
            }
            Self::Rejected { prev_index, hint_index, .. } => (hint_index >= prev_index)
                .then_some("its conflict hint is not below the rejected index"),
            Self::Chunk { term, chunk } => (chunk.snapshot.term > *term
                || chunk.snapshot.index.0 > NUMBER_MAX
                || chunk.offset > chunk.total)
                .then_some("its snapshot has an invalid index or term"),
            _ => None,
        }
    }
}

fn flaw_of_entries(term: Term, prev: Position, entries: &[Entry]) -> Option<&'static str> {
    if prev.term > term || prev.index.0 > NUMBER_MAX {
        return Some("the term of the previous entry is above the leader's term");
    }
    let mut previous = prev;
    for entry in entries {
        if entry.index != previous.index.next() {
            return Some("its entries have gaps");
        }
        if entry.term < previous.term || entry.term > term {
            return Some("the terms of its entries are out of order");
        }
        if !entry.is_intact() {
            return Some("an entry's checksum does not match");
        }
        previous = Position { term: entry.term, index: entry.index };
    }
    None
}
