//! Whether a restore may fill an empty data directory, given what the other members hold.
//!
//! `restore --if-new` runs before every start, so it also runs after a volume is lost. If two of three
//! members lost their volumes and restored, they would form a cluster with old data beside the member that
//! has the current data.

use std::collections::BTreeMap;
use std::time::Duration;

use quorra_core::history::Fork;
use quorra_core::identity::ClusterId;

use super::peers::has_published;
use super::rejoin::{PAUSE, TIMEOUT, WaitLog, ask};
use super::{Answer, Environment, Newcomer, Running, restored_id};

/// The other members are usually down during a restore, so they get little time.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);

/// What a restore learns from the members that are already running.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RunningCluster {
    /// Its cluster ID.
    pub id: ClusterId,
    /// The cluster was restored with this member in its member list, and this member has not started yet.
    pub awaits_member: bool,
    /// This member has already run in that cluster, and so may have voted and acknowledged writes.
    pub has_run_member: bool,
    /// The point in the original cluster's log from which this cluster was restored, if its members report
    /// it.
    pub parent: Option<Fork>,
}

impl RunningCluster {
    /// The cluster of the other members in `--initial-cluster`. One that waits for this member is preferred.
    pub async fn find(environment: &impl Environment, newcomer: &Newcomer) -> Option<Self> {
        let answers = ask(environment, newcomer, LOOK_TIMEOUT).await.answers;
        let clusters = Vec::from_iter(answers.values().filter_map(|it| Self::of(newcomer, it)));
        // A member that lags may not know yet that this one has started.
        let is_outdated =
            |it: &Self| !it.has_run_member && clusters.iter().any(|other| other.forbids(it.id));
        clusters.iter().copied().filter(|it| !is_outdated(it)).min_by_key(|it| !it.awaits_member)
    }

    /// Whether a restore under this cluster ID would bring the member back without its votes and its log.
    #[must_use]
    pub fn forbids(&self, restored: ClusterId) -> bool {
        self.has_run_member && self.id == restored
    }

    fn of(newcomer: &Newcomer, answer: &Answer) -> Option<Self> {
        if let Answer::Behind(id) = *answer {
            return Some(Self { id, awaits_member: false, has_run_member: false, parent: None });
        }
        let running = answer.running()?;
        let own = || {
            running
                .members
                .iter()
                .filter(|it| it.peer_urls.iter().any(|url| newcomer.peer_urls.contains(url)))
        };
        Some(Self {
            id: running.cluster,
            awaits_member: newcomer.is_restored(running)
                && own().any(|it| !it.is_learner && !has_published(it)),
            has_run_member: own().any(has_published),
            parent: running.parent,
        })
    }
}

/// Whether `restore --if-new` restores. Otherwise the member starts empty, and rejoins.
pub async fn may_restore_if_new(environment: &impl Environment, newcomer: &Newcomer) -> bool {
    if newcomer.requires_all_members {
        return may_restore(environment, newcomer).await;
    }
    let is_own = |it: RunningCluster| it.forbids(restored_id(it.id, &newcomer.token));
    !(newcomer.rejoin_wiped
        && RunningCluster::find(environment, newcomer).await.is_some_and(is_own))
}

/// Decides from one round of answers. False if the member has to join a running cluster instead.
///
/// # Errors
/// The members that may hold data and have not said so. The caller asks again.
pub(super) fn decide(
    newcomer: &Newcomer,
    answers: &BTreeMap<String, Answer>,
) -> Result<bool, String> {
    // Members that were restored a moment earlier list this one as not started.
    let is_expected = |running: &Running| {
        let own = newcomer.own(running);
        newcomer.is_restored(running) && own.is_some_and(|it| !it.is_learner && !has_published(it))
    };
    if !answers.values().filter_map(Answer::running).all(is_expected) {
        return Ok(false);
    }
    let has_answered =
        |url| matches!(answers.get(url), Some(Answer::Empty(..) | Answer::Member(_)));
    let silent = newcomer.others().filter(|(_, urls)| !urls.iter().any(has_answered));
    let silent: Vec<_> = silent.map(|(name, _)| name.as_str()).collect();
    if silent.is_empty() { Ok(true) } else { Err(silent.join(", ")) }
}

/// With `--bootstrap-requires-all-members`: waits until every other member is known to be empty or
/// just restored, and returns true, or until one turns out to hold a cluster that has run.
///
/// Meanwhile the driver answers `GET /members` as it does during [`first_start`](super::first_start).
pub async fn may_restore(environment: &impl Environment, newcomer: &Newcomer) -> bool {
    let mut log = WaitLog::default();
    loop {
        match decide(newcomer, &ask(environment, newcomer, TIMEOUT).await.answers) {
            Ok(decision) => return decision,
            Err(silent) => log.report(
                environment,
                format!(
                    "nothing is restored while another member may hold newer data. Start {silent}. If \
                     you are sure that the data is lost, run without --bootstrap-requires-all-members \
                     (in the Helm chart: clusterState=new)"
                ),
            ),
        }
        environment.sleep(PAUSE).await;
    }
}
