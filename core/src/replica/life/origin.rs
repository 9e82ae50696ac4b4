//! The `origin` file, which records whether a member bootstrapped its cluster or joined it.
//!
//! On the first start, the flags say whether the member bootstraps a cluster, and with which peers, or joins
//! one. Later starts may have other flags, or none. So the decision is recorded before any WAL file exists,
//! and later starts use only that record.
//!
//! A cluster may also be bootstrapped from a restored snapshot. Each initial member then starts with that
//! state as a checkpoint, and with this record beside it.
//!
//! Once the member's log holds a command that the member proposed itself, it has had a leader, and has
//! everything that was committed earlier. From then on the log is sufficient. The record is removed as soon
//! as the `mark` file would reveal a loss of that command.
//!
//! A self-repair (see `recovery::repair`) moves damaged files away to fetch the data from the leader. It
//! reinitializes the data directory, with a record that says so.
//!
//! A *checkpoint* is a Raft snapshot on disk. An *incarnation* numbers one start of a member.
//!
//! # Invariants
//!
//! - The record exists as long as there is a log without a command of this member.

use alloc::vec::Vec;

use bytes::Bytes;
use crc32c::crc32c;

use crate::codec::{DecodeError, Reader, Write};
use crate::disk::{DiskOp, File};
use crate::format::{ORIGIN_VERSION, REPAIR_ORIGIN_VERSION};
use crate::identity::{ClusterId, Incarnation, MemberId};
use crate::raft::{Entry, EntryKind, HardState, Index, LogBatch, Position, Term};
use crate::store::command::{self, Body, Command, Identity};
use crate::store::membership::{Change, Member};
use crate::time::WallTime;

/// The term of the entries that a new cluster begins with (etcd).
pub(crate) const FIRST_TERM: Term = Term(1);

const MAGIC: &[u8] = b"QuorraOr";
const CHECKSUM_BYTES: usize = 4;

/// The first configuration of a new cluster; every member of it is given the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bootstrap {
    /// Derived from the members.
    pub cluster: ClusterId,
    /// This member.
    pub member: MemberId,
    /// All initial members. Their names and client URLs are published later. Empty for a member that joins a
    /// running cluster, because it gets its log from the leader.
    pub members: Vec<Member>,
}

impl Bootstrap {
    /// The log position of the restored state from which a cluster is bootstrapped.
    pub const FOUNDED_BEHIND: Position = Position { term: FIRST_TERM, index: Index(1) };

    /// Like `FOUNDED_BEHIND`, for a cluster that keeps its ID and whose clients have already seen `term`.
    ///
    /// The log starts in that term, because some clients treat a member with a lower term as stale. Every
    /// other log starts in term 1.
    #[must_use]
    pub fn continuing(term: Term) -> Position {
        Position { term: term.max(FIRST_TERM), ..Self::FOUNDED_BEHIND }
    }

    /// Whether a checkpoint at this position is the state that its cluster began with.
    pub(crate) fn is_initial_state(at: Position) -> bool {
        at.index == Self::FOUNDED_BEHIND.index
    }

    /// The operations that write the `origin` file beside a restored checkpoint. They must run last, because
    /// that file makes the directory a valid data directory.
    #[must_use]
    pub fn operations(&self) -> Vec<DiskOp> {
        assert!(!self.members.is_empty(), "only founders begin with a state");
        // The member has not started yet, so it has no incarnation.
        Origin { bootstrap: self.clone(), incarnation: Incarnation(0), repair: None }.operations()
    }
}

/// The first entry of every member of a cluster that is bootstrapped from a restored state. It is already
/// committed.
pub(super) fn batch_behind(state: Position) -> LogBatch {
    let (term, index) = (state.term, state.index.next());
    let entries = Vec::from([Entry::new(term, index, EntryKind::Empty, Bytes::new())]);
    let hard_state = Some(HardState { term, vote: None });
    LogBatch { hard_state, reset: Some(state), entries, commit_index: index }
}

/// The content of the `origin` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    /// The cluster that the member bootstrapped or joined.
    pub(crate) bootstrap: Bootstrap,
    /// The incarnation of the member's first start on this data directory.
    pub(crate) incarnation: Incarnation,
    /// If a self-repair reinitialized the directory: the term and the vote of the damaged WAL.
    pub(crate) repair: Option<HardState>,
}

/// Creates a file with these bytes, atomically.
pub(super) fn publish(file: File, bytes: Bytes) -> [DiskOp; 3] {
    [DiskOp::Create(file), DiskOp::Write { file, offset: 0, bytes }, DiskOp::Publish(file)]
}

impl Origin {
    /// The operations that write the record. It is complete on disk before any later operation begins.
    pub(crate) fn operations(&self) -> Vec<DiskOp> {
        publish(File::Origin, self.encode()).into()
    }

    /// Whether the member is an initial member of its cluster.
    pub(super) fn is_founder(&self) -> bool {
        !self.bootstrap.members.is_empty()
    }

    /// Whether it was written beside a checkpoint by [`Bootstrap::operations`], and not by a start.
    pub(super) fn is_restored(&self) -> bool {
        self.incarnation == Incarnation(0)
    }

