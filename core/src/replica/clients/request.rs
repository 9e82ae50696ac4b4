//! What clients can ask of a replica, already parsed, and what it answers.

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
/// Nearly all are a [`Read`] or a command's [`Body`], and a new one of those needs no variant here.
/// The others take work of this member first: it finds out who asks, hashes a password, chooses a
/// name, or asks the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Looks at the applied state.
    Read(Read),
    /// Has a command put into the log as it is; answered by its outcome.
    Write(Body),
    /// A request on behalf of a caller, while v2's rules count. A write, a read or a watch of the v2
    /// store, a change of users and roles, or of the membership.
    OnBehalf {
        /// Who asks. That it is this user was checked.
        claim: v2::auth::Claim,
        /// What is asked.
        request: Box<Self>,
    },
    /// What a v3 client asks who has to say who he is, or may have to.
    ByClient {
        /// What he shows of it.
        credential: Credential,
        /// What he asks.
        request: Box<Self>,
    },
    /// Answers [`Response::Done`] if the caller may do what takes so much.
    Permission(Need),
    /// Changes v3's users and roles; answered by [`Response::V3Auth`].
    V3Auth {
        /// What changes, without the hash of a new password.
        change: v3::auth::Change,
        /// The new password.
        password: Option<Password>,
    },
    /// A v3 user wants to be known by a token; answered by [`Response::V3Auth`].
    V3LogIn {
        /// His name.
        user: String,
        /// What was given.
        password: Password,
        /// Who waits for it.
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
        /// What was given.
        password: Password,
        /// Who waits for it.
        asker: Asker,
    },
    /// Ends a watch of the request of this name. It has no answer.
    V3Unwatch(i64),
    /// Grants a v3 lease; answered by [`Response::Lease`].
    LeaseGrant {
        /// Its name; without one the member chooses.
        lease: Option<v3::LeaseId>,
        /// How long it is to live, in seconds; too few become the least that leases have.
        ttl: u64,
    },
    /// How long a v3 lease has left; answered by [`Response::Lease`].
    LeaseTime {
        /// Its name.
        lease: v3::LeaseId,
        /// Whether it is kept alive: it has its whole time again.
        renews: bool,
    },
    /// Publishes this member's name and client URLs.
    Publish {
        /// `--name`
        name: String,
        /// `--advertise-client-urls`
        client_urls: Vec<String>,
    },
    /// Hands leadership to that member.
    TransferLeadership(MemberId),
    /// As many random bytes, fit for secrets; asked of the driver.
    Secret(usize),
    /// Makes a full backup due now. Only the leader takes it, and only if backups are enabled.
    Backup,
    /// Raises the format level to the highest that this version supports, which ends the way back to
    /// the previous version. Any member takes it. It succeeds at once if the level is in use.
    FinalizeUpgrade,
}

impl Request {
    /// What is asked, on whose behalf ever.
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

    /// Whether a member that applies no more entries cannot serve it. The leader renews leases.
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

    /// Whether the member revokes a lease that it has granted for a call. No client waits for the result.
    pub(crate) fn is_own_revocation(&self) -> bool {
        use v3::auth::Caller;
        matches!(self, Self::ByClient { credential: Credential::Known(Caller::Member), .. })
            && matches!(self.asked(), Self::Write(Body::LeaseRevoke { .. }))
    }

    /// On whose behalf it is asked of v2, if that was found out.
    #[must_use]
    pub fn claim(&self) -> Option<&v2::auth::Claim> {
        match self {
            Self::OnBehalf { claim, .. } => Some(claim),
            _ => None,
        }
    }
}

/// What is answered from a member's applied state, and never reaches the log.
///
/// How new that state must be, who may ask and what is answered are each decided by a `match` without
/// a wildcard: a new read does not compile until all of it is said.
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
    /// A v3 watch: answered by [`Response::V3Watching`], then by [`Response::V3Hits`], until the
    /// request is cancelled. Further watches may be asked for under the same name.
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
        /// What is read; no operation of either list changes anything.
        txn: v3::Txn,
        /// Whether the local store may answer without a read-index round.
        serializable: bool,
    },
    /// The hash of this member's v3 history: answered by [`v3::Answer::Hash`].
    V3Hash {
        /// Up to which revision; zero is the present.
        revision: i64,
    },
    /// The alarms of this kind, or all, after a read-index round.
    Alarms(Option<alarm::Kind>),
    /// Whether the cluster may go back to this version, `3.6.0`, after a read-index round.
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
    /// Answers as soon as this member's state is no older than what it showed before its start.
    CaughtUp,
}

impl Read {
    /// Whether its answer must be as new as the request: then it waits for a read-index round.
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
            // Whether the cluster works is for everybody to find out.
            Self::Barrier | Self::CaughtUp | Self::V2Watch(_) | Self::V3Hash { .. } => true,
            Self::V2Get { .. } | Self::V3Range { .. } | Self::Members { .. } => {
                !self.is_linearizable()
            }
            // Not even a transaction that reads nothing (etcd).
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

/// What a v3 client shows of who he is.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// Nothing.
    None,
    /// A token that he was given when he logged in. Each of a client's watches keeps it.
    Token(Rc<str>),
    /// The common name of his certificate, which was verified.
    Certificate(Bytes),
    /// A name and a password, and who waits for their check. This member judges them by what it
    /// knows, which may be old: so they count for the permission [`Need::Name`] and nothing else.
    Password(Box<(String, Password, Asker)>),
    /// It was found out who he is.
    Known(v3::auth::Caller),
}

