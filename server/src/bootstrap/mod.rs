//! The first start of a member without data: who the members of its cluster are.
//!
//! Everything is checked before anything is written, in etcd's order and with etcd's words. A
//! member that has data does not go by its initial flags: at most it says that they differ. What
//! follows from the other members' answers is decided in [`procedures`].

mod discovered;
mod discovery;
pub(crate) mod histories;
mod initial_cluster;
mod newcomer;
mod running;
mod v3_discovery;

use std::time::Duration;

use quorra_core::history::Fork;
use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::replica::Bootstrap;
use quorra_net::procedures::{self, Answer};

use crate::flags::{Config, InitialState};
use crate::network::MemberTls;
use crate::tls::{ClientTls, Settings};
use crate::urls::{self, Url};
use initial_cluster::InitialCluster;
use newcomer::Procedures;

/// How long peers may take to say which cluster they belong to.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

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
    begin(config, tls, None)
}

/// The same for a member that starts now. It may rejoin, and it answers on its ports while it waits.
pub(crate) fn first_start(config: &Config, tls: &MemberTls) -> Result<Start, String> {
    let Some(id) = config.histories.join else {
        return begin(config, tls.dialing.as_ref(), Some(tls));
    };
    Procedures::new(config, tls.dialing.as_ref(), Some(tls))?
        .join(config, tls, id)
        .map(Start::Member)
}

/// Whether `restore --if-new` may fill this member's empty data directory. With
/// `--bootstrap-requires-all-members` it waits for the other members' answers.
///
/// # Errors
/// If the flags are wrong, or the member's ports are in use.
pub fn may_restore(config: &Config) -> Result<bool, String> {
    if !config.bootstrap_requires_all_members {
        let is_own = |it: RunningCluster| {
            it.has_run_member && procedures::restored_id(it.id, &config.token) == it.id
        };
        return Ok(!(config.rejoin_wiped && running_cluster(config).is_some_and(is_own)));
    }
    check_lists_members(config)?;
    let tls = MemberTls::read(config, &config.data_dir)?;
    Procedures::new(config, tls.dialing.as_ref(), None)?.may_restore(config, &tls)
}

fn begin(
    config: &Config,
    tls: Option<&ClientTls>,
    own: Option<&MemberTls>,
) -> Result<Start, String> {
    check_lists_members(config)?;
    match (&config.discovery, &config.v3_discovery) {
        (Some(discovery), _) => discovered::at_service(config, discovery),
        (None, Some(discovery)) => v3_discovery::joined(config, discovery).map(Start::Member),
        (None, None) => {
            let first = Procedures::new(config, tls, own)?.first_start(config, tls, own);
            // An import's settings are often copied from a member of etcd that has joined later.
            let may_be_copied =
                config.import.is_some() && config.initial_state != InitialState::New;
            let advice = ". To begin an import, set --initial-cluster-state=new";
            first.map(Start::Member).map_err(|why| if may_be_copied { why + advice } else { why })
        }
    }
}

/// With `--rejoin-wiped` or `--join-history`, prepares the request for a learner's promotion.
/// Calling the result starts it.
pub(crate) fn promotion(
    config: &Config,
    tls: &MemberTls,
    cluster: ClusterId,
    id: MemberId,
) -> Result<Option<impl FnOnce() -> std::io::Result<()> + use<>>, String> {
    let joined = config.histories.join.map(|id| (id, histories::contacts(config)));
    match joined {
        None if !config.rejoin_wiped => return Ok(None),
        None => check_lists_members(config)?,
        Some(_) => {}
    }
    let procedures = Procedures::new(config, tls.dialing.as_ref(), Some(tls))?;
    Ok(Some(move || procedures.promote_later(cluster, id, joined)))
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
    // These are the settings of a member that has joined others. Each host would become a cluster.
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

/// What a restore learns from a member that is already running.
pub(crate) struct RunningCluster {
    pub(crate) id: ClusterId,
    /// It was restored with this member, which has never started.
    pub(crate) awaits_member: bool,
    /// This member has run in it, and so may have voted and acknowledged writes.
    pub(crate) has_run_member: bool,
    /// The point that it was restored to, if it knows that.
    pub(crate) parent: Option<Fork>,
}

/// The cluster of the other members in `--initial-cluster`. One that waits for this member is preferred.
pub(crate) fn running_cluster(config: &Config) -> Option<RunningCluster> {
    let listed = InitialCluster::parse(&config.initial_cluster).ok()?;
    let (own, others) =
        (urls::strings(listed.urls_of(&config.name).ok()?), listed.others(&config.name));
    let self_signed = config.security.peer_auto_tls;
    let tls = ClientTls::of_peers(&Settings { self_signed, ..config.security.peers.clone() }).ok();
    let answers = running::answers(&others, tls.as_ref(), PEER_TIMEOUT);
    let clusters = answers.into_iter().filter_map(|answer| match answer {
        Answer::Member(running) => {
            let (id, parent) = (running.cluster, running.parent);
            let mut unstarted =
                running.members.iter().filter(|it| it.client_urls.is_empty() && !it.is_learner);
            let awaits_member = procedures::restored_id(id, &config.token) == id
                && unstarted.any(|it| it.peer_urls.iter().any(|url| own.contains(url)));
            let mut started = running.members.iter().filter(|it| !it.client_urls.is_empty());
            let has_run_member = started.any(|it| it.peer_urls.iter().any(|url| own.contains(url)));
            Some(RunningCluster { id, awaits_member, has_run_member, parent })
        }
        Answer::Behind(id) => {
            Some(RunningCluster { id, awaits_member: false, has_run_member: false, parent: None })
        }
        _ => None,
    });
    let mut clusters = Vec::from_iter(clusters);
    // A member that lags may not know yet that this one has started.
    let known = Vec::from_iter(clusters.iter().filter(|it| it.has_run_member).map(|it| it.id));
    clusters.retain(|it| it.has_run_member || !known.contains(&it.id));
    clusters.into_iter().min_by_key(|cluster| !cluster.awaits_member)
}

/// The cluster that the flags would found, if they list its members. Nobody is asked.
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
