//! The results of applying a command.
//!
//! A long operation runs in *slices*: short steps, between which the event loop does other work.

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::raft::Configuration;
use crate::store::alarm::{self, Alarm};
use crate::store::command::{Body, Identity};
use crate::store::membership::{Member, MembershipError};
use crate::store::{downgrade, v2, v3};

/// Identifies a command or read that runs in slices. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkId(pub u64);

/// What a command did, or why it did nothing: the same on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The result of a v2 write or read.
    V2(Result<Rc<v2::Event>, v2::Error>),
    /// The listing that streams the result of a large v2 read.
    V2Listing(Box<v2::Listing>),
    /// The result of a change of v2 users and roles.
    V2Auth(Result<v2::auth::Changed, v2::auth::ChangeError>),
    /// The result of a v3 write or read.
    V3(Result<v3::Answer, v3::Error>),
    /// The result of a successful v3 login, or change of v3 users and roles.
    V3Auth(v3::auth::Information),
    /// An alarm has rejected a v3 write.
    Alarmed(alarm::Kind),
    /// A write was rejected because a live import is not finished.
    Importing,
    /// The result of an alarm or downgrade request.
    Maintenance(Maintenance),
    /// A lease was granted.
    LeaseGranted {
        /// The lease ID.
        lease: v3::LeaseId,
        /// The TTL in seconds.
        ttl: u64,
    },
    /// The result of a membership change: the new member list.
    Members(Result<Vec<Member>, MembershipError>),
    /// The command has no result to report.
    Done,
    /// The operation continues in slices, and [`super::State::work`] returns its result.
    Later(WorkId),
}

/// The result of a cluster-wide maintenance request. The replica passes it on unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Maintenance {
    /// The alarms that were asked for, or the one that was changed.
    Alarms(Vec<Alarm>),
    /// The result of validating, beginning or canceling a downgrade.
    Downgrade(Result<(), downgrade::DowngradeError>),
}

impl Outcome {
    /// Whether etcd would count the command as successfully applied.
    pub(crate) fn has_succeeded(&self) -> bool {
        match self {
            Self::V3(Err(error)) => *error == v3::Error::Compacted,
            Self::Alarmed(_) | Self::Importing | Self::Members(Err(_)) => false,
            Self::Maintenance(Maintenance::Downgrade(outcome)) => outcome.is_ok(),
            _ => true,
        }
    }

    /// Whether an administrative command took effect.
    pub(super) fn took_effect(&self) -> bool {
        match self {
            Self::V3(Err(_)) | Self::V2Auth(Err(_)) => false,
            Self::Maintenance(Maintenance::Alarms(changed)) => !changed.is_empty(),
            _ => self.has_succeeded(),
        }
    }

    /// The number of bytes of v2 values in the response. A small request can have a large response, because
    /// that includes the previous value.
    #[must_use]
    pub fn quoted_bytes(&self) -> usize {
        match self {
            Self::V2(Ok(event)) => {
                let nodes = [Some(&event.node), event.previous.as_deref()];
                nodes
                    .into_iter()
                    .flatten()
                    .map(|node| node.value.as_ref().map_or(0, Bytes::len))
                    .sum()
            }
            Self::V2(Err(error)) => error.cause.len(),
            _ => 0,
        }
    }
}

/// An applied entry.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The identity of the proposal. None for an empty entry.
    pub identity: Option<Identity>,
    /// The command's result.
    pub outcome: Outcome,
    /// The configuration after it, for a configuration entry.
    pub configuration: Option<Configuration>,
    /// How many v2 directories the command may have visited or created. This measures its cost, because even
    /// a short path can be deeply nested.
    pub directories: usize,
    /// The lease that it has granted or revoked.
    pub lease: Option<v3::LeaseId>,
    /// etcd's name for the operation, if it is a v3 command.
    pub operation: Option<&'static str>,
    /// The command's effect on v3 auth tokens.
    pub session: Option<Session>,
    /// The command, if it has changed members, users, roles or alarms, or compacted the history.
    pub administered: Option<Box<Body>>,
}

/// A command's effect on v3 auth tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Session {
    /// A token was issued. It authenticates the user only while the user's password has the fingerprint
    /// `mark`.
    Begun {
        /// The new token.
        token: String,
        /// The user's name.
        user: String,
        /// See [`v3::auth::User::mark`].
        mark: u64,
    },
    /// All tokens are invalid, because authentication was disabled.
    AllEnded,
}