impl core::fmt::Debug for Credential {
    /// A token is as good as a password.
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

/// What it takes to be told something that a member knows by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// To be a user.
    Name,
    /// To read these keys of v3's.
    Keys(v3::Interval),
    /// The role `root`.
    Root,
}

/// Who waits for a password to be checked: what is fair goes by connections where nobody has shown
/// a name yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asker {
    /// The connection, by a number of its own.
    pub connection: u64,
    /// How many passwords in a row it got wrong.
    pub wrong: u32,
}

/// What every answer tells beside its content.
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

/// A replica's answer.
#[derive(Clone, Debug)]
pub struct Reply {
    /// See there.
    pub header: Header,
    /// The content.
    pub outcome: Result<Response, Failure>,
}

/// The content of an answer.
#[derive(Clone, Debug)]
pub enum Response {
    /// To a v2 write or read. The error is the store's, and is replicated like a success.
    V2(Result<Rc<v2::Event>, v2::Error>),
    /// To a v2 read whose answer is large: the state tells it ([`v2::Store::list`]) as of
    /// `Header::v2_index`, until the request is cancelled, which it must be.
    V2Listing(Box<v2::Listing>),
    /// A v2 watch is registered; `Header::v2_index` is the index at registration.
    V2Watching,
    /// A v2 watch hears this. Long polls end with it.
    V2Event(Rc<v2::Event>),
    /// Nothing will follow: the watcher has had its one event. The connection of a stream that had it
    /// from the history stays open, silent (as in etcd).
    V2WatchEnd,
    /// Nothing will follow, and whoever wants to know more asks anew: he may not read there any more, too
    /// much has waited for him, or this member has taken over a newer state and does not know what
    /// happened between.
    V2WatchCut,
    /// To a change of v2 users and roles; a refusal for want of permission to any request of an
    /// administrator.
    V2Auth(Result<v2::auth::Changed, v2::auth::ChangeError>),
    /// To what is asked of v3's users and roles, unless it was refused, and to a login.
    V3Auth(v3::auth::Information),
    /// The v3 watch of this number is not opened, or ended: whoever watches may not read there (any
    /// more).
    V3WatchDenied {
        /// See there.
        number: i64,
        /// Why.
        refusal: v3::auth::Refusal,
    },
    /// Whether the password was right.
    Authenticated(bool),
    /// To a v3 request. The error is the store's, and is replicated like a success.
    V3(Result<v3::Answer, v3::Error>),
    /// To what operators read or change of the cluster as a whole.
    Maintenance(Maintenance),
    /// To [`Request::LeaseTime`], none if there is no such lease; and to a grant.
    Lease(Option<LeaseTime>),
    /// To [`Read::Leases`]: a leader tells them in the order in which they end.
    Leases(v3::LeaseList),
    /// The v3 watch of this number is registered. `Header::revision` is the newest revision.
    V3Watching(i64),
    /// These watches have something to read, each from some revision on.
    V3Hits(Vec<v3::Hit>),
    /// To [`Read::Members`], sorted by id, and to a change of membership.
    Members(Vec<Member>),
    /// To [`Request::Secret`].
    Secret(Bytes),
    /// To what has nothing to say.
    Done,
}

/// How long a lease lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTime {
    /// Its name.
    pub lease: v3::LeaseId,
    /// What it has after it was granted or kept alive, in seconds.
    pub ttl: u64,
    /// What it has left, in whole seconds; below zero if it should have ended before.
    pub remaining: i64,
}

impl Response {
    /// Whether more may come, until the request is cancelled.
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
    /// Nothing came of it in time (5 s and two election timeouts). It may still happen.
    Timeout,
    /// The same, and the leader was lost meanwhile.
    TimeoutLeaderLost,
    /// The same, and the quorum was not connected.
    TimeoutDisconnected,
    /// The leadership that a linearizable read relied on has changed.
    LeaderChanged,
    /// No leader is known, or this member cannot follow it. The request is in no log, and never will be.
    NoLeader,
    /// This member does not lead, and only a leader can do it.
    NotLeader,
    /// The encoded command exceeds `--max-request-bytes`.
    TooLarge,
    /// Too much waits already.
    TooManyRequests,
    /// The quota is used up, or the log's disk is full.
    NoSpace,
    /// The member is going.
    Stopped,
    /// The target of a transfer is unknown, is a learner, or would refuse writes.
    BadTransferee,
    /// The target of a transfer did not lead in time.
    SlowTransfer,
    /// A change of membership is refused.
    Membership(crate::store::membership::MembershipError),
    /// A learner serves only serializable reads.
    Learner,
    /// Members were found to hold different things, and nobody has said that it is over.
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
    /// A live import is not finished.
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
    /// Who leads, if known.
    pub leader: Option<MemberId>,
    /// The role in etcd's words.
    pub role: crate::raft::RoleName,
    /// The present term.
    pub term: Term,
    /// The committed index.
    pub commit_index: Index,
    /// The applied index.
    pub applied_index: Index,
    /// The logical size of v3's part of the state, in bytes: the quota counts that.
    pub counted_bytes: u64,
    /// The same of all of it.
    pub state_bytes: u64,
    /// The size of the log and the checkpoint on disk, in bytes.
    pub disk_bytes: u64,
    /// Whether this member is a learner.
    pub is_learner: bool,
}
