//! Runs the membership procedures of [`quorra_net::procedures`] over sockets.

mod sockets;

use std::fmt;

use quorra_net::procedures;
pub use quorra_net::procedures::{Plan, Step};
use quorra_net::proto::Member;

pub use self::sockets::Sockets;
pub(crate) use self::sockets::ask_peers;
use crate::transport::grpc::{Failover, wait};

/// Why the replacement of a member has failed.
#[derive(Debug)]
pub enum Error {
    /// No endpoint gave a linearizable member list, and nothing was changed.
    NoQuorum(String),
    /// Anything else.
    Failed(String),
}

impl From<procedures::Error> for Error {
    fn from(error: procedures::Error) -> Self {
        match error {
            procedures::Error::NoQuorum(reason) => Self::NoQuorum(reason),
            other => Self::Failed(other.to_string()),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoQuorum(reason) => procedures::Error::NoQuorum(reason.clone()).fmt(f),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

/// The members of a cluster at one moment.
#[derive(Debug)]
pub struct Survey {
    /// The cluster's ID.
    pub cluster: u64,
    /// From a linearizable read.
    pub members: Vec<Member>,
    /// The IDs of the members for which `is_up` is true.
    up: Vec<u64>,
}

impl Survey {
    /// Asks the cluster.
    ///
    /// # Errors
    /// If it has no quorum, or refuses.
    pub fn take(client: &Failover) -> Result<Self, Error> {
        let sockets = Sockets::of_client(client);
        let procedures::Survey { cluster, members, up, .. } = wait(sockets.cluster().survey())?;
        Ok(Self { cluster, members, up })
    }

    /// Whether `member` is connected to the leader, or to the member that served the survey. Whether the
    /// caller can reach it does not matter.
    #[must_use]
    pub fn is_up(&self, member: &Member) -> bool {
        self.up.contains(&member.id)
    }
}

/// Carries out one step, and returns the members after it. See [`procedures::Cluster::perform`].
///
/// # Errors
/// If the cluster refuses the step, or stays unable to accept it.
pub fn perform(client: &Failover, plan: &Plan, step: Step) -> Result<Vec<Member>, Error> {
    Ok(wait(Sockets::of_client(client).cluster().perform(plan, step))?)
}
