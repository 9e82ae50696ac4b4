//! Every error of the v3 API: its code and its text, in one place.

use quorra_core::format::Level;
use quorra_core::replica::Failure;
use quorra_core::store::membership::MembershipError;
use quorra_core::store::v3::{Error, auth};

use crate::grpc::{Code, Status, TOO_MANY_REQUESTS};
use crate::http::{Body, Response};
use crate::json;

/// Why a request is invalid, regardless of the store's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Nonsense {
    /// An empty key.
    KeyMissing,
    /// A transaction has an empty operation.
    KeyNotFound,
    /// A value beside `ignore_value`.
    ValueGiven,
    /// A lease beside `ignore_lease`.
    LeaseGiven,
    /// A transaction is too long, or too deep.
    TooManyOps,
    /// A transaction writes a key twice.
    DuplicateKey,
    /// The encoded command would be longer than `--max-request-bytes`.
    TooLarge,
    /// Invalid peer URLs.
    MemberUrls,
    /// An unknown sort order or sort target.
    SortOption,
    /// `client-api-version` is not UTF-8.
    ApiVersion,
    /// A grant request has no permission.
    PermissionMissing,
}

impl From<Nonsense> for Status {
    fn from(nonsense: Nonsense) -> Self {
        let text = match nonsense {
            Nonsense::KeyMissing => "etcdserver: key is not provided",
            Nonsense::KeyNotFound => "etcdserver: key not found",
            Nonsense::ValueGiven => "etcdserver: value is provided",
            Nonsense::LeaseGiven => "etcdserver: lease is provided",
            Nonsense::TooManyOps => "etcdserver: too many operations in txn request",
            Nonsense::DuplicateKey => "etcdserver: duplicate key given in txn request",
            Nonsense::TooLarge => "etcdserver: request is too large",
            Nonsense::MemberUrls => "etcdserver: given member URLs are invalid",
            Nonsense::SortOption => "etcdserver: invalid sort option",
            Nonsense::ApiVersion => "etcdserver: invalid client api version",
            Nonsense::PermissionMissing => "etcdserver: permission not given",
        };
        Self::new(Code::InvalidArgument, text)
    }
}

/// Why a caller is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Denial {
    /// Authentication has failed.
    WrongPassword,
    /// The user lacks the permission.
    NotPermitted,
}

impl From<Denial> for Status {
    fn from(denial: Denial) -> Self {
        let (code, text) = match denial {
            Denial::WrongPassword => (
                Code::InvalidArgument,
                "etcdserver: authentication failed, invalid user ID or password",
            ),
            Denial::NotPermitted => (Code::PermissionDenied, "etcdserver: permission denied"),
        };
        Self::new(code, text)
    }
}

/// Whether a response says that a user name is missing or a password is wrong. etcd gives these denials the
/// code of an invalid request, so only the text identifies them.
pub(crate) fn rejects_credentials(response: &Response) -> bool {
    let message = response.headers.iter().find(|(name, _)| *name == "grpc-message");
    let text = match (message, &response.body) {
        (Some((_, text)), _) => text,
        (None, Body::Full(text)) if response.status == 400 => text,
        _ => return false,
    };
    let denials = [auth::Refusal::Nameless, auth::Refusal::WrongPassword].map(of_auth);
    denials.iter().any(|it| match message {
        Some(_) => text == it.message.as_bytes(),
        None => *text == json::error(it),
    })
}

/// A lease cannot be granted for so long.
pub(super) fn lease_too_long() -> Status {
    Status::new(Code::OutOfRange, "etcdserver: too large lease TTL")
}

/// Replaces the code of a `Lock` or `Election` error by `Unknown`, except for cancellations and
/// deadlines. etcd's services are clients of their own server, and lose the codes that way.
pub(super) fn without_code(status: Status) -> Status {
    match status.code {
        Code::Canceled | Code::DeadlineExceeded => status,
        _ => Status { code: Code::Unknown, ..status },
    }
}

