//! Runs [`procedures::first_start`] and [`procedures::promote`] for a member's flags.

use std::time::Duration;

use quorra_core::history::HistoryId;
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::Bootstrap;
use quorra_net::host::Listener;
use quorra_net::procedures::{self, Newcomer, Running, Trust, empty_answer};

use super::initial_cluster::InitialCluster;
use super::running;
use crate::entropy::Entropy;
use crate::flags::{Config, InitialState};
use crate::grpc::{Dialer, Failover, Settings};
use crate::network::MemberTls;
use crate::reactor::EarlyProbes;
use crate::replacement::Sockets;
use crate::threads;
use crate::tls::ClientTls;
use crate::urls;
use crate::{password_file, peer_secret};

const TIMEOUT: Duration = Duration::from_secs(5);

/// A member's flags as the procedures take them, and its ways to the other members.
pub(super) struct Procedures {
    cluster: InitialCluster,
    newcomer: Newcomer,
    sockets: Sockets,
}

impl Procedures {
    /// `own` has the certificates with which `--rejoin-wiped` reaches client ports.
    pub(super) fn new(
        config: &Config,
        peer_tls: Option<&ClientTls>,
        own: Option<&MemberTls>,
    ) -> Result<Self, String> {
        let joins = own.is_some() && config.histories.join.is_some();
        let cluster = match joins {
            // The flags may have no member list, and that of the history takes its place.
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

    /// Checks the flags, in etcd's order. Then it asks the other members until it is clear what this one
    /// starts as.
    pub(super) fn first_start(
        mut self,
        config: &Config,
        peer_tls: Option<&ClientTls>,
        own: Option<&MemberTls>,
    ) -> Result<Bootstrap, String> {
        let (cluster, newcomer) = (&self.cluster, &mut self.newcomer);
        let listed = urls::strings(cluster.urls_of(&config.name)?);
        if !newcomer.is_existing || newcomer.rejoin_wiped {
            cluster.check_advertised(&config.name, &config.advertise_peer_urls)?;
        }
        cluster.check_unique()?;
        let members = cluster.members(&config.token)?;
        // The advertised URLs may spell the same addresses differently.
        newcomer.peer_urls = listed;
        let identify = |running: &Running| {
            let matched = running::match_members(running, &members)
                .map_err(|reason| format!("error validating peerURLs {running}: {reason}"))?;
            let own = matched.iter().find(|member| member.name == config.name);
            Ok(own.expect("each member of the list was matched, this one among them").id)
        };
        let newcomer = &*newcomer;
        let decide = || {
            let first = run(procedures::first_start(&self.sockets, newcomer, identify))?;
            first.map_err(|error| error.to_string())
        };
        let first = match own.filter(|_| newcomer.rejoin_wiped || newcomer.requires_all_members) {
            Some(own) => answering(config, own, newcomer, decide)?,
            None => decide()?,
        };
        let others = cluster.others(&config.name);
        if first.members.is_empty() && running::is_etcds(&others, config.local_address, peer_tls) {
            let text = "incompatible with current running cluster: its members run etcd, and etcd and \
                        Quorra members cannot be in one cluster. To migrate, restore a snapshot on all \
                        members";
            return Err(text.into());
        }
        Ok(first)
    }

    /// The first start of a member with `--join-history`.
    pub(super) fn join(
        mut self,
        config: &Config,
        own: &MemberTls,
        id: HistoryId,
    ) -> Result<Bootstrap, String> {
        self.newcomer.is_existing = true;
        let (sockets, urls) = (&self.sockets, super::histories::contacts(config));
        let join = || run(procedures::join_history(sockets, &self.newcomer, id, &urls));
        answering(config, own, &self.newcomer, join)?.map_err(|error| error.to_string())
    }

    /// Runs [`procedures::may_restore`].
    pub(super) fn may_restore(mut self, config: &Config, own: &MemberTls) -> Result<bool, String> {
        self.newcomer.peer_urls = urls::strings(self.cluster.urls_of(&config.name)?);
        let decide = || run(procedures::may_restore(&self.sockets, &self.newcomer));
        answering(config, own, &self.newcomer, decide)
    }

    /// Asks for this member's promotion in the background, until it votes. `joined` is the history of
    /// `--join-history`, and where to find it.
    pub(super) fn promote_later(
        self,
        cluster: ClusterId,
        id: MemberId,
        joined: Option<(HistoryId, Vec<String>)>,
    ) -> std::io::Result<()> {
        let promote = move || {
            let Self { sockets, mut newcomer, .. } = self;
            let promoted = run(threads::unless_ended(async {
                if let Some((history, urls)) = joined {
                    newcomer = newcomer.rejoining(&sockets, history, &urls).await;
                }
                procedures::promote(&sockets, &newcomer, cluster, id).await;
            }));
            if let Err(error) = promoted {
                log::warn!("cannot complete the rejoin: {error}");
            }
        };
        threads::spawn("rejoin", promote)
    }
}

/// `tls` and `user` are for client ports.
pub(super) fn sockets(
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

/// Tells peers that this member is empty, and answers liveness probes, while `decide` runs.
fn answering<T>(
    config: &Config,
    own: &MemberTls,
    newcomer: &Newcomer,
    decide: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    // Client ports stay closed, so that clients fail over at once.
    let mut listeners = own.listen(config, Listener::Peer)?;
    listeners.extend(own.listen(config, Listener::Metrics)?);
    let Bootstrap { cluster, member, .. } = newcomer.intended();
    let empty = (!newcomer.is_existing).then(|| empty_answer(cluster, member));
    EarlyProbes::serving(&mut listeners, empty)
        .during("this member has no data, and waits for the other members", decide)?
}

/// Runs a procedure on a runtime of its own, whose descriptors are closed afterwards.
pub(super) fn run<T>(procedure: impl Future<Output = T>) -> Result<T, String> {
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
