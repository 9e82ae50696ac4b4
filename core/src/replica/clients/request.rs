//! The parsed client requests that a replica accepts, and its responses.
//!
//! The *driver* is the server or the simulator, which does the replica's I/O. The *format level* is the
//! version of the commands and messages that all members of the cluster support.

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::format::Level;
use crate::identity::{ClusterId, MemberId};
use crate::raft::{Index, Term};
use crate::replica::Password;
use crate::store::command::Body;
use crate::store::membership::Member;
use crate::store::{Maintenance, alarm, v2, v3};

/// A client's request.
///
/// Nearly all are a [`Read`] or a command's [`Body`], and adding one of those needs no variant here. The
/// other variants need work on this member first: identifying the client, hashing a password, choosing an ID,
/// or contacting the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Reads the applied state.
    Read(Read),
    /// Proposes a command unchanged. The response is the outcome of applying it.
    Write(Body),
    /// A request on behalf of a caller, while v2 auth is enabled: a write, read or watch of the v2 store, or
    /// a change of users, roles or the membership.
    OnBehalf {
        /// The caller, already authenticated.
        claim: v2::auth::Claim,
        /// The wrapped request.
        request: Box<Self>,
    },
    /// A request of a v3 client that may need authentication.
    ByClient {
        /// The credential that the client presented.
        credential: Credential,
        /// The wrapped request.
        request: Box<Self>,
    },
    /// Answers [`Response::Done`] if the caller has this permission.
    Permission(Need),
    /// Changes v3's users and roles; answered by [`Response::V3Auth`].
    V3Auth {
        /// What changes, without the hash of a new password.
        change: v3::auth::Change,
        /// The new password.
        password: Option<Password>,
    },
    /// Authenticates a v3 user and issues a token; answered by [`Response::V3Auth`].
    V3LogIn {
        /// The user's name.
        user: String,
        /// The password that the client sent.
        password: Password,
        /// The client's connection, for fair queueing.
        asker: Asker,
    },
    /// Changes v2's users and roles.
    V2Auth {
        /// What changes, without the hash of a new password.
        change: v2::auth::Change,
        /// The new password.
        password: Option<Password>,
    },
    /// Whether this is the password of a v2 user: answered by [`Response::Authenticated`].
    Authenticate {
        /// The user's name.
        user: Bytes,
        /// The password that the client sent.
        password: Password,
        /// The client's connection, for fair queueing.
        asker: Asker,
    },
    /// Cancels the watch with this number that was opened under the same request ID. It has no response.
    V3Unwatch(i64),
    /// Grants a v3 lease; answered by [`Response::Lease`].
    LeaseGrant {
        /// The lease ID. If there is none, the member chooses one.
        lease: Option<v3::LeaseId>,
        /// The TTL in seconds. It is raised to the minimum TTL if it is lower.
        ttl: u64,
    },
    /// How long a v3 lease has left; answered by [`Response::Lease`].
    LeaseTime {
        /// The lease ID.
        lease: v3::LeaseId,
        /// Whether this is a keep-alive, which restarts the TTL.
        renews: bool,
    },
    /// Publishes this member's name and client URLs.
    Publish {
        /// `--name`
        name: String,
        /// `--advertise-client-urls`
        client_urls: Vec<String>,
    },
    /// Transfers leadership to that member.
    TransferLeadership(MemberId),
    /// Gets this many cryptographically secure random bytes from the driver.
    Secret(usize),
    /// Makes a full backup due now. Only the leader takes it, and only if backups are enabled.
    Backup,
    /// Raises the format level to the highest that this version supports, after which a rollback is
    /// impossible. Any member accepts it. It succeeds at once if the level is already in use.
    FinalizeUpgrade,
}

impl Request {
    /// The request without its `OnBehalf` or `ByClient` wrapper.
    #[must_use]
    pub fn asked(&self) -> &Self {
        match self {
            Self::OnBehalf { request, .. } | Self::ByClient { request, .. } => request,
            plain => plain,
        }
    }

    /// Whether the leader must confirm that it leads before this is answered.
    #[must_use]
    pub fn is_linearizable(&self) -> bool {
        match self.asked() {
            Self::Read(read) => read.is_linearizable(),
            other => matches!(other, Self::LeaseTime { .. }),
        }
    }

    /// Whether serving it requires this member to apply new entries. A lease renewal does not, because the
    /// leader serves it.
    pub(crate) fn needs_new_entries(&self) -> bool {
        match self.asked() {
            Self::Read(read) => read.is_linearizable() || matches!(read, Read::V2Watch(_)),
            Self::V3LogIn { .. } => true,
            _ => self.is_write(),
        }
    }

