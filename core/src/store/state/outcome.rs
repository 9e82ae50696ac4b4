//! What has come of a command.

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

/// Names a command or read that is worked off in slices. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkId(pub u64);

/// What a command did, or why it did nothing: the same on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Of a v2 write or read.
    V2(Result<Rc<v2::Event>, v2::Error>),
    /// Of a large v2 read: the listing that tells it.
    V2Listing(Box<v2::Listing>),
    /// Of a change of v2 users and roles.
    V2Auth(Result<v2::auth::Changed, v2::auth::ChangeError>),
    /// Of a v3 write.
    V3(Result<v3::Answer, v3::Error>),
    /// Of a change of v3 users and roles, or a login, that was not refused.
    V3Auth(v3::auth::Information),
    /// Of a v3 write that an alarm forbids.
    Alarmed(alarm::Kind),
    /// Of a write before a live import is finished.
    Importing,
    /// Of what operators change of the cluster as a whole.
    Maintenance(Maintenance),
    /// A lease was granted.
    LeaseGranted {
        /// Its name.
        lease: v3::LeaseId,
        /// How long it lives, in seconds.
        ttl: u64,
    },
    /// Of a change of the membership: the members after it.
    Members(Result<Vec<Member>, MembershipError>),
    /// Of what has nothing to say.
    Done,
    /// It took effect, but its answer is still being worked out; see [`super::State::work`].
    Later(WorkId),
}

/// What operators are told of the cluster as a whole. The replica hands it on as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Maintenance {
    /// The alarms that were asked for, or the one that was changed.
    Alarms(Vec<Alarm>),
    /// Whether the way back to the release before was changed, or could be taken.
    Downgrade(Result<(), downgrade::DowngradeError>),
}

impl Outcome {
    /// As etcd counts it.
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

    /// How much of the store its answer quotes, in bytes: few bytes may change a large value, and are told what
    /// it was.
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
    /// Whose command it was; none for an empty entry.
    pub identity: Option<Identity>,
    /// See there.
    pub outcome: Outcome,
    /// The configuration after it, for a configuration entry.
    pub configuration: Option<Configuration>,
    /// How many directories it may have passed or made: a short key can be deep.
    pub directories: usize,
    /// The lease that it has granted or revoked.
    pub lease: Option<v3::LeaseId>,
    /// What etcd calls it, if it is a command of v3's API.
    pub operation: Option<&'static str>,
    /// What it did to those who are logged in.
    pub session: Option<Session>,
    /// The command, if it has changed members, users, roles or alarms, or compacted the history.
    pub administered: Option<Box<Body>>,
}

/// What a command does to those who are logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Session {
    /// A v3 user is known by this token from now on, as long as his password has this mark.
    Begun {
        /// See there.
        token: String,
        /// Who.
        user: String,
        /// See [`v3::auth::User::mark`].
        mark: u64,
    },
    /// Nobody is known any more.
    AllEnded,
}
