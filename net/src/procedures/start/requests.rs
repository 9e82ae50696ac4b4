//! The requests that a start sends to other members.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`.

use std::collections::BTreeSet;

use quorra_core::history::HistoryId;
use quorra_core::identity::{ClusterId, Incarnation, MemberId};
use quorra_core::replica::{Bootstrap, Former};
use quorra_core::store::membership::Member;

use super::facts::Facts;
use super::{Directory, Flags, Initial, Probes, Process, Refusal};
use crate::procedures::forced_start::Outcome;
use crate::procedures::join_history::has_missed_removal;
use crate::procedures::{
    Environment, ForcedStart, Newcomer, Original, empty_answer, find_history, first_start,
    join_history, promote,
};

impl Probes {
    /// What a member without data responds to health checks and peers while it waits. Unless it is to join an
    /// existing cluster, `GET /members` reports the IDs with which it would bootstrap.
    #[must_use]
    pub fn of_newcomer(newcomer: &Newcomer) -> Self {
        let Bootstrap { cluster, member, .. } = newcomer.intended();
        let members = (!newcomer.is_existing).then(|| empty_answer(cluster, member));
        Self {
            reason: "this member has no data, and waits for the other members",
            serves_peers: true,
            members,
        }
    }
}

/// The IDs with which an empty directory starts.
pub(super) async fn ask_as_newcomer<D: Directory, P: Process<D>>(
    process: &mut P,
    flags: &Flags,
) -> Result<Bootstrap, Refusal<P::Error>> {
    let (environment, mut newcomer, identify) = match process.initial()? {
        Initial::Discovered(first) => return Ok(first),
        Initial::Listed(environment, newcomer, identify) => (environment, newcomer, identify),
    };
    newcomer.is_existing |= flags.join.is_some();
    let probes =
        (flags.expects_wipes() || flags.join.is_some()).then(|| Probes::of_newcomer(&newcomer));
    let identify = |running: &_| {
        identify.as_ref().map_or_else(|| newcomer.identify(running), |it| it(running))
    };
    let first = process.wait(probes, async {
        match &flags.join {
            Some((history, urls)) => join_history(&environment, &newcomer, *history, urls).await,
            None => first_start(&environment, &newcomer, identify).await,
        }
    });
    first.await?.map_err(Refusal::NotAccepted)
}

/// Like `ask_as_newcomer`, for `--join-history` on a member that still has its data. It fails instead of
/// waiting if the history is not found, because the flag may be mistyped.
pub(super) async fn ask_other_history<D: Directory, P: Process<D>>(
    process: &mut P,
    flags: &Flags,
) -> Result<Bootstrap, Refusal<P::Error>> {
    if let Some((history, urls)) = &flags.join {
        let peers = process.peers();
        let members = process.wait(None, find_history(&peers, *history, urls)).await?;
        members.ok_or_else(|| Refusal::HistoryNotFound(*history, urls.clone()))?;
    }
    ask_as_newcomer(process, flags).await
}

/// Whether `--join-history` may take effect on a member that has yielded to a forced history.
pub(super) async fn ask_own_history<D: Directory, P: Process<D>>(
    process: &mut P,
    directory: &D,
    facts: &Facts,
    flags: &Flags,
) -> Result<bool, P::Error> {
    // No port is opened yet, because the member may wait long for a new ID afterwards.
    let former = read_former(process, directory, facts, None).await?;
    // The stored member list may be unreadable or outdated, so the hosts in the flags are asked too.
    let stored = former.iter().flat_map(|it| it.membership.members.values());
    let named = flags.join.iter().flat_map(|(_, urls)| urls);
    let urls = BTreeSet::from_iter(stored.flat_map(|it| &it.peer_urls).chain(named));
    let urls = Vec::from_iter(urls.into_iter().filter(|it| !flags.peer_urls.contains(it)).cloned());
    let is_own = |member: &Member| {
        former.as_ref().is_some_and(|it| it.member == member.id)
            || member.peer_urls.iter().any(|it| flags.peer_urls.contains(it))
    };
    let peers = process.peers();
    Ok(!process.wait(None, has_missed_removal(&peers, &facts.record, &urls, is_own)).await?)
}

/// Reads the member list from the data.
pub(super) async fn read_former<D: Directory, P: Process<D>>(
    process: &mut P,
    directory: &D,
    facts: &Facts,
    probes: Option<Probes>,
) -> Result<Option<Former>, P::Error> {
    let (options, now) = (process.options(None, Incarnation(u64::MAX), 0), process.now());
    let read = async { Former::read(&options, &facts.found, now, |it| directory.read(it)) };
    process.wait(probes, read).await
}

/// Whether `--force-new-cluster` begins a new history in this start. If it does so on a copy, also returns the
/// original cluster.
pub(super) async fn ask_former_peers<D: Directory, P: Process<D>>(
    process: &mut P,
    directory: &D,
    facts: &Facts,
    flags: &Flags,
) -> Result<(bool, Option<Original>), P::Error> {
    let reason = "this member checks whether --force-new-cluster is needed";
    let probes = Probes { reason, serves_peers: false, members: None };
    let former = read_former(process, directory, facts, Some(probes)).await?;
    // The data cannot be read. Continue, because the recovery will fail with a more precise error.
    let Some(former) = former else { return Ok((true, None)) };
    let original = Original::of(former.clone());
    let forced =
        ForcedStart::new(former, facts.record.clone(), flags.peer_urls.clone(), process.random()?);
    let (peers, probes) =
        (process.peers(), Probes { reason, serves_peers: true, members: Some(forced.answer()) });
    let outcome = process.wait(Some(probes), forced.decide(&peers)).await?;
    Ok((outcome != Outcome::Ignored, (outcome == Outcome::ForcedAsCopy).then_some(original)))
}

/// A member that has added itself as a learner asks for its own promotion once it runs.
#[derive(Clone, Debug)]
pub struct Promotion {
    pub(super) cluster: ClusterId,
    pub(super) member: MemberId,
    pub(super) join: Option<(HistoryId, Vec<String>)>,
}

impl Promotion {
    /// Returns when the member votes.
    pub async fn run(self, environment: &impl Environment, mut newcomer: Newcomer) {
        if let Some((history, urls)) = self.join {
            newcomer = newcomer.rejoining(environment, history, &urls).await;
        }
        promote(environment, &newcomer, self.cluster, self.member).await;
    }
}
