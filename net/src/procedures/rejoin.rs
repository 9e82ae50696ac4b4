//! The first start of a member, and `--rejoin-wiped`, by which a member that has lost its data returns under
//! a new ID.
//!
//! Before its start, a rejoining member removes the ID at its own peer URLs and adds itself as a
//! learner. After its start it asks for its promotion.

use std::collections::BTreeMap;
use std::time::Duration;

use quorra_core::identity::{ClusterId, MemberId};
use quorra_core::plant::Bug;
use quorra_core::replica::Bootstrap;

use super::decision::clusters;
use super::peer_route::PeerRoute;
use super::peers::has_published;
use super::{
    Answer, Cluster, Decision, Endpoint, Environment, Error, Level, Newcomer, Plan, Running, Step,
    Survey, decide, is_secure,
};
use crate::proto::Member;

/// How long peers may take to answer before an ordinary etcd-style bootstrap. All other cases use `TIMEOUT`.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the other members may take to notice that the old process has gone.
const NOTICE_TIME: Duration = Duration::from_secs(15);
pub(super) const PAUSE: Duration = Duration::from_millis(500);
/// How often the same reason to wait is logged, and the longest pause before a promotion is retried.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// What the peers have said in one round.
pub(super) struct Heard {
    pub(super) answers: BTreeMap<String, Answer>,
    /// The client URLs of members that have proved who they are.
    proved: Vec<String>,
}

pub(super) async fn ask(
    environment: &impl Environment,
    newcomer: &Newcomer,
    timeout: Duration,
) -> Heard {
    let (peers, trust) = (newcomer.peers(), &newcomer.trust);
    let target = trust.query().map_or_else(|| "/members".into(), |it| format!("/members?{it}"));
    let results = environment.ask_peers(&peers, "GET", &target, timeout).await;
    let mut heard = Heard { answers: BTreeMap::new(), proved: Vec::new() };
    for (url, result) in peers.into_iter().zip(results) {
        heard.proved.extend(result.iter().flat_map(|answer| trust.proved_urls(&url, answer)));
        heard.answers.insert(url, Answer::read(&result));
    }
    // After a split brain, if one side serves clients, ignore the member lists of peers that have stopped
    // serving.
    if heard
        .answers
        .values()
        .filter_map(Answer::running)
        .any(|it| it.has_started && !it.is_withdrawn)
    {
        let others =
            heard.answers.values_mut().filter(|it| it.running().is_some_and(|it| it.is_withdrawn));
        others.for_each(|it| *it = Answer::Unknown("its history has yielded".into()));
    }
    heard
}

/// Decides whether a member without data bootstraps, joins or rejoins, and waits until that can be decided
/// safely. See [`decide`] for `identify`.
///
/// Meanwhile, with `--initial-cluster-state=new`, the caller answers `GET /members` with
/// [`empty_answer`](super::empty_answer). It must stop doing so before it writes any data.
///
/// # Errors
/// If the member must not start.
pub async fn first_start(
    environment: &impl Environment,
    newcomer: &Newcomer,
    identify: impl Fn(&Running) -> Result<MemberId, String>,
) -> Result<Bootstrap, Error> {
    let is_plain =
        !(newcomer.is_existing || newcomer.rejoin_wiped || newcomer.requires_all_members);
    let timeout = if is_plain { BOOTSTRAP_TIMEOUT } else { TIMEOUT };
    let mut log = WaitLog::default();
    let (mut is_announced, mut route) = (false, PeerRoute::default());
    loop {
        let heard = ask(environment, newcomer, timeout).await;
        let reason = match decide(newcomer, &heard.answers, &identify) {
            Decision::Bootstrap(first) => {
                warn_of_other_cluster(environment, newcomer, &heard, first.cluster);
                return Ok(first);
            }
            Decision::Join(first) => return Ok(first),
            Decision::Refuse(reason) => return Err(Error::Failed(reason)),
            Decision::Wait(reason) => reason,
            Decision::Rejoin(running) => {
                if !std::mem::replace(&mut is_announced, true) {
                    announce(environment, newcomer);
                }
                match rejoin(environment, newcomer, &running, &heard, &mut route).await {
                    Ok(first) => return Ok(first),
                    Err(Error::Busy(reason)) => reason,
                    Err(error @ Error::NoQuorum(_)) if newcomer.requires_all_members => {
                        error.to_string()
                    }
                    Err(error) => return Err(error.map(|text| format!("cannot rejoin: {text}"))),
                }
            }
        };
        log.report(environment, reason);
        environment.sleep(PAUSE).await;
    }
}