    /// Whether it is a client's change, which becomes a log entry.
    #[must_use]
    pub fn is_write(&self) -> bool {
        matches!(
            self.asked(),
            Self::Write(_) | Self::LeaseGrant { .. } | Self::V2Auth { .. } | Self::V3Auth { .. }
        )
    }

    /// Whether this is the member's own revocation of a lease that it had granted to serve a client's call.
    /// No client waits for the result.
    pub(crate) fn is_own_revocation(&self) -> bool {
        use v3::auth::Caller;
        matches!(self, Self::ByClient { credential: Credential::Known(Caller::Member), .. })
            && matches!(self.asked(), Self::Write(Body::LeaseRevoke { .. }))
    }

    /// The v2 caller, if the request has one.
    #[must_use]
    pub fn claim(&self) -> Option<&v2::auth::Claim> {
        match self {
            Self::OnBehalf { claim, .. } => Some(claim),
            _ => None,
        }
    }
}

/// A request that is served from a member's applied state, and never reaches the log.
///
/// Its consistency, authorization and response are each decided by a `match` without a wildcard, so a new
/// variant does not compile until all three are defined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Read {
    /// A v2 read; with `quorum` it is linearizable, else answered from the local store.
    V2Get {
        /// What is read.
        get: v2::Get,
        /// Whether it waits for a read-index round.
        quorum: bool,
    },
    /// A v2 watch: answered by [`Response::V2Watching`], then by [`Response::V2Event`]s, until it
    /// is cancelled, or [`Response::V2WatchEnd`] or [`Response::V2WatchCut`] came.
    V2Watch(v2::Watch),
    /// A v3 watch: answered by [`Response::V3Watching`], then by [`Response::V3Hits`], until the request is
    /// cancelled. More watches may be opened under the same request ID.
    V3Watch {
        /// Names the watch among those of this request.
        number: i64,
        /// What is watched.
        interval: Arc<v3::Interval>,
    },
    /// A v3 read.
    V3Range {
        /// What is read.
        range: v3::Range,
        /// Whether the local store may answer without a read-index round.
        serializable: bool,
    },
    /// A transaction that only reads.
    V3ReadTxn {
        /// The transaction. Neither of its branches writes.
        txn: v3::Txn,
        /// Whether the local store may answer without a read-index round.
        serializable: bool,
    },
    /// The hash of this member's v3 history: answered by [`v3::Answer::Hash`].
    V3Hash {
        /// The last revision to hash. Zero means the current one.
        revision: i64,
    },
    /// The alarms of this kind, or all, after a read-index round.
    Alarms(Option<alarm::Kind>),
    /// Checks, after a read-index round, whether the cluster may downgrade to this version, such as `3.6.0`.
    CheckDowngrade(String),
    /// Asks about v3's users and roles; answered by [`Response::V3Auth`].
    V3AuthQuery(v3::auth::Query),
    /// The keys of a v3 lease, answered like a range.
    LeaseKeys(v3::LeaseId),
    /// The v3 leases that this member knows of.
    Leases,
    /// The members.
    Members {
        /// Whether it waits for a read-index round.
        linearizable: bool,
    },
    /// Answers when the leader has confirmed that it leads: `/health`.
    Barrier,
    /// Answers as soon as this member's state is no older than what it served before its restart.
    CaughtUp,
}

impl Read {
    /// Whether the read is linearizable, and so waits for a read-index round.
    pub(crate) fn is_linearizable(&self) -> bool {
        match self {
            Self::V2Get { quorum: linearizable, .. } | Self::Members { linearizable } => {
                *linearizable
            }
            Self::V3Range { serializable, .. } | Self::V3ReadTxn { serializable, .. } => {
                !serializable
            }
            Self::LeaseKeys(_)
            | Self::Barrier
            | Self::Alarms(_)
            | Self::V3AuthQuery(_)
            | Self::CheckDowngrade(_) => true,
            Self::V2Watch(_)
            | Self::V3Watch { .. }
            | Self::V3Hash { .. }
            | Self::Leases
            | Self::CaughtUp => false,
        }
    }

