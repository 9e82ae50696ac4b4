//! Builds the inputs of the bootstrap [`procedures`] from a member's `--initial-*` flags, and runs them.

use std::time::Duration;

use quorra_net::host::Listener;
use quorra_net::procedures::start::{Identify, Probes, Promotion};
use quorra_net::procedures::{self, Newcomer, Running, Trust};

use super::initial_cluster::InitialCluster;
use super::running;
use crate::bootstrap::replacement::Sockets;
use crate::flags::{Config, InitialState, peer_secret};
use crate::reactor::network::MemberTls;
use crate::reactor::{EarlyProbes, Listening};
use crate::system::entropy::Entropy;
use crate::system::threads;
use crate::transport::grpc::{Dialer, Failover, Settings};
use crate::transport::tls::ClientTls;
use crate::transport::urls;
use crate::util::password_file;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The inputs of the bootstrap procedures: the member's settings, and connections to the other members.
pub(crate) struct Procedures {
    cluster: InitialCluster,
    pub(crate) newcomer: Newcomer,
    pub(crate) sockets: Sockets,
}

impl Procedures {
    /// Builds the inputs from the flags. `own` has this member's certificates, with which `--rejoin-wiped`
    /// connects to the other members' client ports.
    pub(crate) fn new(
        config: &Config,
        peer_tls: Option<&ClientTls>,
        own: Option<&MemberTls>,
    ) -> Result<Self, String> {
        let joins = own.is_some() && config.histories.join.is_some();
        let cluster = match joins {
            // With `--join-history`, the flags need no member list: the cluster to join supplies it.
            true => InitialCluster::default(),
            false => super::initial_cluster(config)?,
        };
        let mut newcomer = Newcomer::default();
        newcomer.name.clone_from(&config.name);
        newcomer.peer_urls = urls::strings(&config.advertise_peer_urls);
        newcomer.peer_urls.sort();
        newcomer.initial_cluster = cluster.by_name();
        newcomer.token.clone_from(&config.token);
        newcomer.is_existing = config.initial_state == InitialState::Existing;
        newcomer.requires_all_members = config.bootstrap_requires_all_members;
        let (mut tls, mut user) = (None, None);
        if let Some(own) = own.filter(|_| config.rejoin_wiped || joins) {
            newcomer.rejoin_wiped = true;
            newcomer.trust = trust(config, own)?;
            tls = own.as_client()?;
            user = password(config)?.map(|password| ("root".into(), password));
        }
        let sockets = sockets(config, peer_tls, tls, user);
        Ok(Self { cluster, newcomer, sockets })
    }

    /// Checks the flags, in etcd's order.
    pub(crate) fn check(&mut self, config: &Config) -> Result<Identify, String> {
        let (cluster, newcomer) = (&self.cluster, &mut self.newcomer);
        let listed = urls::strings(cluster.urls_of(&config.name)?);
        if !newcomer.is_existing || newcomer.rejoin_wiped {
            cluster.check_advertised(&config.name, &config.advertise_peer_urls)?;
        }
        cluster.check_unique()?;
        let members = cluster.members(&config.token)?;
        // The advertised URLs may spell the same addresses differently.
        newcomer.peer_urls = listed;
        let name = config.name.clone();
        Ok(Box::new(move |running: &Running| {
            let matched = running::match_members(running, &members)
                .map_err(|reason| format!("error validating peerURLs {running}: {reason}"))?;
            let own = matched.iter().find(|member| member.name == name);
            Ok(own.expect("each member of the list was matched, this one among them").id)
        }))
    }

    /// Like `new`, for the checks before a restore. They contact only peer ports, so need no client
    /// credentials.
    pub(super) fn before_restore(
        config: &Config,
        peer_tls: Option<&ClientTls>,
    ) -> Result<Self, String> {
        let mut this = Self::new(config, peer_tls, None)?;
        this.newcomer.peer_urls = urls::strings(this.cluster.urls_of(&config.name)?);
        this.newcomer.rejoin_wiped = config.rejoin_wiped;
        Ok(this)
    }

