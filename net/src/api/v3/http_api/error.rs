//! Every error of the HTTP API: its status, and a message that says how to fix it.

use quorra_core::replica::Failure;
use quorra_core::store::v3::{self, auth::Refusal};

use crate::api::v3::errors;
use crate::catalog::Invalid;
use crate::go::quoted;

/// How much of the client's own text a message repeats.
const SHOWN_BYTES_MAX: usize = 200;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("the URL has a % without two hexadecimal digits. Write a percent sign as %25")]
    Escape,
    #[error("unknown parameter {name}. This request takes {known}")]
    UnknownParameter { name: String, known: String },
    #[error("the parameter {0} is given twice. Remove one")]
    RepeatedParameter(&'static str),
    #[error("{name} is {given}, but it must be {expected}")]
    Value { name: &'static str, given: String, expected: &'static str },
    #[error("{0}")]
    Usage(&'static str),
    #[error(transparent)]
    Catalog(#[from] Invalid),
    #[error("this path takes only {0}. Choose the method with curl -X")]
    Method(&'static str),
    #[error("no such path. Use /services, /services/NAME or /services/NAME/HOST:PORT")]
    Path,
    #[error("the key {0} does not exist. For the keys that begin with it, add ?prefix")]
    NoKey(String),
    #[error("this instance is not registered. GET /services/NAME?all lists the instances")]
    NoInstance,
    /// `If-Match` or `If-None-Match` has failed. Holds the key's `mod_revision`, or zero if the key is
    /// absent.
    #[error("the condition does not hold, because {}. Read the key again", describe_key(*.0))]
    Precondition(i64),
    #[error("the request is too large. Store a smaller value, or raise --max-request-bytes")]
    TooLarge,
    #[error("requests from other sites are not allowed. Add the origin to --cors to allow them")]
    ForeignOrigin,
    #[error("{}", crate::api::page::READ_ONLY)]
    ReadOnlyDashboard,
    #[error("{}", describe_refusal(*.0))]
    Auth(Refusal),
    #[error("that revision has been compacted. Use a newer rev, or none")]
    Compacted,
    #[error("that revision does not exist yet. X-Revision has the current one")]
    FutureRevision,
    #[error("the response is too large. Use a longer prefix, or page with limit and after")]
    ResponseTooLarge,
    #[error("concurrent changes interrupted the request. Nothing was changed. Try again")]
    Interrupted,
    #[error("too many requests or watches. Try again later, and see quorractl limit list")]
    Throttled,
    #[error("{}. Nothing was changed. Run quorractl doctor", describe_failure(*.0))]
    Full(Failure),
    #[error("{0}. Nothing was changed. Try again, or try another member")]
    Unavailable(String),
    #[error("{}. The change may still happen. Read the key to find out", describe_failure(*.0))]
    UnknownResult(Failure),
}

impl Error {
    pub(super) fn status(&self) -> u16 {
        match self {
            Self::TooLarge | Self::Catalog(Invalid::TooLarge) => 413,
            Self::Escape
            | Self::UnknownParameter { .. }
            | Self::RepeatedParameter(_)
            | Self::Value { .. }
            | Self::Usage(_)
            | Self::Catalog(_)
            | Self::FutureRevision
            | Self::ResponseTooLarge => 400,
            Self::Auth(Refusal::NotPermitted) | Self::ForeignOrigin | Self::ReadOnlyDashboard => {
                403
            }
            Self::Auth(_) => 401,
            Self::Path | Self::NoKey(_) | Self::NoInstance => 404,
            Self::Method(_) => 405,
            Self::Compacted => 410,
            Self::Precondition(_) => 412,
            Self::Throttled => 429,
            Self::Interrupted | Self::Unavailable(_) => 503,
            Self::UnknownResult(_) => 504,
            Self::Full(_) => 507,
        }
    }

    pub(super) fn is_denial(&self) -> bool {
        matches!(self, Self::Auth(Refusal::NotPermitted))
    }

    /// `changes` says whether the failed request writes a key or renews a lease.
    pub(super) fn of_replica(failure: Failure, changes: bool) -> Self {
        let may_be_under_way =
            failure.is_of_cluster() || matches!(failure, Failure::Stopped | Failure::LeaderChanged);
        match failure {
            Failure::TooLarge => Self::TooLarge,
            Failure::TooManyRequests => Self::Throttled,
            Failure::NoSpace | Failure::MemoryLimit(_) => Self::Full(failure),
            _ if changes && may_be_under_way => Self::UnknownResult(failure),
            _ => Self::Unavailable(describe_failure(failure)),
        }
    }

    pub(super) fn of_store(error: v3::Error) -> Self {
        match error {
            v3::Error::Auth(refusal) => Self::Auth(refusal),
            v3::Error::Compacted => Self::Compacted,
            v3::Error::FutureRevision => Self::FutureRevision,
            v3::Error::AnswerTooLarge => Self::ResponseTooLarge,
            v3::Error::KeyNotFound | v3::Error::LeaseNotFound | v3::Error::LeaseExists => {
                Self::Interrupted
            }
        }
    }
}

/// Quotes the beginning of a client's text.
pub(super) fn shown(text: &[u8]) -> String {
    match text.split_at_checked(SHOWN_BYTES_MAX) {
        Some((start, [_, ..])) => quoted(start) + "...",
        _ => quoted(text),
    }
}

fn describe_key(revision: i64) -> String {
    match revision {
        0 => "the key does not exist".into(),
        _ => format!("the key exists with revision {revision}"),
    }
}

fn describe_failure(failure: Failure) -> String {
    errors::of_replica(failure).message.trim_start_matches("etcdserver: ").into()
}

fn describe_refusal(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::NotPermitted => {
            "permission denied. Grant it with quorractl role grant-permission. ttl and conditional \
             writes need both read and write permission"
        }
        Refusal::Nameless => {
            "authentication is required. Use curl -u USER:PASSWORD, or a token in Authorization. A \
             client certificate names a user only with --http-api-cert-auth"
        }
        Refusal::UnknownToken | Refusal::OldRevision => {
            "the token is invalid or has expired. Get a new one, or use curl -u USER:PASSWORD"
        }
        _ => "authentication failed. Check the user name and the password",
    }
}
