//! Why a call or a procedure has failed. This is the only place that reads a server's error messages.

use std::fmt;

use crate::grpc::{Code, Status};

/// Why a call has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallError {
    /// There was no response. The server may have performed the call.
    Unreachable(String),
    /// The TLS certificate of one side is not accepted.
    Distrusted(String),
    /// The server has refused.
    Refused(Status),
}

/// What a failed call means for a procedure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// Another endpoint, or a later attempt, may succeed.
    Unavailable,
    /// The member list has changed since it was read.
    Outdated,
    /// The learner has not caught up yet.
    LearnerBehind,
    /// Too few voters have published their names, which a new member does just after it has caught up.
    NotStarted,
    TooManyLearners,
    Unauthorized,
    Other,
}

impl CallError {
    pub(super) fn cause(&self) -> Cause {
        let status = match self {
            Self::Unreachable(_) => return Cause::Unavailable,
            Self::Distrusted(_) => return Cause::Other,
            Self::Refused(status) => status,
        };
        // etcd's API gives most of these the same code.
        match status.message.strip_prefix("etcdserver: ").unwrap_or_default() {
            "member not found"
            | "member ID already exist"
            | "Peer URLs already exists"
            | "can only promote a learner member" => Cause::Outdated,
            "can only promote a learner member which is in sync with leader" => {
                Cause::LearnerBehind
            }
            "re-configuration failed due to not enough started members" => Cause::NotStarted,
            "too many learner members in cluster" => Cause::TooManyLearners,
            "user name is empty"
            | "user name not found"
            | "permission denied"
            | "revision of auth store is old" => Cause::Unauthorized,
            "rpc not supported for learner" | "too many requests" => Cause::Unavailable,
            _ => match status.code {
                Code::Unavailable | Code::DeadlineExceeded | Code::Canceled => Cause::Unavailable,
                Code::PermissionDenied | Code::Unauthenticated => Cause::Unauthorized,
                _ => Cause::Other,
            },
        }
    }

    /// Whether the call lacked a login, or a user with the needed role.
    #[must_use]
    pub fn is_unauthorized(&self) -> bool {
        self.cause() == Cause::Unauthorized
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(reason) | Self::Distrusted(reason) => f.write_str(reason),
            Self::Refused(status) => f.write_str(&status.message),
        }
    }
}

/// Why a procedure has stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// No endpoint gave a linearizable member list, and nothing was changed.
    NoQuorum(String),
    /// The cluster cannot accept a change now, but may later.
    Busy(String),
    /// The caller is not authenticated, or lacks permission.
    Unauthorized(String),
    /// Anything else.
    Failed(String),
}

impl Error {
    /// Rewrites the error's text. `NoQuorum` is left unchanged.
    pub(super) fn map(self, change: impl FnOnce(String) -> String) -> Self {
        match self {
            Self::NoQuorum(text) => Self::NoQuorum(text),
            Self::Busy(text) => Self::Busy(change(text)),
            Self::Unauthorized(text) => Self::Unauthorized(change(text)),
            Self::Failed(text) => Self::Failed(change(text)),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoQuorum(reason) => write!(
                f,
                "no endpoint has quorum ({reason}), so nothing was changed. Start the other members. \
                 If a majority is lost for good, start one survivor with --force-new-cluster, or \
                 restore a backup"
            ),
            Self::Busy(text) | Self::Unauthorized(text) | Self::Failed(text) => f.write_str(text),
        }
    }
}
