//! Runs the procedures by which a member with data leaves its history: `--force-new-cluster` and
//! `--join-history`.

use std::fmt;

use quorra_core::history::HistoryId;
use quorra_core::identity::Incarnation;
use quorra_core::replica::Former;
use quorra_net::arbitration::Record;
use quorra_net::host::Listener;
use quorra_net::procedures::{self, ForcedStart};

use super::newcomer::{run, sockets};
use crate::clock::Clock;
use crate::data_dir::{DataDir, DataDirError, shell_word};
use crate::entropy::Entropy;
use crate::flags::Config;
use crate::network::MemberTls;
use crate::reactor::{EarlyProbes, Listening};
use crate::{start, urls};

/// Why the member does not start.
#[derive(Debug)]
pub(crate) enum Error {
    Directory(DataDirError),
    /// A thread, a runtime or random bytes are not available.
    System(String),
    /// No member of this history serves at these URLs.
    NotFound(HistoryId, Vec<String>),
}

impl From<DataDirError> for Error {
    fn from(error: DataDirError) -> Self {
        Self::Directory(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(error) => error.fmt(f),
            Self::System(reason) => f.write_str(reason),
            Self::NotFound(id, urls) => write!(
                f,
                "no member of history {id} serves at [{}], so nothing was changed. Start one, or start \
                 without --join-history and take its value from \"quorractl doctor\"",
                urls.join(", ")
            ),
        }
    }
}

/// Whether `--force-new-cluster` begins a new history in this start.
pub(crate) fn may_force(
    config: &Config,
    tls: &MemberTls,
    data_dir: &DataDir,
    record: &Record,
    listeners: &mut [Listening],
) -> Result<bool, Error> {
    let options = start::replica_options(config, None, Incarnation(u64::MAX), 0);
    let found = data_dir.paths().list()?;
    let read = || Former::read(&options, &found, Clock::start().now(), |it| data_dir.read(it).ok());
    let reason = "this member checks whether --force-new-cluster is needed";
    let former = EarlyProbes::new(listeners).during(reason, read).map_err(Error::System)?;
    // The recovery is going to fail, and to say why.
    let Some(former) = former else { return Ok(true) };
    let nonce =
        Entropy::open().and_then(|mut it| it.seed()).map_err(|it| Error::System(it.to_string()))?;
    let start =
        ForcedStart::new(former, record.clone(), urls::strings(&config.advertise_peer_urls), nonce);
    let sockets = sockets(config, tls.dialing.as_ref(), None, None);
    let served =
        listeners.iter_mut().filter(|it| matches!(it.kind(), Listener::Peer | Listener::Metrics));
    let probes = EarlyProbes::serving(served, Some(start.answer()));
    probes.during(reason, || run(start.may_force(&sockets))).flatten().map_err(Error::System)
}

/// With `--join-history`, moves the data of a member that has yielded aside, so that it starts empty.
pub(crate) fn leave_history(
    config: &Config,
    tls: &MemberTls,
    data_dir: DataDir,
) -> Result<DataDir, Error> {
    let Some(id) = config.histories.join else { return Ok(data_dir) };
    let record = data_dir.history_record()?;
    if !record.may_leave_for(id) {
        if record.history().is_some_and(|own| own != id) {
            log::warn!("--join-history is ignored, because this member's history has not yielded");
        }
        return Ok(data_dir);
    }
    let (sockets, urls) = (sockets(config, tls.dialing.as_ref(), None, None), contacts(config));
    let members = run(procedures::find_history(&sockets, id, &urls)).map_err(Error::System)?;
    members.ok_or(Error::NotFound(id, urls))?;
    let aside = shell_word(&data_dir.leave_history()?);
    log::warn!(
        "this member joins history {id}. Its old data stays in {aside} until you delete it. To export \
         that, run: quorractl snapshot save --data-dir {aside} yielded.db"
    );
    Ok(DataDir::lock(&config.data_dir, config.wal_dir.as_deref())?)
}

/// The peer URLs at which `--join-history` looks for its history.
pub(super) fn contacts(config: &Config) -> Vec<String> {
    let listed =
        super::initial_cluster(config).map(|it| it.others(&config.name)).unwrap_or_default();
    config.histories.join_at.iter().chain(&listed).map(ToString::to_string).collect()
}
