//! What differs between the start of the binary and that of an embedded member.

use std::io;
use std::sync::Arc;

use crate::flags::Config;
use crate::reactor::{Ended, Remote, Waiter};
use crate::start::proxy;
use crate::storage::data_dir::DataDirError;
use crate::system::descriptors;
use crate::system::signals::Early;
use crate::transport::urls::Url;

#[derive(Clone, Copy)]
pub(crate) enum Context<'a> {
    /// The member owns its process.
    Process(&'a Early),
    /// The member must change nothing that belongs to the whole process.
    Embedded(&'a Arc<Remote>),
}

/// Why a member did not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(
        "a v2 proxy cannot be embedded, but --proxy, the data directory or a full discovered cluster \
         asks for one. Run the quorra binary instead"
    )]
    Proxy,
    #[error(transparent)]
    FormerPeers(#[from] super::former_peers::Conflict),
    #[error("{0}")]
    Other(String),
}

impl From<String> for StartError {
    fn from(reason: String) -> Self {
        Self::Other(reason)
    }
}

impl From<io::Error> for StartError {
    fn from(error: io::Error) -> Self {
        Self::Other(format!("a system call failed: {error}"))
    }
}

impl Context<'_> {
    pub(super) fn may_exit(self) -> bool {
        matches!(self, Self::Process(_))
    }

    pub(super) fn descriptor_limit(self) -> u64 {
        match self {
            Self::Process(_) => descriptors::raise_limit(),
            Self::Embedded(_) => descriptors::limit(),
        }
    }

    pub(super) fn waiter(self) -> io::Result<Waiter> {
        match self {
            Self::Process(signals) => Waiter::new().inspect(|_| signals.end()),
            Self::Embedded(remote) => Waiter::embedded(remote),
        }
    }

    /// Runs a proxy for these peers, or else for those that the flags name.
    pub(super) fn proxy(
        self,
        config: &Config,
        peers: Option<Vec<Url>>,
    ) -> Result<Ended, StartError> {
        let Self::Process(signals) = self else { return Err(StartError::Proxy) };
        let peers = || peers.map_or_else(|| crate::bootstrap::peer_urls(config), Ok);
        Ok(proxy::run(config, signals, peers)?)
    }
}
