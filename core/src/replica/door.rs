//! The replica's door: everything that can come in, and everything that can go out.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;

use super::{ImportNext, ImportReport, Reply, Request};
use crate::backup;
use crate::disk::{DiskFailure, DiskOp, DiskRead, Lane, Ticket};
use crate::format::Level;
use crate::identity::{Incarnation, MemberId};
use crate::raft;
use crate::store::v2::auth::PasswordHash;
use crate::store::v3::LeaseId;
use crate::time::WallTime;

/// Names a client's request, from its arrival to its reply. Chosen by the driver, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Names a disk read. Chosen by the replica, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// Names a job. Chosen by the replica, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId(pub u64);

/// A password as a client gave it. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub Bytes);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// Work that needs what the core must not have: chance, or time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Job {
    /// As many random bytes, fit for secrets.
    Secret(usize),
    /// Hash this with bcrypt, at the cost that the operator chose.
    HashPassword(Password),
    /// Find out whether this password has that hash.
    VerifyPassword {
        /// What is stored.
        hash: PasswordHash,
        /// What was given.
        password: Password,
    },
    /// Sign a token that says who this is.
    SignToken {
        /// A v3 user.
        user: String,
        /// Of users and roles, when he was known.
        revision: u64,
    },
    /// Find out what a signed token says.
    ReadToken(String),
    /// Work on the backup target. Only after [`Replica::enable_backups`](super::Replica::enable_backups).
    Backup(backup::Task),
    /// Return the next step of a live import. Only after
    /// [`Replica::enable_import`](super::Replica::enable_import).
    Import(Box<ImportReport>),
}

/// What a signed token says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bearer {
    /// Whose it is.
    pub user: String,
    /// Of users and roles, when he was known.
    pub revision: u64,
    /// When it ends.
    pub end: WallTime,
}

impl Job {
    /// What a driver answers that has neither chance nor time to lose: simulators, fuzzers and
    /// tests. Its hashes hide nothing, and its secrets are known.
    #[must_use]
    pub fn simulated(self) -> JobResult {
        let hash = |password: &Password| PasswordHash(format!("hash of {:?}", password.0));
        match self {
            Self::Secret(length) => JobResult::Secret(vec![7; length].into()),
            Self::HashPassword(password) => JobResult::Hashed(hash(&password)),
            Self::VerifyPassword { hash: stored, password } => {
                JobResult::Verified(hash(&password) == stored)
            }
            Self::SignToken { user, revision } => {
                JobResult::Token(Some(format!("{user}@{revision}")))
            }
            Self::ReadToken(token) => JobResult::Bearer(token.split_once('@').and_then(|said| {
                let (user, revision) = (said.0.into(), said.1.parse().ok()?);
                Some(Bearer { user, revision, end: WallTime(i64::MAX) })
            })),
            Self::Backup(_) => JobResult::Backup(backup::Done::Failed("there is no target".into())),
            Self::Import(_) => JobResult::Import(ImportNext::Report),
        }
    }
}

/// What came of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobResult {
    /// See [`Job::Secret`].
    Secret(Bytes),
    /// See [`Job::HashPassword`].
    Hashed(PasswordHash),
    /// See [`Job::VerifyPassword`].
    Verified(bool),
    /// See [`Job::SignToken`]; none if there is no key to sign it with.
    Token(Option<String>),
    /// See [`Job::ReadToken`]; none if it was not signed by our key, or has expired.
    Bearer(Option<Bearer>),
    /// See [`Job::Backup`].
    Backup(backup::Done),
    /// See [`Job::Import`].
    Import(ImportNext),
}

/// What members say to each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Consensus.
    Raft(raft::Message),
    /// A follower's client wants this command in the log. Sent once, to the leader. The payload
    /// begins with the identity by which the sender recognises its command at apply.
    Forward(Bytes),
    /// The leader refused a forwarded command before it reached the log.
    Refuse {
        /// The counter of the command's identity.
        counter: u64,
        /// For which start of the sender.
        incarnation: Incarnation,
        /// Why.
        failure: super::Failure,
    },
    /// What the sender tells of itself from time to time.
    Report(super::Report),
    /// By the sender's log the receiver has published itself, last in this start of it. Said before
    /// anything that an election depends on: one that begins with an empty disk must know that it
    /// is not new.
    Published(Incarnation),
    /// A client of the sender wants to know a lease's time, which only the leader can tell.
    LeaseQuestion {
        /// By which the sender recognises the answer.
        number: u64,
        /// Which lease.
        lease: LeaseId,
        /// Whether it is kept alive.
        renews: bool,
    },
    /// The answer to it.
    LeaseAnswer {
        /// Of the question.
        number: u64,
        /// None if there is no such lease.
        time: Option<super::LeaseTime>,
    },
    /// Whether the sender is ready to finalize an upgrade. Sent only to peers that support level 3.
    Readiness(super::Readiness),
    /// The sender's part in the backup. Sent only to peers that support level 3.
    Backup(Box<backup::Report>),
    /// The sender waits for an import to begin. A peer that supports only level 2 skips it.
    ImportPending,
    /// Like [`Self::Forward`], but the receiver may append the command only in this term.
    ForwardInTerm(raft::Term, Bytes),
    /// Like [`Self::Refuse`], for a [`Self::ForwardInTerm`].
    RefuseInTerm {
        /// The term that the command was forwarded in.
        term: raft::Term,
        /// The counter of the command's identity.
        counter: u64,
        /// The start of the member that forwarded it.
        incarnation: Incarnation,
        /// Why.
        failure: super::Failure,
    },
    /// The sender's progress and links.
    Condition(Box<super::Condition>),
    /// The leader is about to hand over to the receiver.
    Transfer {
        /// The leader's term.
        term: raft::Term,
        /// Why.
        reason: super::LeaderReason,
    },
    /// The sender has handed over to the receiver, and its leases had these times left.
    LeaseTimes(super::LeaseTimes),
}