    /// Whether a learner answers it.
    pub(crate) fn is_allowed_on_learner(&self) -> bool {
        match self {
            // Health checks must work on every member.
            Self::Barrier | Self::CaughtUp | Self::V2Watch(_) | Self::V3Hash { .. } => true,
            Self::V2Get { .. } | Self::V3Range { .. } | Self::Members { .. } => {
                !self.is_linearizable()
            }
            // As in etcd, a learner refuses even an empty transaction.
            Self::V3ReadTxn { .. }
            | Self::V3Watch { .. }
            | Self::V3AuthQuery(_)
            | Self::Alarms(_)
            | Self::CheckDowngrade(_)
            | Self::LeaseKeys(_)
            | Self::Leases => false,
        }
    }
}

/// The credential that a v3 client presents.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// No credential.
    None,
    /// A token from a login. It is shared, because each of the client's watches keeps it.
    Token(Rc<str>),
    /// The common name of a verified client certificate.
    Certificate(Bytes),
    /// A user name, a password, and the client's connection. They are checked against local state, which may
    /// be stale, so they are valid only for [`Need::Name`].
    Password(Box<(String, Password, Asker)>),
    /// A caller that is already identified.
    Known(v3::auth::Caller),
}

impl core::fmt::Debug for Credential {
    /// Redacts tokens too, because they are as sensitive as passwords.
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::Token(_) => f.write_str("Token(..)"),
            Self::Certificate(name) => write!(f, "Certificate({name:?})"),
            Self::Password(_) => f.write_str("Password(..)"),
            Self::Known(caller) => write!(f, "Known({caller:?})"),
        }
    }
}

/// The permission required for information that a member serves locally.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Any authenticated user.
    Name,
    /// Read permission on these v3 keys.
    Keys(v3::Interval),
    /// The role `root`.
    Root,
}

/// The connection that waits for a password check. Checks are queued fairly by connection, because the client
/// is not authenticated yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asker {
    /// The connection's unique number.
    pub connection: u64,
    /// The number of consecutive wrong passwords on this connection.
    pub wrong: u32,
}

/// The header of every response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The present term.
    pub term: Term,
    /// The committed index known here.
    pub commit_index: Index,
    /// The v3 store's revision, after the request.
    pub revision: i64,
    /// The v2 store's index, after the request.
    pub v2_index: u64,
}

/// A replica's reply to a request.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The member's term, commit index and revisions at the time of the reply.
    pub header: Header,
    /// The response, or why the request failed.
    pub outcome: Result<Response, Failure>,
}

/// The body of a reply.
#[derive(Clone, Debug)]
pub enum Response {
    /// The response to a v2 write or read. An error comes from the store, so for a write it is the same on
    /// every member.
    V2(Result<Rc<v2::Event>, v2::Error>),
    /// The response to a large v2 read. The caller streams it from the store ([`v2::Store::list`]) as of
    /// `Header::v2_index`, and must cancel the request afterwards.
    V2Listing(Box<v2::Listing>),
    /// A v2 watch is registered; `Header::v2_index` is the index at registration.
    V2Watching,
    /// An event for a v2 watch. It completes a long poll.
    V2Event(Rc<v2::Event>),
    /// The watch has had its only event. As in etcd, a streaming watch that was served from the history keeps
    /// its connection open, but gets no more events.
    V2WatchEnd,
    /// The watch is cancelled, and the client must open a new one. For example, it has lost read permission,
    /// its backlog has overflowed, or this member has skipped events by installing a snapshot.
    V2WatchCut,
    /// The result of a change of v2 users and roles. Also carries the permission error for any administrative
    /// request.
    V2Auth(Result<v2::auth::Changed, v2::auth::ChangeError>),
    /// The response to a successful v3 auth request or login.
    V3Auth(v3::auth::Information),
    /// A v3 watch was refused or cancelled, because the client lacks read permission on its range.
    V3WatchDenied {
        /// The watch's number within its request.
        number: i64,
        /// The reason for the refusal.
        refusal: v3::auth::Refusal,
    },
    /// Whether the password was right.
    Authenticated(bool),
    /// The response to a v3 request. An error comes from the store, so for a write it is the same on every
    /// member.
    V3(Result<v3::Answer, v3::Error>),
    /// The response to a cluster-wide maintenance request.
    Maintenance(Maintenance),
    /// The response to a lease grant or to [`Request::LeaseTime`]. None if there is no such lease.
    Lease(Option<LeaseTime>),
    /// To [`Read::Leases`]. A leader lists them in order of expiry.
    Leases(v3::LeaseList),
    /// The v3 watch of this number is registered. `Header::revision` is the newest revision.
    V3Watching(i64),
    /// These watches have new events in the history, each starting at the given revision.
    V3Hits(Vec<v3::Hit>),
    /// To [`Read::Members`], sorted by id, and to a change of membership.
    Members(Vec<Member>),
    /// To [`Request::Secret`].
    Secret(Bytes),
    /// Success, with no data to return.
    Done,
}

