//! The first start of a member without data: who the members of its cluster are.
//!
//! Everything is checked before anything is written, in etcd's order and with etcd's words. A
//! member that has data does not go by its initial flags: at most it says that they differ.

mod discovered;
mod discovery;
mod initial_cluster;
mod lineage;
mod running;
mod v3_discovery;

use std::net::IpAddr;
use std::time::Duration;

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::Bootstrap;
use quorra_core::store::membership::Member;

use crate::flags::{Config, InitialState};
use crate::tls::{ClientTls, Settings};
use crate::urls::{self, Url};
use initial_cluster::InitialCluster;
use running::Running;

/// How long peers may take to say whether this member was started before (etcd).
const BOOTSTRAPPED_TIMEOUT: Duration = Duration::from_secs(1);
/// How long each peer may take to say who the members are (etcd).
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// What becomes of a first start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// A member with this first configuration.
    Member(Bootstrap),
    /// The cluster that it came for is full: a v2 proxy in front of the members, which are at
    /// these peer URLs.
    Proxy(Vec<Url>),
}

/// What this start becomes, or why the flags and the other members allow nothing. `tls` is how the
/// other members are asked.
pub fn checked(config: &Config, tls: Option<&ClientTls>) -> Result<Start, String> {
    match (&config.discovery, &config.v3_discovery) {
        (Some(discovery), _) => discovered::at_service(config, discovery),
        (None, Some(discovery)) => v3_discovery::joined(config, discovery).map(Start::Member),
        (None, None) => listed(config, tls).map(Start::Member),
    }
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

/// The members of a running cluster, as the first of these peers that answers knows them.
pub(crate) fn running_members(
    peers: &[Url],
    source: Option<IpAddr>,
    tls: Option<&ClientTls>,
    timeout: Duration,
) -> Option<Vec<Member>> {
    Running::fetch(peers, source, tls, timeout).map(|running| running.members)
}

/// The first configuration of a member of a new cluster, from the flags of `snapshot restore`. No
/// other member is asked.
pub(crate) fn founder(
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
    let cluster = InitialCluster::parse(&config.initial_cluster)?;
    cluster.check_unique()?;
    let first = described(&config.name, &cluster, &format!("{}{salt}", config.token))?;
    Ok(Bootstrap { cluster: lineage::restored_id(first.cluster, &config.token), ..first })
}

/// The cluster of the first other member in `--initial-cluster` that answers.
pub(crate) fn running_cluster(config: &Config) -> Option<ClusterId> {
    let others = InitialCluster::parse(&config.initial_cluster).ok()?.others(&config.name);
    let self_signed = config.security.peer_auto_tls;
    let tls = ClientTls::of_peers(&Settings { self_signed, ..config.security.peers.clone() }).ok();
    Running::fetch(&others, None, tls.as_ref(), BOOTSTRAPPED_TIMEOUT).map(|running| running.cluster)
}

/// The cluster that the flags would found, if they list its members. Nobody is asked.
pub(crate) fn intended(config: &Config) -> Option<ClusterId> {
    if !config.lists_members || config.initial_state != InitialState::New {
        return None;
    }
    let cluster = InitialCluster::parse(&config.initial_cluster).ok()?;
    described(&config.name, &cluster, &config.token).ok().map(|first| first.cluster)
}

fn listed(config: &Config, tls: Option<&ClientTls>) -> Result<Bootstrap, String> {
    let cluster = match &config.service_records {
        Some(records) => discovered::with_self(config, records)?,
        None => InitialCluster::parse(&config.initial_cluster)?,
    };
    match config.initial_state {
        InitialState::New => form(config, &cluster, tls),
        InitialState::Existing => join(config, &cluster, tls),
    }
}

fn described(name: &str, cluster: &InitialCluster, token: &str) -> Result<Bootstrap, String> {
    let own = urls::strings(cluster.urls_of(name)?);
    let mut members = cluster.members(token)?;
    // A member is started once it has published its name itself.
    members.iter_mut().for_each(|member| member.name.clear());
    let ids: Vec<_> = members.iter().map(|member| member.id).collect();
    let member = MemberId::of_bootstrap(&own, token);
    Ok(Bootstrap { cluster: ClusterId::of(&ids), member, members })
}

/// A new cluster: all its members start from the same list.
fn form(
    config: &Config,
    cluster: &InitialCluster,
    tls: Option<&ClientTls>,
) -> Result<Bootstrap, String> {
    cluster.urls_of(&config.name)?;
    cluster.check_advertised(&config.name, &config.advertise_peer_urls)?;
    cluster.check_unique()?;
    let bootstrap = described(&config.name, cluster, &config.token)?;
    let running = Running::fetch(
        &cluster.others(&config.name),
        config.local_address,
        tls,
        BOOTSTRAPPED_TIMEOUT,
    );
    let Some(running) = running else { return Ok(bootstrap) };
    // A member that was replaced before has another ID than its flags give.
    let peer_urls = urls::strings(cluster.urls_of(&config.name)?);
    let is_own = |member: &&Member| member.id == bootstrap.member || member.peer_urls == peer_urls;
    let Some(own) = running.members.iter().find(is_own) else { return Ok(bootstrap) };
    let has_same_id = running.cluster == bootstrap.cluster || own.id == bootstrap.member;
    let is_restored = !has_same_id && lineage::is_restored(&running, &config.token);
    let is_same_cluster =
        has_same_id || is_restored || lineage::is_bootstrapped(&running, &config.token);
    match running.has_published(own.id) {
        true if is_same_cluster => return Err(already_bootstrapped(own.id, &config.name)),
        true => log::warn!(
            "this member has no data, and bootstraps a new cluster, although the running cluster {} has a \
             member at its peer URLs. To return to that cluster, stop this member, move its data \
             directory aside, and start it with --rejoin-wiped",
            running.cluster
        ),
        false if is_restored => {
            let text = "the other members were restored from a backup, and this one has no data. Run the \
                        same \"quorractl restore\" here, or start it with --initial-cluster-state=existing";
            return Err(text.into());
        }
        false => {}
    }
    Ok(bootstrap)
}

/// A running cluster: its ids count, and the list must match it member by member. The log comes
/// from there as well.
fn join(
    config: &Config,
    cluster: &InitialCluster,
    tls: Option<&ClientTls>,
) -> Result<Bootstrap, String> {
    cluster.urls_of(&config.name)?;
    cluster.check_unique()?;
    let running = Running::fetch(
        &cluster.others(&config.name),
        config.local_address,
        tls,
        JOIN_TIMEOUT,
    )
    .ok_or(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from \
         the given URLs",
    )?;
    let listed = cluster.members(&config.token)?;
    let matched = running
        .match_members(&listed)
        .map_err(|reason| format!("error validating peerURLs {running}: {reason}"))?;
    let own = matched
        .iter()
        .find(|member| member.name == config.name)
        .expect("each member of the list was matched, this one among them");
    if running::is_etcds(&cluster.others(&config.name), config.local_address, tls, JOIN_TIMEOUT) {
        return Err(
            "incompatible with current running cluster: its members run etcd, and etcd and Quorra \
             members cannot be in one cluster. To migrate, restore a snapshot on all members"
                .into(),
        );
    }
    if running.has_published(own.id) {
        // What it has voted for and acknowledged is gone: it must not come back as who it was.
        return Err(already_bootstrapped(own.id, &config.name));
    }
    Ok(Bootstrap { cluster: running.cluster, member: own.id, members: Vec::new() })
}

/// The first words are etcd's.
fn already_bootstrapped(id: MemberId, name: &str) -> String {
    format!(
        "member {id} has already been bootstrapped, and cannot return without its data. Check \
         --data-dir. If the data is lost, start this member with --rejoin-wiped, or run \
         \"quorractl member replace {name}\""
    )
}
