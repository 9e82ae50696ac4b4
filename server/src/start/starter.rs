//! Runs the [start procedure](start) on real files and sockets.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use quorra_core::disk::DiskRead;
use quorra_core::identity::Incarnation;
use quorra_core::replica::{Bootstrap, Options, Recovery, Replica};
use quorra_core::time::Now;
use quorra_core::wal::Found;
use quorra_net::host::Listener;
use quorra_net::procedures::start::{
    self, Directory, Flags, Initial, Probes, Process, RecordFiles, Refusal, Started, Step,
};
use quorra_net::procedures::{CopyCheck, ForcedCopy, Level};

use super::former_peers::FormerPeers;
use super::{StartError, notices};
use crate::bootstrap::replacement::Sockets;
use crate::bootstrap::{self, Procedures, Start};
use crate::flags::{Config, replica_options};
use crate::reactor::Listening;
use crate::reactor::network::MemberTls;
use crate::start::operations::Operations;
use crate::start::recovery::Loading;
use crate::storage::data_dir::{DataDir, DataDirError, shell_word};
use crate::system::clock::Clock;
use crate::system::entropy::Entropy;
use crate::transport::urls::{self, Url};

/// Why a start gives no member.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoMember {
    #[error(transparent)]
    Failed(StartError),
    /// Discovery found that the cluster is already full, so the process becomes a proxy for these peers.
    #[error("the discovered cluster is full")]
    Proxy(Vec<Url>),
}

impl<E: Into<StartError>> From<E> for NoMember {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// The state of startup, until the member is running.
pub(super) struct Starter<'a> {
    config: &'a Config,
    tls: &'a MemberTls,
    operations: &'a Operations<'a>,
    loading: Loading,
    clock: Clock,
    /// Empty until they are opened.
    listeners: Vec<Listening>,
    /// The other members' peer URLs from the `--initial-*` flags. `None` until `initial` has read them.
    initial_peers: Option<Vec<String>>,
}

impl<'a> Starter<'a> {
    pub(super) fn new(
        config: &'a Config,
        tls: &'a MemberTls,
        operations: &'a Operations<'a>,
        loading: Loading,
        clock: Clock,
    ) -> Self {
        Self { config, tls, operations, loading, clock, listeners: Vec::new(), initial_peers: None }
    }

    pub(super) fn run(
        mut self,
        data_dir: DataDir,
    ) -> Result<(Started, DataDir, Vec<Listening>), NoMember> {
        let (config, flags) = (self.config, flags(self.config));
        let mut directory = Locked { config, data_dir: Some(data_dir) };
        let polled = pin!(start::start(&mut self, &mut directory, &flags))
            .poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(result) = polled else { unreachable!("each wait blocks this thread") };
        match result {
            Ok(started) => Ok((started, directory.data_dir.expect("it is locked"), self.listeners)),
            Err(Refusal::Driver(error)) => Err(error),
            Err(Refusal::NotAccepted(error)) => {
                Err(bootstrap::advising(config, error.to_string()).into())
            }
            Err(it @ (Refusal::IncompleteRestore(_) | Refusal::DamagedVerdict { .. })) => {
                Err(DataDirError::Conflict(it.to_string()).into())
            }
            Err(refusal) => Err(refusal.to_string().into()),
        }
    }

    /// The listeners that are open so far.
    pub(super) fn listeners(&mut self) -> &mut [Listening] {
        &mut self.listeners
    }

    /// Opens all listeners. Peer ports come first, because a conflict there best reveals a member started
    /// twice.
    pub(super) fn listen(&mut self) -> Result<(), String> {
        let kinds = match self.config.listen_http_urls.is_empty() {
            _ if !self.listeners.is_empty() => return Ok(()),
            true => &[Listener::Peer, Listener::Client, Listener::Metrics][..],
            false => &[Listener::Peer, Listener::Rpc, Listener::Http, Listener::Metrics],
        };
        for kind in kinds {
            self.listeners.extend(self.tls.listen(self.config, *kind)?);
        }
        Ok(())
    }
}

fn flags(config: &Config) -> Flags {
    let mut flags = Flags::default();
    flags.peer_urls = urls::strings(&config.advertise_peer_urls);
    flags.force_new_cluster = config.force_new_cluster;
    flags.join = config.histories.join.map(|history| (history, bootstrap::contacts(config)));
    flags.overrule = config.histories.overrule;
    flags.rejoin_wiped = config.rejoin_wiped;
    flags.requires_all_members = config.bootstrap_requires_all_members;
    flags.has_backup = config.backup.is_some();
    flags
}

impl Process<Locked<'_>> for Starter<'_> {
    type Environment = Sockets;
    type Error = NoMember;

    fn now(&self) -> Now {
        self.clock.now()
    }

