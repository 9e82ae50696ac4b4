//! The replica's interface: all of its inputs and effects.
//!
//! The *driver* (the server or the simulator) does all I/O, in event-loop iterations called *turns*. A *lane*
//! is one of its two disk queues, and a *ticket* numbers a batch in a lane. An *incarnation* numbers one
//! start of a member.
//!
//! A *format level* is a version of the commands and messages that members exchange. An *import* copies the
//! data of a running etcd cluster.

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

/// A plaintext password from a client. `Debug` redacts it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub Bytes);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// Work that the driver does for the replica, because it needs randomness or I/O, or is too slow for the
/// event loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Job {
    /// Generate this many cryptographically secure random bytes.
    Secret(usize),
    /// Hash this with bcrypt, at the cost that the operator chose.
    HashPassword(Password),
    /// Find out whether this password has that hash.
    VerifyPassword {
        /// The stored hash.
        hash: PasswordHash,
        /// The password that the client sent.
        password: Password,
    },
    /// Sign a JWT for a user.
    SignToken {
        /// A v3 user.
        user: String,
        /// The auth revision at which the user was authenticated.
        revision: u64,
    },
    /// Verify a JWT and return its claims.
    ReadToken(String),
    /// Work on the backup target. Only after [`Replica::enable_backups`](super::Replica::enable_backups).
    Backup(backup::Task),
    /// Return the next step of a live import. Only after
    /// [`Replica::enable_import`](super::Replica::enable_import).
    Import(Box<ImportReport>),
}

/// The claims of a verified JWT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bearer {
    /// The user to whom the token was issued.
    pub user: String,
    /// The auth revision at which the user was authenticated.
    pub revision: u64,
    /// When the token expires.
    pub end: WallTime,
}

impl Job {
    /// A fast, deterministic result for simulators, fuzzers and tests. It is insecure: hashes contain the
    /// password, and secrets are constant.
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

/// The result of a job.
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

/// A message between members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Consensus.
    Raft(raft::Message),
    /// A follower's client wants this command in the log. Sent once, to the leader. The payload
    /// begins with the identity by which the sender recognises its command at apply.
    Forward(Bytes),
    /// The leader refused a forwarded command before appending it.
    Refuse {
        /// The counter of the command's identity.
        counter: u64,
        /// The incarnation of the member that forwarded the command.
        incarnation: Incarnation,
        /// The reason for the refusal.
        failure: super::Failure,
    },
    /// The sender's periodic report about itself.
    Report(super::Report),
    /// The sender's state shows that the receiver has published its name and client URLs, most recently in
    /// this incarnation.
    ///
    /// Sent before every election message, so that a member that starts with an empty disk learns that it has
    /// run before.
    Published(Incarnation),
    /// A lease keep-alive or time-to-live request, forwarded to the leader, which alone tracks expiry.
    LeaseQuestion {
        /// Matches the response to this request.
        number: u64,
        /// Which lease.
        lease: LeaseId,
        /// Whether the request is a keep-alive.
        renews: bool,
    },
    /// The leader's response to a `LeaseQuestion`.
    LeaseAnswer {
        /// The number of the request.
        number: u64,
        /// None if there is no such lease.
        time: Option<super::LeaseTime>,
    },
    /// Whether the sender is ready to finalize an upgrade. Sent only to peers that support level 3.
    Readiness(super::Readiness),
    /// The sender's backup status. Sent only to peers that support format level 3.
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
        /// The incarnation of the member that forwarded the command.
        incarnation: Incarnation,
        /// The reason for the refusal.
        failure: super::Failure,
    },
    /// The sender's progress and links.
    Condition(Box<super::Condition>),
    /// The leader is about to transfer leadership to the receiver.
    Transfer {
        /// The leader's term.
        term: raft::Term,
        /// The reason for the transfer.
        reason: super::LeaderReason,
    },
    /// The remaining TTLs of leases, from a leader that has transferred leadership to the receiver.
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
    /// A timer tick, which lets the replica act on its deadlines.
    Tick,
    /// A message from a peer.
    Peer(MemberId, Message),
    /// The connection to a peer is up: both directions, after its handshake.
    Connected {
        /// The peer's ID.
        peer: MemberId,
        /// The highest entry that this member ever acknowledged to the peer, as the peer's
        /// `Replica::acknowledged_by` reports it.
        acknowledged: raft::Position,
    },
    /// A peer reports the highest format level that it supports.
    Level(MemberId, Level),
    /// A peer says that this member was removed from the cluster.
    Removed(MemberId),
    /// The connection to a peer is gone; what was in flight may be lost.
    Disconnected(MemberId),
    /// A client request.
    Request(RequestId, Request),
    /// The client is gone, so the request's resources are released. A write may still take effect.
    ///
    /// A read in progress may still get a reply. If that opens a watch or a listing, the driver cancels the
    /// request again.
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
        /// The peer's ID.
        peer: MemberId,
        /// It has reached the limit.
        is_short: bool,
    },
    /// Reports whether this process has reached its memory limit. At the limit, clients can only read and
    /// delete.
    Memory {
        /// It has reached the limit.
        is_short: bool,
    },
    /// The driver's turn has no more inputs: submit one log batch, start one read-index round,
    /// apply what is committed. A driver sends it at the end of every turn that had an input.
    Flush,
    /// Shut down gracefully: transfer leadership, then emit [`Effect::Stop`] with [`StopReason::Asked`].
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
    /// Report an event to the operator.
    Notice(raft::Notice),
    /// The member must exit, for this reason. No further effect follows.
    Stop(StopReason),
}

/// Why a member exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// A shutdown was requested. The member has transferred leadership if it could.
    Asked,
    /// It was removed from the cluster.
    Removed,
    /// A newer process has started with this member's ID. Two processes with one ID could vote twice, so the
    /// older one exits.
    Superseded,
    /// A write or fsync failed. The disk's contents are unknown, so the member may acknowledge nothing more.
    Disk(Lane, DiskFailure),
    /// This version cannot decode the committed entry at this index.
    UnknownCommand(raft::Index),
    /// The cluster and this member have committed different entries at this index, because too many members
    /// have lost acknowledged entries.
    Overruled(raft::Index),
    /// The member was started with `--import-from`, but its cluster already has data of its own.
    ImportTooLate,
}

/// The effects of one or more inputs, in the order in which they came about.
#[derive(Debug, Default)]
pub struct Effects {
    queue: VecDeque<Effect>,
}

impl Effects {
    /// Creates an empty queue.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends an effect.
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
