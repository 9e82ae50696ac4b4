//! Tenants: stateful clients of v3's `Auth`, `Lock`, `Election` and `Snapshot` calls, whose next
//! request depends on their last response.
//!
//! A tenth of the host workload's seeds has [`users`] and another tenth [`contenders`]; both also download
//! snapshots. This module defines their requests and responses, and `check::services` checks them.

mod contenders;
mod users;

use std::time::Duration;

use bytes::Bytes;
use quorra_core::replica::{Job, JobResult, Password, Request};
use quorra_core::store::v2::auth::PasswordHash;
use quorra_core::store::v3::auth::Change;
use quorra_core::store::v3::{Answer, Error, Interval, LeaseId, Record};

use crate::chance::Chance;
use crate::describe::{Describe, shortened};
use crate::faults::{Fault, Part, Swarm};
use crate::model::contest::Contender;
use crate::restored::Restored;

/// A tenant's request.
#[derive(Clone, Debug)]
pub(crate) enum Ask {
    /// A KV or lease request.
    Store(Request),
    /// The keys of a lease.
    LeaseKeys(LeaseId),
    /// A watch of these keys, from the current revision on.
    Watch(Interval),
    /// A change of users or roles, with the password that it sets, if any.
    Change(Change, String),
    LogIn {
        user: &'static str,
        password: String,
    },
    Snapshot,
    Lock(Contender),
    /// A write that only succeeds if the contender's lock key still exists.
    Fenced(Contender),
    Unlock(Contender),
    Campaign(Contender),
    /// Holds the revision of the contender's leader key, and the new value.
    Proclaim(Contender, i64, Bytes),
    Resign(Contender, i64),
    Leader(&'static str),
    Observe(&'static str),
}

/// A response, or one message of a stream. Timeouts and similar errors leave the outcome unknown, and
/// are not represented.
#[derive(Debug)]
pub(crate) enum Told {
    /// The request succeeded, or the watch was created.
    Done,
    /// The request succeeded at this revision. For a watch, it is that of the last event; for a
    /// campaign, that of the leader key.
    At(i64),
    Answer(Answer),
    /// The keys attached to a lease, or `None` if it does not exist.
    Keys(Option<Vec<Bytes>>),
    Token(String),
    /// The response's revision, and the election's leader key.
    Leader(i64, Record),
    /// The contender's key no longer exists, or the election has no leader.
    Gone,
    Restored(Box<Restored>),
    Refused(Error),
}

/// What simulated members hash a password to.
pub(crate) fn hash(password: &str) -> PasswordHash {
    match Job::HashPassword(Password(password.to_owned().into())).simulated() {
        JobResult::Hashed(hash) => hash,
        other => unreachable!("{other:?} is no hash"),
    }
}

/// The tenants of a world, each known by a number below [`Self::COUNT`].
#[derive(Debug)]
pub(crate) enum Tenants {
    Users(users::Users),
    Contenders(contenders::Contenders),
}

impl Tenants {
    pub(crate) const COUNT: usize = 8;

    /// Creates the tenants for a seed that ends in 1 or 5. They replace most other clients, and the
    /// fault phase is extended to leave time for their setup.
    pub(crate) fn of(seed: u64, swarm: &mut Swarm) -> Option<Self> {
        let chance = Chance::new(seed ^ 0x7465_6e61_6e74_7321);
        let tenants = match seed % 10 {
            _ if !swarm.has(Part::Tenants) => return None,
            1 => {
                // The operator uses v2, which cannot change the membership while v3 auth is enabled.
                swarm.faults.remove(&Fault::Membership);
                swarm.spares = 0;
                Self::Users(users::Users::new(chance))
            }
            5 => Self::Contenders(contenders::Contenders::new(chance)),
            _ => return None,
        };
        swarm.clients = 1;
        // No quota: the client that would free space has no auth token, and would delete the lock keys.
        swarm.knobs.quota_bytes = None;
        swarm.think_max = swarm.think_max.max(Duration::from_millis(40));
        swarm.trouble += Duration::from_secs(3);
        Some(tenants)
    }

    /// Whether members issue JWTs instead of simple tokens.
    pub(crate) fn have_signed_tokens(&self) -> bool {
        matches!(self, Self::Users(users) if users.have_signed_tokens)
    }

    /// A tenant's next request and its auth token, or `None` if the tenant pauses.
    pub(crate) fn ask(&mut self, tenant: usize) -> Option<(Ask, Option<String>)> {
        match self {
            Self::Users(users) => users.ask(tenant),
            Self::Contenders(contenders) => contenders.ask(tenant).map(|ask| (ask, None)),
        }
    }

    /// Updates a tenant's state with a response.
    pub(crate) fn hear(&mut self, tenant: usize, ask: &Ask, told: &Told) {
        match self {
            Self::Users(users) => users.hear(tenant, ask, told),
            Self::Contenders(contenders) => contenders.hear(tenant, ask, told),
        }
    }
}

impl Describe for (&Ask, &Option<String>) {
    fn describe(&self) -> String {
        let asked = match self.0 {
            Ask::Store(request) => request.describe(),
            Ask::Watch(interval) => format!("watch {}", interval.describe()),
            Ask::Change(change, password) if change.user().is_some() => {
                format!("set the password of {} to {password}", change.user().unwrap_or_default())
            }
            Ask::Change(change, _) => shortened(change),
            Ask::LogIn { user, password } => format!("log in as {user} with password {password}"),
            other => shortened(other),
        };
        self.1.iter().fold(asked, |asked, token| format!("{asked}, with token {token}"))
    }
}

impl Describe for Told {
    fn describe(&self) -> String {
        match self {
            Self::Done => "OK".into(),
            Self::At(revision) => format!("OK at revision {revision}"),
            Self::Answer(answer) => answer.describe(),
            Self::Restored(restored) => format!("a snapshot of log index {}", restored.index),
            Self::Refused(error) => format!("error {error:?}"),
            other => shortened(other),
        }
    }
}