    fn random(&mut self) -> Result<u64, NoMember> {
        Ok(Entropy::open().and_then(|mut it| it.seed()).map_err(|it| it.to_string())?)
    }

    fn log(&self, level: Level, text: &str) {
        log::log!(if level == Level::Info { log::Level::Info } else { log::Level::Warn }, "{text}");
    }

    fn options(&self, first: Option<&Bootstrap>, incarnation: Incarnation, seed: u64) -> Options {
        replica_options(self.config, first, incarnation, seed)
    }

    fn initial(&mut self) -> Result<Initial<Sockets>, NoMember> {
        let (config, joins) = (self.config, self.config.histories.join.is_some());
        notices::warn_of_unused_directory(config);
        match if joins { None } else { bootstrap::discover(config)? } {
            Some(Start::Member(first)) => return Ok(Initial::Discovered(first)),
            Some(Start::Proxy(peers)) => return Err(NoMember::Proxy(peers)),
            None => {}
        }
        let mut listed = Procedures::new(config, self.tls.dialing.as_ref(), Some(self.tls))?;
        let identify = (!joins).then(|| listed.check(config)).transpose();
        let identify = identify.map_err(|reason| bootstrap::advising(config, reason))?;
        self.initial_peers = Some(listed.newcomer.peers());
        Ok(Initial::Listed(listed.sockets, Box::new(listed.newcomer), identify))
    }

    fn peers(&self) -> Sockets {
        bootstrap::sockets(self.config, self.tls.dialing.as_ref(), None, None)
    }

    async fn wait<T>(
        &mut self,
        probes: Option<Probes>,
        work: impl Future<Output = T>,
    ) -> Result<T, NoMember> {
        let Some(probes) = probes else { return Ok(bootstrap::run(work)?) };
        // A member with data opens its ports now and keeps them open, so that peers do not conclude that it
        // is down.
        if self.initial_peers.is_none() {
            self.listen()?;
        }
        let open = Some(&mut self.listeners[..]).filter(|it| !it.is_empty());
        // Other work may load data, and needs the memory guard.
        let waits_for_peers = probes.serves_peers;
        let wait = || bootstrap::answering(self.config, self.tls, open, probes, work);
        Ok(if waits_for_peers { self.loading.suspended(wait)? } else { wait() }?)
    }

    fn check_copy_of_etcd(&mut self, copy: &ForcedCopy) -> Result<CopyCheck, NoMember> {
        self.listen()?;
        let survey = copy.survey(urls::strings(&self.config.advertise_peer_urls));
        let peers =
            FormerPeers::new(&copy.original, survey, self.config, self.tls, Duration::ZERO)?;
        Ok(peers.check_copy(copy, &mut self.listeners)?)
    }

    fn prepare(&mut self, first: Option<&Bootstrap>, found: &[Found]) -> Result<(), NoMember> {
        let peers = self.initial_peers.as_deref().unwrap_or_default();
        match first {
            Some(first) => {
                bootstrap::check_not_etcd(self.config, first, peers, self.tls.dialing.as_ref())?;
            }
            None => notices::log_existing_data(self.config),
        }
        self.operations.preflight(first)?;
        self.loading.expect(found);
        self.listen()?;
        notices::log_listeners(self.config);
        Ok(())
    }

    async fn recover(
        &mut self,
        directory: &mut Locked<'_>,
        _: Step,
        recovery: Recovery,
    ) -> Result<Box<Replica>, NoMember> {
        let replica = self.loading.recover(recovery, directory.get(), &mut self.listeners)?;
        directory.get().establish()?;
        Ok(Box::new(replica))
    }
}

/// The locked data directory. `move_aside` (for `--join-history`) moves the member's files away, and locks it
/// anew.
pub(super) struct Locked<'a> {
    config: &'a Config,
    data_dir: Option<DataDir>,
}

impl Locked<'_> {
    fn get(&self) -> &DataDir {
        self.data_dir.as_ref().expect("a start ends when it loses the lock")
    }
}

impl Directory for Locked<'_> {
    type Error = DataDirError;

    fn records(&self) -> impl RecordFiles<Error = DataDirError> {
        self.get().record_files()
    }

    fn list(&mut self) -> Result<Vec<Found>, DataDirError> {
        self.get().found()
    }

    fn read(&self, wanted: DiskRead) -> Option<Bytes> {
        self.get().read(wanted).ok()
    }

    fn move_aside(&mut self) -> Result<String, DataDirError> {
        let aside = self.data_dir.take().expect("it is locked").leave_history()?;
        self.data_dir = Some(DataDir::lock(&self.config.data_dir, self.config.wal_dir.as_deref())?);
        Ok(shell_word(&aside))
    }
}