/// Logs why a member without data waits: when the reason changes, and otherwise at intervals.
#[derive(Default)]
pub(super) struct WaitLog(Option<(String, Duration)>);

impl WaitLog {
    pub(super) fn report(&mut self, environment: &impl Environment, reason: String) {
        let now = environment.now();
        if self.0.as_ref().is_none_or(|(last, at)| *last != reason || now >= *at + LOG_INTERVAL) {
            let text = format!("this member has no data, and is waiting: {reason}");
            environment.log(Level::Warning, &text);
            self.0 = Some((reason, now));
        }
    }
}

fn warn_of_other_cluster(
    environment: &impl Environment,
    newcomer: &Newcomer,
    heard: &Heard,
    own: ClusterId,
) {
    for running in clusters(newcomer, &heard.answers).iter().filter(|it| it.cluster != own) {
        if running.members.iter().any(|it| it.peer_urls == newcomer.peer_urls && has_published(it))
        {
            let text = format!(
                "this member has no data, and bootstraps a new cluster, although the running cluster {} \
                 has a member at its peer URLs. To return to that cluster, stop this member, move its \
                 data directory aside, and start it with --rejoin-wiped",
                running.cluster
            );
            environment.log(Level::Warning, &text);
        }
    }
}

fn announce(environment: &impl Environment, newcomer: &Newcomer) {
    let text = "the data directory is empty, so this member rejoins its cluster with a new ID";
    environment.log(Level::Warning, text);
    if newcomer.trust.has_password && newcomer.trust.is_blind(&newcomer.peers()) {
        let text = "without a CA or --peer-secret-file, the other members cannot be verified. If they \
                    ask for it, root's password is sent to the hosts in --initial-cluster";
        environment.log(Level::Warning, text);
    }
}

/// A client for the other voters of this cluster. The flag is true if root's password is configured, but no
/// endpoint is trusted to receive it.
fn connect<'a, E: Environment>(
    environment: &'a E,
    newcomer: &Newcomer,
    running: &Running,
    heard: &Heard,
    route: &mut PeerRoute,
) -> (Cluster<'a, E>, bool) {
    let peers = newcomer.peers();
    let is_usable = |url: &&String| {
        let is_member =
            heard.answers[*url].running().is_some_and(|it| it.cluster == running.cluster);
        is_member && is_secure(url) && newcomer.trust.has_peer_certificate
    };
    route.secret.clone_from(&newcomer.trust.peer_key);
    route.peers = peers.iter().filter(is_usable).cloned().collect();
    let voters = running.members.iter().filter(|it| !it.is_learner);
    let mut voters: Vec<_> = voters.filter(|it| it.peer_urls != newcomer.peer_urls).collect();
    let answers = |url| heard.answers.get(url).is_some_and(|it| it.running().is_some());
    voters.sort_by_key(|member| !member.peer_urls.iter().any(answers));
    let endpoint = |url: &String| Endpoint {
        url: url.clone(),
        is_trusted: newcomer.trust.allows(url, &heard.proved, &peers),
    };
    let mut endpoints: Vec<_> =
        voters.iter().flat_map(|it| &it.client_urls).map(endpoint).collect();
    let is_withheld = newcomer.trust.has_password && !endpoints.iter().any(|it| it.is_trusted);
    if newcomer.trust.has_password && !is_withheld {
        endpoints.retain(|endpoint| endpoint.is_trusted);
    }
    (Cluster::exactly(environment, endpoints, running.cluster.0), is_withheld)
}

/// Adds advice for the operator to a permission error.
fn advising(error: Error, is_withheld: bool) -> Error {
    let Error::Unauthorized(text) = error else { return error };
    let advice = match is_withheld {
        true => {
            "The password in --rejoin-password-file was not sent, because no member has proved its \
             identity. Check --trusted-ca-file and --peer-secret-file"
        }
        false => "Give root's password in --rejoin-password-file",
    };
    Error::Unauthorized(format!(
        "{text}. {advice}, or use \"quorractl member replace\". If the cluster does not list this host, \
         run \"quorractl member add NAME --learner --peer-urls=URL\" instead, and start it again"
    ))
}

/// Gets this member a new ID in a running cluster, and removes its old one.
async fn rejoin(
    environment: &impl Environment,
    newcomer: &Newcomer,
    running: &Running,
    heard: &Heard,
    route: &mut PeerRoute,
) -> Result<Bootstrap, Error> {
    let (mut cluster, is_withheld) = connect(environment, newcomer, running, heard, route);
    let member =
        make_room(&mut cluster, newcomer, route).await.map_err(|it| advising(it, is_withheld))?;
    Ok(Bootstrap { cluster: running.cluster, member, members: Vec::new() })
}

