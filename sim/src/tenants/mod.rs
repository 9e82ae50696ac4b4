//! Tenants: clients of v3's services `Auth`, `Lock`, `Election` and `Snapshot`, whose next call
//! depends on their last answer.
//!
//! A tenth of the host worlds has [`users`] and another tenth [`contenders`]; in both somebody takes
//! snapshots. Here is what they ask and can be told; `check::services` judges it.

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

/// What a tenant calls.
#[derive(Clone, Debug)]
pub(crate) enum Ask {
    /// Something about keys or a lease.
    Store(Request),
    /// The keys of a lease.
    LeaseKeys(LeaseId),
    /// What happens there from now on.
    Watch(Interval),
    /// A change of users or roles, with the password that it sets, if any.
    Change(Change, String),
    LogIn {
        user: &'static str,
        password: String,
    },
    Snapshot,
    Lock(Contender),
    /// A write on the condition that his key is still there.
    Fenced(Contender),
    Unlock(Contender),
    Campaign(Contender),
    /// With the revision that he was elected with, and a new value.
    Proclaim(Contender, i64, Bytes),
    Resign(Contender, i64),
    Leader(&'static str),
    Observe(&'static str),
}

/// An answer, or one message of a stream. Timeouts and their like tell nothing, and are none.
#[derive(Debug)]
pub(crate) enum Told {
    /// It succeeded; of a watch, that it has begun.
    Done,
    /// It succeeded, as of this revision. Of a watch: events up to there. Of a campaign: the revision
    /// of the leader's key.
    At(i64),
    Answer(Answer),
    /// None if there is no such lease.
    Keys(Option<Vec<Bytes>>),
    Token(String),
    /// Who leads, as of this revision.
    Leader(i64, Record),
    /// The contender's key has gone; or nobody leads.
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

    /// Those of a seed that ends in 1 or 5. They take the place of most other clients, and get time
    /// to settle in.
    pub(crate) fn of(seed: u64, swarm: &mut Swarm) -> Option<Self> {
        let chance = Chance::new(seed ^ 0x7465_6e61_6e74_7321);
        let tenants = match seed % 10 {
            _ if !swarm.has(Part::Tenants) => return None,
            1 => {
                // The operator speaks v2, which changes no members while v3's users count.
                swarm.faults.remove(&Fault::Membership);
                swarm.spares = 0;
                Self::Users(users::Users::new(chance))
            }
            5 => Self::Contenders(contenders::Contenders::new(chance)),
            _ => return None,
        };
        swarm.clients = 1;
        // Freeing space would take a token, and would delete the locks.
        swarm.knobs.quota_bytes = None;
        swarm.think_max = swarm.think_max.max(Duration::from_millis(40));
        swarm.trouble += Duration::from_secs(3);
        Some(tenants)
    }

    /// Whether members are to sign tokens, instead of remembering them.
    pub(crate) fn have_signed_tokens(&self) -> bool {
        matches!(self, Self::Users(users) if users.have_signed_tokens)
    }

    /// A tenant's next call and the token that he shows with it; none if he waits a little more.
    pub(crate) fn ask(&mut self, tenant: usize) -> Option<(Ask, Option<String>)> {
        match self {
            Self::Users(users) => users.ask(tenant),
            Self::Contenders(contenders) => contenders.ask(tenant).map(|ask| (ask, None)),
        }
    }

    /// He is told something.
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
