//! Determines the cluster membership at the first start of a member without data.
//!
//! All checks run before anything is written, in etcd's order and with etcd's messages. A member that has
//! data ignores its `--initial-*` flags, and at most warns that they differ. Decisions that depend on the
//! other members' responses are made in [`procedures`].

mod discovered;
mod discovery;
mod initial_cluster;
mod newcomer;
pub mod replacement;
mod running;
mod v3_discovery;

use std::time::Duration;

use quorra_core::identity::ClusterId;
use quorra_core::replica::Bootstrap;
use quorra_net::procedures::start::Promotion;
use quorra_net::procedures::{self, RunningCluster};

use crate::flags::{Config, InitialState};
use crate::reactor::network::MemberTls;
use crate::transport::tls::{ClientTls, Settings};
use crate::transport::urls::{self, Url};
use initial_cluster::InitialCluster;
pub(crate) use newcomer::{Procedures, answering, run, sockets};
pub(crate) use running::check_not_etcd;

/// How long peers may take to say which cluster they belong to.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// The outcome of a first start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// A member with this first configuration.
    Member(Bootstrap),
    /// The discovered cluster is full, so run as a v2 proxy for the members at these peer URLs.
    Proxy(Vec<Url>),
}

/// Decides how to start, from the flags and the other members' responses. `tls` is for connecting to them.
pub fn checked(config: &Config, tls: Option<&ClientTls>) -> Result<Start, String> {
    if let Some(start) = discover(config)? {
        return Ok(start);
    }
    let mut listed = Procedures::new(config, tls, None)?;
    let identify = listed.check(config)?;
    let first = run(procedures::first_start(&listed.sockets, &listed.newcomer, identify))?;
    let first = first.map_err(|error| advising(config, error.to_string()))?;
    check_not_etcd(config, &first, &listed.newcomer.peers(), tls).map(|()| Start::Member(first))
}

/// Whether `restore --if-new` may fill this member's empty data directory. With
/// `--bootstrap-requires-all-members` it waits for the other members' answers.
///
/// # Errors
/// If the flags are wrong, or the member's ports are in use.
pub fn may_restore(config: &Config) -> Result<bool, String> {
    if !config.bootstrap_requires_all_members {
        let Some(it) = before_restore(config) else { return Ok(true) };
        return run(procedures::may_restore_if_new(&it.sockets, &it.newcomer));
    }
    check_lists_members(config)?;
    let tls = MemberTls::read(config, &config.data_dir)?;
    Procedures::before_restore(config, tls.dialing.as_ref())?.may_restore(config, &tls)
}

/// Registers with the discovery service, if the flags name one.
pub(crate) fn discover(config: &Config) -> Result<Option<Start>, String> {
    check_lists_members(config)?;
    match (&config.discovery, &config.v3_discovery) {
        (Some(discovery), _) => discovered::at_service(config, discovery).map(Some),
        (None, Some(discovery)) => {
            Ok(Some(Start::Member(v3_discovery::joined(config, discovery)?)))
        }
        (None, None) => Ok(None),
    }
}

/// Adds advice to the error of a first start with `--import-from`.
///
/// Such flags are often copied from an etcd member that joined a running cluster, and then wrongly say
/// `--initial-cluster-state=existing`.
pub(crate) fn advising(config: &Config, reason: String) -> String {
    match config.import.is_some() && config.initial_state != InitialState::New {
        true => reason + ". To begin an import, set --initial-cluster-state=new",
        false => reason,
    }
}

/// The peer URLs at which `--join-history` looks for the cluster to join.
pub(crate) fn contacts(config: &Config) -> Vec<String> {
    let listed = initial_cluster(config).map(|it| it.others(&config.name)).unwrap_or_default();
    config.histories.join_at.iter().chain(&listed).map(ToString::to_string).collect()
}

/// Returns a function that starts a background thread, which requests this member's promotion from learner to
/// voter.
pub(crate) fn promotion(
    config: &Config,
    tls: &MemberTls,
    promotion: Promotion,
) -> Result<impl FnOnce() -> std::io::Result<()> + use<>, String> {
    if config.histories.join.is_none() {
        check_lists_members(config)?;
    }
    let procedures = Procedures::new(config, tls.dialing.as_ref(), Some(tls))?;
    Ok(move || procedures.promote_later(promotion))
}