impl Message {
    /// The format level that a peer must support to understand the message.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            Self::Refuse { failure, .. } => failure.level(),
            Self::Readiness(_) | Self::Backup(_) | Self::ImportPending => Level::Three,
            Self::ForwardInTerm(..)
            | Self::RefuseInTerm { .. }
            | Self::Condition(_)
            | Self::Transfer { .. }
            | Self::LeaseTimes(_) => Level::Four,
            Self::Raft(_)
            | Self::Forward(_)
            | Self::Report(_)
            | Self::Published(_)
            | Self::LeaseQuestion { .. }
            | Self::LeaseAnswer { .. } => Level::One,
        }
    }
}

/// What can happen to a replica.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time has passed, or nothing else has.
    Tick,
    /// A peer said this.
    Peer(MemberId, Message),
    /// The connection to a peer is up: both directions, after its handshake.
    Connected {
        /// Who.
        peer: MemberId,
        /// The highest entry that this member ever acknowledged to that peer, as the peer
        /// remembers it (`Replica::acknowledged_by` is what the other side tells).
        acknowledged: raft::Position,
    },
    /// A peer reports the highest format level that it supports.
    Level(MemberId, Level),
    /// A peer says that this member was removed from the cluster.
    Removed(MemberId),
    /// The connection to a peer is gone; what was in flight may be lost.
    Disconnected(MemberId),
    /// A client asks for this.
    Request(RequestId, Request),
    /// The client is gone; nothing of the request but its effect on the store may remain. A read
    /// on its way may still be answered: if it opens a watch or a listing, that is cancelled again.
    Cancel(RequestId),
    /// Everything up to and including this ticket of this lane is on stable storage.
    Durable(Lane, Ticket),
    /// The operations of this ticket failed.
    Failed(Lane, Ticket, DiskFailure),
    /// A disk read came back.
    Read(ReadId, Result<Bytes, DiskFailure>),
    /// A job is finished.
    Job(JobId, JobResult),
    /// A peer reports whether it has reached its memory limit.
    PeerMemory {
        /// Who.
        peer: MemberId,
        /// It has reached the limit.
        is_short: bool,
    },
    /// Whether the process has no memory to spare: clients can read and delete only.
    Memory {
        /// It has none.
        is_short: bool,
    },
    /// The driver's turn has no more inputs: submit one log batch, start one read-index round,
    /// apply what is committed. A driver sends it at the end of every turn that had an input.
    Flush,
    /// The operating system asks this member to go: hand leadership over, then
    /// [`Effect::Stop`] with [`StopReason::Asked`].
    Stop,
}

/// What a replica wants done. Every effect may be carried out at once.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Perform these in order on this lane, then answer [`Input::Durable`].
    Disk(Lane, Ticket, Vec<DiskOp>),
    /// Read this, then answer [`Input::Read`]. Not ordered with anything.
    Read(ReadId, DiskRead),
    /// Send this to that peer, or drop it if there is no connection.
    Send(MemberId, Message),
    /// Answer a client. A watch is answered more than once.
    Reply(RequestId, Reply),
    /// Perform this, then answer [`Input::Job`].
    Job(JobId, Job),
    /// The membership has changed: open and close connections accordingly.
    Members,
    /// Tell the operator.
    Notice(raft::Notice),
    /// The member must end, for this reason. Nothing follows.
    Stop(StopReason),
}

/// Why a member ends itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// It was asked to, and has handed leadership over as far as it could.
    Asked,
    /// It was removed from the cluster.
    Removed,
    /// Another process has started as this member since: of two with one identity, which could
    /// vote twice, the earlier one goes.
    Superseded,
    /// A write or sync failed: what the disk holds is unknown, so nothing may be claimed.
    Disk(Lane, DiskFailure),
    /// An entry that the cluster committed cannot be understood by this build.
    UnknownCommand(raft::Index),
    /// The cluster has committed another entry at this index than this member: too many members
    /// have lost what they had acknowledged.
    Overruled(raft::Index),
    /// It was started to import, but its cluster has data of its own.
    ImportTooLate,
}

/// The effects of one or more inputs, in the order in which they came about.
#[derive(Debug, Default)]
pub struct Effects {
    queue: VecDeque<Effect>,
}

impl Effects {
    /// Nothing to do yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an effect behind the others.
    pub fn push(&mut self, effect: Effect) {
        self.queue.push_back(effect);
    }

    /// Takes the first effect.
    pub fn pop(&mut self) -> Option<Effect> {
        self.queue.pop_front()
    }

    /// Whether nothing is to be done.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}