async fn make_room<E: Environment>(
    cluster: &mut Cluster<'_, E>,
    newcomer: &Newcomer,
    route: &mut PeerRoute,
) -> Result<MemberId, Error> {
    let mut plan = Plan { peer_urls: newcomer.peer_urls.clone(), steps: Vec::new() };
    let name = &newcomer.name;
    let survey = await_absence(cluster, newcomer, &plan).await?;
    let namesake = survey.members.iter().find(|it| it.name == *name);
    match (plan.successor(&survey.members), namesake) {
        (Some(reserved), _) if reserved.name.is_empty() => return Ok(MemberId(reserved.id)),
        (Some(old), _) if old.name == *name => plan.steps.push(Step::Remove(old.id)),
        (Some(other), _) => {
            return Err(Error::Failed(format!(
                "these peer URLs belong to the member {}. Check --name",
                other.name
            )));
        }
        (None, Some(other)) if Bug::RejoinRemovesNamesake.is_planted() => {
            plan.steps.push(Step::Remove(other.id));
        }
        (None, Some(other)) => {
            return Err(Error::Failed(format!(
                "the cluster has a member named {name} at {}. Choose another --name. To move that \
                 member here, run \"quorractl member replace {name} --peer-urls {}\"",
                other.peer_urls.join(","),
                plan.peer_urls.join(",")
            )));
        }
        (None, None) => {}
    }
    plan.steps.push(Step::Add);
    let mut members = Vec::new();
    for step in &plan.steps {
        cluster.environment.log(Level::Info, &format!("rejoining: {step}"));
        members = cluster.perform_by(&plan, *step, route).await?;
    }
    match plan.successor(&members) {
        Some(own) if own.name.is_empty() => Ok(MemberId(own.id)),
        _ => Err(is_running(name)),
    }
}

/// Waits until the member at these peer URLs is down. Otherwise a second process with the same flags would
/// replace a running member.
async fn await_absence<E: Environment>(
    cluster: &mut Cluster<'_, E>,
    newcomer: &Newcomer,
    plan: &Plan,
) -> Result<Survey, Error> {
    let environment = cluster.environment;
    let deadline = environment.now() + NOTICE_TIME;
    loop {
        let survey = cluster.survey().await?;
        let is_up = |it: &Member| survey.is_up(it);
        if !plan.successor(&survey.members).is_some_and(is_up) {
            return Ok(survey);
        }
        if environment.now() >= deadline {
            return Err(is_running(&newcomer.name));
        }
        environment.sleep(PAUSE).await;
    }
}

fn is_running(name: &str) -> Error {
    Error::Failed(format!("the member {name} is running. Stop it, or check --name and --data-dir"))
}

/// Asks for the promotion of the running member `id` of this cluster, until it votes.
pub async fn promote(
    environment: &impl Environment,
    newcomer: &Newcomer,
    cluster: ClusterId,
    id: MemberId,
) {
    let mut pause = PAUSE;
    while let Err(error) = try_promote(environment, newcomer, cluster, id).await {
        let text = format!("cannot complete the rejoin, retrying in {pause:?}: {error}");
        environment.log(Level::Warning, &text);
        environment.sleep(pause).await;
        pause = (2 * pause).min(LOG_INTERVAL);
    }
}

async fn try_promote(
    environment: &impl Environment,
    newcomer: &Newcomer,
    cluster: ClusterId,
    id: MemberId,
) -> Result<(), Error> {
    let heard = ask(environment, newcomer, TIMEOUT).await;
    let running = clusters(newcomer, &heard.answers).into_iter().find(|it| it.cluster == cluster);
    let running = running.ok_or_else(|| Error::Busy("no other member answers".into()))?;
    // A voter never becomes a learner again, so even an outdated member list proves that the promotion is
    // done.
    if running.members.iter().any(|it| it.id == id && !it.is_learner) {
        return Ok(());
    }
    let route = &mut PeerRoute::default();
    let (mut cluster, is_withheld) = connect(environment, newcomer, &running, &heard, route);
    let survey = cluster.survey().await.map_err(|it| advising(it, is_withheld))?;
    let Some(own) = survey.members.iter().find(|it| it.id == id.0) else { return Ok(()) };
    let mut plan =
        Plan { peer_urls: own.peer_urls.clone(), steps: vec![Step::Await, Step::Promote] };
    plan.peer_urls.sort();
    cluster.expect_successor(Some(id.0));
    for step in &plan.steps {
        cluster.perform_by(&plan, *step, route).await.map_err(|it| advising(it, is_withheld))?;
    }
    environment.log(Level::Info, "this member has rejoined its cluster, and votes again");
    Ok(())
}