    /// Runs [`procedures::may_restore_if_new`], and tells the peers meanwhile that this member is empty.
    pub(super) fn may_restore(self, config: &Config, own: &MemberTls) -> Result<bool, String> {
        let decide = procedures::may_restore_if_new(&self.sockets, &self.newcomer);
        answering(config, own, None, Probes::of_newcomer(&self.newcomer), decide)
    }

    /// Requests this member's promotion from a background thread, until the member is a voter.
    pub(super) fn promote_later(self, promotion: Promotion) -> std::io::Result<()> {
        let promote = move || {
            let promoted = run(threads::unless_ended(promotion.run(&self.sockets, self.newcomer)));
            if let Err(error) = promoted {
                log::warn!("cannot complete the rejoin: {error}");
            }
        };
        threads::spawn("rejoin", promote)
    }
}

/// Builds the client for requests to other members. `peer_tls` is for their peer ports, and `tls` and `user`
/// are for their client ports.
pub(crate) fn sockets(
    config: &Config,
    peer_tls: Option<&ClientTls>,
    tls: Option<ClientTls>,
    user: Option<(String, String)>,
) -> Sockets {
    let dialer = Dialer {
        tls,
        timeout: TIMEOUT,
        keepalive_time: 2 * TIMEOUT,
        keepalive_timeout: TIMEOUT,
        message_bytes_max: 16 << 20,
    };
    let (command_timeout, request_bytes_max, debug) = (TIMEOUT, 1 << 20, false);
    let settings = Settings { dialer, command_timeout, request_bytes_max, user, debug };
    let client = Failover::new(Vec::new(), settings, None);
    Sockets::new(client, config.local_address, peer_tls.cloned())
}

/// Answers health probes while `procedure` runs. If `open` is `None`, it opens the peer and metrics listeners
/// for that time. The client ports then stay closed, so that clients fail over at once.
pub(crate) fn answering<T>(
    config: &Config,
    own: &MemberTls,
    open: Option<&mut [Listening]>,
    probes: Probes,
    procedure: impl Future<Output = T>,
) -> Result<T, String> {
    let mut temporary = Vec::new();
    if open.is_none() {
        temporary = own.listen(config, Listener::Peer)?;
        temporary.extend(own.listen(config, Listener::Metrics)?);
    }
    let listeners = open.unwrap_or(&mut temporary);
    let is_served = |it: &&mut Listening| matches!(it.kind(), Listener::Peer | Listener::Metrics);
    let early = match probes.serves_peers {
        true => EarlyProbes::serving(listeners.iter_mut().filter(is_served), probes.members),
        false => EarlyProbes::new(listeners),
    };
    early.during(probes.reason, || run(procedure))?
}

/// Runs a procedure on a runtime of its own, whose descriptors are closed afterwards.
pub(crate) fn run<T>(procedure: impl Future<Output = T>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    Ok(runtime.map_err(|error| format!("a system call failed: {error}"))?.block_on(procedure))
}

fn password(config: &Config) -> Result<Option<String>, String> {
    let password = config.security.rejoin_password_file.as_ref().map(|path| {
        password_file::read(path)
            .map_err(|error| format!("--rejoin-password-file {}: {error}", path.display()))
    });
    password.transpose()
}

fn trust(config: &Config, tls: &MemberTls) -> Result<Trust, String> {
    let (clients, peers) = (&tls.sides[0], &tls.sides[1]);
    let mut trust = Trust::default();
    trust.peer_key = peer_secret::given(config)?;
    trust.nonce = Entropy::open().and_then(|mut it| it.seed()).map_err(|it| it.to_string())?;
    trust.verifies_peers = !peers.self_signed;
    trust.has_peer_certificate = !peers.is_empty();
    trust.has_client_ca = clients.trusted_ca_file.is_some() && !clients.self_signed;
    trust.requires_client_tls = config.advertise_client_urls.iter().all(|it| it.scheme.is_secure());
    trust.has_password = config.security.rejoin_password_file.is_some();
    Ok(trust)
}