fn check_lists_members(config: &Config) -> Result<(), String> {
    let flag = match (config.rejoin_wiped, config.bootstrap_requires_all_members) {
        _ if config.discovery.is_none() && config.v3_discovery.is_none() => return Ok(()),
        (true, _) => "--rejoin-wiped",
        (_, true) => "--bootstrap-requires-all-members",
        _ => return Ok(()),
    };
    Err(format!(
        "{flag} cannot find the other members by etcd discovery. List them in --initial-cluster, or \
         use --discovery-srv"
    ))
}

/// Where a proxy finds the members of its cluster: the peer URLs of all of them.
pub fn peer_urls(config: &Config) -> Result<Vec<Url>, String> {
    let cluster = match (&config.discovery, &config.service_records) {
        (Some(discovery), _) => discovered::watched(discovery)?,
        (None, Some(records)) => discovered::by_records(config, records, &[])?,
        (None, None) => InitialCluster::parse(&config.initial_cluster)?,
    };
    Ok(cluster.peer_urls())
}

/// The first configuration of a member of a new cluster, from the flags of `snapshot restore`. No
/// other member is asked.
pub(crate) fn initial_member(
    name: &str,
    initial_cluster: &str,
    token: &str,
    peer_urls: &str,
) -> Result<Bootstrap, String> {
    let cluster = InitialCluster::parse(initial_cluster)?;
    cluster.check_unique()?;
    cluster.check_advertised(name, &Url::parse_list(peer_urls)?)?;
    described(name, &cluster, token)
}

/// The first configuration of a member of a restored cluster. `salt` makes its IDs new.
pub(crate) fn restored(config: &Config, salt: &str) -> Result<Bootstrap, String> {
    if config.initial_cluster.is_empty() {
        return Err("a restore cannot discover the members. List them in --initial-cluster".into());
    }
    // These flags belong to a member that joined a running cluster. Without a member list, each host would be
    // restored as a separate one-member cluster.
    let has_peer_url = !config.initial_cluster.ends_with("=http://localhost:2380");
    if !config.lists_members && config.initial_state != InitialState::New && has_peer_url {
        return Err("initial-cluster-state is existing, but the settings list no members. List all \
                    members of the restored cluster in initial-cluster, even if this is the only one"
            .into());
    }
    let cluster = InitialCluster::parse(&config.initial_cluster)?;
    cluster.check_unique()?;
    let first = described(&config.name, &cluster, &format!("{}{salt}", config.token))?;
    Ok(Bootstrap { cluster: procedures::restored_id(first.cluster, &config.token), ..first })
}

/// The cluster of the other members in `--initial-cluster`, if any of them runs.
pub(crate) fn running_cluster(config: &Config) -> Result<Option<RunningCluster>, String> {
    let Some(it) = before_restore(config) else { return Ok(None) };
    run(RunningCluster::find(&it.sockets, &it.newcomer))
}

/// Prepares requests to the other members without generating certificates. `None` if the flags list no
/// members. The restore itself reports that error.
fn before_restore(config: &Config) -> Option<Procedures> {
    let self_signed = config.security.peer_auto_tls;
    let tls = ClientTls::of_peers(&Settings { self_signed, ..config.security.peers.clone() }).ok();
    Procedures::before_restore(config, tls.as_ref()).ok()
}

/// The ID of the cluster that the flags would bootstrap, if they list its members. Contacts no peer.
pub(crate) fn intended(config: &Config) -> Option<ClusterId> {
    if !config.lists_members || config.initial_state != InitialState::New {
        return None;
    }
    let cluster = InitialCluster::parse(&config.initial_cluster).ok()?;
    described(&config.name, &cluster, &config.token).ok().map(|first| first.cluster)
}

fn initial_cluster(config: &Config) -> Result<InitialCluster, String> {
    match &config.service_records {
        Some(records) => discovered::with_self(config, records),
        None => InitialCluster::parse(&config.initial_cluster),
    }
}

fn described(name: &str, cluster: &InitialCluster, token: &str) -> Result<Bootstrap, String> {
    let own = urls::strings(cluster.urls_of(name)?);
    let members = cluster.members(token)?;
    Ok(procedures::founder(&own, members.iter().map(|member| &member.peer_urls), token))
}