/// The status for an error of the store.
pub(super) fn of_store(error: Error) -> Status {
    let (code, text) = match error {
        Error::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
        Error::LeaseNotFound => (Code::NotFound, "etcdserver: requested lease not found"),
        Error::LeaseExists => (Code::FailedPrecondition, "etcdserver: lease already exists"),
        Error::Compacted => {
            (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted")
        }
        Error::FutureRevision => {
            (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")
        }
        Error::AnswerTooLarge => (
            Code::ResourceExhausted,
            "etcdserver: the response is too large; request fewer keys at a time",
        ),
        Error::Auth(refusal) => return of_auth(refusal),
    };
    Status::new(code, text)
}

/// The cancel reason of a watch that is denied, formatted as etcd's client prints an error.
pub(super) fn denied_watch(refusal: auth::Refusal) -> &'static str {
    match refusal {
        auth::Refusal::UnknownToken => {
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
        }
        auth::Refusal::OldRevision => {
            "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old"
        }
        auth::Refusal::Nameless => {
            "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
        }
        _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    }
}

/// The status for an error of v3 authentication, authorization or user management.
pub(super) fn of_auth(refusal: auth::Refusal) -> Status {
    use Code::{FailedPrecondition, InvalidArgument};
    use auth::Refusal;
    let (code, text) = match refusal {
        Refusal::NoRootUser => (FailedPrecondition, "etcdserver: root user does not exist"),
        Refusal::NoRootRole => {
            (FailedPrecondition, "etcdserver: root user does not have root role")
        }
        Refusal::UserExists => (FailedPrecondition, "etcdserver: user name already exists"),
        Refusal::NoSuchUser => (FailedPrecondition, "etcdserver: user name not found"),
        Refusal::Nameless => (InvalidArgument, "etcdserver: user name is empty"),
        Refusal::RoleExists => (FailedPrecondition, "etcdserver: role name already exists"),
        Refusal::NoSuchRole => (FailedPrecondition, "etcdserver: role name not found"),
        Refusal::NamelessRole => (InvalidArgument, "etcdserver: role name is empty"),
        Refusal::RoleNotGranted => {
            (FailedPrecondition, "etcdserver: role is not granted to the user")
        }
        Refusal::PermissionNotGranted => {
            (FailedPrecondition, "etcdserver: permission is not granted to the role")
        }
        Refusal::InvalidManagement => (InvalidArgument, "etcdserver: invalid auth management"),
        Refusal::WrongPassword => return Denial::WrongPassword.into(),
        Refusal::NoPassword => {
            (Code::Unknown, "auth: authentication failed, password was given for no password user")
        }
        Refusal::NoSigningKey => {
            (Code::Unknown, "auth: token signing attempted with verify-only key")
        }
        Refusal::NotEnabled => (FailedPrecondition, "etcdserver: authentication is not enabled"),
        Refusal::UnknownToken => (Code::Unauthenticated, "etcdserver: invalid auth token"),
        Refusal::OldRevision => (InvalidArgument, "etcdserver: revision of auth store is old"),
        Refusal::NotPermitted => return Denial::NotPermitted.into(),
        Refusal::TooLarge => (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
    };
    Status::new(code, text)
}

/// The status for a failure of the replica.
pub(super) fn of_replica(failure: Failure) -> Status {
    let (code, text) = match failure {
        Failure::Timeout => (Code::Unavailable, "etcdserver: request timed out"),
        Failure::TimeoutLeaderLost => (
            Code::Unavailable,
            "etcdserver: request timed out, possibly due to previous leader failure",
        ),
        Failure::TimeoutDisconnected => {
            (Code::Unavailable, "etcdserver: request timed out, possibly due to connection lost")
        }
        Failure::LeaderChanged => (Code::Unavailable, "etcdserver: leader changed"),
        Failure::NoLeader => (Code::Unavailable, "etcdserver: no leader"),
        Failure::NotLeader => (Code::FailedPrecondition, "etcdserver: not leader"),
        Failure::TooLarge => (Code::InvalidArgument, "etcdserver: request is too large"),
        Failure::TooManyRequests => (Code::Unknown, TOO_MANY_REQUESTS),
        Failure::NoSpace => (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        Failure::Stopped => (Code::Unavailable, "etcdserver: server stopped"),
        Failure::SlowTransfer => {
            (Code::Unknown, "etcdserver: request timed out, leader transfer took too long")
        }
        Failure::BadTransferee => (Code::FailedPrecondition, "etcdserver: bad leader transferee"),
        Failure::Membership(refusal) => of_membership(refusal),
        Failure::Corrupt => (Code::DataLoss, "etcdserver: corrupt cluster"),
        Failure::Importing => (
            Code::FailedPrecondition,
            "etcdserver: the import from etcd is not finished; run quorractl import status",
        ),
        Failure::Learner => (Code::FailedPrecondition, "etcdserver: rpc not supported for learner"),
        Failure::FormatLevel { needed, lagging: Some(member) } => {
            let then = match needed > Level::AUTOMATIC {
                true => ", and then run \"quorractl upgrade finalize\"",
                false => "",
            };
            let text = format!(
                "etcdserver: the request needs format level {needed}, and member {member} is down \
                 or runs an older version; start Quorra {} or later on it, or remove it{then}",
                needed.since()
            );
            return Status::new(Code::FailedPrecondition, text);
        }
        Failure::MemoryLimit(member) => {
            let text = format!(
                "etcdserver: mvcc: database space exceeded: member {member} has reached its memory \
                 limit; delete keys and compact, or raise --memory-limit"
            );
            return Status::new(Code::ResourceExhausted, text);
        }
        Failure::FormatLevel { needed, lagging: None } if needed > Level::AUTOMATIC => {
            let text = format!(
                "etcdserver: the request needs format level {needed}; run \"quorractl upgrade \
                 finalize\", which ends the way back to the previous version"
            );
            return Status::new(Code::FailedPrecondition, text);
        }
        Failure::FormatLevel { lagging: None, .. } => {
            (Code::Unavailable, "etcdserver: the cluster is raising its format level; try again")
        }
    };
    Status::new(code, text)
}

fn of_membership(refusal: MembershipError) -> (Code, &'static str) {
    match refusal {
        MembershipError::IdExists => {
            (Code::FailedPrecondition, "etcdserver: member ID already exist")
        }
        MembershipError::PeerUrlExists => {
            (Code::FailedPrecondition, "etcdserver: Peer URLs already exists")
        }
        MembershipError::NotFound | MembershipError::Removed => {
            (Code::NotFound, "etcdserver: member not found")
        }
        MembershipError::NotLearner => {
            (Code::FailedPrecondition, "etcdserver: can only promote a learner member")
        }
        MembershipError::LearnerNotReady => (
            Code::FailedPrecondition,
            "etcdserver: can only promote a learner member which is in sync with leader",
        ),
        MembershipError::TooManyLearners => {
            (Code::FailedPrecondition, "etcdserver: too many learner members in cluster")
        }
        // etcd returns this error without a specific gRPC code.
        MembershipError::NotEnoughStarted => {
            (Code::Unknown, "etcdserver: re-configuration failed due to not enough started members")
        }
        MembershipError::Unhealthy => (Code::Unavailable, "etcdserver: unhealthy cluster"),
    }
}