    /// The first entries of a new cluster, or None for a member that joins.
    ///
    /// They add the initial members in ID order and are already committed, as in etcd. Every initial member
    /// writes identical entries, so they need no replication.
    pub(crate) fn first_batch(&self) -> Option<LogBatch> {
        let mut sorted: Vec<&Member> = self.bootstrap.members.iter().collect();
        sorted.sort_by_key(|member| member.id);
        let entry = |(position, member): (usize, &Member)| {
            let counter = position as u64 + 1;
            let identity = Identity { counter, ..Identity::default() };
            let body = Body::Membership(Change::Add(member.clone()));
            let command = Command { identity, stamp: WallTime(0), user: Bytes::new(), body };
            Entry::new(FIRST_TERM, Index(counter), EntryKind::Configuration, command.encode())
        };
        let entries: Vec<Entry> = sorted.into_iter().enumerate().map(entry).collect();
        let commit_index = Index(entries.len() as u64);
        let hard_state = Some(HardState { term: FIRST_TERM, vote: None });
        let batch = LogBatch { hard_state, reset: None, entries, commit_index };
        Some(batch).filter(|batch| !batch.entries.is_empty())
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_bytes(MAGIC);
        out.put_u32(if self.repair.is_some() { REPAIR_ORIGIN_VERSION } else { ORIGIN_VERSION });
        out.put_u64(self.bootstrap.cluster.0);
        out.put_u64(self.bootstrap.member.0);
        out.put_u64(self.incarnation.0);
        out.put_count(self.bootstrap.members.len());
        self.bootstrap.members.iter().for_each(|member| command::put_member(&mut out, member));
        if let Some(HardState { term, vote }) = self.repair {
            out.put_u64(term.0);
            out.put_u64(vote.unwrap_or_default().0);
        }
        let checksum = crc32c(&out);
        out.put_u32(checksum);
        out.into()
    }

    /// Reads what [`Self::operations`] wrote.
    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let covered = bytes.len().saturating_sub(CHECKSUM_BYTES);
        let mut sealed = Reader::new(bytes.slice(covered..));
        let mut reader = Reader::new(bytes.slice(..covered));
        if sealed.u32()? != crc32c(&bytes[..covered]) {
            return Err(reader.error("its checksum does not match"));
        }
        let (magic, version) = (reader.bytes(MAGIC.len())?, reader.u32()?);
        if magic != MAGIC || ![ORIGIN_VERSION, REPAIR_ORIGIN_VERSION].contains(&version) {
            return Err(reader.error("it has an unknown format version"));
        }
        let cluster = ClusterId(reader.u64()?);
        let member = MemberId(reader.u64()?);
        let incarnation = Incarnation(reader.u64()?);
        let count = reader.count()?;
        let members =
            (0..count).map(|_| command::read_member(&mut reader)).collect::<Result<_, _>>()?;
        let mut repair = None;
        if version == REPAIR_ORIGIN_VERSION {
            let (term, vote) = (Term(reader.u64()?), reader.u64()?);
            repair = Some(HardState { term, vote: (vote != 0).then_some(MemberId(vote)) });
        }
        reader.end()?;
        Ok(Self { bootstrap: Bootstrap { cluster, member, members }, incarnation, repair })
    }
}

/// A member's *life*: the range of its incarnations since its data directory was initialized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Life {
    pub(crate) member: MemberId,
    pub(crate) first: Incarnation,
    pub(crate) last: Incarnation,
    /// Whether the member is one of the initial members.
    pub(crate) is_founder: bool,
}

impl Life {
    /// Whether a start belongs to this life.
    pub(crate) fn includes(&self, incarnation: Incarnation) -> bool {
        (self.first..=self.last).contains(&incarnation)
    }

    /// Whether an entry holds a command of this member that was made in this life.
    pub(crate) fn made(&self, entry: &Entry) -> bool {
        entry.kind != EntryKind::Empty
            && command::identity_of(&entry.payload).is_ok_and(|identity| {
                identity.member == self.member && self.includes(identity.incarnation)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::membership::Member;
    use alloc::string::ToString;
    use alloc::vec;

    fn origin(members: u64) -> Origin {
        let member = |id| Member {
            id: MemberId(id),
            name: "name".to_string(),
            peer_urls: vec!["http://a:1".to_string()],
            client_urls: Vec::new(),
            is_learner: false,
        };
        let members = (1..=members).map(member).collect();
        let bootstrap = Bootstrap { cluster: ClusterId(7), member: MemberId(1), members };
        let kept = HardState { term: Term(4), vote: Some(MemberId(2)) };
        let repair = (bootstrap.members.len() == 1).then_some(kept);
        Origin { bootstrap, incarnation: Incarnation(5), repair }
    }

    #[test]
    fn what_is_recorded_is_read_and_damage_is_noticed() {
        for members in [0, 1, 3] {
            let bytes = origin(members).encode();
            assert_eq!(Origin::decode(&bytes), Ok(origin(members)));
            for at in 0..bytes.len() {
                let mut damaged = bytes.to_vec();
                damaged[at] ^= 1;
                assert!(Origin::decode(&damaged.into()).is_err(), "byte {at} is covered");
                assert!(Origin::decode(&bytes.slice(..at)).is_err(), "{at} bytes are not all");
            }
        }
    }
}