/// The granted and remaining TTL of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTime {
    /// The lease ID.
    pub lease: v3::LeaseId,
    /// The granted TTL, in seconds.
    pub ttl: u64,
    /// The remaining TTL, in whole seconds. Negative if the lease is overdue.
    pub remaining: i64,
}

impl Response {
    /// Whether more responses to the same request may follow, until the request is cancelled.
    #[must_use]
    pub fn is_open(&self) -> bool {
        let is_open_v3 =
            matches!(self, Self::V3Watching(_) | Self::V3Hits(_) | Self::V3WatchDenied { .. });
        is_open_v3 || matches!(self, Self::V2Watching | Self::V2Event(_) | Self::V2Listing(_))
    }
}

/// Why a request was not carried out, or may not have been.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The request timed out (5 s plus two election timeouts). It may still take effect.
    Timeout,
    /// Like `Timeout`, and the leader changed while the request waited.
    TimeoutLeaderLost,
    /// Like `Timeout`, and this member is not connected to the leader.
    TimeoutDisconnected,
    /// The leadership that a linearizable read relied on has changed.
    LeaderChanged,
    /// No leader is known, or this member cannot follow it. The request is in no log, and never will be.
    NoLeader,
    /// This member does not lead, and only a leader can do it.
    NotLeader,
    /// The encoded command exceeds `--max-request-bytes`.
    TooLarge,
    /// Too many requests or bytes are pending.
    TooManyRequests,
    /// The quota is used up, or the log's disk is full.
    NoSpace,
    /// The member is shutting down.
    Stopped,
    /// The target of a transfer is unknown, is a learner, or would refuse writes.
    BadTransferee,
    /// The target of a transfer did not lead in time.
    SlowTransfer,
    /// A change of membership is refused.
    Membership(crate::store::membership::MembershipError),
    /// A learner serves only serializable reads.
    Learner,
    /// The CORRUPT alarm is active: the members' states were found to differ, and the alarm is not disarmed
    /// yet.
    Corrupt,
    /// The command needs a higher format level than the cluster uses.
    FormatLevel {
        /// The command's level.
        needed: Level,
        /// A member that is not known to support it. None if the level is about to be raised, or waits
        /// for the upgrade to be finalized.
        lagging: Option<MemberId>,
    },
    /// The command would add data, and this member has reached its memory limit.
    MemoryLimit(MemberId),
    /// The cluster is still importing the data of a running etcd cluster.
    Importing,
}

impl Failure {
    /// The format level that a peer must support to be told of this failure.
    #[must_use]
    pub fn level(self) -> Level {
        match self {
            Self::Timeout
            | Self::TimeoutLeaderLost
            | Self::TimeoutDisconnected
            | Self::LeaderChanged
            | Self::NoLeader
            | Self::NotLeader
            | Self::TooLarge
            | Self::TooManyRequests
            | Self::NoSpace
            | Self::Stopped
            | Self::BadTransferee
            | Self::SlowTransfer
            | Self::Membership(_)
            | Self::Learner
            | Self::Corrupt => Level::One,
            Self::FormatLevel { needed, .. } => needed.max(Level::Two),
            Self::MemoryLimit(_) | Self::Importing => Level::Two,
        }
    }

    /// Whether the cluster did not answer in time.
    #[must_use]
    pub fn is_of_cluster(self) -> bool {
        let is_late = matches!(self, Self::Timeout | Self::TimeoutLeaderLost);
        is_late || matches!(self, Self::TimeoutDisconnected | Self::NoLeader)
    }
}

/// A member's own view of itself: `Maintenance/Status`, `/v2/stats/self`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The cluster.
    pub cluster: ClusterId,
    /// This member.
    pub member: MemberId,
    /// The leader, if known.
    pub leader: Option<MemberId>,
    /// The Raft role, as etcd names it.
    pub role: crate::raft::RoleName,
    /// The present term.
    pub term: Term,
    /// The committed index.
    pub commit_index: Index,
    /// The applied index.
    pub applied_index: Index,
    /// The logical size of v3's part of the state, in bytes: the quota counts that.
    pub counted_bytes: u64,
    /// The logical size of the whole state, in bytes.
    pub state_bytes: u64,
    /// The size of the log and the checkpoint on disk, in bytes.
    pub disk_bytes: u64,
    /// Whether this member is a learner.
    pub is_learner: bool,
}
