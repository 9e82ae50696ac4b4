//! Whether `restore --if-new` may fill an empty data directory.
//!
//! That command runs before every start, so it also runs after a volume is lost. Two such members would
//! form a cluster with old data beside the member that has the current data.

use std::collections::BTreeMap;

use super::peers::has_published;
use super::rejoin::{PAUSE, TIMEOUT, WaitLog, ask};
use super::{Answer, Environment, Newcomer, Running};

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
